//! Adapts a history that other schedulers made: finds its batch jobs and gangs, and handles what is not recorded.

use crate::input::InputError;
use crate::input::batch::dns_label;
use crate::pod_template::PodTemplate;
use crate::queues;
use crate::span::{MINUTE, Millis, SECOND};
use crate::workload::{End, Gang, Job, Workload, ZONE_LABEL};
use orlop_batch::MAX_GANG_SIZE;
use orlop_history::PodRecord;
use orlop_history::objects::KUEUE_QUEUE_LABEL;
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::{HasMetadata, nullable};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, HashMap};

const GROUP_LABELS: [&str; 2] = ["kueue.x-k8s.io/pod-group-name", "scheduling.x-k8s.io/pod-group"];
const QUEUE_LABELS: [&str; 2] = [KUEUE_QUEUE_LABEL, "volcano.sh/queue-name"];
/// Their pods are not batch work, although Volcano gives them a PodGroup.
const SERVICE_KINDS: [&str; 5] = ["ReplicaSet", "StatefulSet", "DaemonSet", "ReplicationController", "Node"];
/// The pods of a gang were created within this time, and bound within the next.
const CREATION_WINDOW: Millis = MINUTE;
const BINDING_WINDOW: Millis = 10 * SECOND;

/// The pods of a PodGroup, or of a Job that waited in another system's queue.
#[derive(Default)]
struct Group<'a> {
    submitted: Option<i64>,
    /// Each with the position of its job in the workload.
    members: Vec<(usize, &'a PodRecord)>,
}

/// The recorded fields of a Job of Kueue or Volcano.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct OwnerJob {
    #[serde(deserialize_with = "nullable")]
    metadata: ObjectMeta,
    #[serde(deserialize_with = "nullable")]
    spec: OwnerSpec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct OwnerSpec {
    /// A custom resource may hold anything here.
    queue: Value,
}

pub(super) struct Adapter<'a> {
    /// The Jobs of Kueue and Volcano, by UID.
    owners: HashMap<String, OwnerJob>,
    zones: HashMap<String, String>,
    /// By namespace, name and the UID of the Job, if it is known.
    groups: BTreeMap<[String; 3], Group<'a>>,
    volume_claims: usize,
    resource_claims: usize,
}

impl<'a> Adapter<'a> {
    /// Takes the recorded Jobs out of the workload's objects.
    pub(super) fn new(workload: &mut Workload) -> Result<Self, InputError> {
        let mut owners = HashMap::new();
        for job in workload.objects.extract_if(.., |it| it.resource == "jobs") {
            let job = OwnerJob::deserialize(&job.object)
                .map_err(|error| InputError::new(format!("a recorded Job is invalid: {error}")))?;
            owners.insert(job.metadata.uid().to_owned(), job);
        }

        let zones = workload.nodes.iter().filter_map(|event| {
            let zone = event.node.as_ref()?.label(ZONE_LABEL)?;
            Some((event.name.clone(), zone.to_owned()))
        });
        Ok(Self {
            owners,
            zones: zones.collect(),
            groups: BTreeMap::new(),
            volume_claims: 0,
            resource_claims: 0,
        })
    }

    /// Keeps a pod with a PVC in its zone, because most volumes cannot leave it.
    pub(super) fn restrict(&self, record: &PodRecord, pod: &mut PodTemplate) {
        if record.has_volume_claims
            && let Some(zone) = record.bound.as_ref().and_then(|(_, node)| self.zones.get(node))
        {
            pod.spec.node_selector.get_or_insert_default().insert(ZONE_LABEL.to_owned(), zone.clone());
        }
    }

