//! Converts the history of a cluster to a workload.

mod observed;

use super::InputError;
use crate::pod_template::PodTemplate;
use crate::queues;
use crate::snapshot::Snapshot;
use crate::span::{MAX_TIME, Millis, Span};
use crate::workload::{ContextObject, End, Job, NodeEvent, Recorded, Workload};
use orlop_batch::{SUBMISSION_ANNOTATION, Submission};
use orlop_history::node::NodeState;
use orlop_history::{History, NodeRecord, PodRecord};
use orlop_types::core::v1::NodeAffinity;
use orlop_types::{HasMetadata, Kind, nullable};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The labels in which the pods of one StatefulSet differ.
const STATEFUL_SET_POD_LABELS: [&str; 3] =
    ["statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index", "controller-revision-hash"];

/// Takes the history out of the snapshot.
pub(super) fn workload(snapshot: &mut Snapshot) -> Result<Workload, InputError> {
    let History { templates, pods, nodes, .. } = std::mem::take(&mut snapshot.history);
    let (from, until) = (snapshot.from, snapshot.until);
    let time = |at: i64| at.saturating_sub(from).max(0).cast_unsigned().min(MAX_TIME);
    let mut workload = Workload::default();
    workload.horizon = Some(time(until));
    workload.objects = std::mem::take(&mut snapshot.objects);
    workload.notes = std::mem::take(&mut snapshot.notes);
    workload.nodes = node_events(nodes, time)?;

    let mut adapter = snapshot.is_observed.then(|| observed::Adapter::new(&mut workload)).transpose()?;
    let mut controllers = BTreeMap::new();
    for record in pods.iter().filter(|pod| pod.ended.is_none_or(|ended| ended > from)) {
        let template = templates.get(record.template);
        let template =
            template.ok_or_else(|| InputError::new(format!("the pod {:?} has no template", record.name)))?;
        let mut pod: PodTemplate = serde_json::from_str(template.get()).map_err(|error| {
            InputError::new(format!("the pod {:?} has no template: {error}", record.name))
        })?;
        controllers.extend(controller(&pod).filter(|(key, _)| !controllers.contains_key(key)));

        if let Some(adapter) = &adapter {
            adapter.restrict(record, &mut pod);
        }
        let mut job = job(record, &pod, workload.template(&pod, None)?, from, time)?;
        if let Some(adapter) = &mut adapter {
            adapter.add(workload.jobs.len(), &mut job, record, &pod);
        }
        workload.jobs.push(job);
    }
    if let Some(adapter) = adapter {
        adapter.finish(&mut workload, time);
    }

    if workload.jobs.is_empty() || workload.nodes.is_empty() {
        let length = Span(time(until));
        return Err(InputError::new(format!("the cluster had no pods or no nodes in the last {length}")));
    }
    workload.epoch = workload.jobs.iter().any(|job| job.is_queued).then_some(from);
    workload.objects.extend(controllers.into_values());
    // Pods that were already running take their places before the scheduler sees any other.
    workload
        .jobs
        .sort_by_key(|job| (job.arrival, !job.recorded.as_ref().is_some_and(|recorded| recorded.is_pinned)));
    Ok(workload)
}

fn job(
    record: &PodRecord,
    pod: &PodTemplate,
    template: usize,
    from: i64,
    time: impl Fn(i64) -> Millis,
) -> Result<Job, InputError> {
    let bound = record.bound.as_ref().map(|(at, node)| (time(*at), node.clone()));
    let was_running = record.bound.as_ref().is_some_and(|(at, _)| *at < from);
    let end = match (record.ended.map(&time), &bound) {
        (Some(ended), Some((bound, _))) if record.completed => End::After(ended.saturating_sub(*bound)),
        (Some(ended), _) => End::At(ended),
        (None, _) => End::Never,
    };

    let is_owned_by = |kind: &str| pod.metadata.owner_references().iter().any(|owner| owner.kind == kind);
    let named = if is_owned_by("DaemonSet") { daemon_node(pod)? } else { None };
    let home = named.or_else(|| bound.as_ref().filter(|_| record.pinned).map(|(_, node)| node.clone()));
    let recorded = Recorded {
        uid: record.uid.clone(),
        bound,
        is_pinned: record.pinned || was_running,
        home,
        ..Recorded::default()
    };

    let stamped = pod
        .metadata
        .annotation(SUBMISSION_ANNOTATION)
        .and_then(|it| serde_json::from_str::<Submission>(it).ok());
    let is_queued = stamped.is_some();
    let submission = stamped
        .map(Arc::new)
        .or_else(|| is_owned_by("Job").then(|| queues::submission(None, pod.metadata.namespace(), None)));

    Ok(Job {
        name: record.name.as_str().into(),
        template,
        pods: 1,
        arrival: time(record.arrived),
        end,
        recorded: Some(Box::new(recorded)),
        submission,
        is_queued,
    })
}

