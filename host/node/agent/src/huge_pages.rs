//! Huge pages: the host's pools, and the limits of pods and containers.

use crate::pod::ephemeral::all_containers;
use crate::qos;
use crate::quantity::{bytes_of, whole};
use orlop_types::core::v1::{Container, PodSpec, ResourceRequirements};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

pub(crate) const RESOURCE_PREFIX: &str = "hugepages-";

/// The preallocated bytes for each page size in bytes.
#[derive(Clone, Debug, Default)]
pub struct HugePages(BTreeMap<i64, i64>);

/// Formats a page size, such as `2M`. Kubernetes appends `i` to it, and the kernel `B`.
fn size_name(bytes: i64) -> String {
    let (shift, unit) =
        [(30, 'G'), (20, 'M')].into_iter().find(|(shift, _)| bytes >> shift > 0).unwrap_or((10, 'K'));
    format!("{}{unit}", bytes >> shift)
}

fn resource_name(size: i64) -> String {
    format!("{RESOURCE_PREFIX}{}i", size_name(size))
}

fn limit(resources: Option<&ResourceRequirements>, name: &str) -> Option<i64> {
    bytes_of(resources?.limits.as_ref(), name)
}

impl HugePages {
    /// Reads the pools of this host.
    #[must_use]
    pub fn of_host() -> Self {
        Self::read(Path::new("/sys/kernel/mm/hugepages"))
    }

    pub(crate) fn read(directory: &Path) -> Self {
        let pool = |entry: fs::DirEntry| {
            let kib: i64 =
                entry.file_name().to_str()?.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok()?;
            let pages: i64 =
                fs::read_to_string(entry.path().join("nr_hugepages")).ok()?.trim().parse().ok()?;
            Some((kib * 1024, kib * 1024 * pages))
        };
        Self(fs::read_dir(directory).into_iter().flatten().flatten().filter_map(pool).collect())
    }

    /// The bytes that are not available as ordinary memory.
    pub(crate) fn total(&self) -> i64 {
        self.0.values().sum()
    }

    /// Iterates over the resource names and their capacities.
    pub(crate) fn resources(&self) -> impl Iterator<Item = (String, i64)> {
        self.0.iter().map(|(size, bytes)| (resource_name(*size), *bytes))
    }

    /// Sets a limit for each pool that has pages, so that a pod cannot take those that another one requested.
    fn limits(&self, of: impl Fn(&str) -> i64) -> BTreeMap<String, u64> {
        let sizes = self.0.iter().filter(|(_, bytes)| **bytes > 0).map(|(size, _)| *size);
        sizes.map(|size| (size_name(size) + "B", of(&resource_name(size)).try_into().unwrap_or(0))).collect()
    }

    pub(crate) fn pod_limits(&self, pod: &PodSpec) -> BTreeMap<String, u64> {
        self.limits(|name| qos::request_of(pod, name))
    }

    pub(crate) fn container_limits(&self, pod: &PodSpec, container: &Container) -> BTreeMap<String, u64> {
        self.limits(|name| {
            limit(container.resources.as_ref(), name).or(limit(pod.resources.as_ref(), name)).unwrap_or(0)
        })
    }
}

/// Returns the page size of an `emptyDir` with the medium `HugePages` or `HugePages-SIZE`, or `None` unless that
/// selects exactly one of the sizes that the pod requests.
pub(crate) fn page_size(pod: &PodSpec, medium: &str) -> Option<i64> {
    let resources = all_containers(pod).filter_map(|c| c.resources.clone()).chain(pod.resources.clone());
    let limits = resources.filter_map(|resources| resources.limits).flatten();
    let sizes: BTreeSet<i64> =
        limits.filter_map(|(name, _)| whole(name.strip_prefix(RESOURCE_PREFIX)?)).collect();
    match medium.strip_prefix("HugePages")? {
        "" => sizes.first().copied().filter(|_| sizes.len() == 1),
        suffix => whole(suffix.strip_prefix('-')?).filter(|size| sizes.contains(size)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn containers_are_limited_to_their_requests() {
        let dir = tempfile::tempdir().unwrap();
        for (kib, pages) in [(64, "0\n"), (2048, "8\n"), (1 << 20, "1\n")] {
            let pool = dir.path().join(format!("hugepages-{kib}kB"));
            fs::create_dir(&pool).and_then(|()| fs::write(pool.join("nr_hugepages"), pages)).unwrap();
        }
        let pools = HugePages::read(dir.path());
        assert_eq!(
            json!(pools.resources().collect::<BTreeMap<_, _>>()),
            json!({"hugepages-64Ki": 0, "hugepages-2Mi": 16 << 20, "hugepages-1Gi": 1 << 30})
        );
        let container = json!({"name": "a", "resources": {"limits": {"hugepages-2Mi": "4Mi"}}});
        let mut pod: PodSpec = serde_json::from_value(json!({"containers": [container, container]})).unwrap();
        assert_eq!(
            json!(pools.container_limits(&pod, &pod.containers[0])),
            json!({"2MB": 4 << 20, "1GB": 0})
        );
        let sizes = |pod: &PodSpec| ["HugePages", "HugePages-1Gi"].map(|medium| page_size(pod, medium));
        assert_eq!(sizes(&pod), [Some(2 << 20), None]);
        pod.resources = serde_json::from_value(json!({"limits": {"hugepages-1Gi": "1Gi"}})).unwrap();
        assert_eq!(json!(pools.pod_limits(&pod)), json!({"2MB": 8 << 20, "1GB": 1 << 30}));
        assert_eq!(sizes(&pod), [None, Some(1 << 30)]);
    }
}
