//! Checks that the API server would accept what a plan writes. Resources without a known schema are skipped.

use super::fixtures::Fixtures;
use super::objects::resource_of;
use super::primaries;
use crate::resources::{self, InvalidObject};
use orlop_admission::change::Part;
use orlop_admission::schema;
use orlop_apimachinery::json::pointer::{items, text};
use orlop_apimachinery::patch::{json_patch, merge_patch, strategic_merge_patch};
use orlop_controller_manager::plan::{Op, Plan, PlannedWrite, Response};
use orlop_plugin::Manifest;
use orlop_plugin_set::access;
use orlop_plugin_set::record::Failure;
use orlop_registry::Row;
use serde_json::{Value, json};
use std::collections::HashSet;

struct Checker<'a> {
    manifest: &'a Manifest,
    fixtures: Fixtures<'a>,
    /// The key's object, or null.
    object: &'a Value,
}

/// Checks a response that the host's own checks have accepted.
pub(super) fn check(manifest: &Manifest, fixtures: Fixtures<'_>, answer: &Value) -> Result<(), Failure> {
    let response =
        Response::parse(answer.to_string().as_bytes(), 1).map_err(|error| invalid("plans", error))?;
    let checker = Checker { manifest, fixtures, object: &fixtures.request["object"] };

    for plan in &response.plans {
        for (i, write) in plan.writes.iter().enumerate() {
            checker.check_write(write).map_err(|error| invalid(&format!("writes[{i}]"), error))?;
        }
        checker.check_children(plan.children.as_deref().unwrap_or_default())?;
        if !plan.status.is_empty() || !plan.conditions.is_empty() {
            checker.check_status(plan)?;
        }
    }
    Ok(())
}

fn invalid(at: &str, error: impl std::fmt::Display) -> Failure {
    Failure { reason: "Invalid".to_owned(), message: format!("{at}: {error}") }
}

