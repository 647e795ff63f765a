//! The ConfigMaps and Secrets that a pod needs, with the kubelet's messages for missing ones.

use super::view::{ContainerSpec, PodSpec, PodView, Selector, Volume};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_types::prelude::*;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Source {
    ConfigMap,
    Secret,
}

/// Finds an object in the pod's namespace.
pub(super) type Lookup<'a> = &'a (dyn Fn(Source, &str) -> Option<Arc<Object>> + Sync);

struct Reference<'a> {
    source: Source,
    name: &'a str,
    selector: &'a Selector,
}

/// Returns the reference in one of two fields, unless it is optional.
fn required<'a>(config_map: &'a Option<Selector>, secret: &'a Option<Selector>) -> Option<Reference<'a>> {
    let source = if config_map.is_some() { Source::ConfigMap } else { Source::Secret };
    let selector = config_map.as_ref().or(secret.as_ref())?;
    let name = selector.name.as_ref()?;
    (!selector.optional).then_some(Reference { source, name, selector })
}

fn of_volume(volume: &Volume) -> impl Iterator<Item = Reference<'_>> {
    volume.projected.sources.iter().chain([volume]).filter_map(|it| required(&it.config_map, &it.secret))
}

fn of_environment(container: &ContainerSpec) -> impl Iterator<Item = Reference<'_>> {
    let sources = container.env_from.iter().chain(container.env.iter().map(|it| &it.value_from));
    sources.filter_map(|it| required(&it.config_map_ref, &it.secret_ref))
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &ContainerSpec> {
    spec.init_containers.iter().chain(&spec.containers)
}

/// Returns `NAMESPACE/NAME` of each object that a pod may be waiting for.
pub(crate) fn pending_references(pod: &Object) -> Vec<String> {
    // This runs twice for each change of each pod, and most pods need not be decoded.
    if pod.value_at("status.phase") != "Pending" {
        return Vec::new();
    }

    let spec = match PodView::decode(pod) {
        Ok(view) => view.spec,
        Err(error) => {
            tracing::warn!(error = %ErrorChain(&error), "cannot simulate a pod");
            return Vec::new();
        }
    };
    let all = spec.volumes.iter().flat_map(of_volume).chain(containers(&spec).flat_map(of_environment));
    all.map(|reference| format!("{}/{}", pod.namespace(), reference.name)).collect()
}

/// The keys of a ConfigMap or a Secret.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Keys {
    data: HashMap<String, IgnoredAny>,
    binary_data: HashMap<String, IgnoredAny>,
}

impl Keys {
    fn contains(&self, key: &str) -> bool {
        self.data.contains_key(key) || self.binary_data.contains_key(key)
    }
}

/// Checks the references of one pod, and parses each object at most once.
pub(super) struct Resolver<'a> {
    lookup: Lookup<'a>,
    ignores_missing_secrets: bool,
    keys: HashMap<(Source, &'a str), Keys>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(lookup: Lookup<'a>, ignores_missing_secrets: bool) -> Self {
        Self { lookup, ignores_missing_secrets, keys: HashMap::new() }
    }

    /// Returns why a volume cannot be mounted. As on a kubelet, only the volumes that a container uses count.
    pub(super) fn mount_error(&mut self, spec: &'a PodSpec) -> Option<String> {
        let mounts = containers(spec).flat_map(|container| &container.volume_mounts);
        let mounted: HashSet<&str> = mounts.map(|mount| mount.name.as_str()).collect();

        spec.volumes.iter().filter(|volume| mounted.contains(volume.name.as_str())).find_map(|volume| {
            let error = of_volume(volume).find_map(|reference| self.error(&reference))?;
            Some(format!("MountVolume.SetUp failed for volume {:?} : {error}", volume.name))
        })
    }

    pub(super) fn environment_error(&mut self, container: &'a ContainerSpec) -> Option<String> {
        of_environment(container).find_map(|reference| self.error(&reference))
    }

    fn error(&mut self, &Reference { source, name, selector }: &Reference<'a>) -> Option<String> {
        // A chart can also create an empty Secret, which its application then fills.
        if source == Source::Secret && self.ignores_missing_secrets {
            return None;
        }

        let Some(object) = (self.lookup)(source, name) else {
            return Some(format!("{} {name:?} not found", format!("{source:?}").to_lowercase()));
        };
        let keys = match self.keys.entry((source, name)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(entry) => match object.parse() {
                Ok(keys) => entry.insert(keys),
                Err(error) => return Some(format!("cannot read the {source:?} {name:?}: {error}")),
            },
        };

        if let Some(key) = selector.key.as_ref().filter(|key| !keys.contains(key)) {
            return Some(format!("couldn't find key {key} in {source:?} {}/{name}", object.namespace()));
        }
        let key = selector.items.iter().map(|item| &item.key).find(|key| !keys.contains(key))?;
        Some(match source {
            Source::ConfigMap => format!("configmap references non-existent config key: {key}"),
            Source::Secret => format!("references non-existent secret key: {key}"),
        })
    }
}
