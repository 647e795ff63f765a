//! Applies MutatingAdmissionPolicies in order, and reinvokes those that ask for it if a later step changed the object.
//!
//! Source: `apiserver/pkg/admission/plugin/policy/mutating`.

use super::compiled::{Expressions, Mutation, Policy};
use super::error::{EvaluationError, MutationError, ParamsError};
use super::evaluation::{Budget, POLICY_BUDGET};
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

/// The fields that identify the object. A policy must not change them.
const IDENTITY: [&str; 4] = ["/apiVersion", "/kind", "/metadata/name", "/metadata/namespace"];

impl Evaluator {
    /// Applies the mutating policies. Returns whether any of them changed the object.
    ///
    /// # Errors
    /// A policy failed, and its `failurePolicy` is `Fail`.
    pub(crate) async fn mutate_by_policies(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        matches: &[Match],
        request: &mut AdmissionRequest,
        reinvocation: &mut Reinvocation,
        normalize: &Normalize<'_>,
    ) -> Result<bool, Status> {
        let (mut changed, mut denials, mut index) = (false, Vec::new(), 0);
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
                let denial = |why: &str| {
                    format!("policy '{}' with binding '{}' denied request: {why}", policy.name, binding.name)
                };
                let params =
                    self.policy_params(target, policy.param_kind.as_ref(), binding.params.as_ref()).await;
                let params = match params {
                    Ok(params) => params,
                    Err(why) => {
                        let why = match why {
                            ParamsError::UnknownKind(_) => {
                                format!(
                                    "policy '{}' denied request: failed to configure policy: {why}",
                                    policy.name
                                )
                            }
                            _ => denial(&format!("failed to configure binding: {why}")),
                        };
                        denials.extend((!policy.ignores_failure).then_some((why, Reason::Forbidden)));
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
                            %why,
                                                            "failed to apply policy, failing open"
                                                        );
                        }
                        Err(why) => denials.push((denial(&why.to_string()), Reason::Invalid)),
                    }
                    reinvocation.asked(index, policy.is_reinvoked);
                }
            }
        }
        if let Some((message, reason)) = denials.first() {
            let mut status = Status::forbidden(&target.row.gvr, target.name, "");
            message.clone_into(&mut status.message);
            reason.as_str().clone_into(&mut status.reason);
            if let Some(details) = &mut status.details {
                let cause =
                    |(message, _): &(String, _)| Cause { message: message.clone(), ..Cause::default() };
                details.causes = denials.iter().map(cause).collect();
            }
            return Err(status);
        }
        reinvocation.end(request.object.as_ref());
        Ok(changed)
    }

    /// Returns the object as mutated by one policy, `None` if it is unchanged, or the policy's error.
    ///
    /// # Errors
    /// The server cannot prepare the expression variables, or convert or normalize the result.
    async fn changed_by_policy(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        (policy, row): (&Policy, &Row),
        request: &AdmissionRequest,
        params: &Value,
        normalize: &Normalize<'_>,
    ) -> Result<Result<Option<Value>, MutationError>, Status> {
        let expressions = match &policy.expressions {
            Ok(expressions) => expressions,
            Err(why) => return Ok(Err(EvaluationError::Compilation(why.clone()).into())),
        };
        let mut now = request.clone();
        let mut changed = false;
        for (at, mutation) in expressions.mutations.iter().enumerate() {
            let inputs = self.variables(cx, target, &now, row).await?;
            let form = Form::new(target, row);
            let output = match evaluate(policy, expressions, mutation, &inputs, params, at == 0) {
                Ok(Some(output)) => output,
                Ok(None) => return Ok(Ok(None)),
                Err(why) => return Ok(Err(why)),
            };
            let patched = match patched(&form.schema(), row, inputs.object(), &output, mutation.is_patch) {
                Ok(Some(patched)) => patched,
                Ok(None) => continue,
                Err(why) => return Ok(Err(why)),
            };
            drop(inputs);
            let mut object = now.object.take().unwrap_or_default();
            form.take(&self.converter, &mut object, patched).await?;
            normalize(&mut object)?;
            now.object = Some(object);
            changed = true;
        }
        Ok(Ok(now.object.filter(|_| changed)))
    }
}

