//! Pod eviction: a delete that a PodDisruptionBudget can reject.
//!
//! Source: `pkg/registry/core/pod/storage/eviction.go`. `disruptionsAllowed` is decremented before the pod is deleted,
//! so that two evictions never consume the same allowed disruption.

use crate::delete::{DeleteRequest, Deleted};
use crate::read::Reader;
use crate::write::Writer;
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::{RequestCx, rfc3339};
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::query::{Query, WriteQuery};
use orlop_admission::target::Target;
use orlop_apimachinery::selector::Selector;
use orlop_apimachinery::status::{Cause, Details};
use orlop_apimachinery::{Reason, Status};
use orlop_cacher::cache::{Filter, Scope, WatchCache};
use orlop_cacher::status;
use orlop_registry::{Row, at, find, set_condition};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// How many times to attempt an eviction while the pod keeps changing.
const ATTEMPTS: usize = 16;
/// The limit on evictions that the disruption controller has not observed yet.
const MAX_DISRUPTED: usize = 2000;
const VIOLATION_MESSAGE: &str = "Cannot evict pod as it would violate the pod's disruption budget.";

/// How PodDisruptionBudgets affect an eviction.
enum BudgetMatch {
    /// No PodDisruptionBudget applies. This holds only for the version of the pod that was read.
    Free,
    /// The named PodDisruptionBudget must allow the eviction.
    Ask(String),
}

/// Evicts pods within their PodDisruptionBudgets.
pub(crate) struct Evictions {
    pub cache: Arc<WatchCache>,
    pub reader: Arc<Reader>,
    pub writer: Arc<Writer>,
}

impl Evictions {
    /// Handles a POST of an Eviction.
    pub(crate) async fn evict(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        body: &Value,
        dry_run: bool,
    ) -> Result<Status, Status> {
        let name = metadata::text(body, "name");
        if !name.is_empty() && name != target.name {
            return Err(Status::bad_request(format!(
                "name in URL does not match name in Eviction object: {} != {name}",
                target.name
            )));
        }
        let options = body.get("deleteOptions").filter(|o| o.is_object());
        let mut options = options.cloned().unwrap_or_else(|| json!({}));
        if let Value::Object(map) = &mut options {
            map.remove("kind");
        }
        let mut request = DeleteRequest::parse(Some(&options), &Query::default())?;
        request.dry_run |= dry_run;
        let pod = Target { subresource: None, ..*target };
        let budgets = find("policy", "v1", "poddisruptionbudgets").ok_or_else(status::no_such_path)?;
        for _ in 0..ATTEMPTS {
            let seen = self.reader.get(&pod, None).await?.to_value();
            let mut request = request.clone();
            let version = orlop_admission::query::resource_version(metadata::text(&seen, "resourceVersion"))?;
            let as_seen = match self.budget_of(budgets, target.namespace, &seen).await? {
                // Only the version of the pod that was read may be deleted without a PodDisruptionBudget check.
                BudgetMatch::Free => request.resource_version.is_none(),
                BudgetMatch::Ask(budget) => {
                    self.take_allowance(cx, budgets, target, &budget, request.dry_run).await?;
                    false
                }
            };
            if as_seen {
                request.resource_version = version;
            }
            let done = match self.mark_disrupted(cx, &pod, &mut request).await {
                // Webhooks have already seen the eviction.
                Ok(()) => self.writer.delete(&cx.without_webhooks(), &pod, &request).await,
                Err(refusal) => Err(refusal),
            };
            match done {
                Err(refusal) if as_seen && refusal.is(Reason::Conflict) => {}
                done => return done.map(|_: Deleted| created()),
            }
        }
        Err(crate::write::modified(&pod))
    }

