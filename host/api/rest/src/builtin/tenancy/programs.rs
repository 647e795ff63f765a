//! Recognizes a program that an administrator has installed in a namespace without tenants.
//!
//! Many operators have only a Role in their own namespace, and create privileged pods there. Such a program is trusted
//! in that namespace alone, because whatever it deploys elsewhere may come from a tenant.

use super::{Tenancy, create_in};
use orlop_admission::target::Target;
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::user::SERVICE_ACCOUNT_PREFIX;
use orlop_apimachinery::{Selector, UserInfo};
use orlop_auth::authz::Attributes;
use orlop_cacher::cache::{Filter, Scope};
use orlop_cacher::selectors::FieldFilter;
use orlop_pod_security::{TENANT, WORKLOADS};
use orlop_registry::find;
use serde_json::Value;

const POD_NAME: &str = "authentication.kubernetes.io/pod-name";
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";

fn is_account_of(user: &UserInfo, namespace: &str) -> bool {
    let account = user.name.strip_prefix(SERVICE_ACCOUNT_PREFIX).and_then(|rest| rest.split_once(':'));
    account.is_some_and(|(home, _)| home == namespace)
}

/// Returns a user who has only the permissions of one subject of a RoleBinding.
fn user_of(subject: &Value, namespace: &str) -> UserInfo {
    let name = text(&subject["name"]);
    match text(&subject["kind"]) {
        "ServiceAccount" => {
            let home = subject["namespace"].as_str().filter(|home| !home.is_empty());
            UserInfo::service_account(home.unwrap_or(namespace), name, "")
        }
        "Group" => UserInfo::new("", [name]),
        _ => UserInfo::new(name, None::<String>),
    }
}

impl Tenancy {
    pub(super) async fn is_administrators_program(&self, user: &UserInfo, target: &Target<'_>) -> bool {
        let namespace = target.namespace;
        if !is_account_of(user, namespace)
            || self.runs_in_administrators_workload(user, namespace) != Some(true)
        {
            return false;
        }

        let Some(subjects) = self.subjects(namespace) else { return false };
        for subject in &subjects {
            if self.can_get_tokens(subject, namespace).await && !self.is_trusted(subject, target).await {
                return false;
            }
        }
        true
    }

    /// A pod without a workload does not count: notebook servers and CI runners create those for their users' code.
    fn runs_in_administrators_workload(&self, user: &UserInfo, namespace: &str) -> Option<bool> {
        let (name, uid) = (user.extra.get(POD_NAME)?.first()?, user.extra.get(POD_UID)?.first()?);
        let entry = self.cache.cacher(find("", "v1", "pods")?)?.get(&format!("{namespace}/{name}"))?;
        let pod = entry.object();

        let owners = &pod.meta().owner_references;
        let has_workload = owners.iter().any(|owner| matches!(&*owner.api_version, "apps/v1" | "batch/v1"));
        Some(pod.uid() == uid && has_workload && pod.annotation(TENANT).is_none())
    }

    fn subjects(&self, namespace: &str) -> Option<Vec<UserInfo>> {
        let bindings = self.cache.cacher(find("rbac.authorization.k8s.io", "v1", "rolebindings")?)?;
        let filter = Filter {
            scope: Scope::Namespace(namespace.into()),
            labels: Selector::everything(),
            fields: FieldFilter::default(),
        };

        let mut users = Vec::new();
        for binding in bindings.list(&filter, "", 0).entries {
            let subjects = binding.object().value_at("subjects");
            users.extend(list(&subjects).iter().map(|subject| user_of(subject, namespace)));
        }
        Some(users)
    }

    /// Whether a user could act as the namespace's programs. Those programs create pods themselves, so one of its own
    /// ServiceAccounts counts only if it can request tokens, as a tenant's account with the role `edit` can.
    async fn can_get_tokens(&self, user: &UserInfo, namespace: &str) -> bool {
        let create =
            |resource, subresource| Attributes { subresource, ..create_in(namespace, ("", resource)) };

        let mut ways = vec![create("serviceaccounts", "token")];
        if !is_account_of(user, namespace) {
            ways.push(create("pods", "exec"));
            ways.extend(WORKLOADS.map(|workload| create_in(namespace, workload)));
        }
        self.allows_any(user, &ways).await
    }
}
