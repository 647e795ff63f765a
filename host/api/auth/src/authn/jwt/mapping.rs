//! Maps the claims of a token to a user.
//!
//! Source: `apiserver/plugin/pkg/authenticator/token/oidc`.

use super::error::{ClaimError, ExpressionError, TokenError};
use super::expression::{self, Expression, Input};
use crate::authn::configuration::{ClaimMappings, JwtBody, Mapping};
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::field::{Path, duplicate, invalid, required};
use orlop_apimachinery::names::dns1123_subdomain;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

const BOTH: &str = "claim and expression can't both be set";
const EITHER: &str = "claim or expression is required";
const UNVERIFIED: &str = "claims.email_verified must be used in claimMappings.username.expression or claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in claimMappings.username.expression";

/// The source of one attribute of the user.
enum Source {
    Unset,
    Claim { name: String, prefix: String },
    Expression(Box<Expression>),
}

/// An expression that must be true, and the message if it is not.
struct Rule {
    expression: Expression,
    message: String,
}

/// The compiled claim mappings and validation rules of one issuer.
pub(super) struct Mappings {
    username: Source,
    groups: Source,
    uid: Source,
    extra: Vec<(String, Expression)>,
    /// Claims that must have these values.
    required: Vec<(String, String)>,
    claim_rules: Vec<Rule>,
    user_rules: Vec<Rule>,
}

fn string_claim(claims: &Map<String, Value>, name: &str) -> Result<String, ClaimError> {
    match claims.get(name) {
        Some(Value::String(text)) => Ok(text.clone()),
        Some(_) => Err(ClaimError::NotString),
        None => Err(ClaimError::Missing),
    }
}

/// A string or a list of strings; empty ones count as absent.
fn texts(value: Value) -> Result<Vec<String>, ExpressionError> {
    let items = match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items,
        one => vec![one],
    };
    let texts = items.into_iter().map(|item| match item {
        Value::String(text) => Ok(text),
        _ => Err(ExpressionError::NotStrings),
    });
    Ok(texts.collect::<Result<Vec<_>, _>>()?.into_iter().filter(|text| !text.is_empty()).collect())
}

fn check_rules(rules: &[Rule], of: &Value) -> Result<(), TokenError> {
    for Rule { expression, message } in rules {
        if expression.run(of).map_err(TokenError::RuleEvaluation)? != Value::Bool(true) {
            return Err(TokenError::RuleFailed {
                expression: expression.source.clone(),
                message: message.clone(),
            });
        }
    }
    Ok(())
}

impl Mappings {
    /// Maps the claims to a user, and applies the validation rules.
    ///
    /// # Errors
    /// A claim is missing or invalid, or a rule rejects the token.
    pub(super) fn user(&self, claims: Map<String, Value>) -> Result<UserInfo, TokenError> {
        let whole = Value::Object(claims);
        let Value::Object(claims) = &whole else { return Err(TokenError::NoClaims) };
        let failed = |attribute, source| TokenError::Expression { attribute, source };
        let single = |source: &Source, attribute: &'static str| match source {
            Source::Unset => Ok(String::new()),
            Source::Claim { name, prefix } => match string_claim(claims, name) {
                Ok(value) => Ok(format!("{prefix}{value}")),
                Err(source) => Err(TokenError::Claim { attribute, name: name.clone(), source }),
            },
            Source::Expression(expression) => match expression.run(&whole) {
                Ok(Value::String(value)) => Ok(value),
                Ok(_) => Err(failed(attribute, ExpressionError::NotString { attribute })),
                Err(why) => Err(failed(attribute, why.into())),
            },
        };
        let name = single(&self.username, "username")?;
        if name.is_empty() {
            return Err(TokenError::EmptyUsername);
        }
        let is_email = matches!(&self.username, Source::Claim { name, .. } if name == "email");
        if is_email && claims.get("email_verified").is_some_and(|verified| *verified != true) {
            return Err(TokenError::EmailNotVerified);
        }
        let groups = match &self.groups {
            Source::Unset => Vec::new(),
            Source::Claim { name, prefix } => {
                if !claims.contains_key(name)
                    && claims.get("_claim_names").is_some_and(|of| of.get(name).is_some())
                {
                    return Err(TokenError::DistributedClaim { name: name.clone() });
                }
                let groups = texts(claims.get(name).cloned().unwrap_or_default());
                let groups = groups.map_err(|_| TokenError::InvalidGroups { name: name.clone() })?;
                groups.into_iter().map(|group| format!("{prefix}{group}")).collect()
            }
            Source::Expression(expression) => expression
                .run(&whole)
                .map_err(ExpressionError::from)
                .and_then(texts)
                .map_err(|why| failed("group", why))?,
        };
        let mut user = UserInfo { name, uid: single(&self.uid, "uid")?, groups, ..UserInfo::default() };
        if let Ok(id) = string_claim(claims, "jti") {
            user.extra
                .insert("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("JTI={id}")]);
        }
        for (key, expression) in &self.extra {
            let values = expression
                .run(&whole)
                .map_err(ExpressionError::from)
                .and_then(texts)
                .map_err(|why| failed("extra", why))?;
            if !values.is_empty() {
                user.extra.insert(key.clone(), values);
            }
        }
        for (name, wanted) in &self.required {
            let found = string_claim(claims, name)
                .map_err(|source| TokenError::RequiredClaim { name: name.clone(), source })?;
            if found != *wanted {
                return Err(TokenError::RequiredClaimMismatch {
                    name: name.clone(),
                    found,
                    expected: wanted.clone(),
                });
            }
        }
        check_rules(&self.claim_rules, &whole)?;
        check_rules(&self.user_rules, &expression::user(&user))?;
        let known = UserInfo::new(user.name, user.groups);
        Ok(UserInfo { uid: user.uid, extra: user.extra, ..known })
    }

