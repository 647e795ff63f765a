//! Which webhooks a request is for.

use super::hook::Hook;
use super::policies::{self, matching};
use super::{GROUP, Webhooks};
use crate::core::{Core, RequestCx, Target};
use crate::resources::Resources;
use crate::status;
use orlop_apimachinery::{Object, Selector, Status};
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_registry::{Row, SubresourceKind, built_in, find};
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Those whose rules match a request, in their order. Their selectors have not been looked at.
#[derive(Default)]
pub(crate) struct Hooks {
    pub(super) mutating: Vec<Match>,
    pub(super) validating: Vec<Match>,
    /// Policies that change objects, and those that check them.
    pub(super) changes: Vec<policies::Match>,
    pub(super) checks: Vec<policies::Match>,
}

/// A webhook, and the resource in whose form it wants the object.
pub(super) struct Match {
    pub(super) hook: Arc<Hook>,
    pub(super) row: Row,
}

impl Hooks {
    pub(crate) fn is_empty(&self) -> bool {
        self.mutating.is_empty()
            && self.validating.is_empty()
            && self.changes.is_empty()
            && self.checks.is_empty()
    }
}

/// The same objects in other versions and groups, as far as they have the subresource.
pub(super) fn equivalents(resources: &Resources, target: &Target<'_>) -> Vec<Row> {
    let gvr = &target.row.gvr;
    let fits = |row: &&Row| {
        row.gvr != *gvr && target.subresource.is_none_or(|sub| row.subresource(sub.name).is_some())
    };
    if target.row.custom.is_some() {
        return resources
            .of(&format!("{}.{}", gvr.resource, gvr.group))
            .iter()
            .filter(fits)
            .cloned()
            .collect();
    }
    let Some(storage) = target.row.storage() else { return Vec::new() };
    built_in().filter(|row| row.storage() == Some(storage)).filter(fits).cloned().collect()
}

impl Webhooks {
    fn of(&self, resources: &Resources, target: &Target<'_>, operation: Operation) -> Hooks {
        let set = self.known.now.load();
        let gvr = &target.row.gvr;
        if !self.is_open.load(Ordering::Acquire) {
            return Hooks::default();
        }
        let changes = matching(&set.changes, resources, target, operation);
        let checks = matching(&set.checks, resources, target, operation);
        if (set.mutating.is_empty() && set.validating.is_empty()) || gvr.group == GROUP {
            return Hooks { changes, checks, ..Hooks::default() };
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
                // The first rule that matches one of them says which.
                let of_rule = |rule: &super::rule::Rule| {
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
            changes,
            checks,
        }
    }
}

impl Core {
    /// The webhooks whose rules match a request.
    pub(crate) fn hooks(&self, cx: &RequestCx, target: &Target<'_>, operation: Operation) -> Hooks {
        if cx.passes_webhooks {
            return Hooks::default();
        }
        self.webhooks.of(&self.cache.resources, target, operation)
    }

    /// Whether some webhook may have to see new objects of `target`, whatever they are.
    pub(crate) async fn has_hooks(&self, cx: &RequestCx, target: &Target<'_>) -> bool {
        let hooks = self.hooks(cx, target, Operation::Create);
        let webhooks = hooks.mutating.iter().chain(&hooks.validating).map(|one| &one.hook.namespaces);
        let policies = hooks.changes.iter().chain(&hooks.checks).map(policies::Match::namespaces);
        for namespaces in webhooks.chain(policies) {
            // Where that cannot be said, the request itself will tell.
            if self.in_selected_namespace(namespaces, target, Operation::Create, None).await.unwrap_or(true) {
                return true;
            }
        }
        false
    }

    /// Whether the selectors of a webhook select a request.
    ///
    /// # Errors
    /// 404 where its namespace does not exist.
    pub(super) async fn selects(
        &self,
        hook: &Hook,
        target: &Target<'_>,
        operation: Operation,
        object: Option<&Value>,
        old: Option<&Arc<Object>>,
    ) -> Result<bool, Status> {
        self.selected((&hook.namespaces, &hook.objects), target, operation, object, old).await
    }

    /// Whether a selector of namespaces and one of objects select a request.
    ///
    /// # Errors
    /// 404 where its namespace does not exist.
    pub(super) async fn selected(
        &self,
        (namespaces, objects): (&Selector, &Selector),
        target: &Target<'_>,
        operation: Operation,
        object: Option<&Value>,
        old: Option<&Arc<Object>>,
    ) -> Result<bool, Status> {
        Ok(has_selected_labels(objects, target, object, old)
            && self.in_selected_namespace(namespaces, target, operation, object).await?)
    }

    /// Whether the conditions of a webhook hold for a request.
    ///
    /// # Errors
    /// 403 where that cannot be said, and the webhook lets nothing pass that it has not seen.
    pub(super) async fn meets(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        request: &AdmissionRequest,
        one: &Match,
    ) -> Result<bool, Status> {
        let Some((conditions, env)) = &one.hook.conditions else { return Ok(true) };
        let shown = self.show_to_expressions(cx, target, request, &one.row).await?;
        match conditions.hold(&mut shown.activation(env, &Value::Null)) {
            Ok(holds) => Ok(holds),
            Err(why) if one.hook.ignores_failure => {
                tracing::warn!(webhook = &*one.hook.name, why, "match conditions failed, failing open");
                Ok(false)
            }
            Err(why) => Err(Status::forbidden(&target.row.gvr, target.name, &why)),
        }
    }

    async fn in_selected_namespace(
        &self,
        namespaces: &Selector,
        target: &Target<'_>,
        operation: Operation,
        object: Option<&Value>,
    ) -> Result<bool, Status> {
        let is_namespace = is_namespace(target);
        if namespaces.is_everything() || !(target.row.namespaced || is_namespace) {
            return Ok(true);
        }
        let writes = matches!(operation, Operation::Create | Operation::Update);
        if is_namespace && target.subresource.is_none() && writes {
            // The cache does not know its new labels yet.
            let labels = object.and_then(|o| o.pointer("/metadata/labels")).unwrap_or(&Value::Null);
            return Ok(namespaces.matches_value(labels));
        }
        let name = if is_namespace { target.name } else { target.namespace };
        let row = find("", "v1", "namespaces").ok_or_else(status::no_such_path)?;
        let found = match self.cacher(row)?.get(name) {
            Some(entry) => Some(entry),
            None => self.fresh(row, "", name).await?,
        };
        let namespace = found.ok_or_else(|| Status::not_found(&row.gvr, name))?;
        Ok(namespaces.matches(&namespace.object().meta().labels))
    }
}

pub(super) fn is_namespace(target: &Target<'_>) -> bool {
    target.row.gvr.group.is_empty() && target.row.gvr.resource == "namespaces"
}

/// An object is selected by the labels that it has, or by those that it had.
fn has_selected_labels(
    objects: &Selector,
    target: &Target<'_>,
    object: Option<&Value>,
    old: Option<&Arc<Object>>,
) -> bool {
    if objects.is_everything() {
        return true;
    }
    if matches!(target.kind(), Some(SubresourceKind::Scale(_))) {
        // It is the scale that counts, which has no labels.
        return objects.matches(&[]);
    }
    let metadata = object.and_then(|o| o.get("metadata"));
    metadata.is_some_and(|m| objects.matches_value(m.get("labels").unwrap_or(&Value::Null)))
        || old.is_some_and(|old| objects.matches(&old.meta().labels))
}