    /// Adapts the job at `position` in the workload.
    pub(super) fn add(&mut self, position: usize, job: &mut Job, record: &'a PodRecord, pod: &PodTemplate) {
        self.volume_claims += usize::from(record.has_volume_claims);
        self.resource_claims += usize::from(record.has_resource_claims);
        job.is_queued = false;
        job.submission = None;

        let Some(recorded) = &mut job.recorded else { return };
        recorded.was_preempted = record.preempted;
        recorded.has_volume_claims = record.has_volume_claims;
        recorded.is_fixed =
            record.has_resource_claims || (record.has_volume_claims && record.bound.is_none());
        // Times in whole seconds can coincide, but the deletion must follow the binding.
        if let (End::At(end), Some((bound, _))) = (&mut job.end, &recorded.bound) {
            *end = (*end).max(job.arrival.max(*bound) + 2);
        }

        let controller = pod.metadata.controller_ref();
        let kind = controller.map_or("", |it| it.kind.as_str());
        if recorded.is_fixed || record.pinned || SERVICE_KINDS.contains(&kind) {
            return;
        }

        let label = |keys: [&str; 2]| keys.into_iter().find_map(|key| pod.metadata.label(key));
        let owner = controller.and_then(|it| self.owners.get(&it.uid));
        let queue = owner.and_then(|it| it.metadata.label(KUEUE_QUEUE_LABEL).or(it.spec.queue.as_str()));
        let queue = queue.or(label(QUEUE_LABELS));
        let group = owner
            .and_then(|it| it.metadata.name.as_deref())
            .or(record.group.as_deref())
            .or(label(GROUP_LABELS));
        let namespace = pod.metadata.namespace();
        if kind.ends_with("Job") || queue.is_some() || group.is_some() {
            job.submission = Some(queues::submission(queue.map(dns_label).as_deref(), namespace, None));
        }

        if let Some(name) = group {
            let key = [namespace, name, owner.map_or("", |it| it.metadata.uid())].map(str::to_owned);
            let created = owner.and_then(|it| it.metadata.creation_timestamp());
            let group = self.groups.entry(key).or_default();
            group.submitted = created.map(jiff::Timestamp::as_millisecond);
            group.members.push((position, record));
        }
    }

    /// Must be called before the jobs are sorted. `time` converts calendar time to simulated time.
    pub(super) fn finish(self, workload: &mut Workload, time: impl Fn(i64) -> Millis) {
        let mut gangs = 0;
        for (id, group) in self.groups.into_values().enumerate() {
            let members = group.first_members();
            let size = u32::try_from(members.len()).unwrap_or(MAX_GANG_SIZE).min(MAX_GANG_SIZE);
            gangs += usize::from(size > 1);

            for (position, record) in members {
                let Some(job) = workload.jobs.get_mut(position) else { continue };
                let Some(recorded) = &mut job.recorded else { continue };
                recorded.gang = Some(Gang { id, size });
                if let Some(submitted) = group.submitted {
                    job.arrival = job.arrival.min(time(submitted));
                }
                // Operators delete the workers of a job that has finished, so the deletion moves with the start.
                if let (End::At(end), Some((bound, _)), false) = (job.end, &recorded.bound, record.preempted)
                {
                    job.end = End::After(end.saturating_sub(*bound));
                }
            }
        }

        let pinned =
            workload.jobs.iter().filter(|job| job.recorded.as_ref().is_some_and(|it| it.is_pinned)).count();
        workload.note_count(
            pinned,
            "Pods that ran at the start or bypassed the scheduler, and have no wait time",
        );
        workload.note_count(gangs, "Gangs, whose pods wait for each other only with --plugin BatchPlanner");
        workload.note_count(
            self.volume_claims,
            "Pods with PVCs, which stay in their zone (volumes are not modelled)",
        );
        workload.note_count(
            self.resource_claims,
            "Pods with ResourceClaims, which are bound as recorded (devices are not modelled)",
        );
    }
}

impl<'a> Group<'a> {
    /// Returns the pods with which the group started, or tried to. Replacements and later completions start on their own.
    fn first_members(&self) -> Vec<(usize, &'a PodRecord)> {
        let bound = |pod: &PodRecord| pod.bound.as_ref().map(|(at, _)| *at);
        let first = |event: fn(&PodRecord) -> Option<i64>| {
            self.members.iter().filter_map(|(_, pod)| event(pod)).min()
        };
        let first_arrival = first(|pod| Some(pod.arrived)).unwrap_or_default();
        let first_end = first(|pod| pod.ended).unwrap_or(i64::MAX);
        let first_binding = first(bound);

        let is_first = |pod: &PodRecord| {
            let is_bound_with =
                |first| bound(pod).is_some_and(|at| at < first_end && at.abs_diff(first) <= BINDING_WINDOW);
            pod.arrived < first_end
                && pod.arrived.abs_diff(first_arrival) <= CREATION_WINDOW
                && first_binding.is_none_or(is_bound_with)
        };
        self.members.iter().copied().filter(|(_, pod)| is_first(pod)).collect()
    }
}
