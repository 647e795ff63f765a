//! A policy with its expressions compiled.

use super::conditions::Conditions;
use super::matched::Matched;
use orlop_apimachinery::Gvk;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::json::key::items;
use orlop_apimachinery::json::path::text;
use orlop_cel::{Env, Program, Type};
use orlop_registry::admissionregistration::expressions::{CompileError, Given, compile, env};
use orlop_registry::admissionregistration::wanted_of_mutation;
use serde_json::Value;

/// A compiled policy.
pub(super) struct Policy {
    pub(super) name: Box<str>,
    pub(super) matched: Matched,
    pub(super) ignores_failure: bool,
    pub(super) param_kind: Option<Gvk>,
    /// Whether it is reinvoked if a later step changes the object.
    pub(super) is_reinvoked: bool,
    pub(super) env: Env,
    /// The expressions, or the error if one does not compile.
    pub(super) expressions: Result<Expressions, CompileError>,
}

/// All expressions of a policy.
pub(super) struct Expressions {
    /// `variables`, in their order.
    pub(super) variables: Vec<Program>,
    pub(super) conditions: Conditions,
    pub(super) validations: Vec<Validation>,
    pub(super) annotations: Vec<Annotation>,
    pub(super) mutations: Vec<Mutation>,
}

/// A validation.
pub(super) struct Validation {
    pub(super) source: String,
    pub(super) program: Program,
    pub(super) message: String,
    pub(super) message_program: Option<Program>,
    pub(super) reason: String,
}

/// An audit annotation.
pub(super) struct Annotation {
    pub(super) key: String,
    pub(super) source: String,
    pub(super) program: Program,
}

/// A mutation.
pub(super) struct Mutation {
    pub(super) source: String,
    pub(super) program: Program,
    /// Whether it returns a JSON patch instead of an apply configuration.
    pub(super) is_patch: bool,
}

impl Policy {
    pub(super) fn read(name: &str, object: &Value) -> Self {
        let spec = object.get("spec").unwrap_or(&Value::Null);
        let param_kind = spec.get("paramKind").filter(|kind| !kind.is_null()).map(|kind| {
            let (group, version) = split_api_version(text(kind, &["apiVersion"]));
            let (group, version) = (group.to_owned().into(), version.to_owned().into());
            Gvk { group, version, kind: text(kind, &["kind"]).to_owned().into() }
        });
        let given = |authorizer| Given { params: param_kind.is_some(), authorizer, ..Given::default() };
        let (mut full, mut plain) = (env(&given(true)).composing(), env(&given(false)).composing());
        let expressions = Expressions::read(spec, &mut full, &mut plain);
        Self {
            name: name.into(),
            matched: Matched::read(spec.get("matchConstraints").unwrap_or(&Value::Null)),
            ignores_failure: text(spec, &["failurePolicy"]) == "Ignore",
            param_kind,
            is_reinvoked: text(spec, &["reinvocationPolicy"]) == "IfNeeded",
            env: full,
            expressions,
        }
    }
}

impl Expressions {
    /// Compiles all expressions. Message expressions cannot use the authorizer.
    fn read(spec: &Value, env: &mut Env, plain: &mut Env) -> Result<Self, CompileError> {
        let mut variables = Vec::new();
        for variable in items(spec, "variables") {
            let program = env.compile(text(variable, &["expression"]));
            let program = program.map_err(CompileError::Invalid)?;
            for env in [&mut *env, &mut *plain] {
                env.compose(text(variable, &["name"]), program.output().clone());
            }
            variables.push(program);
        }
        let validation = |rule: &Value| {
            let (source, of_message) = (text(rule, &["expression"]), text(rule, &["messageExpression"]));
            let message_program = Some(of_message).filter(|source| !source.is_empty());
            Ok(Validation {
                source: source.to_owned(),
                program: compile(env, source, &[Type::Bool])?,
                message: text(rule, &["message"]).trim().to_owned(),
                // If the message expression does not compile, the static message is used.
                message_program: message_program
                    .and_then(|source| compile(plain, source, &[Type::String]).ok()),
                reason: text(rule, &["reason"]).to_owned(),
            })
        };
        let annotation = |annotation: &Value| {
            let source = text(annotation, &["valueExpression"]);
            Ok(Annotation {
                key: text(annotation, &["key"]).to_owned(),
                source: source.to_owned(),
                program: compile(env, source, &[Type::String, Type::Null])?,
            })
        };
        let makes = env.clone().making_objects();
        let mutation = |mutation: &Value| {
            let kind = text(mutation, &["patchType"]);
            let is_patch = kind == "JSONPatch";
            let own = if is_patch { "jsonPatch" } else { "applyConfiguration" };
            let source = text(mutation, &[own, "expression"]);
            let program = compile(&makes, source, &[wanted_of_mutation(kind)])?;
            Ok(Mutation { source: source.to_owned(), program, is_patch })
        };
        Ok(Self {
            conditions: Conditions::read(spec, env),
            validations: items(spec, "validations").map(validation).collect::<Result<_, CompileError>>()?,
            annotations: items(spec, "auditAnnotations")
                .map(annotation)
                .collect::<Result<_, CompileError>>()?,
            mutations: items(spec, "mutations").map(mutation).collect::<Result<_, CompileError>>()?,
            variables,
        })
    }
}
