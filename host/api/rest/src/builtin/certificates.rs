//! Who may ask for which certificate, approve it and sign it.
//!
//! Source: `plugin/pkg/admission/certificates`: CertificateSubjectRestriction, CertificateApproval, CertificateSigning;
//! and what `pkg/apis/certificates/validation` checks in requests and certificates.

use super::escalation::Guards;
use base64::Engine;
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::user::GROUP_MASTERS;
use orlop_apimachinery::{Status, field};
use orlop_auth::authz::{Attributes, Decision};
use orlop_registry::at;
use serde_json::Value;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer;

const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

fn text<'a>(object: &'a Value, path: &[&str]) -> &'a str {
    at(object, path).and_then(Value::as_str).unwrap_or_default()
}

impl Guards {
    /// Refuses a CertificateSigningRequest that is not signed by its own key or asks for too much, and whoever decides
    /// about one without the right to.
    ///
    /// # Errors
    /// 403, 422
    pub(crate) async fn guard_certificate(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let name = orlop_admission::metadata::text(new, "name");
        let Some(old) = old else {
            let groups = organizations(text(new, &["spec", "request"])).map_err(|why| {
                let path = field::Path::new("spec").child("request");
                invalid(target, name, field::invalid(&path, text(new, &["spec", "request"]), &why))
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
        // As it is stored: nobody gets around this by another name in what he sends.
        let signer = text(old, &["spec", "signerName"]);
        let domain = signer.split('/').next().unwrap_or_default();
        if !self.may_use(cx, verb, signer).await && !self.may_use(cx, verb, &format!("{domain}/*")).await {
            let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
            return Err(Status::forbidden(&target.row.gvr, name, &why));
        }
        if changes("certificate") {
            certificates(text(new, &["status", "certificate"])).map_err(|why| {
                let path = field::Path::new("status").child("certificate");
                invalid(target, name, field::invalid(&path, "<certificate data>", &why))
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

fn invalid(target: &Target<'_>, name: &str, fault: Cause) -> Status {
    Status::invalid(&target.row.gvr.group, &target.row.kind, name, vec![fault])
}

fn blocks(encoded: &str) -> Result<Vec<Pem>, String> {
    let text = base64::engine::general_purpose::STANDARD.decode(encoded).map_err(|e| e.to_string())?;
    Pem::iter_from_buffer(&text).collect::<Result<_, _>>().map_err(|e| e.to_string())
}

/// The organizations in the subject of a PKCS#10 request (PEM in base64), which become groups.
fn organizations(request: &str) -> Result<Vec<String>, String> {
    let blocks = blocks(request)?;
    let Some(block) = blocks.first().filter(|block| block.label == "CERTIFICATE REQUEST") else {
        return Err("PEM block type must be CERTIFICATE REQUEST".to_owned());
    };
    let (_, request) = X509CertificationRequest::from_der(&block.contents).map_err(|e| e.to_string())?;
    request.verify_signature().map_err(|e| format!("it is not signed by its own key: {e}"))?;
    let subject = &request.certification_request_info.subject;
    let texts = subject.iter_organization().map(|one| one.as_str().map(str::to_owned));
    texts.collect::<Result<_, _>>().map_err(|e| e.to_string())
}

/// Checks that these are certificates (PEM in base64) and nothing else. None is fine, too.
fn certificates(encoded: &str) -> Result<(), String> {
    if encoded.is_empty() {
        return Ok(());
    }
    let blocks = blocks(encoded)?;
    if blocks.is_empty() {
        return Err("must contain at least one CERTIFICATE PEM block".to_owned());
    }
    for block in &blocks {
        if block.label != "CERTIFICATE" {
            return Err(format!("only CERTIFICATE PEM blocks are allowed, found {:?}", block.label));
        }
        block.parse_x509().map_err(|e| e.to_string())?;
    }
    Ok(())
}
