//! The interface through which the layers below the HTTP filters add to the audit log.

use crate::authz::Decision;

/// The audit record of one request. The API server implements it and writes the events.
pub trait AuditTrail: Send + Sync {
    /// Adds an annotation. The first value of a key is kept.
    fn annotate(&self, key: &str, value: &str);

    /// Records the authorization decision for the request.
    fn decided(&self, decision: &Decision) {
        let (word, reason) = match decision {
            Decision::Allow(reason) => ("allow", reason),
            Decision::Deny(reason) | Decision::NoOpinion(reason) => ("forbid", reason),
        };
        self.annotate("authorization.k8s.io/decision", word);
        self.annotate("authorization.k8s.io/reason", reason);
    }
}
