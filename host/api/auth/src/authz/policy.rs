//! Authorization policies from a file, in the style of Kubernetes' ABAC. An empty field matches only an empty value,
//! and `*` matches everything.

use super::{Attributes, Decision};
use arc_swap::ArcSwap;
use orlop_apimachinery::user::{GROUP_AUTHENTICATED, GROUP_UNAUTHENTICATED, UserInfo};
use orlop_policy_file::PolicyFile;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

/// The policies that apply if no file is given.
const BUILT_IN: &str = include_str!("../../../../../policies/authorization.yaml");

/// Why policies cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] orlop_policy_file::ReadError),
    /// The YAML is invalid, or a field is unknown or has the wrong type.
    #[error("document {document} of authorization.yaml is not valid")]
    Parse {
        /// The document's number, starting at 1.
        document: usize,
        /// The cause.
        #[source]
        source: orlop_yaml::Error,
    },
    /// Another kind or version.
    #[error(
        "document {document} of authorization.yaml is {kind} of {api_version}, not Policy of abac.authorization.kubernetes.io/v1beta1"
    )]
    Kind {
        /// The document's number, starting at 1.
        document: usize,
        /// The document's `kind`.
        kind: String,
        /// The document's `apiVersion`.
        api_version: String,
    },
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    spec: Policy,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Policy {
    user: String,
    group: String,
    #[serde(rename = "apiGroup")]
    api_group: String,
    resource: String,
    namespace: String,
    #[serde(rename = "nonResourcePath")]
    non_resource_path: String,
    readonly: bool,
}

#[derive(Default)]
struct Grants {
    policies: Vec<Policy>,
    /// The last version of a file that is missing. It grants nothing, but a request must match it too, so that the
    /// built-in policies do not restore what the file had withheld.
    limit: Option<Vec<Policy>>,
}

/// The current policies, which are reloaded when their file changes.
pub struct Policies {
    active: ArcSwap<Grants>,
    file: PolicyFile,
}

impl std::fmt::Debug for Policies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Policies").field("file", &self.file).finish_non_exhaustive()
    }
}

impl Policies {
    /// Reads `file`, or uses the built-in policies if there is none. An invalid file is replaced by its last valid version.
    ///
    /// # Errors
    /// [`PolicyError`]
    pub fn load(file: PolicyFile) -> Result<Self, PolicyError> {
        let policies = Self { active: ArcSwap::default(), file };
        if let Err(error) = policies.reload() {
            let last_valid = policies.file.last_valid().ok().flatten().and_then(|text| parse(&text).ok());
            policies.active.store(Arc::new(Grants { policies: last_valid.ok_or(error)?, limit: None }));
        }
        Ok(policies)
    }

    /// Reads the file again. An invalid file changes nothing.
    ///
    /// # Errors
    /// [`PolicyError`]
    pub fn reload(&self) -> Result<(), PolicyError> {
        let policies = self.file.load(|text| parse(text.unwrap_or(BUILT_IN)))?;
        let grants = if self.file.is_remembered() {
            Grants { policies: parse(BUILT_IN)?, limit: Some(policies) }
        } else {
            Grants { policies, limit: None }
        };

        self.active.store(Arc::new(grants));
        Ok(())
    }

    pub(super) fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Decision {
        let grants = self.active.load();
        let allow = |policies: &[Policy]| policies.iter().any(|p| p.subject(user) && p.allows(attributes));

        if allow(&grants.policies) && grants.limit.as_deref().is_none_or(allow) {
            Decision::Allow(String::new())
        } else {
            Decision::NoOpinion(String::new())
        }
    }

    pub(super) fn rules(&self, user: &UserInfo, namespace: &str) -> (Vec<Value>, Vec<Value>) {
        let mut resources = Vec::new();
        let mut paths = Vec::new();
        for policy in self.active.load().of_user(user) {
            let verbs = if policy.readonly { json!(["get", "list", "watch"]) } else { json!(["*"]) };
            if !policy.resource.is_empty() && matches(&policy.namespace, namespace) {
                resources.push(json!({
                    "verbs": verbs, "apiGroups": [policy.api_group], "resources": [policy.resource],
                }));
            }
            if !policy.non_resource_path.is_empty() {
                paths.push(json!({"verbs": verbs, "nonResourceURLs": [policy.non_resource_path]}));
            }
        }
        (resources, paths)
    }
}

