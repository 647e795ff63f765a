//! MutatingAdmissionPolicies at work: one after the other, and some of them again where somebody changed the object later.
//!
//! Source: `apiserver/pkg/admission/plugin/policy/mutating`.

use super::compiled::{Expressions, Mutation, Policy};
use super::evaluation::{ALL, Budget};
use super::subject::Variables;
use super::{Evaluator, Match};
use crate::context::RequestCx;
use crate::form::Form;
use crate::matching::selected;
use crate::reinvocation::{Normalize, Reinvocation};
use crate::schema::{self, Kind};
use crate::target::Target;
use orlop_apimachinery::managed_fields::Writer;
use orlop_apimachinery::patch::{PatchError, json_patch};
use orlop_apimachinery::schema::{ListType, Node, SchemaSet, Shape};
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Reason, Status, apply};
use orlop_cel::Value as Cel;
use orlop_client::admission::AdmissionRequest;
use orlop_registry::Row;
use serde_json::Value;

/// What names the object. No policy may change it.
const IDENTITY: [&str; 4] = ["/apiVersion", "/kind", "/metadata/name", "/metadata/namespace"];

impl Evaluator {
    /// Has the policies change an object. `true` where one did.
    ///
    /// # Errors
    /// A policy that could not be followed, where its failure policy says so.
    pub(crate) async fn mutate_by_policies(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        matches: &[Match],
        request: &mut AdmissionRequest,
        reinvocation: &mut Reinvocation,
        normalize: &Normalize<'_>,
    ) -> Result<bool, Status> {
        let (mut changed, mut refusals, mut index) = (false, Vec::new(), 0);
        for one in matches {
            let policy = &one.bound.policy;
            let (object, old) = (request.object.as_ref(), request.old_object.as_ref());
            let selectors = (&policy.matched.namespaces, &policy.matched.objects);
            if object.is_none()
                || !selected(&self.cache, selectors, target, request.operation, object, old).await?
            {
                continue;
            }
            for binding in &one.bound.bindings {
                if !self.binds(binding, target, request).await? {
                    continue;
                }
                let refusal = |why: &str| {
                    format!("policy '{}' with binding '{}' denied request: {why}", policy.name, binding.name)
                };
                let params =
                    self.policy_params(target, policy.param_kind.as_ref(), binding.params.as_ref()).await;
                let params = match params {
                    Ok(params) => params,
                    Err(why) => {
                        let why = refusal(&format!("failed to configure binding: {why}"));
                        refusals.extend((!policy.ignores_failure).then_some((why, Reason::Forbidden)));
                        continue;
                    }
                };
                for params in &params {
                    index += 1;
                    if !reinvocation.wants(index) {
                        continue;
                    }
                    match self
                        .changed_by_policy(cx, target, (policy, &one.row), request, params, normalize)
                        .await?
                    {
                        Ok(Some(object)) => {
                            request.object = Some(object);
                            reinvocation.changed();
                            changed = true;
                        }
                        Ok(None) => {}
                        Err(why) if policy.ignores_failure => {
                            tracing::warn!(
                                policy = &*policy.name,
                                why,
                                "policy cannot be followed, failing open"
                            );
                        }
                        Err(why) => refusals.push((refusal(&why), Reason::Invalid)),
                    }
                    reinvocation.asked(index, policy.is_reinvoked);
                }
            }
        }
        if let Some((message, reason)) = refusals.first() {
            let mut status = Status::forbidden(&target.row.gvr, target.name, "");
            message.clone_into(&mut status.message);
            reason.as_str().clone_into(&mut status.reason);
            if let Some(details) = &mut status.details {
                let cause =
                    |(message, _): &(String, _)| Cause { message: message.clone(), ..Cause::default() };
                details.causes = refusals.iter().map(cause).collect();
            }
            return Err(status);
        }
        reinvocation.end(request.object.as_ref());
        Ok(changed)
    }

    /// The object as one policy wants it, `None` where it leaves it alone; or why the policy cannot be followed.
    ///
    /// # Errors
    /// What keeps the server from showing the object.
    async fn changed_by_policy(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        (policy, row): (&Policy, &Row),
        request: &AdmissionRequest,
        params: &Value,
        normalize: &Normalize<'_>,
    ) -> Result<Result<Option<Value>, String>, Status> {
        let expressions = match &policy.expressions {
            Ok(expressions) => expressions,
            Err(why) => return Ok(Err(why.clone())),
        };
        let mut now = request.clone();
        let mut changed = false;
        for (at, mutation) in expressions.mutations.iter().enumerate() {
            let shown = self.variables(cx, target, &now, row).await?;
            let form = Form::new(target, row);
            let made = match evaluate(policy, expressions, mutation, &shown, params, at == 0) {
                Ok(Some(made)) => made,
                Ok(None) => return Ok(Ok(None)),
                Err(why) => return Ok(Err(why)),
            };
            let kind = if form.kind() == row.gvk() { Kind::from(&**row) } else { Kind::from(form.kind()) };
            let patched = match patched(&kind, row, shown.object(), &made, mutation.is_patch) {
                Ok(patched) => patched,
                Err(why) => return Ok(Err(why)),
            };
            if patched == *shown.object() {
                continue;
            }
            drop(shown);
            let mut object = now.object.take().unwrap_or_default();
            form.take(&self.converter, &mut object, patched).await?;
            normalize(&mut object)?;
            now.object = Some(object);
            changed = true;
        }
        Ok(Ok(now.object.filter(|_| changed)))
    }
}

