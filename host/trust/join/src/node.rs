//! A worker's certificates, which it requests with CertificateSigningRequests and renews while it runs.
//!
//! The first client certificate is requested with a token. All later requests use the current client certificate.

use crate::follow::Report;
use crate::trust::TrustError;
use orlop_apimachinery::{Object, Reason};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_pki::{NodeCertificate, NodeKeys, PkiError, Signer};
use orlop_types::ByteString;
use orlop_types::certificates::v1::{CertificateSigningRequest, CertificateSigningRequestSpec};
use orlop_types::core::v1::Node;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub mod metrics;

const BOTH: [NodeCertificate; 2] = [NodeCertificate::Serving, NodeCertificate::Client];

/// How long to wait for a certificate. Automatic approval takes milliseconds; manual approval takes longer.
const TIMEOUT: Duration = Duration::from_secs(300);
/// How long to wait before logging what a request is waiting for.
const SILENCE: Duration = Duration::from_secs(10);
/// How long a cluster may take to start. It compiles its plugins on the first start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
/// How often a request is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Retry delay after a failed request.
const RETRY: Duration = Duration::from_secs(10);
/// Maximum clock skew in seconds. Service account tokens and Leases depend on synchronized clocks.
const MAX_CLOCK_SKEW: i64 = 60;

