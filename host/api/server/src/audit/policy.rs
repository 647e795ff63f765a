//! `audit.k8s.io/v1 Policy`: which requests are audited, and in how much detail.
//!
//! Source: `apiserver/pkg/audit/policy`, `apiserver/pkg/apis/audit/validation`.

use orlop_apimachinery::UserInfo;
use orlop_apimachinery::field::{Path, invalid, not_supported, required};
use orlop_apimachinery::names::dns1123_subdomain;
use orlop_apimachinery::status::Cause;
use orlop_auth::authz::Attributes;
use orlop_auth::configuration::{self, Configuration, ConfigurationError};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// How much of a request is logged. Each level includes the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) enum Level {
    None,
    Metadata,
    Request,
    RequestResponse,
}

/// When an event is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Stage {
    RequestReceived,
    ResponseStarted,
    ResponseComplete,
    Panic,
}

const LEVELS: [(&str, Level); 4] = [
    ("None", Level::None),
    ("Metadata", Level::Metadata),
    ("Request", Level::Request),
    ("RequestResponse", Level::RequestResponse),
];
const STAGES: [(&str, Stage); 4] = [
    ("RequestReceived", Stage::RequestReceived),
    ("ResponseStarted", Stage::ResponseStarted),
    ("ResponseComplete", Stage::ResponseComplete),
    ("Panic", Stage::Panic),
];

