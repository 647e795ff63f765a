//! Creates, changes and deletes nodes and objects at the start, so that they match the flags or the scenario.

use crate::controller::{BY_NODE, Context, FIELD_MANAGER, WORKERS};
use crate::node::draft::NodeDraft;
use crate::node::template::Template;
use crate::node::{self, status, template};
use crate::{Error, SIMULATED_LABEL};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use orlop_apimachinery::Gvk;
use orlop_client::{ApiClient, ApiError, ApiResource, DynamicApi};
use orlop_types::prelude::*;
use orlop_types::resources::{NODES, PODS};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::time::Duration;

/// A new CRD takes a moment to appear in discovery.
const DISCOVERY_ATTEMPTS: usize = 50;
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(100);

/// What a cluster starts with.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// Nodes with a name and `status.allocatable`, and optionally labels and taints.
    pub nodes: Vec<Value>,
    /// Other objects, each with its `apiVersion` and `kind`.
    pub objects: Vec<Value>,
    /// Whether the user has chosen no nodes. A cluster that already has simulated nodes is then left as it is.
    pub is_default: bool,
    /// Whether the user has not chosen the number of nodes. No node may then be deleted.
    pub has_default_count: bool,
    /// Whether pods start without their Secrets, which a simulated hook or operator never creates.
    pub ignores_missing_secrets: bool,
}

impl Cluster {
    /// Returns identical nodes, which take the zones in turn.
    #[must_use]
    pub fn uniform(nodes: usize, zones: usize, gpus: u32) -> Self {
        let mut resources = status::default_resources();
        if gpus > 0 {
            resources.insert("nvidia.com/gpu".to_owned(), gpus.to_string().into());
        }

        let node = |number: usize| {
            let name = format!("node-{number}");
            let metadata = match number.checked_rem(zones).map(|zone| format!("zone-{}", letters(zone))) {
                Some(zone) => json!({"name": name, "labels": {"topology.kubernetes.io/zone": zone}}),
                None => json!({"name": name}),
            };
            json!({"metadata": metadata, "status": {"allocatable": resources}})
        };
        Self { nodes: (0..nodes).map(node).collect(), ..Self::default() }
    }

    pub(crate) async fn apply(self, context: &Context) -> Result<(), Error> {
        let templates = self.nodes.into_iter().map(|node| Template::new(&node));
        let templates: Vec<_> = templates.collect::<Result<_, _>>().map_err(Error::Invalid)?;

        let wanted: HashSet<&str> = templates.iter().map(Template::name).collect();
        let mut surplus = context.nodes.list();
        surplus.retain(|node| !wanted.contains(node.name()) && template::is_managed(node));
        if self.has_default_count && !surplus.is_empty() {
            return Err(Error::WouldDeleteNodes(surplus.len()));
        }

        let register = |template: Template| async move {
            let name = template.name();
            loop {
                match apply_node(context, &template).await {
                    Err(error) if error.is_conflict() => {}
                    applied => return applied.map_err(|error| write_error("Node", name, error)),
                }
            }
        };
        stream::iter(templates).map(Ok).try_for_each_concurrent(WORKERS, register).await?;

        let mut objects = Vec::new();
        for object in self.objects {
            objects.push((Head::deserialize(&object).map_err(Error::Invalid)?, object));
        }
        objects.sort_by_key(|(head, _)| !matches!(&*head.kind, "Namespace" | "CustomResourceDefinition"));
        for (head, object) in objects {
            apply_object(&*context.client, &head, object).await?;
        }

        // Last, so that a scenario that is rejected deletes nothing.
        for node in &surplus {
            context.delete(&NODES, node).await.map_err(|error| write_error("Node", node.name(), error))?;
        }
        // The pod garbage collector would leave these pods Ready for another minute.
        for node in &surplus {
            for pod in context.pods.by_index(BY_NODE, node.name()) {
                if let Err(error) = context.delete(&PODS, &pod).await {
                    tracing::warn!(name = pod.name(), %error, "cannot delete a pod of a removed node");
                }
            }
        }
        Ok(())
    }
}

/// The fields that identify an object of any kind.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Head {
    api_version: String,
    kind: String,
    metadata: HeadMetadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HeadMetadata {
    name: String,
    namespace: Option<String>,
}

/// Counts `a` to `z`, then `aa`, `ab` and so on.
fn letters(number: usize) -> String {
    let mut name = (number / 26).checked_sub(1).map(letters).unwrap_or_default();
    name.extend(('a'..='z').nth(number % 26));
    name
}

async fn apply_node(context: &Context, template: &Template) -> Result<(), ApiError> {
    let api = context.api::<NodeDraft>("");
    let name = template.name();
    let complete = |mut node: NodeDraft, address: Option<_>| {
        template.apply(&mut node);
        let address = address.unwrap_or_else(|| node::allocate_address(context));
        status::report(&mut node, address, Timestamp::now().as_second());
        node
    };

    let Some(stored) = api.undecoded().get_opt(name).await? else {
        return api.create(&complete(NodeDraft::new(name), None)).await.map(drop);
    };
    if stored.label(SIMULATED_LABEL) != Some("true") {
        tracing::warn!(
            node = name,
            "the node exists without the label orlop.dev/simulated, and is not simulated"
        );
        return Ok(());
    }

    let mut old = NodeDraft::decode(&stored)?;
    let mut new = complete(old.clone(), node::address(&stored));

    // The last write records the template, so that an interrupted change is repeated.
    if new.status != old.status {
        old.status = new.status.clone();
        let written = api.subresource("status").replace(name, &old).await?;
        new.metadata.resource_version = Some(written.meta().resource_version.to_string());
    }
    if new != old {
        api.replace(name, &new).await?;
    }
    Ok(())
}

async fn apply_object(client: &dyn ApiClient, head: &Head, mut object: Value) -> Result<(), Error> {
    let Head { api_version, kind, metadata: HeadMetadata { name, namespace } } = head;
    let resource = discover(client, api_version, kind).await?;
    let namespace = if resource.namespaced { namespace.as_deref().unwrap_or("default") } else { "" };

    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    let api = DynamicApi::dynamic(client, &resource.gvr, namespace).with_field_manager(FIELD_MANAGER);
    api.apply(name, &object).await.map(drop).map_err(|error| write_error(kind, name, error))
}

async fn discover(client: &dyn ApiClient, api_version: &str, kind: &str) -> Result<ApiResource, Error> {
    let gvk = Gvk::from_api_version(api_version, kind);
    for _ in 0..DISCOVERY_ATTEMPTS {
        if let Some(resource) = client.resources().await?.into_iter().find(|it| it.gvk == gvk) {
            return Ok(resource);
        }
        tokio::time::sleep(DISCOVERY_INTERVAL).await;
    }
    Err(Error::UnknownKind { api_version: api_version.to_owned(), kind: kind.to_owned() })
}

fn write_error(kind: &str, name: &str, source: ApiError) -> Error {
    Error::Write { kind: kind.to_owned(), name: name.to_owned(), source: Box::new(source) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::json::text;

    #[test]
    fn nodes_take_the_zones_in_turn() {
        let nodes = Cluster::uniform(29, 28, 0).nodes;
        let zone = |number: usize| text(&nodes[number]["metadata"]["labels"]["topology.kubernetes.io/zone"]);

        assert_eq!([0, 25, 27, 28].map(zone), ["zone-a", "zone-z", "zone-ab", "zone-a"]);
        assert!(Cluster::uniform(1, 0, 0).nodes[0]["metadata"]["labels"].is_null());
    }
}