/// A node could not obtain a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The server is not trusted or does not respond.
    #[error(transparent)]
    Trust(#[from] TrustError),
    /// The token is unknown or expired.
    #[error(
        "the cluster does not know this token, or it has expired; create a new one on a master: orlop token create"
    )]
    Token,
    /// The request was denied.
    #[error("the cluster refuses the node `{node}`: {why}")]
    Denied {
        /// Name of the node.
        node: String,
        /// The message of the request's condition.
        why: String,
        /// The `reason` of the request's condition, such as `NodeExists`.
        reason: String,
    },
    /// The request was not approved or not signed in time.
    #[error(
        "the certificate request {request} is waiting for approval; run `kubectl certificate approve {request}`, then try again"
    )]
    Waiting {
        /// Name of the CertificateSigningRequest.
        request: String,
    },
    /// The clock skew is too large.
    #[error(
        "this host's clock is {seconds} s {direction} the cluster's; synchronize it with NTP, then try again"
    )]
    Clock {
        /// The size of the skew.
        seconds: i64,
        /// `ahead of` or `behind`.
        direction: &'static str,
    },
    /// An API request failed.
    #[error("could not obtain a certificate from the cluster")]
    Api(#[source] Box<ApiError>),
    /// A key or its file is unusable.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

impl From<ApiError> for CertificateError {
    fn from(error: ApiError) -> Self {
        if error.is(Reason::Unauthorized) { Self::Token } else { Self::Api(Box::new(error)) }
    }
}

fn checked_clock(created: &Object) -> Result<(), CertificateError> {
    let Ok(theirs) = created.meta().creation_timestamp.parse::<jiff::Timestamp>() else { return Ok(()) };
    let ahead = jiff::Timestamp::now().as_second() - theirs.as_second();
    if ahead.abs() <= MAX_CLOCK_SKEW {
        return Ok(());
    }
    let direction = if ahead > 0 { "ahead of" } else { "behind" };
    Err(CertificateError::Clock { seconds: ahead.abs(), direction })
}

/// Returns a request's certificate, an error if it was denied, or `None` if it is pending.
fn outcome(request: &CertificateSigningRequest, node: &str) -> Result<Option<String>, CertificateError> {
    if let Some(refusal) = request.conditions().find(|it| matches!(it.type_, "Denied" | "Failed")) {
        let why = if refusal.message.is_empty() { "no reason was given" } else { refusal.message };
        return Err(CertificateError::Denied {
            node: node.to_owned(),
            why: why.to_owned(),
            reason: refusal.reason.to_owned(),
        });
    }

    let certificate = request.status().certificate.clone();
    Ok(certificate.and_then(|pem| String::from_utf8(pem.0).ok()).filter(|pem| !pem.is_empty()))
}

/// Creates an object. Retries while the cluster is starting, because it rejects writes until its plugins are loaded.
async fn create(
    client: &dyn ApiClient,
    request: &CertificateSigningRequest,
) -> Result<Arc<Object>, CertificateError> {
    let until = Instant::now() + STARTUP_TIMEOUT;
    let mut said = false;
    loop {
        match Api::<CertificateSigningRequest>::all(client).create(request).await {
            Err(error) if error.is(Reason::ServiceUnavailable) && Instant::now() < until => {
                if !said {
                    tracing::info!(%error, "waiting for the cluster");
                    said = true;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            other => return Ok(other?),
        }
    }
}

/// Requests a certificate and waits for it. Cancel-safe: the cluster cleans up abandoned requests.
///
/// # Errors
/// [`CertificateError`]
pub async fn obtain(
    client: &dyn ApiClient,
    keys: &NodeKeys,
    which: NodeCertificate,
    node: &str,
    addresses: &[IpAddr],
) -> Result<(), CertificateError> {
    let request = NodeKeys::request(which, node, addresses)?;
    let (signer, usage) = match which {
        NodeCertificate::Client => (Signer::KubeletClient, "client auth"),
        NodeCertificate::Serving => (Signer::KubeletServing, "server auth"),
    };

    let body = CertificateSigningRequest {
        metadata: ObjectMeta { generate_name: Some("csr-".to_owned()), ..ObjectMeta::default() },
        spec: CertificateSigningRequestSpec {
            request: ByteString(request.request.clone().into()),
            signer_name: signer.name().to_owned(),
            usages: Some(vec!["digital signature".to_owned(), usage.to_owned()]),
            ..CertificateSigningRequestSpec::default()
        },
        status: None,
    };
    let created = create(client, &body).await?;
    checked_clock(&created)?;

    let began = Instant::now();
    let mut said = false;
    loop {
        match Api::<CertificateSigningRequest>::all(client).get(created.name()).await {
            Ok(now) => {
                if let Some(certificate) = outcome(&now, node)? {
                    keys.accept(&request, &certificate)?;
                    return Ok(());
                }
            }
            // This master is unreachable, but another one can serve the request.
            Err(ApiError::Transport { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let waiting = || CertificateError::Waiting { request: created.name().to_owned() };
        if began.elapsed() > TIMEOUT {
            return Err(waiting());
        }
        if began.elapsed() > SILENCE && !said {
            tracing::warn!("{}", waiting());
            said = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether the Node is registered with the addresses that a serving certificate would name.
async fn registered(client: &dyn ApiClient, node: &str, addresses: &[IpAddr]) -> bool {
    let Ok(node) = Api::<Node>::all(client).get(node).await else { return false };

    let known = node.status().addresses.iter().flatten();
    let known: Vec<IpAddr> = known.filter_map(|it| it.address.parse().ok()).collect();
    addresses.iter().all(|address| known.contains(address))
}

/// Keeps both certificates of a node valid until `cancel` fires. The serving certificate is requested once the node is
/// registered. Certificates are renewed before they expire, when the cluster's keys change, and when the node's address
/// changes, and are reported on the Node. `renewed` is called after each change of the client certificate.
pub async fn keep(
    client: &dyn ApiClient,
    keys: &NodeKeys,
    node: &str,
    addresses: &[IpAddr],
    renewed: impl Fn(),
    cancel: &CancellationToken,
) {
    let spread = rand::random::<f64>();
    let mut said = String::new();
    let mut generations = keys.clients().generation();
    loop {
        let mut wait = Duration::from_secs(3600);
        let generation = *generations.borrow_and_update();
        for which in BOTH {
            let has_moved = which == NodeCertificate::Serving && !keys.serves(node, addresses);
            let due = match keys
                .is_outdated(which)
                .and_then(|is| if is || has_moved { Ok(None) } else { keys.due(which, spread) })
            {
                Ok(due) => due,
                Err(error) => {
                    tracing::error!(%error, "a certificate of this node cannot be read");
                    None
                }
            };
            let left = due.map(|due| due.duration_since(SystemTime::now()).unwrap_or_default());
            if let Some(left) = left.filter(|left| !left.is_zero()) {
                wait = wait.min(left);
                continue;
            }
            if which == NodeCertificate::Serving && !registered(client, node, addresses).await {
                wait = POLL_INTERVAL;
                continue;
            }
            let obtained = tokio::select! {
                () = cancel.cancelled() => return,
                obtained = obtain(client, keys, which, node, addresses) => obtained,
            };
            match obtained {
                Ok(()) if which == NodeCertificate::Client => renewed(),
                Ok(()) => tracing::info!("obtained this node's serving certificate"),
                Err(error) => {
                    wait = RETRY;
                    metrics::count_failed_renewal(which);
                    let error = error.to_string();
                    if error != said {
                        tracing::warn!(error, "could not renew a certificate of this node; retrying");
                        said = error;
                    }
                }
            }
        }
        // A lagging master may have signed with the former CA.
        let is_done = BOTH.into_iter().all(|which| keys.is_outdated(which).is_ok_and(|is| !is));
        let report = Report::new(generation, keys.listing());
        let is_reported = is_done
            && report.certificates.len() == BOTH.len()
            && matches!(cancel.run_until_cancelled(report.publish(client, node)).await, Some(Ok(())));
        if !is_reported {
            wait = wait.min(RETRY);
        }
        tokio::select! {
            () = cancel.cancelled() => return,
            _ = generations.changed() => {}
            () = tokio::time::sleep(wait) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn denial_reports_the_reason_of_the_condition() {
        let outcome = |request: &Value, node| {
            outcome(&CertificateSigningRequest::from_manifest(request).unwrap(), node)
        };
        assert!(matches!(outcome(&json!({}), "n"), Ok(None)));
        let signed = json!({"status": {"certificate": "cGVt", "conditions": [{"type": "Approved"}]}});
        assert_eq!(outcome(&signed, "n").unwrap().as_deref(), Some("pem"));
        let denied =
            json!({"status": {"conditions": [{"type": "Denied", "message": "a node called n exists"}]}});
        let said = outcome(&denied, "n").unwrap_err().to_string();
        assert_eq!(said, "the cluster refuses the node `n`: a node called n exists");
    }

    #[test]
    fn clocks_may_differ_a_little() {
        let created = |seconds: i64| {
            let at = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + seconds).unwrap();
            let meta = json!({"metadata": {"name": "x", "creationTimestamp": at.to_string()}});
            Object::from_value(&meta).unwrap()
        };
        assert!(checked_clock(&created(20)).is_ok());
        let said = checked_clock(&created(7200)).unwrap_err().to_string();
        assert!(said.contains("s behind the cluster's"), "{said}");
    }
}
