//! Signs approved CertificateSigningRequests with the cluster's CA. It runs on every master: all see the same requests,
//! and the first update wins.
//!
//! Approval is decided elsewhere, by a controller or an administrator.
//!
//! Source: `pkg/controller/certificates/signer/signer.go`.

use base64::Engine;
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiError, Informer, ListOptions, PatchType, ResourceRef, WriteOptions};
use orlop_pki::{SignError, Signer};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

static REQUESTS: Gvr = Gvr::new("certificates.k8s.io", "v1", "certificatesigningrequests");

/// Maximum number of queued requests. A dropped request is seen again on its next change or after a restart.
const QUEUE: usize = 4096;

/// The signing function. Takes the signer, the request (PEM), the usages and the lifetime; returns the certificate
/// (PEM).
pub type Sign = dyn Fn(Signer, &str, &[String], Option<Duration>) -> Result<String, SignError> + Send + Sync;

/// Whether a request is approved and has neither a certificate nor a failure.
fn is_waiting(request: &Value) -> bool {
    let has = |kind: &str| {
        let conditions = request.pointer("/status/conditions").and_then(Value::as_array);
        conditions.into_iter().flatten().any(|c| c["type"] == kind)
    };
    let signed =
        request.pointer("/status/certificate").and_then(Value::as_str).is_some_and(|c| !c.is_empty());
    has("Approved") && !has("Denied") && !has("Failed") && !signed
}

/// Returns the status to set on a request, or `None` if this signer does not handle it.
fn answer(request: &Value, sign: &Sign, now: &str) -> Option<Value> {
    let spec = request.get("spec")?;
    let signer = Signer::named(spec["signerName"].as_str()?)?;
    let usages: Vec<String> = spec["usages"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|u| Some(u.as_str()?.to_owned()))
        .collect();
    let life = spec["expirationSeconds"].as_u64().map(Duration::from_secs);
    let decoded = base64::engine::general_purpose::STANDARD.decode(spec["request"].as_str()?).ok();
    let pem = decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
    let why = match sign(signer, &pem, &usages, life) {
        Ok(certificate) => {
            let encoded = base64::engine::general_purpose::STANDARD.encode(certificate);
            return Some(json!({"certificate": encoded}));
        }
        Err(error @ SignError::Pki(_)) => {
            tracing::error!(%error, "a certificate cannot be signed");
            return None;
        }
        Err(error) => error.to_string(),
    };
    let mut conditions = request.pointer("/status/conditions").cloned().unwrap_or_else(|| json!([]));
    if let Some(conditions) = conditions.as_array_mut() {
        conditions.push(json!({
            "type": "Failed", "status": "True", "reason": "SignerValidationFailure", "message": why,
            "lastUpdateTime": now, "lastTransitionTime": now,
        }));
    }
    Some(json!({"conditions": conditions}))
}

/// Signs requests until `cancel` fires.
pub async fn run(client: Arc<dyn ApiClient>, sign: Box<Sign>, cancel: CancellationToken) {
    let (queue, mut waiting) = mpsc::channel::<Arc<Object>>(QUEUE);
    let informer = Informer::new(client.clone(), REQUESTS.clone(), ListOptions::default()).with_handler(
        Box::new(move |delta| {
            if let Some(object) = &delta.new {
                let _ = queue.try_send(object.clone());
            }
        }),
    );
    let (_cache, follow) = informer.start(cancel.clone());
    let work = async {
        while let Some(object) = waiting.recv().await {
            let request = object.to_value();
            if !is_waiting(&request) {
                continue;
            }
            let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
            let Some(status) = answer(&request, &*sign, &now) else { continue };
            let version = &request["metadata"]["resourceVersion"];
            let patch = json!({"metadata": {"resourceVersion": version}, "status": status});
            let at = ResourceRef::new(&REQUESTS, "", object.name()).subresource("status");
            let body = Bytes::from(patch.to_string());
            match client.patch(at, PatchType::Merge, body, &WriteOptions::default()).await {
                Ok(_) => tracing::info!(name = object.name(), "answered a certificate request"),
                // Another master was first, or the request changed and will be queued again.
                Err(error) if error.is_conflict() || error.is_not_found() => {}
                Err(error) => {
                    tracing::warn!(name = object.name(), %error, "could not update a certificate request yet");
                    if matches!(error, ApiError::Transport { .. }) {
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                }
            }
        }
    };
    tokio::join!(follow, async {
        tokio::select! { () = cancel.cancelled() => {}, () = work => {} }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(conditions: Value) -> Value {
        json!({
            "spec": {"signerName": "kubernetes.io/kubelet-serving", "request": "cGVt", "usages": ["server auth"],
                "expirationSeconds": 3600},
            "status": {"conditions": conditions},
        })
    }

    #[test]
    fn only_approved_requests_are_signed_and_once() {
        assert!(!is_waiting(&request(json!([]))));
        assert!(is_waiting(&request(json!([{"type": "Approved"}]))));
        assert!(!is_waiting(&request(json!([{"type": "Approved"}, {"type": "Failed"}]))));
        let mut signed = request(json!([{"type": "Approved"}]));
        signed["status"]["certificate"] = "eA==".into();
        assert!(!is_waiting(&signed));
    }

    #[test]
    fn requested_values_reach_the_ca_and_failures_are_reported() {
        let good = |signer: Signer, pem: &str, usages: &[String], life: Option<Duration>| {
            assert_eq!((signer, pem, usages.len()), (Signer::KubeletServing, "pem", 1));
            assert_eq!(life, Some(Duration::from_secs(3600)));
            Ok("certificate".to_owned())
        };
        let waiting = request(json!([{"type": "Approved"}]));
        assert_eq!(answer(&waiting, &good, "now").unwrap(), json!({"certificate": "Y2VydGlmaWNhdGU="}));
        let bad = |_: Signer, _: &str, _: &[String], _: Option<Duration>| {
            Err(SignError::Request { why: "no PEM".to_owned() })
        };
        let refused = answer(&waiting, &bad, "now").unwrap();
        assert_eq!(refused["conditions"][1]["type"], "Failed");
        let mut foreign = waiting;
        foreign["spec"]["signerName"] = "example.com/own".into();
        assert!(answer(&foreign, &good, "now").is_none());
    }
}
