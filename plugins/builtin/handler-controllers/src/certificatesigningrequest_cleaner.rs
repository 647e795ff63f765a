//! The `certificatesigningrequest-cleaner-controller`, which deletes old CertificateSigningRequests.
//!
//! | Request | Deleted |
//! |---|---|
//! | Approved and issued | An hour after approval, or when the certificate expires |
//! | Denied or failed | After an hour |
//! | Approved but not issued | A day after approval |
//! | Pending | A day after creation |
//!
//! Upstream scans all requests once an hour. This controller requeues each request for its deadline.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/certificates/cleaner`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_handlers::sdk::controller::{Condition, parse_time};
use orlop_handlers::{Children, Context, Controller, Meta, Result, kinds};
use serde::Deserialize;
use std::time::Duration;
use x509_cert::Certificate;

/// How long finished requests are kept, in milliseconds.
const FINISHED_TTL: i64 = 3_600_000;
/// How long pending and unissued requests are kept, in milliseconds.
const PENDING_TTL: i64 = 24 * FINISHED_TTL;

#[derive(Default, Deserialize)]
#[serde(default)]
struct SigningRequest {
    metadata: Meta,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    /// PEM in base64.
    certificate: Option<String>,
    conditions: Option<Vec<Condition>>,
}

pub(crate) fn declare(plugin: &mut Controller) {
    let requests = [kinds::CERTIFICATE_SIGNING_REQUEST];
    plugin.reconcile(&requests, reconcile).deletes(&requests);
}

fn reconcile(csr: SigningRequest, ctx: &mut Context) -> Result<Children> {
    match end(&csr).map(|end| end - ctx.now().as_millisecond()) {
        Some(..=0) => ctx.delete(ctx.object)?,
        Some(left) => ctx.requeue(Duration::from_millis(left.unsigned_abs())),
        None => {}
    }
    Ok(None)
}

/// Returns when a request is deleted, in milliseconds since the Unix epoch.
fn end(csr: &SigningRequest) -> Option<i64> {
    let conditions = csr.status.conditions.as_deref().unwrap_or_default();
    if conditions.is_empty() {
        return Some(csr.metadata.created())
            .filter(|created| *created > 0)
            .map(|created| created + PENDING_TTL);
    }
    let certificate = csr.status.certificate.as_deref().filter(|c| !c.is_empty());
    let decided = conditions.iter().filter_map(|condition| {
        let stays = match condition.kind.as_str() {
            "Denied" | "Failed" => FINISHED_TTL,
            "Approved" if certificate.is_some() => FINISHED_TTL,
            "Approved" => PENDING_TTL,
            _ => return None,
        };
        let at = condition.last_update_time.as_deref().or(condition.last_transition_time.as_deref())?;
        Some(parse_time(at)? + stays)
    });
    decided.chain(certificate.and_then(expiry)).min()
}

/// Returns when the first certificate of a chain expires, in milliseconds since the Unix epoch, or `None` if it is
/// invalid.
fn expiry(chain: &str) -> Option<i64> {
    let chain = Certificate::load_pem_chain(&STANDARD.decode(chain).ok()?).ok()?;
    let expires = chain.first()?.tbs_certificate().validity().not_after.to_unix_duration();
    i64::try_from(expires.as_millis()).ok()
}

#[cfg(test)]
mod tests;