    /// Compiles the configuration at `path`.
    pub(super) fn new(body: &JwtBody, path: &Path, errors: &mut Vec<Cause>) -> Self {
        let (wanted, claim_rules) = claim_rules(body, &path.child("claimValidationRules"), errors);
        let mappings = path.child("claimMappings");
        let ClaimMappings { username, groups, uid, extra } = &body.claim_mappings;
        let of_username = source(username, true, &mappings.child("username"), errors);
        let uid = match (uid.claim.as_str(), uid.expression.as_str()) {
            ("", "") => Source::Unset,
            (claim, "") => Source::Claim { name: claim.to_owned(), prefix: String::new() },
            ("", expression) => {
                let path = mappings.child("uid").child("expression");
                expression_source(Expression::compile(expression, Input::Claims, false, &path, errors))
            }
            _ => {
                errors.push(invalid(&mappings.child("uid"), "", BOTH));
                Source::Unset
            }
        };
        let groups = source(groups, false, &mappings.child("groups"), errors);
        let mut found = Vec::new();
        let mut seen = BTreeSet::new();
        for (index, one) in extra.iter().enumerate() {
            let path = mappings.child("extra").index(index);
            check_key(&one.key, &path.child("key"), errors);
            if !seen.insert(&one.key) {
                errors.push(duplicate(&path.child("key"), one.key.clone()));
            } else if one.value_expression.is_empty() {
                errors.push(required(&path.child("valueExpression"), ""));
            } else {
                let (source, path) = (&one.value_expression, path.child("valueExpression"));
                let value = Expression::compile(source, Input::Claims, false, &path, errors);
                found.extend(value.map(|value| (one.key.clone(), value)));
            }
        }
        if let Source::Expression(of_name) = &of_username
            && of_name.reads("email")
        {
            let rules = claim_rules.iter().map(|rule| &rule.expression);
            let mut all = rules.chain(found.iter().map(|(_, value)| value)).chain([&**of_name]);
            if !all.any(|expression| expression.reads("email_verified")) {
                let path = mappings.child("username").child("expression");
                errors.push(invalid(&path, username.expression.clone(), UNVERIFIED));
            }
        }
        let user_rules = user_rules(body, &path.child("userValidationRules"), errors);
        Self { username: of_username, groups, uid, extra: found, required: wanted, claim_rules, user_rules }
    }
}

fn expression_source(expression: Option<Expression>) -> Source {
    expression.map_or(Source::Unset, |expression| Source::Expression(Box::new(expression)))
}