impl Checker<'_> {
    fn check_write(&self, write: &PlannedWrite) -> Result<(), InvalidObject> {
        let Some(row) = self.fixtures.resources.find(&write.api_version, &write.resource) else {
            return Ok(());
        };
        let part = match write.subresource.as_str() {
            "" => Part::Main,
            "status" => Part::Status,
            _ => return Ok(()),
        };

        match (write.op, self.existing(row, write)) {
            (Op::Create, _) => self.check_create(row, &write.namespace, &write.body),
            (Op::Patch, None) if write.is_apply && part == Part::Main => {
                let mut body = json!({ "metadata": { "name": write.name } });
                merge_patch(&mut body, &write.body);
                self.check_create(row, &write.namespace, &body)
            }
            (Op::Patch, Some(old)) => {
                let new = patched(Some(row), old, &write.body, write.strategic_merge || write.is_apply)?;
                resources::check_update(row, part, old, &new)
            }
            (Op::Update, Some(old)) => resources::check_update(row, part, old, &write.body),
            _ => Ok(()),
        }
    }

    /// Returns the target of a write, if the test has it. Tests of other plugins have only projections of objects.
    fn existing(&self, row: &Row, write: &PlannedWrite) -> Option<&Value> {
        self.manifest.queries.as_ref()?;
        let is_target = |object: &&Value| {
            object["apiVersion"] == write.api_version
                && object["kind"] == *row.kind
                && text(object, "/metadata/name") == write.name
                && (!row.namespaced || text(object, "/metadata/namespace") == write.namespace)
        };
        let sent = items(self.fixtures.request, "/children").chain([self.object]).find(is_target);
        sent.or_else(|| self.fixtures.get(&write.api_version, &write.resource, &write.namespace, &write.name))
    }

    /// Tolerates the omissions that the plugin has only copied from the test's object.
    fn check_create(&self, row: &Row, namespace: &str, body: &Value) -> Result<(), InvalidObject> {
        let mut body = body.clone();
        let owners = body.pointer_mut("/metadata/ownerReferences").and_then(Value::as_array_mut);
        for owner in owners.into_iter().flatten().filter(|owner| owner.is_object()) {
            for (field, origin, default) in [
                ("uid", "/metadata/uid", resources::UID),
                ("apiVersion", "/apiVersion", "v1"),
                ("kind", "/kind", "Owner"),
            ] {
                if text(&owner[field], "").is_empty() && text(self.object, origin).is_empty() {
                    owner[field] = default.into();
                }
            }
        }

        let omitted = if self.omits_namespace() { "default" } else { "" };
        match [namespace, text(&body, "/metadata/namespace"), omitted].into_iter().find(|it| !it.is_empty()) {
            None if row.namespaced => Err(InvalidObject("metadata.namespace is required".to_owned())),
            namespace => resources::check_create(row, namespace.unwrap_or_default(), &body),
        }
    }

    /// Whether the test's object has no namespace, but might have one in a cluster.
    fn omits_namespace(&self) -> bool {
        let row =
            self.fixtures.resources.find_kind(text(self.object, "/apiVersion"), text(self.object, "/kind"));
        text(self.object, "/metadata/namespace").is_empty() && row.is_none_or(|row| row.namespaced)
    }

    fn check_children(&self, children: &[Value]) -> Result<(), Failure> {
        let mut seen = HashSet::new();
        for (i, child) in children.iter().enumerate() {
            let at = format!("children[{i}]");
            self.primary(&at)?;
            let owned = primaries::find(self.manifest, "owns", child)
                .ok_or_else(|| invalid(&at, "its kind is not in `owns`"))?;
            self.check_permission(&at, owned, "", &["create", "patch"])?;

            let (api_version, resource) = resource_of(owned);
            let namespace = match text(child, "/metadata/namespace") {
                "" => text(self.object, "/metadata/namespace"),
                own => own,
            };
            if !seen.insert([api_version, resource, namespace, text(child, "/metadata/name")]) {
                return Err(invalid(&at, "an earlier child has the same kind and name"));
            }
            if let Some(row) = self.fixtures.resources.find(api_version, resource) {
                // The host replaces a child's owners.
                let mut child = child.clone();
                merge_patch(&mut child, &json!({ "metadata": { "ownerReferences": null } }));
                self.check_create(row, namespace, &child).map_err(|error| invalid(&at, error))?;
            }
        }
        Ok(())
    }

    fn check_status(&self, plan: &Plan) -> Result<(), Failure> {
        let primary = self.primary("status")?;
        self.check_permission("status", primary, "status", &["patch"])?;

        let (api_version, resource) = resource_of(primary);
        let Some(row) = self.fixtures.resources.find(api_version, resource) else { return Ok(()) };
        if row.subresource("status").is_none() {
            return Err(invalid("status", format!("{resource} have no status subresource")));
        }

        let mut updated = self.object.clone();
        merge_patch(&mut updated, &json!({ "status": plan.status }));
        if !plan.conditions.is_empty() {
            updated["status"]["conditions"] = json!(plan.conditions);
        }
        resources::decode(row, &mut updated).map_err(|error| invalid("status", error))?;

        // A schema may require the fields that the host adds to conditions, or prune them.
        let conditions = updated.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
        for condition in conditions.into_iter().flatten().take(plan.conditions.len()) {
            merge_patch(
                condition,
                &json!({ "lastTransitionTime": "2026-01-01T00:00:00Z", "observedGeneration": 1 }),
            );
        }
        schema::normalize(&(&**row).into(), &mut updated).map_err(|error| invalid("status", error))?;
        resources::check_update(row, Part::Status, self.object, &updated)
            .map_err(|error| invalid("status", error))
    }

    fn primary(&self, at: &str) -> Result<&Value, Failure> {
        primaries::find(self.manifest, "primaries", self.object)
            .ok_or_else(|| invalid(at, "the key has no object"))
    }

    /// `declared` is an entry of `primaries` or `owns`.
    fn check_permission(
        &self,
        at: &str,
        declared: &Value,
        subresource: &str,
        verbs: &[&str],
    ) -> Result<(), Failure> {
        let (api_version, resource) = resource_of(declared);
        let granted = access::grants(&self.manifest.permissions);

        for verb in verbs {
            let write = json!({ "op": verb, "apiVersion": api_version, "resource": resource, "subresource": subresource });
            let write = serde_json::from_value(write).map_err(|error| invalid(at, error))?;
            if let Some(message) = access::unrequested_write(&granted, &write) {
                return Err(Failure { reason: "Forbidden".to_owned(), message: format!("{at}: {message}") });
            }
        }
        Ok(())
    }
}

/// Applies a patch. Without the object's field managers, a server-side apply is treated as a strategic merge.
pub(super) fn patched(
    row: Option<&Row>,
    old: &Value,
    patch: &Value,
    is_strategic: bool,
) -> Result<Value, InvalidObject> {
    let mut new = old.clone();
    let result = match row.and_then(|row| schema::merged(row)).filter(|_| is_strategic) {
        Some((schemas, id)) => strategic_merge_patch(schemas, id, &mut new, patch),
        None if patch.is_array() => json_patch(&mut new, patch),
        None => {
            merge_patch(&mut new, patch);
            Ok(())
        }
    };
    result.map(|()| new).map_err(|error| InvalidObject(error.to_string()))
}
