//! Names the ServiceAccounts that will no longer be cluster administrators.

use anyhow::Result;
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, HttpsClient, ListOptions, ResourceRef};

const BINDING: &str = "system:orlop:controllers";
const NAMESPACE: &str = "kube-system";

static BINDINGS: Gvr = Gvr::new("rbac.authorization.k8s.io", "v1", "clusterrolebindings");
static ACCOUNTS: Gvr = Gvr::new("", "v1", "serviceaccounts");

pub(super) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    let subjects = match client.get(ResourceRef::new(&BINDINGS, "", BINDING)).await {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        binding => binding?.value_at("subjects"),
    };
    let is_bound = |name: &&str| {
        subjects
            .as_array()
            .into_iter()
            .flatten()
            .any(|it| it["namespace"] == NAMESPACE && it["name"] == *name)
    };

    // The built-in controllers use these names without creating the ServiceAccounts.
    let options = ListOptions { namespace: NAMESPACE.to_owned(), ..ListOptions::default() };
    let accounts = client.list(&ACCOUNTS, &options).await?.items;
    let warning = |name| {
        format!(
            "serviceaccount {NAMESPACE}/{name}: it will have only Kubernetes' default role for that name.\n  To keep all \
             permissions, run `kubectl create clusterrolebinding {name} --clusterrole cluster-admin --serviceaccount \
             {NAMESPACE}:{name}`"
        )
    };
    Ok(accounts.iter().map(|account| account.name()).filter(is_bound).map(warning).collect())
}
