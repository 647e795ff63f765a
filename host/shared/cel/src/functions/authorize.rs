//! `authorizer.group("apps").resource("deployments").namespace("x").check("create").allowed()`

use super::{Args, Function, Outcome};
use crate::authorizer::{Check, Checks, Stage, Subject};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::{Opaque, Value};
use orlop_apimachinery::names;

const NARROWED: &[&str] = &["resource-check.(string) -> resource-check"];

pub(super) const ALL: &[Function] = &[
    Function::new("path", CostModel::One, &["authorizer.(string) -> path-check"], |args| {
        let path = args.text(1)?;
        if path.trim().is_empty() {
            return Err(Failure::new("path must not be empty"));
        }
        next(args, &Stage::Authorizer, Stage::Path, |check, text| check.path = Some(text))
    }),
    Function::new("group", CostModel::One, &["authorizer.(string) -> group-check"], |args| {
        next(args, &Stage::Authorizer, Stage::Group, |check, text| check.group = text)
    }),
    Function::new("serviceAccount", CostModel::One, &["authorizer.(string, string) -> authorizer"], |args| {
        let (namespace, name) = (args.text(1)?, args.text(2)?);
        if !names::dns1123_subdomain(name).is_empty() {
            return Err(Failure::new("Invalid service account name"));
        }
        if !names::dns1123_label(namespace).is_empty() {
            return Err(Failure::new("Invalid service account namespace"));
        }
        let subject = Subject::ServiceAccount { namespace: namespace.to_owned(), name: name.to_owned() };
        next(args, &Stage::Authorizer, Stage::Authorizer, |check, _| check.subject = subject)
    }),
    Function::new("resource", CostModel::One, &["group-check.(string) -> resource-check"], |args| {
        if args.text(1)?.trim().is_empty() {
            return Err(Failure::new("resource must not be empty"));
        }
        next(args, &Stage::Group, Stage::Resource, |check, text| check.resource = text)
    }),
    Function::new("subresource", CostModel::One, NARROWED, |args| {
        narrow(args, |check, text| check.subresource = text)
    }),
    Function::new("namespace", CostModel::One, NARROWED, |args| {
        narrow(args, |check, text| check.namespace = text)
    }),
    Function::new("name", CostModel::One, NARROWED, |args| narrow(args, |check, text| check.name = text)),
    Function::new("fieldSelector", CostModel::Selector, NARROWED, |args| {
        narrow(args, |check, text| check.field_selector = text)
    }),
    Function::new("labelSelector", CostModel::Selector, NARROWED, |args| {
        narrow(args, |check, text| check.label_selector = text)
    }),
    Function::new(
        "check",
        CostModel::Check,
        &["path-check.(string) -> decision", "resource-check.(string) -> decision"],
        |args| {
            let checks = checks(args)?;
            if !matches!(checks.stage, Stage::Path | Stage::Resource) {
                return Err(Failure::no_overload());
            }
            let check = Check { verb: args.text(1)?.to_owned(), ..checks.check.clone() };
            let stage = Stage::Decision(checks.by.authorize(&check));
            Ok(Value::opaque(Opaque::Checks(Checks { by: checks.by, stage, check })))
        },
    ),
    Function::new("allowed", CostModel::One, &["decision.() -> bool"], |args| {
        decided(args, |decision| Value::Bool(decision.allowed))
    }),
    Function::new("reason", CostModel::One, &["decision.() -> string"], |args| {
        decided(args, |decision| Value::text(decision.reason.as_str()))
    }),
    Function::new("errored", CostModel::One, &["decision.() -> bool"], |args| {
        decided(args, |decision| Value::Bool(decision.error.is_some()))
    }),
    Function::new("error", CostModel::One, &["decision.() -> string"], |args| {
        decided(args, |decision| Value::text(decision.error.as_deref().unwrap_or_default()))
    }),
];

fn checks<'c, 'a>(args: &'c Args<'_, 'a>) -> Result<&'c Checks<'a>, Failure> {
    match args.opaque(0)? {
        Opaque::Checks(checks) => Ok(checks),
        _ => Err(Failure::no_overload()),
    }
}

/// Returns the check with one more attribute set.
fn next<'a>(
    args: &Args<'_, 'a>,
    from: &Stage,
    to: Stage,
    say: impl FnOnce(&mut Check, String),
) -> Outcome<'a> {
    let mut checks = checks(args)?.clone();
    if checks.stage != *from {
        return Err(Failure::no_overload());
    }
    say(&mut checks.check, args.text(1)?.to_owned());
    checks.stage = to;
    Ok(Value::opaque(Opaque::Checks(checks)))
}

fn narrow<'a>(args: &Args<'_, 'a>, say: fn(&mut Check, String)) -> Outcome<'a> {
    next(args, &Stage::Resource, Stage::Resource, say)
}

fn decided<'a>(args: &Args<'_, 'a>, of: fn(&crate::authorizer::Decision) -> Value<'a>) -> Outcome<'a> {
    match &checks(args)?.stage {
        Stage::Decision(decision) => Ok(of(decision)),
        _ => Err(Failure::no_overload()),
    }
}
