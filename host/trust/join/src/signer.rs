//! Signs approved CertificateSigningRequests with the cluster's CA. It runs on every master: all see the same requests,
//! and the first update wins.
//!
//! Approval is decided elsewhere, by a controller or an administrator.
//!
//! Source: `pkg/controller/certificates/signer/signer.go`.

use jiff::Timestamp;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient, ApiError, Informer, ListOptions, Patch};
use orlop_pki::{SignError, Signer};
use orlop_types::ByteString;
use orlop_types::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition, CertificateSigningRequestStatus,
};
use orlop_types::meta::v1::Time;
use orlop_types::prelude::*;
use orlop_types::resources::CERTIFICATE_SIGNING_REQUESTS;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Maximum number of queued requests. A dropped request is seen again on its next change or after a restart.
const QUEUE: usize = 4096;

/// The signing function. Takes the signer, the request (PEM), the usages and the lifetime; returns the certificate
/// (PEM).
pub type Sign = dyn Fn(Signer, &str, &[String], Option<Duration>) -> Result<String, SignError> + Send + Sync;

/// Whether a request is approved and has neither a certificate nor a failure.
fn is_waiting(request: &CertificateSigningRequest) -> bool {
    let has = |type_: &str| request.condition(type_).is_some();
    let is_signed = request.status().certificate.as_ref().is_some_and(|pem| !pem.0.is_empty());
    has("Approved") && !has("Denied") && !has("Failed") && !is_signed
}

/// Returns the fields to set in the status of a request, or `None` if this signer does not handle it.
fn answer(
    request: &CertificateSigningRequest,
    sign: &Sign,
    now: Timestamp,
) -> Option<CertificateSigningRequestStatus> {
    let spec = &request.spec;
    let signer = Signer::named(&spec.signer_name)?;
    let pem = str::from_utf8(&spec.request.0).unwrap_or_default();
    let life = spec.expiration_seconds.and_then(|seconds| seconds.try_into().ok()).map(Duration::from_secs);

    let refusal = match sign(signer, pem, spec.usages.as_deref().unwrap_or_default(), life) {
        Ok(certificate) => {
            let certificate = Some(ByteString(certificate.into()));
            return Some(CertificateSigningRequestStatus { certificate, conditions: None });
        }
        Err(error @ SignError::Pki(_)) => {
            tracing::error!(%error, "a certificate cannot be signed");
            return None;
        }
        Err(error) => error,
    };

    let mut conditions = request.status().conditions.clone().unwrap_or_default();
    conditions.push(CertificateSigningRequestCondition {
        type_: "Failed".to_owned(),
        status: "True".to_owned(),
        reason: Some("SignerValidationFailure".to_owned()),
        message: Some(refusal.to_string()),
        last_update_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    });
    Some(CertificateSigningRequestStatus { certificate: None, conditions: Some(conditions) })
}

async fn handle(client: &dyn ApiClient, object: &Object, sign: &Sign) {
    let request = match CertificateSigningRequest::decode(object) {
        Ok(request) if is_waiting(&request) => request,
        Ok(_) => return,
        Err(error) => return tracing::warn!(error = %ErrorChain(&error), "ignoring a certificate request"),
    };
    let Some(status) = answer(&request, sign, Timestamp::now()) else { return };

    let name = request.name();
    let patch = Patch::merge(json!({"status": status})).if_unchanged(request.resource_version());
    match Api::<CertificateSigningRequest>::all(client).patch_status(name, patch).await {
        Ok(_) => tracing::info!(name, "answered a certificate request"),
        // Another master was first, or the request changed and will be queued again.
        Err(error) if error.is_conflict() || error.is_not_found() => {}
        Err(error) => {
            tracing::warn!(name, %error, "could not update a certificate request yet");
            if matches!(error, ApiError::Transport { .. }) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// Signs requests until `cancel` fires.
pub async fn run(client: Arc<dyn ApiClient>, sign: Box<Sign>, cancel: CancellationToken) {
    let (queue, mut waiting) = mpsc::channel::<Arc<Object>>(QUEUE);
    let informer =
        Informer::new(client.clone(), CERTIFICATE_SIGNING_REQUESTS.clone(), ListOptions::default());
    let informer = informer.with_handler(Box::new(move |delta| {
        if let Some(object) = &delta.new {
            let _ = queue.try_send(object.clone());
        }
    }));
    let (_cache, follow) = informer.start(cancel.clone());

    let work = async {
        while let Some(object) = waiting.recv().await {
            handle(&*client, &object, &*sign).await;
        }
    };
    tokio::join!(follow, cancel.run_until_cancelled(work));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn request(conditions: Value) -> CertificateSigningRequest {
        let request = json!({
            "spec": {"signerName": "kubernetes.io/kubelet-serving", "request": "cGVt", "usages": ["server auth"],
                "expirationSeconds": 3600},
            "status": {"conditions": conditions},
        });
        CertificateSigningRequest::from_manifest(&request).unwrap()
    }

    #[test]
    fn only_approved_requests_are_signed_and_once() {
        assert!(!is_waiting(&request(json!([]))));
        assert!(is_waiting(&request(json!([{"type": "Approved"}]))));
        assert!(!is_waiting(&request(json!([{"type": "Approved"}, {"type": "Failed"}]))));
        let mut signed = request(json!([{"type": "Approved"}]));
        signed.status.as_mut().unwrap().certificate = Some(ByteString("x".into()));
        assert!(!is_waiting(&signed));
    }

    #[test]
    fn requested_values_reach_the_ca_and_failures_are_reported() {
        let good = |signer: Signer, pem: &str, usages: &[String], life: Option<Duration>| {
            assert_eq!((signer, pem, usages.len()), (Signer::KubeletServing, "pem", 1));
            assert_eq!(life, Some(Duration::from_secs(3600)));
            Ok("certificate".to_owned())
        };
        let now = Timestamp::UNIX_EPOCH;
        let waiting = request(json!([{"type": "Approved"}]));
        assert_eq!(json!(answer(&waiting, &good, now)), json!({"certificate": "Y2VydGlmaWNhdGU="}));
        let bad = |_: Signer, _: &str, _: &[String], _: Option<Duration>| {
            Err(SignError::Request { why: "no PEM".to_owned() })
        };
        let refused = json!(answer(&waiting, &bad, now));
        assert_eq!(refused["conditions"][1]["type"], "Failed");
        let mut foreign = waiting;
        foreign.spec.signer_name = "example.com/own".into();
        assert!(answer(&foreign, &good, now).is_none());
    }
}