/// Returns the node that the DaemonSet controller has named in a pod's affinity.
fn daemon_node(pod: &PodTemplate) -> Result<Option<String>, InputError> {
    #[derive(Default, Deserialize)]
    #[serde(default, rename_all = "camelCase")]
    struct Affinity {
        #[serde(deserialize_with = "nullable")]
        node_affinity: NodeAffinity,
    }

    let Some(affinity) = &pod.spec.affinity else { return Ok(None) };
    let required = Affinity::deserialize(affinity)
        .map_err(InputError::new)?
        .node_affinity
        .required_during_scheduling_ignored_during_execution;
    Ok(required.and_then(|it| {
        it.node_selector_terms.first()?.match_fields.as_ref()?.first()?.values.as_ref()?.first().cloned()
    }))
}

/// Rebuilds a pod's controller, because the scheduler spreads the pods that a controller selects.
fn controller(pod: &PodTemplate) -> Option<((String, String, String), ContextObject)> {
    let owner = pod.metadata.controller_ref()?;
    let mut labels = pod.metadata.labels.clone()?;
    labels.retain(|key, _| !STATEFUL_SET_POD_LABELS.contains(&key.as_str()));
    let (resource, selector) = match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("apps/v1", "ReplicaSet") => ("replicasets", json!({ "matchLabels": labels })),
        ("apps/v1", "StatefulSet") => ("statefulsets", json!({ "matchLabels": labels })),
        ("v1", "ReplicationController") => ("replicationcontrollers", json!(labels)),
        _ => return None,
    };
    let (namespace, name) = (pod.metadata.namespace(), &owner.name);
    let object =
        json!({ "metadata": { "namespace": namespace, "name": name }, "spec": { "selector": selector } });
    let (api_version, resource) = (owner.api_version.clone(), resource.to_owned());
    Some((
        (resource.clone(), namespace.to_owned(), name.to_owned()),
        ContextObject { api_version, resource, object },
    ))
}

/// The first known state of a node applies from its creation. Records that change nothing are dropped.
fn node_events(
    mut records: Vec<NodeRecord>,
    time: impl Fn(i64) -> Millis,
) -> Result<Vec<NodeEvent>, InputError> {
    records.sort_by_key(|record| record.at);
    let mut states: BTreeMap<String, Option<NodeState>> = BTreeMap::new();
    let mut events = Vec::new();
    for NodeRecord { name, at, created, state } in records {
        let state = state.map(|state| NodeState::from_json(state.get().as_bytes())).transpose();
        let state =
            state.map_err(|error| InputError::new(format!("the node {name:?} is invalid: {error}")))?;
        let before = states.insert(name.clone(), state.clone());
        // The time of creation is in whole seconds, so a record from just after it is more exact.
        let is_backdated = before.is_none() && at.saturating_sub(created) > 2000;
        if before.flatten() != state {
            events.push(NodeEvent { at: time(if is_backdated { created } else { at }), name, node: state });
        }
    }
    events.sort_by_key(|event| event.at);
    // Of the changes before the start, only the last of each node matters.
    let later = events.split_off(events.partition_point(|event| event.at == 0));
    let mut seen = BTreeSet::new();
    events.reverse();
    events.retain(|event| seen.insert(event.name.clone()) && event.node.is_some());
    events.sort_by(|a, b| a.name.cmp(&b.name));
    events.extend(later);
    Ok(events)
}