/// Evaluates a mutation. Returns `None` if the policy's match conditions, which are evaluated first, exclude the
/// request.
fn evaluate(
    policy: &Policy,
    expressions: &Expressions,
    mutation: &Mutation,
    inputs: &Variables<'_>,
    params: &Value,
    is_first: bool,
) -> Result<Option<Value>, MutationError> {
    let mut activation = inputs.activation(&policy.env, params);
    expressions.variables.iter().for_each(|program| activation.compose(program));
    if is_first && !expressions.conditions.evaluate(&mut activation)? {
        return Ok(None);
    }
    let output = Budget(POLICY_BUDGET)
        .run(&mut activation, &mutation.program, &mutation.source)
        .map_err(EvaluationError::Budget)??;
    if let Cel::Built(object) = &output
        && let Some(why) = object.misnamed()
    {
        return Err(MutationError::TypeMismatch(why));
    }
    output.to_json().map(Some).map_err(MutationError::NotJson)
}

/// Returns the object with a mutation's output applied, or `None` if that changes nothing.
fn patched(
    kind: &Kind,
    row: &Row,
    object: &Value,
    output: &Value,
    is_patch: bool,
) -> Result<Option<Value>, MutationError> {
    // Expressions and JSON patches also see unset fields, which are not stored.
    let mut before = object.clone();
    schema::normalize(kind, &mut before).map_err(MutationError::InvalidResult)?;

    let mut patched = object.clone();
    if is_patch {
        match json_patch(&mut patched, output) {
            // A failed `test` operation means that there is nothing to change.
            Err(PatchError::DoesNotApply(why)) if why.ends_with("test failed") => return Ok(None),
            other => other.map_err(MutationError::Patch)?,
        }
    } else {
        patched = merged(kind, row, &before, output)?;
    }
    if IDENTITY.iter().any(|path| patched.pointer(path) != object.pointer(path)) {
        return Err(MutationError::IdentityChanged);
    }
    schema::normalize(kind, &mut patched).map_err(MutationError::InvalidResult)?;
    Ok((patched != before).then_some(patched))
}

/// Merges like server-side apply, but leaves `managedFields` unchanged.
fn merged(kind: &Kind, row: &Row, object: &Value, output: &Value) -> Result<Value, MutationError> {
    let of_kind = schema::of_kind(&kind.gvk).map(|id| (orlop_registry::schemas(), id));
    let (set, id) = of_kind.or_else(|| schema::merged(row)).ok_or(MutationError::NoSchema)?;
    let mut wanted = output.clone();
    for key in ["apiVersion", "kind"] {
        wanted[key] = object.get(key).cloned().unwrap_or_default();
    }
    let unknown = schema::normalize(kind, &mut wanted).map_err(MutationError::InvalidConfiguration)?;
    if let Some(unknown) = unknown.first() {
        return Err(MutationError::UnknownField(unknown.clone()));
    }
    let mut units = Vec::new();
    atomics(set, &Shape::Struct(id), &wanted, "", &mut units);
    if !units.is_empty() {
        return Err(MutationError::Atomic { paths: units });
    }
    let mut live = object.clone();
    let owners =
        live.get_mut("metadata").and_then(Value::as_object_mut).and_then(|m| m.remove("managedFields"));
    let writer = Writer { manager: "policy", api_version: "", subresource: "", now: "" };
    let mut merged =
        apply::apply(set, id, Some(&live), &wanted, &writer, true, None).map_err(MutationError::Apply)?;
    if let Some(metadata) = merged.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("managedFields");
        metadata.extend(owners.map(|owners| ("managedFields".to_owned(), owners)));
    }
    Ok(merged)
}

/// Collects the paths of atomic lists, maps and structs, which can only be replaced as a whole.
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
