//! Names the ServiceAccounts that will no longer be cluster administrators.

use anyhow::Result;
use orlop_client::{Api, HttpsClient};
use orlop_types::core::v1::ServiceAccount;
use orlop_types::rbac::v1::ClusterRoleBinding;

const BINDING: &str = "system:orlop:controllers";
const NAMESPACE: &str = "kube-system";

pub(super) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    let Some(binding) = Api::<ClusterRoleBinding>::all(client).get_opt(BINDING).await? else {
        return Ok(Vec::new());
    };
    let is_bound = |name: &&str| {
        binding
            .subjects
            .iter()
            .flatten()
            .any(|it| it.namespace.as_deref() == Some(NAMESPACE) && it.name == *name)
    };

    // The built-in controllers use these names without creating the ServiceAccounts.
    let accounts = Api::<ServiceAccount>::namespaced(client, NAMESPACE).undecoded().list().await?;
    let warning = |name| {
        format!(
            "serviceaccount {NAMESPACE}/{name}: it will have only Kubernetes' default role for that name.\n  To keep all \
             permissions, run `kubectl create clusterrolebinding {name} --clusterrole cluster-admin --serviceaccount \
             {NAMESPACE}:{name}`"
        )
    };
    Ok(accounts.iter().map(|account| account.name()).filter(is_bound).map(warning).collect())
}