impl Grants {
    /// Returns what the user may do.
    fn of_user(&self, user: &UserInfo) -> Vec<Policy> {
        let own = self.policies.iter().filter(|policy| policy.subject(user));
        let Some(limit) = &self.limit else { return own.cloned().collect() };

        let limits: Vec<&Policy> = limit.iter().filter(|policy| policy.subject(user)).collect();
        own.flat_map(|policy| limits.iter().filter_map(move |limit| policy.intersection(limit))).collect()
    }
}

/// Returns the pattern that the other one covers. A final `*` stands for any text.
fn narrower(a: &str, b: &str) -> Option<String> {
    let covers = |wide: &str, narrow: &str| {
        let prefix = wide.strip_suffix('*');
        wide == narrow || prefix.is_some_and(|prefix| narrow.starts_with(prefix))
    };
    if covers(a, b) { Some(b.to_owned()) } else { covers(b, a).then(|| a.to_owned()) }
}

fn parse(text: &str) -> Result<Vec<Policy>, PolicyError> {
    let mut out = Vec::new();
    for (at, document) in orlop_yaml::documents(text.as_bytes()).enumerate() {
        let document: Document = document
            .and_then(|document| document.parse())
            .map_err(|source| PolicyError::Parse { document: at + 1, source })?;
        if document.kind != "Policy" || document.api_version != "abac.authorization.kubernetes.io/v1beta1" {
            return Err(PolicyError::Kind {
                document: at + 1,
                kind: document.kind,
                api_version: document.api_version,
            });
        }
        if let Some(subject) = document.spec.dangerous_subject() {
            tracing::warn!(
                "document {} of authorization.yaml lets {subject} read Secrets or change workloads or permissions in \
                 kube-system, which amounts to administering the cluster; remove it and use RoleBindings instead",
                at + 1
            );
        }
        out.push(document.spec);
    }
    Ok(out)
}

fn matches(pattern: &str, value: &str) -> bool {
    pattern == "*" || pattern == value
}

impl Policy {
    /// The user and the group must match if they are set, and at least one must be set.
    fn subject(&self, user: &UserInfo) -> bool {
        let known = user.in_group(GROUP_AUTHENTICATED) || user.in_group(GROUP_UNAUTHENTICATED);
        let by_user = match self.user.as_str() {
            "" => None,
            // As in upstream, `*` means every authenticated user.
            "*" => Some(known && user.in_group(GROUP_AUTHENTICATED)),
            name => Some(name == user.name),
        };
        let by_group = match self.group.as_str() {
            "" => None,
            "*" => Some(user.in_group(GROUP_AUTHENTICATED)),
            group => Some(user.in_group(group)),
        };
        match (by_user, by_group) {
            (None, None) => false,
            (a, b) => a.unwrap_or(true) && b.unwrap_or(true),
        }
    }

    /// Returns the requests that both policies allow, without a subject.
    fn intersection(&self, other: &Self) -> Option<Self> {
        let mut both = Self { readonly: self.readonly || other.readonly, ..Self::default() };
        if let Some(path) = narrower(&self.non_resource_path, &other.non_resource_path) {
            both.non_resource_path = path;
        }

        if let Some(api_group) = narrower(&self.api_group, &other.api_group)
            && let Some(resource) = narrower(&self.resource, &other.resource)
            && let Some(namespace) = narrower(&self.namespace, &other.namespace)
        {
            both = Self { api_group, resource, namespace, ..both };
        }
        (!both.resource.is_empty() || !both.non_resource_path.is_empty()).then_some(both)
    }

