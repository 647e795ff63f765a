//! The reasons for rejecting an external token. Most messages are those of upstream's OIDC authenticator.

use jsonwebtoken::Algorithm;

/// A token that does not authenticate a user.
#[derive(Debug, thiserror::Error)]
pub(in crate::authn) enum TokenError {
    #[error("malformed jwt")]
    Malformed(#[source] jsonwebtoken::errors::Error),
    #[error("id token signed with unsupported algorithm {0:?}")]
    UnsupportedAlgorithm(Algorithm),
    #[error("authenticator not initialized")]
    KeysNotLoaded,
    #[error("failed to verify id token signature")]
    InvalidSignature,
    #[error("id token issued by a different provider, expected {expected:?} got {found:?}")]
    WrongIssuer { expected: String, found: String },
    #[error("expected audience in {expected:?} got {found:?}")]
    WrongAudience { expected: Vec<String>, found: Vec<String> },
    #[error("token is expired")]
    Expired,
    #[error("token is not valid yet")]
    NotYetValid,
    #[error("the token has no claims")]
    NoClaims,
    #[error("parse {attribute} claims {name:?}")]
    Claim { attribute: &'static str, name: String, source: ClaimError },
    #[error("error evaluating {attribute} claim expression")]
    Expression { attribute: &'static str, source: ExpressionError },
    #[error("empty username is not allowed")]
    EmptyUsername,
    #[error("email not verified")]
    EmailNotVerified,
    #[error("distributed claim {name:?} is not supported")]
    DistributedClaim { name: String },
    #[error("parse groups claim {name:?}: expected a string or a list of strings")]
    InvalidGroups { name: String },
    #[error("required claim {name}")]
    RequiredClaim { name: String, source: ClaimError },
    #[error("required claim {name} value does not match. Got = {found}, want = {expected}")]
    RequiredClaimMismatch { name: String, found: String, expected: String },
    #[error(transparent)]
    RuleEvaluation(orlop_cel::Failure),
    #[error("validation expression '{expression}' failed: {message}")]
    RuleFailed { expression: String, message: String },
}

/// A claim that cannot be used as a string.
#[derive(Debug, thiserror::Error)]
pub(in crate::authn) enum ClaimError {
    #[error("claim not present")]
    Missing,
    #[error("claim is not a string")]
    NotString,
}

/// A claim mapping expression that produced no usable value.
#[derive(Debug, thiserror::Error)]
pub(in crate::authn) enum ExpressionError {
    #[error(transparent)]
    Evaluation(#[from] orlop_cel::Failure),
    #[error("{attribute} claim expression must return a string")]
    NotString { attribute: &'static str },
    #[error("expression must return a string or a list of strings")]
    NotStrings,
}
