//! Matches requests against FlowSchemas.

use super::level::Level;
use http::HeaderValue;
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::json::path::{items, text};
use orlop_apimachinery::user::SERVICE_ACCOUNT_PREFIX;
use orlop_auth::authz::Attributes;
use orlop_registry::at;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A parsed FlowSchema.
pub(super) struct Schema {
    pub(super) name: String,
    pub(super) uid: Option<HeaderValue>,
    pub(super) precedence: i64,
    pub(super) level: Arc<Level>,
    pub(super) level_name: String,
    pub(super) level_uid: Option<HeaderValue>,
    /// Whether its level has no limits.
    pub(super) is_exempt: bool,
    distinguisher: Distinguisher,
    rules: Vec<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Distinguisher {
    None,
    User,
    Namespace,
}

struct Rule {
    subjects: Vec<Subject>,
    resources: Vec<ResourceRule>,
    others: Vec<OtherRule>,
}

enum Subject {
    User(String),
    Group(String),
    /// Namespace and name.
    ServiceAccount(String, String),
}

struct ResourceRule {
    verbs: Vec<String>,
    groups: Vec<String>,
    resources: Vec<String>,
    namespaces: Vec<String>,
    has_cluster: bool,
}

struct OtherRule {
    verbs: Vec<String>,
    urls: Vec<String>,
}

fn texts(value: &Value, key: &str) -> Vec<String> {
    items(value, &[key]).filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Whether a list contains `text` or a wildcard.
fn names(list: &[String], text: &str) -> bool {
    list.iter().any(|one| one == "*" || one == text)
}

impl Schema {
    /// Parses a FlowSchema. If its level is missing, it uses `catch-all`.
    pub(super) fn read(object: &Value, levels: &BTreeMap<String, Arc<Level>>) -> Option<Self> {
        let level = text(object, &["spec", "priorityLevelConfiguration", "name"]);
        let (level_name, level) =
            levels.get_key_value(level).or_else(|| levels.get_key_value("catch-all"))?;
        Some(Self {
            name: text(object, &["metadata", "name"]).to_owned(),
            uid: HeaderValue::from_str(text(object, &["metadata", "uid"])).ok().filter(|uid| !uid.is_empty()),
            precedence: at(object, &["spec", "matchingPrecedence"]).and_then(Value::as_i64).unwrap_or(1000),
            level: level.clone(),
            level_name: level_name.clone(),
            level_uid: level.uid(),
            is_exempt: level.is_exempt(),
            distinguisher: match text(object, &["spec", "distinguisherMethod", "type"]) {
                "ByUser" => Distinguisher::User,
                "ByNamespace" => Distinguisher::Namespace,
                _ => Distinguisher::None,
            },
            rules: items(object, &["spec", "rules"]).map(Rule::read).collect(),
        })
    }

    pub(super) fn matches(&self, user: &UserInfo, asked: &Attributes<'_>) -> bool {
        self.rules.iter().any(|rule| rule.matches(user, asked))
    }

    /// Returns the value that distinguishes the flows of this schema.
    pub(super) fn distinguisher<'a>(&self, user: &'a UserInfo, asked: &Attributes<'a>) -> &'a str {
        match self.distinguisher {
            Distinguisher::None => "",
            Distinguisher::User => &user.name,
            Distinguisher::Namespace => asked.namespace,
        }
    }
}

impl Rule {
    fn read(rule: &Value) -> Self {
        let subject = |subject: &Value| match text(subject, &["kind"]) {
            "User" => Some(Subject::User(text(subject, &["user", "name"]).to_owned())),
            "Group" => Some(Subject::Group(text(subject, &["group", "name"]).to_owned())),
            "ServiceAccount" => Some(Subject::ServiceAccount(
                text(subject, &["serviceAccount", "namespace"]).to_owned(),
                text(subject, &["serviceAccount", "name"]).to_owned(),
            )),
            _ => None,
        };
        let resource = |rule: &Value| ResourceRule {
            verbs: texts(rule, "verbs"),
            groups: texts(rule, "apiGroups"),
            resources: texts(rule, "resources"),
            namespaces: texts(rule, "namespaces"),
            has_cluster: rule.get("clusterScope").is_some_and(|scope| *scope == true),
        };
        let other =
            |rule: &Value| OtherRule { verbs: texts(rule, "verbs"), urls: texts(rule, "nonResourceURLs") };
        Self {
            subjects: items(rule, &["subjects"]).filter_map(subject).collect(),
            resources: items(rule, &["resourceRules"]).map(resource).collect(),
            others: items(rule, &["nonResourceRules"]).map(other).collect(),
        }
    }

    fn matches(&self, user: &UserInfo, asked: &Attributes<'_>) -> bool {
        if !self.subjects.iter().any(|subject| subject.is(user)) {
            return false;
        }
        if asked.path.is_empty() {
            self.resources.iter().any(|rule| rule.matches(asked))
        } else {
            self.others.iter().any(|rule| rule.matches(asked))
        }
    }
}

impl Subject {
    fn is(&self, user: &UserInfo) -> bool {
        match self {
            Self::User(name) => name == "*" || *name == user.name,
            Self::Group(name) => name == "*" || user.groups.iter().any(|group| group == name),
            Self::ServiceAccount(namespace, name) => {
                let account =
                    user.name.strip_prefix(SERVICE_ACCOUNT_PREFIX).and_then(|rest| rest.split_once(':'));
                account.is_some_and(|(at, own)| at == namespace && (name == "*" || own == name))
            }
        }
    }
}

impl ResourceRule {
    fn matches(&self, asked: &Attributes<'_>) -> bool {
        let is_named = |one: &String| {
            one == "*"
                || match one.split_once('/') {
                    Some((resource, sub)) => resource == asked.resource && sub == asked.subresource,
                    None => one == asked.resource && asked.subresource.is_empty(),
                }
        };
        names(&self.verbs, asked.verb)
            && names(&self.groups, asked.group)
            && self.resources.iter().any(is_named)
            && if asked.namespace.is_empty() {
                self.has_cluster
            } else {
                names(&self.namespaces, asked.namespace)
            }
    }
}

impl OtherRule {
    fn matches(&self, asked: &Attributes<'_>) -> bool {
        let is_below = |url: &String| {
            let root = url.trim_end_matches('*').trim_end_matches('/');
            url == "*"
                || url == asked.path
                || asked.path.strip_prefix(root).is_some_and(|rest| rest.starts_with('/'))
        };
        names(&self.verbs, asked.verb) && self.urls.iter().any(is_below)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_registry::flowcontrol::{flow_schemas, priority_levels};

    fn chosen(user: &UserInfo, asked: &Attributes<'_>) -> String {
        let levels = priority_levels();
        let name = |object: &Value| object["metadata"]["name"].as_str().unwrap().to_owned();
        let levels = levels.iter().map(|level| (name(level), Arc::new(Level::default()))).collect();
        let mut schemas: Vec<Schema> =
            flow_schemas().iter().map(|schema| Schema::read(schema, &levels).unwrap()).collect();
        schemas.sort_by_key(|schema| schema.precedence);
        schemas.into_iter().find(|schema| schema.matches(user, asked)).unwrap().name
    }

    #[test]
    fn requests_match_the_same_schemas_as_upstream() {
        let pods = Attributes {
            verb: "list",
            version: "v1",
            resource: "pods",
            namespace: "d",
            ..Attributes::default()
        };
        let leases = Attributes { verb: "update", group: "coordination.k8s.io", resource: "leases", ..pods };
        let health = Attributes { verb: "get", path: "/readyz/ping", ..Attributes::default() };
        let node =
            Attributes { verb: "patch", resource: "nodes", subresource: "status", namespace: "", ..pods };
        let of_node = UserInfo::new("system:node:n", ["system:nodes"]);
        let account = UserInfo::service_account("d", "a", "");
        for (user, asked, expected) in [
            (&UserInfo::master("admin"), &pods, "exempt"),
            (&of_node, &pods, "system-nodes"),
            (&of_node, &leases, "system-node-high"),
            (&of_node, &node, "system-node-high"),
            (&UserInfo::service_account("kube-system", "a", ""), &leases, "system-leader-election"),
            (&UserInfo::service_account("kube-system", "a", ""), &pods, "kube-system-service-accounts"),
            (&UserInfo::new("system:kube-scheduler", [""; 0]), &pods, "kube-scheduler"),
            (&account, &pods, "service-accounts"),
            (&account, &health, "probes"),
            (&UserInfo::anonymous(), &pods, "global-default"),
        ] {
            assert_eq!(chosen(user, asked), expected, "{}", user.name);
        }
    }
}