/// The policy's decision for one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    pub(crate) level: Level,
    pub(crate) omitted: Vec<Stage>,
    pub(crate) omits_managed_fields: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PolicyBody {
    api_version: String,
    kind: String,
    metadata: Value,
    rules: Vec<RuleBody>,
    omit_stages: Vec<String>,
    omit_managed_fields: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RuleBody {
    level: String,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<GroupResources>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    omit_stages: Vec<String>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

struct Rule {
    body: RuleBody,
    applied: Applied,
}

/// The rules. The first match applies.
pub(super) struct Policy(Vec<Rule>);

impl Policy {
    /// # Errors
    /// [`ConfigurationError`]
    pub(super) fn read(path: &std::path::Path) -> Result<Self, ConfigurationError> {
        let Configuration { object, unknown } =
            configuration::read::<PolicyBody>(path, "Policy", &["audit.k8s.io/v1"])?;
        for field in unknown {
            tracing::warn!(field, "the audit policy has an unknown field");
        }
        let errors = check(&object);
        let errors = match (errors.is_empty(), object.rules.is_empty()) {
            (false, _) => configuration::join_errors(&errors),
            (true, true) => "loaded illegal policy with 0 rules".to_owned(),
            (true, false) => return Ok(Self::new(object)),
        };
        Err(ConfigurationError::Invalid { path: path.to_owned(), errors })
    }

    fn new(policy: PolicyBody) -> Self {
        let (all, managed) = (policy.omit_stages, policy.omit_managed_fields);
        let rules = policy.rules.into_iter().map(|body| {
            let stages = STAGES.iter().filter(|(name, _)| {
                let named = |stages: &[String]| stages.iter().any(|stage| stage == name);
                named(&all) || named(&body.omit_stages)
            });
            let level = LEVELS.iter().find(|(name, _)| *name == body.level);
            let applied = Applied {
                level: level.map_or(Level::None, |(_, level)| *level),
                omitted: stages.map(|(_, stage)| *stage).collect(),
                omits_managed_fields: body.omit_managed_fields.unwrap_or(managed),
            };
            Rule { body, applied }
        });
        Self(rules.collect())
    }

    /// Returns what to log for a request, or `None` for nothing. `user` is `None` if authentication failed.
    pub(super) fn apply(&self, user: Option<&UserInfo>, attributes: &Attributes<'_>) -> Option<&Applied> {
        let rule = self.0.iter().find(|rule| rule.body.matches(user, attributes))?;
        Some(&rule.applied).filter(|applied| applied.level != Level::None)
    }
}

fn has(list: &[String], wanted: &str) -> bool {
    list.iter().any(|one| one == wanted)
}

impl RuleBody {
    fn matches(&self, user: Option<&UserInfo>, a: &Attributes<'_>) -> bool {
        let name = user.map(|user| user.name.as_str());
        let groups = user.map_or(&[][..], |user| user.groups.as_slice());
        if !self.users.is_empty() && !name.is_some_and(|name| has(&self.users, name))
            || !self.user_groups.is_empty() && !groups.iter().any(|group| has(&self.user_groups, group))
            || !self.verbs.is_empty() && !has(&self.verbs, a.verb)
        {
            return false;
        }
        let is_resource = !a.resource.is_empty();
        if !self.namespaces.is_empty() || !self.resources.is_empty() {
            return is_resource
                && (self.namespaces.is_empty() || has(&self.namespaces, a.namespace))
                && (self.resources.is_empty() || self.resources.iter().any(|group| group.matches(a)));
        }
        let is_path = |pattern: &String| {
            pattern == a.path || pattern.ends_with('*') && a.path.starts_with(pattern.trim_end_matches('*'))
        };
        self.non_resource_urls.is_empty() || !is_resource && self.non_resource_urls.iter().any(is_path)
    }
}

impl GroupResources {
    fn matches(&self, a: &Attributes<'_>) -> bool {
        if self.group != a.group {
            return false;
        }
        if self.resources.is_empty() {
            return true;
        }
        if !self.resource_names.is_empty() && !has(&self.resource_names, a.name) {
            return false;
        }
        let full = a.full_resource();
        self.resources.iter().any(|resource| {
            *resource == full
                || resource == "*"
                || !a.subresource.is_empty() && resource.strip_prefix("*/") == Some(a.subresource)
                || resource.strip_suffix("/*") == Some(a.resource)
        })
    }
}

fn check(policy: &PolicyBody) -> Vec<Cause> {
    let mut errors = Vec::new();
    check_stages(&policy.omit_stages, &Path::new("omitStages"), &mut errors);
    for (index, rule) in policy.rules.iter().enumerate() {
        check_rule(rule, &Path::new("rules").index(index), &mut errors);
    }
    errors
}

fn check_stages(stages: &[String], path: &Path, errors: &mut Vec<Cause>) {
    let names = STAGES.map(|(name, _)| name);
    for (index, stage) in stages.iter().enumerate().filter(|(_, stage)| !names.contains(&stage.as_str())) {
        let why = format!("allowed stages are {}", names.join(","));
        errors.push(invalid(&path.index(index), stage.clone(), &why));
    }
}

fn check_rule(rule: &RuleBody, path: &Path, errors: &mut Vec<Cause>) {
    let levels = LEVELS.map(|(name, _)| name);
    match rule.level.as_str() {
        "" => errors.push(required(&path.child("level"), "")),
        level if !levels.contains(&level) => {
            errors.push(not_supported(&path.child("level"), level, &levels));
        }
        _ => {}
    }
    let urls = path.child("nonResourceURLs");
    for (index, url) in rule.non_resource_urls.iter().enumerate().filter(|(_, url)| *url != "*") {
        if !url.starts_with('/') {
            let why = "non-resource URL rules must begin with a '/' character";
            errors.push(invalid(&urls.index(index), url.clone(), why));
        }
        if url.find('*').is_some_and(|at| at + 1 < url.len()) {
            let why = "non-resource URL wildcards '*' must be the final character of the rule";
            errors.push(invalid(&urls.index(index), url.clone(), why));
        }
    }
    let resources = path.child("resources");
    for group in &rule.resources {
        let why = if group.group.is_empty() { Vec::new() } else { dns1123_subdomain(&group.group) };
        if !why.is_empty() {
            errors.push(invalid(&resources.child("group"), group.group.clone(), &why.join(",")));
        }
        if !group.resource_names.is_empty() && group.resources.is_empty() {
            let why = "using resourceNames requires at least one resource";
            errors.push(invalid(&resources.child("resourceNames"), json!(group.resource_names), why));
        }
    }
    check_stages(&rule.omit_stages, &path.child("omitStages"), errors);
    let is_of_resources = !rule.resources.is_empty() || !rule.namespaces.is_empty();
    if is_of_resources && !rule.non_resource_urls.is_empty() {
        let why = "rules cannot apply to both regular resources and non-resource URLs";
        errors.push(invalid(&urls, json!(rule.non_resource_urls), why));
    }
}

#[cfg(test)]
mod tests;