fn source(mapping: &Mapping, is_required: bool, path: &Path, errors: &mut Vec<Cause>) -> Source {
    match (mapping.claim.as_str(), mapping.expression.as_str()) {
        ("", "") => {
            if is_required {
                errors.push(required(path, EITHER));
            }
            Source::Unset
        }
        (claim, "") => {
            if mapping.prefix.is_none() {
                let why = "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
                errors.push(required(&path.child("prefix"), why));
            }
            Source::Claim { name: claim.to_owned(), prefix: mapping.prefix.clone().unwrap_or_default() }
        }
        ("", expression) => {
            if let Some(prefix) = &mapping.prefix {
                let why = "may not be specified when expression is set";
                errors.push(invalid(&path.child("prefix"), prefix.clone(), why));
            }
            let path = path.child("expression");
            expression_source(Expression::compile(expression, Input::Claims, false, &path, errors))
        }
        _ => {
            errors.push(invalid(path, "", BOTH));
            Source::Unset
        }
    }
}

fn check_key(key: &str, path: &Path, errors: &mut Vec<Cause>) {
    if key.is_empty() {
        return errors.push(required(path, ""));
    }
    let domain = match key.split_once('/') {
        Some((domain, rest)) if !domain.is_empty() && !rest.is_empty() => domain,
        _ => {
            return errors.push(invalid(
                path,
                key,
                "must be a domain-prefixed path (such as \"acme.io/foo\")",
            ));
        }
    };
    errors.extend(dns1123_subdomain(domain).iter().map(|why| invalid(path, domain, why)));
    if key.chars().any(char::is_uppercase) {
        errors.push(invalid(path, key, "must be lowercase"));
    }
    let is_below = |root: &str| {
        domain.strip_suffix(root).is_some_and(|before| before.is_empty() || before.ends_with('.'))
    };
    if is_below("kubernetes.io") || is_below("k8s.io") {
        let why = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use";
        errors.push(invalid(path, key, why));
    }
}

fn claim_rules(body: &JwtBody, path: &Path, errors: &mut Vec<Cause>) -> (Vec<(String, String)>, Vec<Rule>) {
    let (mut claims, mut rules) = (Vec::new(), Vec::new());
    let mut seen = BTreeSet::new();
    for (index, rule) in body.claim_validation_rules.iter().enumerate() {
        let path = path.index(index);
        let unused = |field: &str, value: &str, by: &str| {
            let why = format!("may not be specified when {by} is set");
            (!value.is_empty()).then(|| invalid(&path.child(field), value, &why))
        };
        let (field, text) = match (rule.claim.as_str(), rule.expression.as_str()) {
            ("", "") => {
                errors.push(required(&path, EITHER));
                continue;
            }
            (claim, "") => {
                errors.extend(unused("message", &rule.message, "claim"));
                claims.push((claim.to_owned(), rule.required_value.clone()));
                ("claim", claim)
            }
            ("", expression) => {
                errors.extend(unused("requiredValue", &rule.required_value, "expression"));
                let at = path.child("expression");
                let compiled = Expression::compile(expression, Input::Claims, true, &at, errors);
                rules.extend(compiled.map(|expression| Rule { expression, message: rule.message.clone() }));
                ("expression", expression)
            }
            (claim, _) => {
                errors.push(invalid(&path, claim, BOTH));
                continue;
            }
        };
        if !seen.insert((field, text)) {
            errors.push(duplicate(&path.child(field), text));
        }
    }
    (claims, rules)
}

fn user_rules(body: &JwtBody, path: &Path, errors: &mut Vec<Cause>) -> Vec<Rule> {
    let (mut rules, mut seen) = (Vec::new(), BTreeSet::new());
    for (index, rule) in body.user_validation_rules.iter().enumerate() {
        let path = path.index(index).child("expression");
        if rule.expression.is_empty() {
            errors.push(required(&path, ""));
        } else if !seen.insert(&rule.expression) {
            errors.push(duplicate(&path, rule.expression.clone()));
        } else {
            let compiled = Expression::compile(&rule.expression, Input::User, true, &path, errors);
            rules.extend(compiled.map(|expression| Rule { expression, message: rule.message.clone() }));
        }
    }
    rules
}