    /// Determines which PodDisruptionBudget applies to the eviction of `pod`.
    async fn budget_of(&self, budgets: &Row, namespace: &str, pod: &Value) -> Result<BudgetMatch, Status> {
        let phase = at(pod, &["status", "phase"]).and_then(Value::as_str).unwrap_or_default();
        let going = !metadata::text(pod, "deletionTimestamp").is_empty();
        if going || matches!(phase, "Pending" | "Succeeded" | "Failed") {
            return Ok(BudgetMatch::Free);
        }
        self.cache.wait_current().await.map_err(|e| status::from_store(&e))?;
        let filter = Filter {
            scope: Scope::Namespace(namespace.into()),
            labels: Selector::everything(),
            fields: Default::default(),
        };
        let labels = at(pod, &["metadata", "labels"]).unwrap_or(&Value::Null);
        let all = self.cache.require(budgets)?.list(&filter, "", 0).entries;
        let matching = all.iter().map(|e| e.object().to_value()).filter(|budget| {
            let selector = at(budget, &["spec", "selector"]).unwrap_or(&Value::Null);
            Selector::from_label_selector(selector).is_ok_and(|s| s.matches_value(labels))
        });
        let matching: Vec<Value> = matching.collect();
        match matching.as_slice() {
            [] => Ok(BudgetMatch::Free),
            [budget] if is_exempt(budget, pod) => Ok(BudgetMatch::Free),
            [budget] => Ok(BudgetMatch::Ask(metadata::text(budget, "name").to_owned())),
            _ => {
                let message = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
                let mut status = Status::internal("");
                status.message = message.to_owned();
                Err(status)
            }
        }
    }

    /// Records one disruption in the PodDisruptionBudget, or rejects the eviction.
    async fn take_allowance(
        &self,
        cx: &RequestCx,
        row: &Row,
        pod: &Target<'_>,
        name: &str,
        dry_run: bool,
    ) -> Result<(), Status> {
        let target = Target { row, namespace: pod.namespace, name, subresource: row.subresource("status") };
        let now = rfc3339(cx.now);
        let transform = |old: Option<&Value>| {
            let old = old.ok_or_else(|| target.not_found())?;
            let object = spend(old, pod.name, &now).map_err(|refusal| match refusal {
                Rejection::Busy(cause, retry) => too_many(cause, retry),
                Rejection::Forbidden(why) => Status::forbidden(&row.gvr, name, why),
            })?;
            Ok(DesiredObject { object, kind: WriteKind::Update })
        };
        let query = WriteQuery { dry_run, ..WriteQuery::default() };
        self.writer.update(cx, &target, Part::Status, false, &query, &transform).await.map(|_| ())
    }

    /// Records in the pod's status why it is terminating. If `request` has a resourceVersion precondition, it is
    /// updated to the new version.
    ///
    /// # Errors
    /// `Conflict` if the pod has a different version. Other write failures do not stop the eviction.
    async fn mark_disrupted(
        &self,
        cx: &RequestCx,
        pod: &Target<'_>,
        request: &mut DeleteRequest,
    ) -> Result<(), Status> {
        if request.dry_run {
            return Ok(());
        }
        let target = Target { subresource: pod.row.subresource("status"), ..*pod };
        let now = rfc3339(cx.now);
        let (uid, version) = (request.uid.clone(), request.resource_version);
        let transform = |old: Option<&Value>| {
            let mut object = old.cloned().ok_or_else(|| target.not_found())?;
            let meta = metadata::of(&mut object)?;
            meta.remove("resourceVersion");
            meta.extend(version.map(|version| ("resourceVersion".to_owned(), json!(version.to_string()))));
            meta.extend(uid.as_ref().map(|uid| ("uid".to_owned(), json!(uid))));
            let condition = json!({
                "type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI",
                "message": "Eviction API: evicting", "lastProbeTime": null, "lastTransitionTime": now,
            });
            set_condition(&mut object, condition);
            Ok(DesiredObject { object, kind: WriteKind::Update })
        };
        match self.writer.update(cx, &target, Part::Status, false, &WriteQuery::default(), &transform).await {
            Ok(written) if version.is_some() => {
                request.resource_version = Some(written.object.meta().resource_version);
            }
            Err(refusal) if refusal.is(Reason::Conflict) => return Err(refusal),
            Err(error) => {
                tracing::debug!(namespace = pod.namespace, name = pod.name, %error, "failed to add the disruption condition to an evicted pod");
            }
            Ok(_) => {}
        }
        Ok(())
    }
}

fn created() -> Status {
    let mut done = status::success(None);
    done.code = 201;
    done
}