    /// Returns the subject if it is a broad one and the policy gives it control of the cluster.
    fn dangerous_subject(&self) -> Option<&str> {
        const BROAD_GROUPS: [&str; 5] =
            ["*", GROUP_AUTHENTICATED, GROUP_UNAUTHENTICATED, "system:serviceaccounts", "system:nodes"];
        const TAKEOVERS: [(&str, &str, &str); 5] = [
            ("get", "", "secrets"),
            ("create", "", "pods"),
            ("create", "apps", "daemonsets"),
            ("create", "rbac.authorization.k8s.io", "clusterrolebindings"),
            ("create", "orlop.dev", "plugins"),
        ];
        let is_broad_group =
            BROAD_GROUPS.contains(&self.group.as_str()) || self.group.starts_with("system:serviceaccounts:");
        let is_broad_user = ["*", "system:anonymous"].contains(&self.user.as_str())
            || self.user.starts_with("system:serviceaccount:") && self.user.ends_with(":default");
        let subject = match (self.user.is_empty(), self.group.is_empty()) {
            (true, _) if is_broad_group => &self.group,
            (false, no_group) if is_broad_user && (no_group || is_broad_group) => &self.user,
            _ => return None,
        };
        let allows = |(verb, group, resource)| {
            self.allows(&Attributes {
                verb,
                group,
                resource,
                namespace: "kube-system",
                ..Attributes::default()
            })
        };
        TAKEOVERS.into_iter().any(allows).then_some(subject)
    }

    fn allows(&self, a: &Attributes<'_>) -> bool {
        if self.readonly && !a.is_read_only() {
            return false;
        }
        if a.resource.is_empty() {
            return match self.non_resource_path.strip_suffix('*') {
                Some(prefix) => a.path.starts_with(prefix),
                None => !self.non_resource_path.is_empty() && self.non_resource_path == a.path,
            };
        }
        !self.resource.is_empty()
            && matches(&self.namespace, a.namespace)
            && (matches(&self.resource, a.resource) || self.resource == a.full_resource())
            && matches(&self.api_group, a.group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may(user: &UserInfo, verb: &str, resource: &str, path: &str) -> bool {
        let policies = Policies::load(PolicyFile::default()).unwrap();
        let a = Attributes { verb, resource, version: "v1", namespace: "ns", path, ..Attributes::default() };
        matches!(policies.authorize(user, &a), Decision::Allow(_))
    }

    #[test]
    fn the_built_in_policies_allow_only_discovery() {
        let nobody = UserInfo::anonymous();
        let somebody = UserInfo::new("jane", Vec::<String>::new());
        assert!(may(&nobody, "get", "", "/healthz"));
        assert!(may(&nobody, "get", "", "/version"));
        assert!(!may(&nobody, "get", "", "/api"));
        assert!(may(&somebody, "get", "", "/apis/apps/v1"));
        assert!(!may(&somebody, "get", "", "/metrics"));
        assert!(!may(&somebody, "list", "pods", ""));
        assert!(!may(&UserInfo::new("system:kube-scheduler", Vec::<String>::new()), "list", "pods", ""));
    }

    #[test]
    fn rules_that_give_a_broad_subject_control_are_dangerous() {
        let subject = |spec: &str| {
            let text =
                format!("apiVersion: abac.authorization.kubernetes.io/v1beta1\nkind: Policy\nspec: {spec}");
            parse(&text).unwrap()[0].dangerous_subject().map(str::to_owned)
        };
        let first_release =
            "{group: 'system:serviceaccounts:kube-system', apiGroup: '*', resource: '*', namespace: '*'}";
        assert_eq!(subject(first_release).as_deref(), Some("system:serviceaccounts:kube-system"));
        assert!(subject("{user: '*', readonly: true, resource: secrets, namespace: '*'}").is_some());
        assert_eq!(subject("{user: '*', readonly: true, resource: pods, namespace: '*'}"), None);
        assert_eq!(subject("{user: jane, group: '*', apiGroup: '*', resource: '*', namespace: '*'}"), None);
        assert!(parse(BUILT_IN).unwrap().iter().all(|policy| policy.dangerous_subject().is_none()));
    }

    #[test]
    fn invalid_policies_are_rejected_with_their_position() {
        let bad = "apiVersion: abac.authorization.kubernetes.io/v1beta1\nkind: Policy\nspec: {usr: x}\n";
        assert!(matches!(parse(bad), Err(PolicyError::Parse { document: 1, .. })));
        let other = "apiVersion: v1\nkind: Pod\nspec: {}\n";
        assert!(matches!(parse(other), Err(PolicyError::Kind { document: 1, .. })));
    }

    #[test]
    fn a_changed_file_takes_effect_and_a_broken_one_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("authorization.yaml");
        let policy = |user: &str| {
            format!(
                "apiVersion: abac.authorization.kubernetes.io/v1beta1\nkind: Policy\nspec: {{user: {user}, resource: '*', namespace: '*', apiGroup: '*'}}\n"
            )
        };
        let write = |text: &str| std::fs::write(&path, text).unwrap();
        write(&policy("a"));
        let policies = Policies::load(PolicyFile::new(path.clone())).unwrap();
        let may = |user: &str| {
            let a = Attributes { verb: "get", resource: "pods", ..Attributes::default() };
            matches!(policies.authorize(&UserInfo::new(user, Vec::<String>::new()), &a), Decision::Allow(_))
        };
        assert!(may("a") && !may("b"));
        write(&policy("b"));
        policies.reload().unwrap();
        assert!(!may("a") && may("b"));
        write("nonsense: [");
        assert!(policies.reload().is_err());
        assert!(may("b"));
        std::fs::remove_file(&path).unwrap();
        policies.reload().unwrap();
        assert!(!may("b"));
    }

    #[test]
    fn a_broken_file_is_replaced_by_its_last_valid_version_at_startup() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("authorization.yaml");
        let file = || PolicyFile::with_copy(path.clone(), directory.path().join("copy"));
        std::fs::write(&path, "typo: [\n").unwrap();
        assert!(Policies::load(file()).is_err());

        let header = "apiVersion: abac.authorization.kubernetes.io/v1beta1\nkind: Policy\nspec:";
        std::fs::write(&path, format!("{header} {{user: ann, resource: pods}}\n---\n{header}\n")).unwrap();
        Policies::load(file()).unwrap();
        std::fs::write(&path, "typo: [\n").unwrap();

        let restarted = Policies::load(file()).unwrap();
        let attributes = Attributes { verb: "get", resource: "pods", ..Attributes::default() };
        let decision = restarted.authorize(&UserInfo::new("ann", Vec::<String>::new()), &attributes);
        assert!(matches!(decision, Decision::Allow(_)));
        assert!(restarted.file.problem().unwrap().contains("is rejected"));
    }

