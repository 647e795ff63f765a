//! Selects the webhooks that apply to a request.

use super::Webhooks;
use super::hook::Hook;
use crate::context::RequestCx;
use crate::matching::{equivalents, in_selected_namespace, selected};
use crate::policies::{self, GROUP, matching};
use crate::target::Target;
use orlop_apimachinery::{Object, Status};
use orlop_cacher::resources::Resources;
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_registry::Row;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The webhooks and policies whose rules match a request, in order. Their selectors have not been evaluated yet.
#[derive(Default)]
pub(crate) struct Hooks {
    pub(super) mutating: Vec<Match>,
    pub(super) validating: Vec<Match>,
    /// The mutating policies.
    pub(crate) mutating_policies: Vec<policies::Match>,
    pub(crate) validating_policies: Vec<policies::Match>,
}

/// A webhook, and the resource version in which it receives the object.
pub(super) struct Match {
    pub(super) hook: Arc<Hook>,
    pub(super) row: Row,
}

impl Hooks {
    pub(crate) fn is_empty(&self) -> bool {
        self.mutating.is_empty()
            && self.validating.is_empty()
            && self.mutating_policies.is_empty()
            && self.validating_policies.is_empty()
    }
}

impl Webhooks {
    fn of(&self, resources: &Resources, target: &Target<'_>, operation: Operation) -> Hooks {
        let set = self.known.now.load();
        let gvr = &target.row.gvr;
        if !self.is_open.load(Ordering::Acquire) {
            return Hooks::default();
        }
        let mutating_policies = matching(&set.mutating_policies, resources, target, operation);
        let validating_policies = matching(&set.validating_policies, resources, target, operation);
        if (set.mutating.is_empty() && set.validating.is_empty()) || gvr.group == GROUP {
            return Hooks { mutating_policies, validating_policies, ..Hooks::default() };
        }
        let (sub, namespaced) = (target.subresource_name(), target.row.namespaced);
        let mut others = None;
        let mut matching = |hook: &Arc<Hook>| {
            let matches =
                |row: &Row| hook.rules.iter().any(|r| r.matches(operation, &row.gvr, sub, namespaced));
            let row = if matches(target.row) {
                target.row.clone()
            } else if hook.is_equivalent {
                let others = others.get_or_insert_with(|| equivalents(resources, target));
                // The first rule that matches an equivalent resource determines the version.
                let of_rule = |rule: &crate::rule::Rule| {
                    others.iter().find(|row| rule.matches(operation, &row.gvr, sub, namespaced))
                };
                hook.rules.iter().find_map(of_rule)?.clone()
            } else {
                return None;
            };
            Some(Match { hook: hook.clone(), row })
        };
        Hooks {
            mutating: set.mutating.iter().filter_map(&mut matching).collect(),
            validating: set.validating.iter().filter_map(&mut matching).collect(),
            mutating_policies,
            validating_policies,
        }
    }

    /// Returns the webhooks whose rules match a request.
    pub(crate) fn hooks(&self, cx: &RequestCx, target: &Target<'_>, operation: Operation) -> Hooks {
        if cx.skips_webhooks {
            return Hooks::default();
        }
        self.of(&self.cache.resources, target, operation)
    }

    /// Whether any webhook could apply to the creation of an object of `target`, regardless of its content.
    pub(crate) async fn has_hooks(&self, cx: &RequestCx, target: &Target<'_>) -> bool {
        let hooks = self.hooks(cx, target, Operation::Create);
        let webhooks = hooks.mutating.iter().chain(&hooks.validating).map(|one| &one.hook.namespaces);
        let policies =
            hooks.mutating_policies.iter().chain(&hooks.validating_policies).map(policies::Match::namespaces);
        for namespaces in webhooks.chain(policies) {
            // If the selector cannot be evaluated, the request itself reports the error.
            if in_selected_namespace(&self.cache, namespaces, target, Operation::Create, None)
                .await
                .unwrap_or(true)
            {
                return true;
            }
        }
        false
    }

    /// Whether a webhook's selectors match a request.
    ///
    /// # Errors
    /// 404 if the request's namespace does not exist.
    pub(super) async fn selects(
        &self,
        hook: &Hook,
        target: &Target<'_>,
        operation: Operation,
        object: Option<&Value>,
        old: Option<&Arc<Object>>,
    ) -> Result<bool, Status> {
        selected(&self.cache, (&hook.namespaces, &hook.objects), target, operation, object, old).await
    }

    /// Whether a webhook's `matchConditions` are true for a request.
    ///
    /// # Errors
    /// 403 if they cannot be evaluated and the webhook's `failurePolicy` is `Fail`.
    pub(super) async fn matches_conditions(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        request: &AdmissionRequest,
        one: &Match,
    ) -> Result<bool, Status> {
        let Some((conditions, env)) = &one.hook.conditions else { return Ok(true) };
        let shown = self.evaluator.variables(cx, target, request, &one.row).await?;
        match conditions.evaluate(&mut shown.activation(env, &Value::Null)) {
            Ok(holds) => Ok(holds),
            Err(why) if one.hook.ignores_failure => {
                tracing::warn!(webhook = &*one.hook.name, %why, "match conditions failed, failing open");
                Ok(false)
            }
            Err(why) => Err(Status::forbidden(&target.row.gvr, target.name, &why.to_string())),
        }
    }
}
