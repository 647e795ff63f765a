//! The records of pods and nodes, and how they are merged.

use crate::node::NodeState;
use crate::objects::ContextObject;
use crate::pod::PodView;
use crate::reduce;
use orlop_apimachinery::raw::JsonText;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_types::Decode;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::HashMap;

/// Milliseconds since 1970-01-01T00:00:00Z.
pub type Millis = i64;

/// The size above which a pod is not recorded, so that one tenant's pods cannot quickly displace the whole history.
const MAX_TEMPLATE_BYTES: usize = 32 << 10;
/// The approximate size of a [`PodRecord`] as JSON.
const RECORD_BYTES: usize = 200;

/// The life of one pod, as far as it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodRecord {
    /// `metadata.uid`
    pub uid: String,
    /// `metadata.name`
    pub name: String,
    /// Its position in [`History::templates`].
    pub template: usize,
    /// When it was created, or lost its last scheduling gate.
    pub arrived: Millis,
    /// When it was bound, and to which node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound: Option<(Millis, String)>,
    /// When it stopped counting for scheduling.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Millis>,
    /// Whether it ended by itself, and was not deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub completed: bool,
    /// Whether it was created with a node, so that no scheduler saw it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pinned: bool,
    /// Its PodGroup in Volcano. Only a file has this field and the following ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Whether it mounts a PVC.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_volume_claims: bool,
    /// Whether it requests DRA devices.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_resource_claims: bool,
    /// Whether a scheduler preempted it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub preempted: bool,
}

/// The state of a node at one time.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NodeRecord {
    /// `metadata.name`
    pub name: String,
    /// When it had this state.
    pub at: Millis,
    /// When it was created. Its first known state stands for the time before.
    pub created: Millis,
    /// The recorded fields, or `None` if the node was deleted.
    pub state: Option<JsonText<'static>>,
}

/// What happened in a cluster during some time. This is the format of a segment.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct History {
    /// The newest known `scheduler.yaml`; `None` if the built-in one is in effect.
    pub scheduler_config: Option<String>,
    /// The times at which recording started. Changes shortly before them are missing.
    pub starts: Vec<Millis>,
    /// The recorded fields of pods, each distinct set once.
    pub templates: Vec<JsonText<'static>>,
    /// In the order in which they were first seen.
    pub pods: Vec<PodRecord>,
    /// Oldest first.
    pub nodes: Vec<NodeRecord>,
    /// Other objects, oldest first. Only a file has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects: Vec<ContextObject>,
    #[serde(skip)]
    index: Index,
}

/// Covers what was added since the history was created, and not what was deserialized.
#[derive(Debug, Default)]
struct Index {
    templates: HashMap<Box<str>, usize>,
    pods: HashMap<String, usize>,
    bytes: usize,
}

impl History {
    /// Returns the approximate size of what was added, as JSON.
    pub(crate) const fn bytes(&self) -> usize {
        self.index.bytes
    }

    /// Merges histories, oldest first. For each event in the life of a pod, the first record of it counts.
    pub fn merge(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut merged = Self::default();
        for part in parts {
            merged.append(part);
        }
        merged
    }

    pub(crate) fn append(&mut self, part: Self) {
        self.scheduler_config = part.scheduler_config;
        self.starts.extend(part.starts);
        self.nodes.extend(part.nodes);
        self.objects.extend(part.objects);

        let templates: Vec<usize> =
            part.templates.into_iter().map(|template| self.intern(template)).collect();
        for pod in part.pods {
            let Some(template) = templates.get(pod.template).copied() else { continue };
            self.put(PodRecord { template, ..pod });
        }
    }

    pub(crate) fn pod_mut(&mut self, uid: &str) -> Option<&mut PodRecord> {
        self.pods.get_mut(*self.index.pods.get(uid)?)
    }

    fn intern(&mut self, template: JsonText<'static>) -> usize {
        if let Some(known) = self.index.templates.get(template.get()) {
            return *known;
        }
        self.index.bytes += template.get().len();
        self.index.templates.insert(template.get().into(), self.templates.len());
        self.templates.push(template);
        self.templates.len() - 1
    }

    fn put(&mut self, pod: PodRecord) {
        match self.pod_mut(&pod.uid) {
            Some(known) => {
                known.bound = known.bound.take().or(pod.bound);
                known.group = known.group.take().or(pod.group);
                known.preempted |= pod.preempted;
                if known.ended.is_none() {
                    (known.ended, known.completed) = (pod.ended, pod.completed);
                }
            }
            None => {
                self.index.bytes += RECORD_BYTES;
                self.index.pods.insert(pod.uid.clone(), self.pods.len());
                self.pods.push(pod);
            }
        }
    }

    /// Adds a pod with the times that its object gives, which are whole seconds.
    pub fn add_pod(&mut self, pod: &Object) {
        if Stage::of(pod) != Stage::Gated
            && let Some(record) = PodRecord::of(pod)
        {
            self.add_record(pod, record);
        }
    }

    /// Adds that a pod went from one stage to another. `from` is `None` for a new pod, and `to` for a deleted one.
    pub(crate) fn add_transition(
        &mut self,
        pod: &Object,
        from: Option<Stage>,
        to: Option<Stage>,
        at: Millis,
    ) {
        let is_new = matches!(from, None | Some(Stage::Gated));
        let mut record = if is_new || self.index.pods.contains_key(pod.uid()) {
            // The object's own times are not needed, so it is not parsed.
            PodRecord {
                uid: pod.uid().to_owned(),
                name: pod.name().to_owned(),
                arrived: at,
                ..PodRecord::default()
            }
        } else {
            let Some(record) = PodRecord::of(pod) else { return };
            record
        };
        if from != Some(Stage::Bound) {
            record.bound = string(pod, "spec.nodeName").map(|node| (at, node));
            record.pinned = from.is_none() && record.bound.is_some();
        }
        if matches!(to, None | Some(Stage::Ended)) {
            record.ended = Some(at);
            record.completed = to.is_some() && !pod.is_being_deleted();
        }
        self.add_record(pod, record);
    }