    #[test]
    fn a_deleted_file_grants_nothing_and_restores_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("authorization.yaml");
        let open = || Policies::load(PolicyFile::with_copy(path.clone(), directory.path().join("copy")));
        let header = "---\napiVersion: abac.authorization.kubernetes.io/v1beta1\nkind: Policy\nspec:";
        let text = format!(
            "{header} {{user: ann, resource: pods}}\n{header} {{user: bob, nonResourcePath: /apis}}\n"
        );
        std::fs::write(&path, text).unwrap();
        let running = open().unwrap();

        std::fs::remove_file(&path).unwrap();
        running.reload().unwrap();
        for policies in [running, open().unwrap()] {
            let may = |user: &str, verb: &'static str, resource: &'static str, path: &'static str| {
                let attributes = Attributes { verb, resource, path, ..Attributes::default() };
                let user = UserInfo::new(user, Vec::<String>::new());
                matches!(policies.authorize(&user, &attributes), Decision::Allow(_))
            };
            assert!(!may("ann", "get", "pods", ""));
            assert!(!may("bob", "get", "", "/openapi/v3"));
            assert!(!may("bob", "post", "", "/apis"));
            assert!(may("bob", "get", "", "/apis"));

            let (resources, paths) = policies.rules(&UserInfo::new("bob", Vec::<String>::new()), "");
            assert_eq!(paths, [json!({"verbs": ["get", "list", "watch"], "nonResourceURLs": ["/apis"]})]);
            assert!(resources.is_empty());
        }
    }
}
