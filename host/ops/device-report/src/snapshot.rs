//! The objects that one user can list.

use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::{ApiClient, ApiError, DynamicApi, ListOptions};
use orlop_types::resources::{
    DEVICE_CLASSES, NODES, PODS, RESOURCE_CLAIM_TEMPLATES, RESOURCE_CLAIMS, RESOURCE_SLICES,
};
use std::sync::Arc;

/// Where the user may list a type.
#[derive(Default)]
pub(crate) enum Scope {
    #[default]
    Nowhere,
    Namespace(String),
    Cluster,
}

/// The visible objects of one type.
#[derive(Default)]
pub(crate) struct Listed {
    pub(crate) items: Vec<Arc<Object>>,
    pub(crate) scope: Scope,
}

impl Listed {
    /// Lists the whole cluster, or else `namespace`, or else nothing.
    async fn read(
        client: &dyn ApiClient,
        gvr: &Gvr,
        namespace: &str,
        fields: &str,
    ) -> Result<Self, ApiError> {
        let own = (!namespace.is_empty()).then(|| (namespace, Scope::Namespace(namespace.to_owned())));
        for (namespace, scope) in [("", Scope::Cluster)].into_iter().chain(own) {
            match DynamicApi::dynamic(client, gvr, namespace)
                .list_matching(&ListOptions::fields(fields))
                .await
            {
                Ok(items) => return Ok(Self { items, scope }),
                Err(error) if error.is(Reason::Forbidden) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self::default())
    }

    pub(crate) const fn is_complete(&self) -> bool {
        matches!(self.scope, Scope::Cluster)
    }

    /// Whether an object of this namespace would be listed if it existed.
    pub(crate) fn includes(&self, namespace: &str) -> bool {
        self.is_complete() || matches!(&self.scope, Scope::Namespace(own) if own == namespace)
    }
}

/// See the module.
#[derive(Default)]
pub struct Snapshot {
    pub(crate) slices: Listed,
    pub(crate) classes: Listed,
    pub(crate) claims: Listed,
    pub(crate) templates: Listed,
    pub(crate) nodes: Listed,
    pub(crate) pods: Listed,
    /// The nodes whose pods were requested, unless that is all nodes.
    pub(crate) only_nodes: Option<Vec<String>>,
}

impl Snapshot {
    /// Reads all that the client's user may list. `namespace` is used for the types that are forbidden cluster-wide.
    ///
    /// # Errors
    /// A request failed for another reason than a missing permission.
    pub async fn read(client: &dyn ApiClient, namespace: &str) -> Result<Self, ApiError> {
        Self::around(client, namespace, Listed::read(client, &PODS, namespace, "").await?).await
    }

    /// Like [`Self::read`], but reads the pods of only a few nodes.
    ///
    /// # Errors
    /// See there.
    pub async fn read_nodes(
        client: &dyn ApiClient,
        namespace: &str,
        nodes: Vec<String>,
    ) -> Result<Self, ApiError> {
        let mut pods = Listed { items: Vec::new(), scope: Scope::Cluster };
        for node in &nodes {
            let listed = Listed::read(client, &PODS, namespace, &format!("spec.nodeName={node}")).await?;
            if !listed.is_complete() {
                pods.scope = listed.scope;
            }
            pods.items.extend(listed.items);
        }
        Ok(Self { only_nodes: Some(nodes), ..Self::around(client, namespace, pods).await? })
    }

    /// Like [`Self::read`], for a caller that has listed the pods of all namespaces, or has failed to. Only those that
    /// [use devices](crate::object_uses_devices) are needed.
    ///
    /// # Errors
    /// See there.
    pub async fn with_pods(client: &dyn ApiClient, pods: Option<Vec<Arc<Object>>>) -> Result<Self, ApiError> {
        let pods = pods.map(|items| Listed { items, scope: Scope::Cluster });
        Self::around(client, "", pods.unwrap_or_default()).await
    }

    async fn around(client: &dyn ApiClient, namespace: &str, pods: Listed) -> Result<Self, ApiError> {
        // Each type is read after those that refer to it, so that a new object does not seem to be missing.
        Ok(Self {
            pods,
            templates: Listed::read(client, &RESOURCE_CLAIM_TEMPLATES, namespace, "").await?,
            claims: Listed::read(client, &RESOURCE_CLAIMS, namespace, "").await?,
            classes: Listed::read(client, &DEVICE_CLASSES, "", "").await?,
            slices: Listed::read(client, &RESOURCE_SLICES, "", "").await?,
            nodes: Listed::read(client, &NODES, "", "").await?,
            only_nodes: None,
        })
    }

    /// Whether the pods of a node were requested.
    pub(crate) fn covers(&self, node: &str) -> bool {
        self.only_nodes.as_ref().is_none_or(|nodes| nodes.iter().any(|it| it == node))
    }

    pub(crate) fn hidden(&self) -> Vec<&'static str> {
        let all = [
            (&self.slices, "ResourceSlices"),
            (&self.classes, "DeviceClasses"),
            (&self.nodes, "Nodes"),
            (&self.claims, "all ResourceClaims"),
            (&self.pods, "all pods"),
        ];
        all.into_iter().filter(|(listed, _)| !listed.is_complete()).map(|(_, name)| name).collect()
    }
}
