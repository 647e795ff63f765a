//! Who could have created the objects on which a candidate has failed.
//!
//! A tenant is a subject of RoleBindings whose roles allow a write. Controllers create objects of other kinds for it, so it
//! could have caused any object in those namespaces. A ClusterRoleBinding makes no tenant, because it covers `kube-system`.

use super::{Attempt, SYSTEM_NAMESPACE};
use orlop_apimachinery::Reason;
use orlop_client::{Api, ApiClient, ApiError};
use orlop_types::rbac::v1::{self as rbac, ClusterRole, Role, RoleBinding, RoleRef};
use std::collections::{BTreeMap, BTreeSet};

/// The number of a namespace's RoleBindings whose roles are read. The others count as allowing a write, so that a tenant
/// cannot make the trial time out.
const MAX_ROLES: usize = 32;

/// Nobody is a tenant of the cluster scope or of `kube-system`.
const WITHOUT_TENANTS: [&str; 2] = ["", SYSTEM_NAMESPACE];

#[derive(Debug, thiserror::Error)]
#[error("cannot read the RoleBindings and roles of the namespace {namespace}")]
pub(super) struct ListError {
    namespace: String,
    #[source]
    source: ApiError,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    kind: String,
    /// Empty, except for a ServiceAccount.
    namespace: String,
    name: String,
}

impl Subject {
    fn unknown(namespace: &str) -> Self {
        Self { kind: String::new(), namespace: namespace.to_owned(), name: String::new() }
    }

    /// `namespace` is that of the RoleBinding, which is the default for a ServiceAccount.
    fn new(subject: rbac::Subject, namespace: &str) -> Self {
        let namespace = match (subject.kind.as_str(), subject.namespace.as_deref().unwrap_or_default()) {
            ("ServiceAccount", "") => namespace,
            ("ServiceAccount", own) => own,
            _ => "",
        };
        Self { namespace: namespace.to_owned(), kind: subject.kind, name: subject.name }
    }
}

/// The namespaces in which each subject can write.
#[derive(Default)]
pub(super) struct Tenants(BTreeMap<Subject, BTreeSet<String>>);

impl Tenants {
    /// Lists the tenants of the namespaces of these attempts. A namespace for which that is forbidden has a tenant of its own.
    pub(super) async fn list(client: &dyn ApiClient, attempts: &[&Attempt]) -> Result<Self, ListError> {
        let mut namespaces: BTreeSet<_> = attempts.iter().map(|attempt| attempt.namespace.clone()).collect();
        namespaces.retain(|namespace| !WITHOUT_TENANTS.contains(&namespace.as_str()));

        let mut tenants = Self::default();
        for namespace in namespaces {
            let subjects = match writers(client, &namespace).await {
                Ok(subjects) => subjects,
                Err(error) if error.is(Reason::Forbidden) => vec![Subject::unknown(&namespace)],
                Err(source) => return Err(ListError { namespace, source }),
            };

            for subject in subjects {
                tenants.0.entry(subject).or_default().insert(namespace.clone());
            }
        }
        Ok(tenants)
    }

    pub(super) fn has_any_in(&self, namespace: &str) -> bool {
        self.0.values().any(|namespaces| namespaces.contains(namespace))
    }

    /// Returns the failures that remain besides those of the tenant that could have caused the most.
    pub(super) fn unexplained<'a>(&self, attempts: &'a [Attempt]) -> Vec<&'a Attempt> {
        let failed = || attempts.iter().filter(|attempt| attempt.has_failed());
        let outside = |namespaces: &BTreeSet<String>| -> Vec<_> {
            failed().filter(|attempt| !namespaces.contains(&attempt.namespace)).collect()
        };

        self.0.values().map(outside).min_by_key(Vec::len).unwrap_or_else(|| failed().collect())
    }
}

async fn writers(client: &dyn ApiClient, namespace: &str) -> Result<Vec<Subject>, ApiError> {
    let bindings = Api::<RoleBinding>::namespaced(client, namespace).list().await?;

    let mut writers = Vec::new();
    for (position, binding) in bindings.into_iter().enumerate() {
        if position >= MAX_ROLES || allows_writes(client, namespace, &binding.role_ref).await? {
            let subjects = binding.subjects.into_iter().flatten();
            writers.extend(subjects.map(|subject| Subject::new(subject, namespace)));
        }
    }
    Ok(writers)
}

async fn allows_writes(client: &dyn ApiClient, namespace: &str, role: &RoleRef) -> Result<bool, ApiError> {
    let rules = match role.kind.as_str() {
        "Role" => {
            Api::<Role>::namespaced(client, namespace).get_opt(&role.name).await?.and_then(|it| it.rules)
        }
        _ => Api::<ClusterRole>::all(client).get_opt(&role.name).await?.and_then(|it| it.rules),
    };

    let mut verbs = rules.iter().flatten().flat_map(|rule| &rule.verbs);
    Ok(verbs.any(|verb| matches!(verb.as_str(), "create" | "update" | "patch" | "*")))
}
