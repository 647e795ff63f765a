//! Evaluates ValidatingAdmissionPolicies.
//!
//! Source: `apiserver/pkg/admission/plugin/policy/validating`.

use super::binding::{Action, Binding};
use super::compiled::{Expressions, Policy, Validation};
use super::error::{EvaluationError, ParamsError};
use super::evaluation::{Budget, POLICY_BUDGET};
use super::subject::Variables;
use super::{Evaluator, Match};
use crate::context::RequestCx;
use crate::matching::{equivalents, selected};
use crate::target::Target;
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{Reason, Status};
use orlop_cel::{Activation, Value as Cel};
use orlop_client::admission::AdmissionRequest;
use serde_json::{Value, json};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

const MAX_MESSAGE: usize = 5 * 1024;
const MAX_ANNOTATION: usize = 10 * 1024;
const MAX_FAILURES: usize = 50;

/// A validation that failed or could not be evaluated.
struct Failure {
    /// The index of the expression.
    index: usize,
    message: String,
    reason: String,
}

impl Failure {
    fn new(index: usize, message: impl Into<String>) -> Self {
        Self { index, message: message.into(), reason: String::new() }
    }
}

/// The results of all policies for one request.
#[derive(Default)]
struct Findings {
    /// The first denial.
    denied: Option<Status>,
    /// The failures to record in the audit log.
    failures: Vec<Value>,
}

impl Evaluator {
    /// Validates a request against the policies.
    ///
    /// # Errors
    /// The first denial, after all policies have been evaluated.
    pub(crate) async fn validate_by_policies(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        matches: &[Match],
        request: &AdmissionRequest,
    ) -> Result<(), Status> {
        let mut findings = Findings::default();
        // Policies that match the same version of the resource share their variables.
        let mut versions = HashMap::new();
        for one in matches {
            let policy = &one.bound.policy;
            let selectors = (&policy.matched.namespaces, &policy.matched.objects);
            let (object, old) = (request.object.as_ref(), request.old_object.as_ref());
            if !selected(&self.cache, selectors, target, request.operation, object, old).await? {
                continue;
            }
            let inputs = match versions.entry(&one.row.gvr) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(self.variables(cx, target, request, &one.row).await?),
            };
            let mut notes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
            for binding in &one.bound.bindings {
                if !self.binds(binding, target, request).await? {
                    continue;
                }
                let params =
                    self.policy_params(target, policy.param_kind.as_ref(), binding.params.as_ref()).await;
                let params = match params {
                    Ok(params) => params,
                    Err(_) if policy.ignores_failure => continue,
                    Err(why @ ParamsError::UnknownKind(_)) => {
                        let failure = Failure::new(0, format!("failed to configure policy: {why}"));
                        findings.deny(target, policy, None, &failure);
                        continue;
                    }
                    Err(why) => {
                        let failure = Failure::new(0, format!("failed to configure binding: {why}"));
                        findings.deny(target, policy, Some(binding), &failure);
                        continue;
                    }
                };
                for params in &params {
                    for failure in evaluate_policy(policy, inputs, params, &mut notes) {
                        findings.follow(cx, target, (policy, binding), &failure);
                    }
                }
            }
            for (key, values) in notes {
                cx.annotate(&format!("{}/{key}", policy.name), &values.join(", "));
            }
        }
        if !findings.failures.is_empty() {
            findings.failures.truncate(MAX_FAILURES);
            cx.annotate(
                "validation.policy.admission.k8s.io/validation_failure",
                &Value::from(findings.failures).to_string(),
            );
        }
        findings.denied.map_or(Ok(()), Err)
    }

    /// Whether a binding applies its policy to a request.
    pub(super) async fn binds(
        &self,
        binding: &Binding,
        target: &Target<'_>,
        request: &AdmissionRequest,
    ) -> Result<bool, Status> {
        let Some(matched) = &binding.matched else { return Ok(true) };
        let mut others = || equivalents(&self.cache.resources, target);
        if matched.row(target, request.operation, &mut others).is_none() {
            return Ok(false);
        }
        let (object, old) = (request.object.as_ref(), request.old_object.as_ref());
        selected(&self.cache, (&matched.namespaces, &matched.objects), target, request.operation, object, old)
            .await
    }
}