/// What an expression wants; `None` where the conditions of its policy, which are looked at first, leave the request out.
fn evaluate(
    policy: &Policy,
    expressions: &Expressions,
    mutation: &Mutation,
    shown: &Variables<'_>,
    params: &Value,
    is_first: bool,
) -> Result<Option<Value>, String> {
    let mut activation = shown.activation(&policy.env, params);
    expressions.variables.iter().for_each(|program| activation.compose(program));
    if is_first && !expressions.conditions.hold(&mut activation)? {
        return Ok(None);
    }
    let made = Budget(ALL).run(&mut activation, &mutation.program, &mutation.source)??;
    if let Cel::Built(object) = &made
        && let Some(why) = object.misnamed()
    {
        return Err(format!("type mismatch: {why}"));
    }
    made.to_json().map(Some).map_err(|failure| failure.to_string())
}

/// The object with what an expression wants.
fn patched(kind: &Kind, row: &Row, object: &Value, made: &Value, is_patch: bool) -> Result<Value, String> {
    let mut patched = object.clone();
    if is_patch {
        match json_patch(&mut patched, made) {
            // A test that fails says that there is nothing to do.
            Err(PatchError::DoesNotApply(why)) if why.ends_with("test failed") => return Ok(patched),
            other => other.map_err(|why| format!("JSON Patch: {why}"))?,
        }
    } else {
        patched = merged(kind, row, object, made)?;
    }
    if IDENTITY.iter().any(|path| patched.pointer(path) != object.pointer(path)) {
        return Err("may not change the object's kind, name or namespace".to_owned());
    }
    schema::normalize(kind, &mut patched)
        .map_err(|why| format!("the object is invalid afterwards: {why}"))?;
    Ok(patched)
}

/// Merges as server-side apply does, without owners.
fn merged(kind: &Kind, row: &Row, object: &Value, made: &Value) -> Result<Value, String> {
    let of_kind = schema::of_kind(&kind.gvk).map(|id| (orlop_registry::schemas(), id));
    let (set, id) = of_kind.or_else(|| schema::merged(row)).ok_or("the kind has no schema")?;
    let mut wanted = made.clone();
    for key in ["apiVersion", "kind"] {
        wanted[key] = object.get(key).cloned().unwrap_or_default();
    }
    let unknown = schema::normalize(kind, &mut wanted).map_err(|why| why.to_string())?;
    if let Some(unknown) = unknown.first() {
        return Err(format!("failed to convert patch object to typed object: {unknown}"));
    }
    let mut units = Vec::new();
    atomics(set, &Shape::Struct(id), &wanted, "", &mut units);
    if !units.is_empty() {
        let units = units.join(", ");
        return Err(format!(
            "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {units}"
        ));
    }
    let mut live = object.clone();
    let owners =
        live.get_mut("metadata").and_then(Value::as_object_mut).and_then(|m| m.remove("managedFields"));
    let writer = Writer { manager: "policy", api_version: "", subresource: "", now: "" };
    let mut merged =
        apply::apply(set, id, Some(&live), &wanted, &writer, true, None).map_err(|why| why.to_string())?;
    if let Some(metadata) = merged.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
        metadata.extend(owners.map(|owners| ("managedFields".to_owned(), owners)));
    }
    Ok(merged)
}

/// The places of what can only be replaced as a whole.
fn atomics(set: &SchemaSet, shape: &Shape, value: &Value, path: &str, out: &mut Vec<String>) {
    let inner = |node: &Node, value: &Value, path: &str, out: &mut Vec<String>| {
        let merge = node.merge();
        let is_list = matches!(node.shape, Shape::List(_));
        let is_unit = match merge.list {
            Some(ListType::Atomic) | None if is_list => true,
            _ => merge.atomic == Some(true),
        };
        if is_unit { out.push(path.to_owned()) } else { atomics(set, &node.shape, value, path, out) }
    };
    match (shape, value) {
        (Shape::Struct(id), Value::Object(map)) => {
            let Some(of) = set.get(*id) else { return };
            if of.atomic {
                return out.push(path.to_owned());
            }
            for (key, value) in map {
                if let Some(field) = of.field(key) {
                    inner(&field.node, value, &format!("{path}.{key}"), out);
                }
            }
        }
        (Shape::Map(node), Value::Object(map)) => {
            map.iter().for_each(|(key, value)| inner(node, value, &format!("{path}.{key}"), out));
        }
        (Shape::List(node), Value::Array(items)) => {
            items.iter().enumerate().for_each(|(at, item)| inner(node, item, &format!("{path}[{at}]"), out));
        }
        _ => {}
    }
}
