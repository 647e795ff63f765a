//! Admission checks for requesting, approving and signing certificates.
//!
//! Source: `plugin/pkg/admission/certificates` (CertificateSubjectRestriction, CertificateApproval,
//! CertificateSigning), and the checks of requests and certificates in `pkg/apis/certificates/validation`.

use super::escalation::Guards;
use base64::Engine;
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::json::path::text;
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::user::GROUP_MASTERS;
use orlop_apimachinery::{ErrorChain, Status, field};
use orlop_auth::authz::{Attributes, Decision};
use orlop_registry::at;
use serde_json::Value;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::error::{PEMError, X509Error};
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;

const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

/// Why `spec.request` or `status.certificate` is invalid.
#[derive(Debug, thiserror::Error)]
enum CertificateError {
    #[error(transparent)]
    Base64(#[from] base64::DecodeError),
    #[error(transparent)]
    Pem(#[from] PEMError),
    #[error(transparent)]
    Der(#[from] x509_parser::nom::Err<X509Error>),
    #[error(transparent)]
    Subject(X509Error),
    #[error("the request is not signed by its own key")]
    Signature(#[source] X509Error),
    #[error("PEM block type must be CERTIFICATE REQUEST")]
    NotARequest,
    #[error("must contain at least one CERTIFICATE PEM block")]
    NoCertificate,
    #[error("only CERTIFICATE PEM blocks are allowed, found {label:?}")]
    UnexpectedBlock { label: String },
}

impl Guards {
    /// Rejects a CertificateSigningRequest that is not signed by its own key or requests a privileged group, and
    /// rejects approval or signing by a user without that permission.
    ///
    /// # Errors
    /// 403 or 422.
    pub(crate) async fn guard_certificate(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let name = orlop_admission::metadata::text(new, "name");
        let Some(old) = old else {
            let groups = organizations(text(new, &["spec", "request"])).map_err(|error| {
                let path = field::Path::new("spec").child("request");
                invalid(
                    target,
                    name,
                    field::invalid(&path, text(new, &["spec", "request"]), &ErrorChain(&error).to_string()),
                )
            })?;
            if text(new, &["spec", "signerName"]) == CLIENT_SIGNER
                && let Some(group) =
                    groups.iter().find(|g| *g == GROUP_MASTERS || g.starts_with(orlop_pki::STORE_GROUP))
            {
                let why = format!("use of {CLIENT_SIGNER} signer with {group} group is not allowed");
                return Err(Status::forbidden(&target.row.gvr, name, &why));
            }
            return Ok(());
        };
        let changes = |key| at(new, &["status", key]) != at(old, &["status", key]);
        let verb = match target.subresource_name() {
            "approval" => "approve",
            "status" if changes("certificate") || changes("conditions") => "sign",
            _ => return Ok(()),
        };
        // Use the stored signer name, so that a client cannot bypass the check by sending a different one.
        let signer = text(old, &["spec", "signerName"]);
        let domain = signer.split('/').next().unwrap_or_default();
        if !self.may_use(cx, verb, signer).await && !self.may_use(cx, verb, &format!("{domain}/*")).await {
            let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
            return Err(Status::forbidden(&target.row.gvr, name, &why));
        }
        if changes("certificate") {
            certificates(text(new, &["status", "certificate"])).map_err(|error| {
                let path = field::Path::new("status").child("certificate");
                invalid(
                    target,
                    name,
                    field::invalid(&path, "<certificate data>", &ErrorChain(&error).to_string()),
                )
            })?;
        }
        Ok(())
    }

    async fn may_use(&self, cx: &RequestCx, verb: &str, signer: &str) -> bool {
        let attributes = Attributes {
            verb,
            group: "certificates.k8s.io",
            version: "*",
            resource: "signers",
            name: signer,
            ..Attributes::default()
        };
        matches!(self.authorizer.authorize(&cx.user, &attributes).await, Decision::Allow(_))
    }
}

fn invalid(target: &Target<'_>, name: &str, cause: Cause) -> Status {
    Status::invalid(&target.row.gvr.group, &target.row.kind, name, vec![cause])
}

fn blocks(encoded: &str) -> Result<Vec<Pem>, CertificateError> {
    let text = base64::engine::general_purpose::STANDARD.decode(encoded)?;
    Ok(Pem::iter_from_buffer(&text).collect::<Result<_, _>>()?)
}

/// Returns the organizations in the subject of a PKCS#10 request (base64-encoded PEM). They become the user's groups.
fn organizations(request: &str) -> Result<Vec<String>, CertificateError> {
    let blocks = blocks(request)?;
    let Some(block) = blocks.first().filter(|block| block.label == "CERTIFICATE REQUEST") else {
        return Err(CertificateError::NotARequest);
    };
    let (_, request) = X509CertificationRequest::from_der(&block.contents)?;
    request.verify_signature().map_err(CertificateError::Signature)?;
    let subject = &request.certification_request_info.subject;
    let texts = subject.iter_organization().map(|one| one.as_str().map(str::to_owned));
    texts.collect::<Result<_, _>>().map_err(CertificateError::Subject)
}

/// Checks that base64-encoded PEM contains only certificates. An empty string is valid.
fn certificates(encoded: &str) -> Result<(), CertificateError> {
    if encoded.is_empty() {
        return Ok(());
    }
    let blocks = blocks(encoded)?;
    if blocks.is_empty() {
        return Err(CertificateError::NoCertificate);
    }
    for block in &blocks {
        if block.label != "CERTIFICATE" {
            return Err(CertificateError::UnexpectedBlock { label: block.label.clone() });
        }
        block.parse_x509()?;
    }
    Ok(())
}