impl Findings {
    fn deny(&mut self, target: &Target<'_>, policy: &Policy, binding: Option<&Binding>, failure: &Failure) {
        if self.denied.is_some() {
            return;
        }
        let binding = binding.map(|binding| format!(" with binding '{}'", binding.name)).unwrap_or_default();
        let why = format!(
            "ValidatingAdmissionPolicy '{}'{binding} denied request: {}",
            policy.name, failure.message
        );
        let mut status = Status::forbidden(&target.row.gvr, target.name, &why);
        (status.reason, status.code) = match &*failure.reason {
            "Forbidden" => (failure.reason.clone(), 403),
            "Unauthorized" => (failure.reason.clone(), 401),
            "RequestEntityTooLarge" => (failure.reason.clone(), 413),
            _ => (Reason::Invalid.as_str().to_owned(), 422),
        };
        if let Some(details) = &mut status.details {
            details.causes.push(Cause { message: why, ..Cause::default() });
        }
        self.denied = Some(status);
    }

    /// Applies the binding's `validationActions` to a failed validation.
    fn follow(
        &mut self,
        cx: &RequestCx,
        target: &Target<'_>,
        (policy, binding): (&Policy, &Binding),
        failure: &Failure,
    ) {
        for action in &binding.actions {
            match action {
                Action::Deny => self.deny(target, policy, Some(binding), failure),
                Action::Warn => cx.warn(format!(
                    "Validation failed for ValidatingAdmissionPolicy '{}' with binding '{}': {}",
                    policy.name, binding.name, failure.message
                )),
                Action::Audit => self.failures.push(json!({
                    "message": failure.message, "policy": policy.name, "binding": binding.name,
                    "expressionIndex": failure.index,
                    "validationActions": binding.actions.iter().map(|action| format!("{action:?}")).collect::<Vec<_>>(),
                })),
            }
        }
    }
}

/// Returns the failures of one policy for one parameter. There are none if its match conditions exclude the request.
fn evaluate_policy<'p>(
    policy: &'p Policy,
    inputs: &Variables<'_>,
    params: &Value,
    notes: &mut BTreeMap<&'p str, Vec<String>>,
) -> Vec<Failure> {
    let failed = |error: EvaluationError| {
        if policy.ignores_failure { Vec::new() } else { vec![Failure::new(0, error.to_string())] }
    };
    let expressions = match &policy.expressions {
        Ok(expressions) => expressions,
        Err(why) => return failed(EvaluationError::Compilation(why.clone())),
    };
    let mut activation = inputs.activation(&policy.env, params);
    expressions.variables.iter().for_each(|program| activation.compose(program));
    match expressions.conditions.evaluate(&mut activation) {
        Ok(true) => {}
        Ok(false) => return Vec::new(),
        Err(why) => return failed(why),
    }
    let mut failures = match check(policy, expressions, &mut activation) {
        Ok(failures) => failures,
        Err(why) => return failed(why),
    };
    let mut budget = Budget(POLICY_BUDGET);
    for annotation in &expressions.annotations {
        match budget.run(&mut activation, &annotation.program, &annotation.source) {
            Ok(Ok(Cel::String(text))) if !text.trim().is_empty() => {
                let text: String = text.trim().chars().take(MAX_ANNOTATION).collect();
                let values = notes.entry(&annotation.key).or_default();
                if !values.contains(&text) {
                    values.push(text);
                }
            }
            Ok(Ok(_)) => {}
            Ok(Err(why)) if !policy.ignores_failure => failures.push(Failure::new(0, why.to_string())),
            Ok(Err(_)) => {}
            Err(why) => return failed(why.into()),
        }
    }
    failures
}

/// Runs the validations, and returns those that failed.
///
/// # Errors
/// The cost budget is exhausted.
fn check<'a>(
    policy: &Policy,
    expressions: &'a Expressions,
    activation: &mut Activation<'a>,
) -> Result<Vec<Failure>, EvaluationError> {
    let mut budget = Budget(POLICY_BUDGET);
    let mut failures = Vec::new();
    for (index, validation) in expressions.validations.iter().enumerate() {
        match budget.run(activation, &validation.program, &validation.source)? {
            Ok(Cel::Bool(true)) => {}
            Ok(_) => {
                let message = message(validation, activation, &mut budget)?;
                failures.push(Failure { index, message, reason: validation.reason.clone() });
            }
            Err(why) if !policy.ignores_failure => failures.push(Failure::new(index, why.to_string())),
            Err(_) => {}
        }
    }
    Ok(failures)
}

fn message<'a>(
    validation: &'a Validation,
    activation: &mut Activation<'a>,
    budget: &mut Budget,
) -> Result<String, EvaluationError> {
    if let Some(program) = &validation.message_program
        && let Ok(Cel::String(text)) =
            budget.run(activation, program, "").map_err(EvaluationError::Message)?
    {
        let text = text.trim();
        if !text.is_empty() && text.len() <= MAX_MESSAGE && !text.contains('\n') {
            return Ok(text.to_owned());
        }
    }
    Ok(match &*validation.message {
        "" => format!("failed expression: {}", validation.source.trim()),
        message => message.to_owned(),
    })
}
