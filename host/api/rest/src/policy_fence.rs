//! Keeps the store from accepting a write that outdated admission plugins have admitted.
//!
//! A status update that reports a change of the admission plugins also writes a *fence*, a key without a value. So does
//! any write of a PolicyException. Every other write is conditional on its master having seen those changes when admission
//! began. If the condition fails, the master catches up and handles the request again.

use crate::hooks::{Reserved, TypeHooks};
use crate::transaction::Claims;
use bytes::Bytes;
use orlop_admission::chain::AdmissionChain;
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::status::{Cause, Details};
use orlop_apimachinery::{Reason, Status};
use orlop_client::admission::{PolicyVersion, is_of_plugins};
use orlop_registry::Resource;
use orlop_store::{Compare, Op, OpResult, Operand, Relation, Span, Txn, TxnResult};
use orlop_types::resources::POLICY_EXCEPTIONS;
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const PLUGINS: Bytes = Bytes::from_static(b"/orlop/fence/plugins");
const POLICY: Bytes = Bytes::from_static(b"/orlop/fence/policy");
const EXCEPTIONS: Bytes = Bytes::from_static(b"/orlop/fence/exceptions");

/// How long after its first refusal a write keeps trying.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// The cause in the `Status` of a refused write.
const OUTDATED: &str = "AdmissionOutdated";

/// Adds the condition to transactions, and repeats the requests that it refuses.
pub(crate) struct PolicyFence {
    admission: Arc<AdmissionChain>,
    /// The fences at the latest refusal.
    required: Mutex<PolicyVersion>,
}

impl PolicyFence {
    pub(crate) fn new(admission: Arc<AdmissionChain>) -> Self {
        Self { admission, required: Mutex::default() }
    }

    /// Returns the version for a write's transaction. Call it before admission, which then applies at least that version.
    pub(crate) fn version(&self, cx: &RequestCx) -> PolicyVersion {
        let of_request = *cx.policy_version.lock();
        of_request.or_else(|| self.admission.policy_version()).unwrap_or_default()
    }

    /// Runs `attempt` again while the store refuses it as outdated.
    pub(crate) async fn repeat<T, F: Future<Output = Result<T, Status>>>(
        &self,
        cx: &RequestCx,
        attempt: impl Fn() -> F,
    ) -> Result<T, Status> {
        let mut deadline = None;
        loop {
            let refusal = match attempt().await {
                // If this write follows from a request, that whole request must be admitted again.
                Err(status) if is_outdated(&status) && cx.policy_version.lock().is_none() => status,
                result => return result,
            };

            let deadline = *deadline.get_or_insert_with(|| Instant::now() + CATCH_UP_TIMEOUT);
            let required = *self.required.lock();
            let plugins = self.admission.plugins();
            if timeout_at(deadline, plugins.catch_up(required)).await.is_err() || deadline <= Instant::now() {
                return Err(refusal);
            }
        }
    }

    /// Runs all writes of a request, such as those of an eviction, under the version at its beginning.
    pub(crate) async fn pinned<F: Future>(&self, cx: &RequestCx, request: impl FnOnce() -> F) -> F::Output {
        let version = self.version(cx);
        *cx.policy_version.lock() = Some(version);

        let result = request().await;
        *cx.policy_version.lock() = None;
        result
    }

    /// Makes a transaction conditional on `version`. Returns whether its result needs [`Self::check`].
    pub(crate) fn guard(&self, target: &Target<'_>, version: PolicyVersion, txn: &mut Txn) -> bool {
        if target.row.gvr == POLICY_EXCEPTIONS {
            txn.success.push(Op::Put { key: EXCEPTIONS, value: Bytes::new() });
        }

        // Until a starting master has a version, it admits only the requests that keep the cluster running.
        if is_of_plugins(&target.row.gvr) || self.admission.policy_version().is_none() {
            return false;
        }

        let fences = [(PLUGINS, version.plugins), (POLICY, version.policy), (EXCEPTIONS, version.exceptions)];
        for (key, seen) in fences {
            txn.compares.push(Compare::Field {
                span: Span::single(key.clone()),
                relation: Relation::Less,
                operand: Operand::ModRevision(seen.cast_signed() + 1),
            });
            txn.failure.push(Op::Get { key });
        }
        true
    }

    /// Removes the results that [`Self::guard`] has added.
    ///
    /// # Errors
    /// 503 if a fence is newer than `version`.
    pub(crate) fn check(&self, version: PolicyVersion, result: &mut TxnResult) -> Result<(), Status> {
        if result.succeeded {
            return Ok(());
        }

        let exceptions = mod_revision(result.results.pop());
        let policy = mod_revision(result.results.pop());
        let plugins = mod_revision(result.results.pop());
        let required = PolicyVersion { plugins, policy, exceptions };
        if version.includes(required) {
            return Ok(());
        }

        *self.required.lock() = required;
        Err(outdated())
    }
}

fn mod_revision(result: Option<OpResult>) -> u64 {
    match result {
        Some(OpResult::Get(Some(fence))) => fence.mod_revision,
        _ => 0,
    }
}

fn outdated() -> Status {
    let message = "this master has not caught up with a change of the admission plugins; retry the request";
    let cause = Cause { reason: OUTDATED.to_owned(), message: message.to_owned(), field: String::new() };
    let details = Details { causes: vec![cause], retry_after_seconds: 1, ..Details::default() };
    Status { details: Some(Box::new(details)), ..Status::failure(Reason::ServiceUnavailable, message) }
}

fn is_outdated(status: &Status) -> bool {
    status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.reason == OUTDATED)
}

/// Moves a fence in the transaction of an update that reports a change.
pub(crate) enum FenceHooks {
    Plugin,
    PluginPolicy,
}

impl TypeHooks for FenceHooks {
    fn reserve(
        &self,
        _row: &Resource,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<Option<Box<dyn Reserved>>, Status> {
        let Some(old) = old else { return Ok(None) };
        let differs = |field: &&str| new["status"][*field] != old["status"][*field];

        let moved = match self {
            Self::Plugin => {
                let is_admission = [&*new, old].iter().any(|plugin| plugin["status"]["kind"] == "admission");
                let is_changed = ["activeRevision", "observedGeneration", "state"].iter().any(differs);
                (is_admission && is_changed).then_some(PLUGINS)
            }
            Self::PluginPolicy => ["accepted", "observedGeneration"].iter().any(differs).then_some(POLICY),
        };
        Ok(moved.map(|key| Box::new(MovedFence(key)) as Box<dyn Reserved>))
    }
}

struct MovedFence(Bytes);

impl Reserved for MovedFence {
    fn claims(&self, _object: &Value) -> Result<Claims, Status> {
        Ok(Claims { ops: vec![Op::Put { key: self.0.clone(), value: Bytes::new() }], ..Claims::default() })
    }

    fn keep(self: Box<Self>) {}
}
