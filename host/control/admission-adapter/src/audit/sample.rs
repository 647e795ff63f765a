//! Chooses the existing objects on which a new revision is tried.

use super::{AuditedResource, Auditor};
use futures::{StreamExt, TryStreamExt};
use orlop_apimachinery::{Object, Reason};
use orlop_client::{ApiClient, ApiError, DynamicApi};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::health::ORDINARY_BYTES;
use orlop_plugin_set::trial::{self, MAX_NAMESPACES, MAX_PER_NAMESPACE};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

const CONCURRENT_LISTS: usize = 8;

/// An object, with the resource that it was listed from.
pub(super) type Input = (Arc<AuditedResource>, Arc<Object>);

/// Returns objects that the plugin would receive, in the order in which to try them.
pub(super) async fn choose(
    client: &Arc<dyn ApiClient>,
    plugin: &ActivePlugin,
    auditor: &mut Auditor,
) -> Result<Vec<Input>, ApiError> {
    let scopes = plugin.namespaces().map_or_else(|| vec![String::new()], |all| all.iter().cloned().collect());
    let mut lists = Vec::new();
    for resource in auditor.resources().await?.into_iter().map(Arc::new) {
        lists.extend(scopes.iter().map(|scope| list(client.clone(), resource.clone(), scope.clone())));
    }
    let lists: Vec<_> = futures::stream::iter(lists).buffered(CONCURRENT_LISTS).try_collect().await?;

    let mut sample = Vec::new();
    let mut namespaces = 0;
    for inputs in by_namespace(lists) {
        let before = sample.len();
        for (resource, object) in inputs {
            if sample.len() < before + MAX_PER_NAMESPACE && auditor.receives(&resource, &object).await {
                sample.push((resource, object));
            }
        }

        namespaces += usize::from(sample.len() > before);
        if namespaces == MAX_NAMESPACES {
            break;
        }
    }
    Ok(trial::spread(sample, |(_, object)| object.namespace()))
}

/// Returns the objects of ordinary size, those of each namespace together and the most recently written first.
async fn list(
    client: Arc<dyn ApiClient>,
    resource: Arc<AuditedResource>,
    namespace: String,
) -> Result<Vec<Input>, ApiError> {
    let gvr = &resource.api.gvr;
    let mut objects = match DynamicApi::dynamic(&*client, gvr, &namespace).list().await {
        Ok(objects) => objects,
        // In another control plane, a policy does not entitle the host to read what it checks.
        Err(error) if error.is(Reason::Forbidden) || error.is_not_found() => {
            tracing::warn!(resource = gvr.group_resource(), %error, "the trial of a policy omits a resource");
            Vec::new()
        }
        Err(error) => return Err(error),
    };

    objects.retain(|object| object.size() <= ORDINARY_BYTES);
    objects.sort_by(|a, b| recency(a).cmp(&recency(b)));
    Ok(objects.into_iter().map(|object| (resource.clone(), object)).collect())
}

fn recency(object: &Object) -> (&str, Reverse<impl Ord>) {
    (object.namespace(), Reverse(object.meta().resource_version))
}

/// Groups the lists by namespace. Within a namespace, the resources take turns.
fn by_namespace(lists: Vec<Vec<Input>>) -> Vec<Vec<Input>> {
    let mut namespaces = BTreeMap::<String, Vec<(usize, Input)>>::new();
    for list in lists {
        for inputs in list.chunk_by(|(_, a), (_, b)| a.namespace() == b.namespace()) {
            let ranked = inputs.iter().cloned().enumerate();
            namespaces.entry(inputs[0].1.namespace().to_owned()).or_default().extend(ranked);
        }
    }

    // A tenant must not be able to fill the sample by the names of its namespaces.
    let mut namespaces = Vec::from_iter(namespaces);
    if namespaces.len() > MAX_NAMESPACES {
        let random = RandomState::new();
        namespaces.sort_by_cached_key(|(name, _)| random.hash_one(name));
    }

    let groups = namespaces.into_iter().map(|(_, mut ranked)| {
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, input)| input).collect()
    });
    groups.collect()
}
