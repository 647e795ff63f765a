//! The three ways in which a pod names a group: Kubernetes' PodGroup, the PodGroup of scheduler-plugins, and Kueue's
//! label.

use super::settings::{ANNOTATIONS, Source, parse_size};
use orlop_admission::target::set_type;
use orlop_apimachinery::field::{invalid, required};
use orlop_apimachinery::json::path::{at, text};
use orlop_apimachinery::status::Cause;
use orlop_batch::{MAX_GANG_SIZE, Topology};
use orlop_cacher::cache::WatchCache;
use serde_json::Value;

pub(super) const PLUGINS_LABEL: &str = "scheduling.x-k8s.io/pod-group";
pub(super) const KUEUE_LABEL: &str = "kueue.x-k8s.io/pod-group-name";
pub(super) const KUEUE_COUNT_ANNOTATION: &str = "kueue.x-k8s.io/pod-group-total-count";

/// The name of a pod's group.
#[derive(Clone, Copy)]
pub(super) struct GroupReference<'v> {
    /// The API group of the PodGroup, or `None` if only a label defines the group.
    pub(super) api_group: Option<&'static str>,
    pub(super) name: &'v str,
}

/// The result of looking up a PodGroup.
pub(super) enum Lookup {
    /// The pod refers to none.
    None,
    /// Its CRD is not installed.
    NotServed,
    Missing,
    Found(Value),
}

impl<'v> GroupReference<'v> {
    pub(super) fn of(pod: &Source<'v>) -> Option<Self> {
        let field = at(pod.object, &["spec", "schedulingGroup", "podGroupName"]).and_then(Value::as_str);
        let candidates = [
            (Some("scheduling.k8s.io"), field),
            (Some("scheduling.x-k8s.io"), pod.label(PLUGINS_LABEL)),
            (None, pod.label(KUEUE_LABEL)),
        ];
        candidates
            .into_iter()
            .find_map(|(api_group, name)| Some(Self { api_group, name: name.filter(|it| !it.is_empty())? }))
    }

    pub(super) fn find(self, cache: &WatchCache, namespace: &str) -> Lookup {
        let Some(api_group) = self.api_group else { return Lookup::None };
        let Some(row) = cache.resources.find_kind(api_group, "PodGroup") else { return Lookup::NotServed };
        let key = format!("{namespace}/{}", self.name);
        let Some(entry) = cache.cacher(&row).and_then(|all| all.get(&key)) else { return Lookup::Missing };
        let mut group = entry.object().to_unmanaged_value();
        set_type(&mut group, &row);
        Lookup::Found(group)
    }
}

/// Returns the size of a group that Kueue's label defines.
pub(super) fn labelled_size(pod: &Source<'_>, errors: &mut Vec<Cause>) -> u32 {
    let path = pod.at(ANNOTATIONS, KUEUE_COUNT_ANNOTATION);
    let Some(written) = pod.annotation(KUEUE_COUNT_ANNOTATION) else {
        errors.push(required(
            &path,
            &format!("must be the number of pods that have the same label {KUEUE_LABEL}"),
        ));
        return 1;
    };
    parse_size(written, &path, errors).unwrap_or(1)
}

/// Returns the size of a PodGroup of either API.
pub(super) fn size(group: &Source<'_>, errors: &mut Vec<Cause>) -> u32 {
    let spec = &group.object["spec"];
    let count = spec["schedulingPolicy"]["gang"]["minCount"].as_i64().or(spec["minMember"].as_i64());
    let count = count.unwrap_or(1).max(1);
    let size = u32::try_from(count).ok().filter(|size| *size <= MAX_GANG_SIZE);
    if size.is_none() {
        let reason = format!("a gang can have at most {MAX_GANG_SIZE} pods");
        errors.push(invalid(&group.path.child("spec"), count, &reason));
    }
    size.unwrap_or(1)
}

/// Returns the topology constraint of a PodGroup.
pub(super) fn topology(group: &Source<'_>) -> Option<Topology> {
    let constraint = group.object["spec"]["schedulingConstraints"]["topology"].get(0)?;
    Some(Topology { key: text(constraint, &["key"]).to_owned(), required: true })
}
