//! The conditions of a Plugin.

use super::{NO_PROGRESS, PluginReport};
use crate::condition::Statement;
use crate::manager::endpoints;
use orlop_plugin_api::{
    Condition, ConditionReason as Reason, ConditionType as Type, PluginState, PluginStatus, Stage,
};
use orlop_types::ConditionStatus::{False, True, Unknown};

const STAGES: [(Stage, Type); 8] = [
    (Stage::Fetch, Type::Fetched),
    (Stage::Verify, Type::Verified),
    (Stage::Compile, Type::Compiled),
    (Stage::Link, Type::Linked),
    (Stage::SelfTest, Type::SelfTested),
    (Stage::Warm, Type::Warmed),
    (Stage::Shadow, Type::Shadowed),
    (Stage::Canary, Type::CanaryPassed),
];

/// Returns `Ready`, a condition for each finding, and one for each stage that was reached.
pub(super) fn all(report: &PluginReport, before: &PluginStatus) -> Vec<Condition> {
    let statements = std::iter::once(ready(report)).chain(findings(report)).chain(stages(report));
    statements
        .map(|statement| {
            let old = before.find(&statement.type_);
            statement.into_condition(report.generation, old)
        })
        .collect()
}

/// It is true if the spec is in effect.
fn ready(report: &PluginReport) -> Statement {
    let (status, reason) = match report.state {
        PluginState::Active if report.findings.is_overridden => (False, Reason::Pinned),
        PluginState::Active => (True, report.reason.clone()),
        _ => (False, report.reason.clone()),
    };
    Statement::new(Type::Ready, status, reason, &report.message)
}

fn findings(report: &PluginReport) -> Vec<Statement> {
    let found = &report.findings;
    let mut all = Vec::new();
    let mut add =
        |type_, status, reason, message: &str| all.push(Statement::new(type_, status, reason, message));

    if found.lacks_roles {
        add(Type::RolesBound, False, Reason::Forbidden, &report.message);
    }
    if found.refuses_config {
        add(Type::ConfigAccepted, False, report.reason.clone(), &report.message);
    }
    if let Some((reason, failures)) = &found.trial_failures {
        add(Type::InputsHandled, False, reason.clone(), failures);
    }
    if !found.unknown.is_empty() {
        add(Type::NamesKnown, False, Reason::UnknownNames, &found.unknown);
    }
    if let Some(error) = &found.crd_error {
        add(Type::CrdsInstalled, False, Reason::InstallFailed, error);
    }
    if let Some(message) = &found.stranded.message {
        let status = if found.stranded.is_pending { Unknown } else { False };
        add(Type::FinalizersHandled, status, Reason::StrandedFinalizers, message);
    }
    if !found.unserved.is_empty() {
        add(Type::ResourcesServed, False, Reason::NotServed, &found.unserved);
    }
    if let Some((deviation, message)) = &found.deviation {
        add(Type::MastersAgree, False, deviation.reason(), message);
    }
    if let Some(first) = found.endpoints.first() {
        add(
            Type::EndpointsReady,
            False,
            first.reason.as_str().into(),
            &endpoints::describe(&found.endpoints),
        );
    }
    if found.makes_no_progress {
        add(Type::Progressing, False, Reason::NoProgress, NO_PROGRESS);
    }
    if let Some(cost) = &found.cost {
        add(Type::Measured, True, Reason::Cost, cost);
    }
    if let Some(why) = &found.weakened {
        add(Type::Enforcing, False, Reason::Weakened, why);
    }
    if let Some(message) = &found.replaces {
        add(Type::ReplacesBuiltin, True, Reason::Replacement, message);
    }
    all
}

fn stages(report: &PluginReport) -> impl Iterator<Item = Statement> {
    STAGES.into_iter().filter_map(|(stage, type_)| {
        if report.stages.current == stage {
            let has_failed = matches!(report.state, PluginState::Refused | PluginState::RolledBack);
            let status = if has_failed { False } else { Unknown };
            return Some(Statement::new(type_, status, report.reason.clone(), &report.message));
        }

        let (_, took) = report.stages.passed.iter().find(|(passed, _)| *passed == stage)?;
        Some(Statement::new(type_, True, Reason::Passed, &format!("took {:.1} ms", took.as_secs_f64() * 1e3)))
    })
}