/// Whether a pod that is not ready may be evicted although no disruptions are allowed.
fn is_exempt(budget: &Value, pod: &Value) -> bool {
    let conditions = at(pod, &["status", "conditions"]).and_then(Value::as_array);
    let ready = |c: &&Value| c.get("type").is_some_and(|t| t == "Ready");
    let ready = conditions.into_iter().flatten().find(ready);
    if ready.is_some_and(|c| c.get("status").is_some_and(|s| s == "True")) {
        return false;
    }
    let policy = at(budget, &["spec", "unhealthyPodEvictionPolicy"]).and_then(Value::as_str);
    let (healthy, wanted) = (count(budget, "currentHealthy"), count(budget, "desiredHealthy"));
    policy == Some("AlwaysAllow") || (wanted > 0 && healthy >= wanted)
}

fn count(budget: &Value, key: &str) -> i64 {
    at(budget, &["status", key]).and_then(Value::as_i64).unwrap_or(0)
}

/// Why a PodDisruptionBudget rejects an eviction.
#[derive(Debug)]
enum Rejection {
    /// A temporary rejection, with the cause and the seconds after which to retry.
    Busy(String, i32),
    Forbidden(&'static str),
}

/// Returns the PodDisruptionBudget with one more eviction recorded.
fn spend(budget: &Value, pod: &str, now: &str) -> Result<Value, Rejection> {
    let name = metadata::text(budget, "name");
    let generation = at(budget, &["metadata", "generation"]).and_then(Value::as_i64).unwrap_or(0);
    if count(budget, "observedGeneration") < generation {
        let cause = format!("The disruption budget {name} is still being processed by the server.");
        return Err(Rejection::Busy(cause, 10));
    }
    let allowed = count(budget, "disruptionsAllowed");
    if allowed < 0 {
        return Err(Rejection::Forbidden("pdb disruptions allowed is negative"));
    }
    let disrupted = at(budget, &["status", "disruptedPods"]).and_then(Value::as_object);
    if disrupted.is_some_and(|d| d.len() > MAX_DISRUPTED) {
        let why = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        return Err(Rejection::Forbidden(why));
    }
    if allowed == 0 {
        return Err(Rejection::Busy(no_disruptions_allowed(budget, name), 0));
    }
    let mut new = budget.clone();
    if let Some(status) = new.get_mut("status").and_then(Value::as_object_mut) {
        status.insert("disruptionsAllowed".to_owned(), (allowed - 1).into());
        let disrupted = status.entry("disruptedPods").or_insert_with(|| Value::Object(Map::new()));
        if let Value::Object(disrupted) = disrupted {
            disrupted.insert(pod.to_owned(), now.into());
        }
    }
    if allowed == 1 {
        set_condition(
            &mut new,
            json!({
                "type": "DisruptionAllowed", "status": "False", "reason": "InsufficientPods", "message": "",
                "observedGeneration": count(budget, "observedGeneration"), "lastTransitionTime": now,
            }),
        );
    }
    if let Ok(meta) = metadata::of(&mut new) {
        meta.remove("resourceVersion");
    }
    Ok(new)
}

fn no_disruptions_allowed(budget: &Value, name: &str) -> String {
    let conditions = at(budget, &["status", "conditions"]).and_then(Value::as_array);
    let failed =
        conditions.into_iter().flatten().find(|c| c.get("reason").is_some_and(|r| r == "SyncFailed"));
    match failed {
        Some(condition) => {
            let why = condition.get("message").and_then(Value::as_str).unwrap_or_default();
            format!(
                "The disruption budget {name} does not allow evicting pods currently because it failed sync: {why}"
            )
        }
        None => format!(
            "The disruption budget {name} needs {} healthy pods and has {} currently",
            count(budget, "desiredHealthy"),
            count(budget, "currentHealthy")
        ),
    }
}

fn too_many(cause: String, retry: i32) -> Status {
    let mut status = Status::failure(Reason::TooManyRequests, VIOLATION_MESSAGE);
    let cause = Cause { reason: "DisruptionBudget".to_owned(), message: cause, field: String::new() };
    let details = Details { causes: vec![cause], retry_after_seconds: retry, ..Details::default() };
    status.details = Some(Box::new(details));
    status
}