    fn add_record(&mut self, pod: &Object, mut record: PodRecord) {
        if !self.index.pods.contains_key(&record.uid) {
            let template = reduce::pod_template(&pod.bytes());
            let Some(template) = template.filter(|t| t.get().len() <= MAX_TEMPLATE_BYTES) else { return };
            record.template = self.intern(template);
        }
        self.put(record);
    }

    /// Adds the state of a node at a time.
    pub fn add_node(&mut self, node: &Object, is_deleted: bool, at: Millis) {
        let state = match (!is_deleted).then(|| NodeState::decode(node)).transpose() {
            Ok(state) => state,
            Err(error) => return tracing::warn!(error = %ErrorChain(&error), "a node is not recorded"),
        };
        let state = state.map(|mut state| {
            // Annotations can hold anything.
            state.metadata.annotations = None;
            JsonText::from(&json!(state))
        });

        let created = created_at(node).unwrap_or(at);
        self.index.bytes += RECORD_BYTES + state.as_ref().map_or(0, |state| state.get().len());
        self.nodes.push(NodeRecord { name: node.name().to_owned(), at, created, state });
    }
}

impl PodRecord {
    fn of(pod: &Object) -> Option<Self> {
        let view = PodView::of(pod)?;
        let arrived = created_at(pod).unwrap_or_default();
        let since = view.scheduled_at().unwrap_or(arrived);
        let ended = (Stage::of(pod) == Stage::Ended).then(|| view.finished_at().unwrap_or(since).max(since));
        let node = Some(view.spec.node_name).filter(|node| !node.is_empty());

        Some(Self {
            uid: pod.uid().to_owned(),
            name: pod.name().to_owned(),
            template: 0,
            arrived,
            bound: node.map(|node| (since, node)),
            ended,
            completed: ended.is_some() && !pod.is_being_deleted(),
            pinned: pod.controller_ref().is_some_and(|owner| &*owner.kind == "Node"),
            ..Self::default()
        })
    }
}

/// The stages of a pod that matter for scheduling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Gated,
    Pending,
    Bound,
    Ended,
}

impl Stage {
    /// Reads the stage without parsing the pod.
    pub(crate) fn of(pod: &Object) -> Self {
        let is_set =
            |path| pod.written(path).is_some_and(|text| !matches!(&*text, b"\"\"" | b"[]" | b"null"));
        match pod.written("status.phase").as_deref() {
            Some(b"\"Succeeded\"" | b"\"Failed\"") => Self::Ended,
            _ if is_set("spec.nodeName") => Self::Bound,
            _ if is_set("spec.schedulingGates") => Self::Gated,
            _ => Self::Pending,
        }
    }
}

fn string(object: &Object, path: &str) -> Option<String> {
    serde_json::from_slice(&object.written(path)?).ok().filter(|text: &String| !text.is_empty())
}

pub(crate) fn created_at(object: &Object) -> Option<Millis> {
    parse_time(&object.meta().creation_timestamp)
}

pub(crate) fn parse_time(text: &str) -> Option<Millis> {
    text.parse().ok().map(jiff::Timestamp::as_millisecond)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(node: &str, phase: &str) -> Object {
        Object::from_value(&json!({
            "metadata": { "name": "p", "namespace": "lab", "uid": "u", "creationTimestamp": "1970-01-01T00:00:01Z" },
            "spec": { "nodeName": node, "containers": [{ "name": "main" }] },
            "status": { "phase": phase, "conditions": [
                { "type": "PodScheduled", "status": "True", "lastTransitionTime": "1970-01-01T00:00:02Z" },
            ] },
        }))
        .unwrap()
    }

    fn transition(pod: &Object, from: Option<Stage>, to: Option<Stage>, at: Millis) -> History {
        let mut history = History::default();
        history.add_transition(pod, from, to, at);
        history
    }

    #[test]
    fn segments_merge_into_one_record_with_the_exact_times() {
        let arrived = || transition(&pod("", "Pending"), None, Some(Stage::Pending), 1_100);
        let bound = || transition(&pod("a", "Pending"), Some(Stage::Pending), Some(Stage::Bound), 2_200);
        let ended = || transition(&pod("a", "Succeeded"), Some(Stage::Bound), Some(Stage::Ended), 9_300);
        // The duplicates are what a merge leaves that was interrupted before it deleted its inputs.
        let merged = History::merge([arrived(), bound(), arrived(), bound(), ended()]);
        let [record] = &merged.pods[..] else { panic!("{merged:?}") };
        assert_eq!(
            (record.arrived, record.bound.clone(), record.ended),
            (1_100, Some((2_200, "a".into())), Some(9_300))
        );
        assert!(record.completed && !record.pinned);
        assert_eq!(merged.templates.len(), 1);

        // Without the older segments, the times come from the object.
        let record = &ended().pods[0];
        assert_eq!(
            (record.arrived, record.bound.clone(), record.ended),
            (1_000, Some((2_000, "a".into())), Some(9_300))
        );
    }

    #[test]
    fn deleted_and_pinned_pods_are_told_apart() {
        let deleted = &transition(&pod("a", "Running"), Some(Stage::Bound), None, 5_000).pods[0];
        assert_eq!((deleted.ended, deleted.completed), (Some(5_000), false));
        assert!(transition(&pod("a", "Pending"), None, Some(Stage::Bound), 1_000).pods[0].pinned);
    }
}
