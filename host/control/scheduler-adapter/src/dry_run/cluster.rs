//! Lists the input of a trial, and loads it into an engine.

use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::{Api, ApiClient, ApiError, ListOptions};
use orlop_plugin_set::trial::TrialError;
use orlop_scheduler::Engine;
use orlop_scheduler::columns::{self, ColumnSet};
use orlop_scheduler::framework::Descriptor;
use orlop_scheduler::objects::WatchKey;
use orlop_scheduler::profile::Profile;
use orlop_scheduler::queue::Backoff;
use orlop_scheduler::surroundings::Surrounding;
use orlop_types::resources::{NODES, PODS};
use std::sync::Arc;
use std::time::Instant;

/// The columns that placed pods do not change.
const NODE_COLUMNS: [usize; 5] =
    [columns::NAME, columns::UNSCHEDULABLE, columns::TAINTS, columns::ZONE, columns::LABELS];

/// The computed fields of a pod, and the objects that they come from.
const COMPUTED: [(&str, Surrounding); 5] = [
    ("computed.namespaceLabels", Surrounding::Namespace),
    ("computed.defaultSelector", Surrounding::Service),
    ("computed.defaultSelector", Surrounding::ReplicationController),
    ("computed.defaultSelector", Surrounding::ReplicaSet),
    ("computed.defaultSelector", Surrounding::StatefulSet),
];

/// The input of a trial is not available. It may be later.
#[derive(Debug, thiserror::Error)]
pub(super) enum ListError {
    #[error("cannot read {resource} for the trial")]
    Request {
        resource: String,
        #[source]
        source: ApiError,
    },
    #[error("the API server did not list the input of the trial in time")]
    Timeout,
    #[error(transparent)]
    Tenants(#[from] TrialError),
}

type Objects = Vec<Arc<Object>>;

/// The input that is the same for all plugins.
pub(super) struct Cluster {
    pub(super) nodes: Objects,
    pub(super) pods: Objects,
}

/// The other objects that one plugin needs.
#[derive(Default)]
pub(super) struct Related {
    surroundings: Vec<(Surrounding, Objects)>,
    watched: Vec<(WatchKey, Objects)>,
}

/// As in the scheduler, a resource that is not served is empty.
async fn list(client: &dyn ApiClient, gvr: &Gvr, options: &ListOptions) -> Result<Objects, ListError> {
    match Api::dynamic(client, gvr, "").list_matching(options).await {
        Ok(objects) => Ok(objects),
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        Err(source) => Err(ListError::Request { resource: gvr.to_string(), source }),
    }
}

/// Lists the watched objects as the first of `readers` that may read them. If none may, the plugin receives none.
pub(super) async fn related(
    client: &dyn ApiClient,
    readers: &[Arc<dyn ApiClient>],
    profile: &Profile,
) -> Result<Related, ListError> {
    let mut related = Related::default();
    for (_, kind) in COMPUTED.into_iter().filter(|(field, _)| profile.plugins.reads(field)) {
        related.surroundings.push((kind, list(client, &kind.gvr(), &ListOptions::default()).await?));
    }

    for watch in profile.plugins.watches() {
        let gvr = Gvr::from_api_version(&watch.api_version, &watch.resource);
        let options = ListOptions {
            namespace: watch.namespace.clone(),
            label_selector: watch.label_selector.clone(),
            ..ListOptions::default()
        };

        for reader in readers {
            let listed = list(reader.as_ref(), &gvr, &options).await;
            if !matches!(&listed, Err(ListError::Request { source, .. }) if source.is(Reason::Forbidden)) {
                related.watched.push((watch.clone(), listed?));
                break;
            }
        }
    }
    Ok(related)
}

impl Cluster {
    pub(super) async fn list(client: &dyn ApiClient) -> Result<Self, ListError> {
        let all = ListOptions::default();
        Ok(Self { nodes: list(client, &NODES, &all).await?, pods: list(client, &PODS, &all).await? })
    }

    /// Returns an engine that has this cluster, but no pod to schedule. `descriptor` is that of the profile's only plugin.
    pub(super) fn engine(&self, profile: Profile, descriptor: &Descriptor, related: Related) -> Engine {
        let now = Instant::now();
        let mut engine = Engine::new(vec![profile], Backoff::default(), 0);
        engine.set_clock(now, jiff::Timestamp::now().as_millisecond());

        for (kind, objects) in related.surroundings {
            for object in objects {
                engine.surrounding(kind, object.namespace(), object.name(), Some(&object), now);
            }
        }
        for (watch, objects) in related.watched {
            for object in objects {
                engine.plugins().watched(&watch, object.namespace(), object.name(), Some(object.clone()));
            }
        }
        for node in &self.nodes {
            engine.node(node.name(), Some(node));
        }

        // Parsing all pods is most of the work in a large cluster, and most rules read only a node's labels.
        let of_nodes = NODE_COLUMNS.into_iter().map(ColumnSet::one).fold(ColumnSet::NONE, ColumnSet::or);
        if descriptor.columns.or(of_nodes) != of_nodes {
            for pod in self.pods.iter().filter(|pod| pod.written("spec.nodeName").is_some()) {
                engine.pod(pod.namespace(), pod.name(), Some(pod), now);
            }
        }
        engine
    }
}
