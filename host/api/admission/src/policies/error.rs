//! The reasons why an admission policy cannot be evaluated.
//!
//! API clients see these messages, most of which are upstream's. Each message is complete, so a wrapped error is part
//! of it and not a source.

use orlop_apimachinery::apply::ApplyError;
use orlop_apimachinery::patch::PatchError;
use orlop_apimachinery::schema::DecodeError;
use orlop_apimachinery::{Gvk, Status};
use orlop_cel::Failure;
use orlop_registry::admissionregistration::expressions::CompileError;

/// An expression that produced no value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EvaluationError {
    #[error("compilation error: {0}")]
    Compilation(CompileError),
    #[error("expression '{expression}' resulted in error: {failure}")]
    Runtime { expression: String, failure: Failure },
    #[error(transparent)]
    Budget(#[from] BudgetExhausted),
    #[error("failed messageExpression: {0}")]
    Message(BudgetExhausted),
    #[error("{}", crate::aggregate::format(errors))]
    Conditions { errors: Vec<EvaluationError> },
}

/// The cost budget is exhausted, so no more expressions can run.
#[derive(Debug, thiserror::Error)]
#[error("validation failed due to running out of cost budget, no further validation rules will be run")]
pub(crate) struct BudgetExhausted;

/// A binding whose parameters cannot be resolved.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParamsError {
    #[error("failed to find resource referenced by paramKind: '{}/{}, Kind={}'", .0.group, .0.version, .0.kind)]
    UnknownKind(Gvk),
    #[error("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources")]
    MissingNamespace,
    #[error("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")]
    UnexpectedNamespace,
    #[error("no params found for policy binding with `Deny` parameterNotFoundAction")]
    NotFound,
    #[error(transparent)]
    Read(#[from] Status),
}

/// A mutation that cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum MutationError {
    #[error(transparent)]
    Evaluation(#[from] EvaluationError),
    /// Carries the CEL library's description of the mismatch.
    #[error("type mismatch: {0}")]
    TypeMismatch(String),
    #[error(transparent)]
    NotJson(Failure),
    #[error("JSON Patch: {0}")]
    Patch(PatchError),
    #[error("may not change the object's kind, name or namespace")]
    IdentityChanged,
    #[error("the mutated object is invalid: {0}")]
    InvalidResult(DecodeError),
    #[error("the kind has no schema")]
    NoSchema,
    #[error(transparent)]
    InvalidConfiguration(DecodeError),
    /// Carries the decoder's description of the field.
    #[error("failed to convert patch object to typed object: {0}")]
    UnknownField(String),
    #[error("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {}", paths.join(", "))]
    Atomic { paths: Vec<String> },
    #[error(transparent)]
    Apply(ApplyError),
}
