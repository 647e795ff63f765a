//! What is simulated: nodes, and jobs that arrive over time. Every input format is converted to this.

use crate::defaults::complete_pod;
use crate::input::InputError;
use crate::pod_template::{Container, PodTemplate, Resources};
use crate::span::{MAX_TIME, Millis, from_seconds, to_seconds};
use orlop_apimachinery::ObjectMeta;
use orlop_apimachinery::protocol::gpu;
use orlop_batch::Submission;
use orlop_history::node::NodeState;
pub(crate) use orlop_history::objects::ContextObject;
use orlop_scheduler::resources::{AmountList, Amounts, pod_requests};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The maximum number of pods in a workload.
pub(crate) const MAX_PODS: u64 = 20_000_000;
/// The maximum number of nodes in a cluster.
pub(crate) const MAX_NODES: usize = 100_000;
/// The resource under which traces' GPUs are offered and requested.
pub(crate) const GPU: &str = gpu::RESOURCES[0];
pub(crate) const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
pub(crate) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Milli-CPU and bytes of memory.
pub(crate) type Usage = (i64, i64);

/// The pods of a job.
#[derive(Clone, Debug)]
pub(crate) struct Template {
    /// A Pod with its defaults and without a name, as JSON. A tree would take ten times the memory.
    pub(crate) pod: Arc<str>,
    pub(crate) namespace: String,
    pub(crate) requests: Amounts,
    /// Thousandths of one GPU.
    pub(crate) gpu_fraction: u16,
    /// What a pod really uses, if that is known.
    pub(crate) usage: Option<Usage>,
}

/// When a job ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// It completes this long after all its pods are bound.
    After(Millis),
    /// It is deleted at this time, whether or not it has started.
    At(Millis),
    Never,
}

/// What a cluster recorded about a pod.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recorded {
    pub(crate) uid: String,
    /// When and where it was bound.
    pub(crate) bound: Option<(Millis, String)>,
    /// Whether it is bound there without the scheduler.
    pub(crate) is_pinned: bool,
    /// The only node on which it exists, if it belongs to a DaemonSet or is static.
    pub(crate) home: Option<String>,
    /// Whether it waits and is bound as it was recorded. Unlike a pinned pod, it is measured.
    pub(crate) is_fixed: bool,
    pub(crate) was_preempted: bool,
    pub(crate) has_volume_claims: bool,
    pub(crate) gang: Option<Gang>,
}

/// Recorded pods that start together if they are queued.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gang {
    pub(crate) id: usize,
    pub(crate) size: u32,
}

/// Pods that run together.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) name: Box<str>,
    pub(crate) template: usize,
    pub(crate) pods: u32,
    pub(crate) arrival: Millis,
    pub(crate) end: End,
    pub(crate) recorded: Option<Box<Recorded>>,
    /// Its queue, user, time limit and topology, if it can be queued.
    pub(crate) submission: Option<Arc<Submission>>,
    /// Whether the input puts it in that queue.
    pub(crate) is_queued: bool,
}

/// A node appears, changes or disappears.
#[derive(Clone, Debug)]
pub(crate) struct NodeEvent {
    pub(crate) at: Millis,
    pub(crate) name: String,
    /// `None` if it disappears.
    pub(crate) node: Option<NodeState>,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Workload {
    /// In the order of time.
    pub(crate) nodes: Vec<NodeEvent>,
    pub(crate) templates: Vec<Template>,
    /// In the order of arrival.
    pub(crate) jobs: Vec<Job>,
    pub(crate) objects: Vec<ContextObject>,
    /// The time at which the simulation stops. Without it, it stops when nothing is left to happen.
    pub(crate) horizon: Option<Millis>,
    /// The calendar time of its start, in milliseconds since 1970, if queues and reservations depend on a real one.
    pub(crate) epoch: Option<i64>,
    /// How long jobs can arrive, if that is specified.
    pub(crate) duration: Option<Millis>,
    /// Whether a job that does not fit when it arrives is dropped.
    pub(crate) drops_unschedulable: bool,
    /// What the user should know about how the input was read.
    pub(crate) notes: Vec<String>,
    /// The names in the input that reports show instead of these namespaces.
    pub(crate) display_names: HashMap<String, String>,
    known_templates: HashMap<(String, Option<Usage>), usize>,
}

impl Workload {
    /// Returns the number of a template, and adds it if it is new.
    pub(crate) fn template(
        &mut self,
        pod: &impl Serialize,
        usage: Option<Usage>,
    ) -> Result<usize, InputError> {
        let pod = json!(pod);
        let key = (pod.to_string(), usage);
        if let Some(known) = self.known_templates.get(&key) {
            return Ok(*known);
        }

        let invalid = |error: &dyn std::fmt::Display| InputError::new(format!("a pod is invalid: {error}"));
        let pod = complete_pod(pod).map_err(|error| invalid(&error))?;

        let number = self.templates.len();
        self.templates.push(Template {
            pod: pod.to_string().into(),
            namespace: ObjectMeta::from_value(&pod).map_err(|error| invalid(&error))?.namespace.into(),
            requests: pod_requests(&pod).map_err(|error| invalid(&error))?.exact,
            gpu_fraction: gpu::fraction(&pod).ok().flatten().unwrap_or(0),
            usage,
        });
        self.known_templates.insert(key, number);
        Ok(number)
    }

    /// Adds a note about `count` lines or records, unless there are none.
    pub(crate) fn note_count(&mut self, count: usize, what: &str) {
        if count > 0 {
            self.notes.push(format!("{what}: {count}."));
        }
    }

    /// Sorts the jobs by arrival. Jobs that arrive together keep their order.
    pub(crate) fn sort(&mut self) {
        self.jobs.sort_by_key(|job| job.arrival);
    }

    /// Divides the arrival times by `factor`. Returns `None` if one is then later than [`MAX_TIME`].
    pub(crate) fn with_load_factor(mut self, factor: f64) -> Option<Self> {
        let scale = |time| from_seconds(to_seconds(time) / factor);
        for job in &mut self.jobs {
            let arrival = scale(job.arrival)?;
            if let End::At(end) = &mut job.end {
                *end = (arrival + end.saturating_sub(job.arrival)).min(MAX_TIME);
            }
            job.arrival = arrival;
        }
        if let Some(duration) = &mut self.duration {
            *duration = scale(*duration)?;
        }

        self.notes.push(format!("Submit times are divided by the load factor {factor}."));
        Some(self)
    }

    /// Returns the time over which results are averaged: while jobs arrive. That is the same for all variants, and leaves
    /// out the tail in which a few long jobs finish. `None` means the whole simulation, which suits a history or a burst.
    pub(crate) fn averaging_period(&self) -> Option<Millis> {
        let run_time = |job: &Job| if let End::After(time) = job.end { u128::from(time) } else { 0 };
        let mean_run_time = self.jobs.iter().map(run_time).sum::<u128>() / self.jobs.len().max(1) as u128;
        let last_arrival =
            self.jobs.last().map(|job| job.arrival).filter(|last| u128::from(*last) > mean_run_time);
        self.duration.or(last_arrival).filter(|period| *period > 0 && self.horizon.is_none())
    }

    pub(crate) fn pods(&self) -> u64 {
        self.jobs.iter().map(|job| u64::from(job.pods)).sum()
    }
}

/// Returns a pod with one container. Requests of 0 are left out.
pub(crate) fn pod(namespace: &str, requests: &Amounts, gpu_fraction: u16) -> PodTemplate {
    let resources = Resources { requests: Some(quantities(requests)), ..Resources::default() };
    let container =
        Container { name: Some("main".to_owned()), resources: Some(resources), ..Container::default() };

    let mut pod = PodTemplate::default();
    pod.metadata.namespace = Some(namespace.to_owned());
    pod.spec.containers = Some(vec![container]);
    if gpu_fraction > 0 {
        pod.labels_mut().insert(gpu::FRACTION_LABEL.to_owned(), format!("0.{gpu_fraction:03}"));
    }
    pod
}

/// Returns a node that offers these resources. Without a limit on pods, it gets the kubelet's default.
pub(crate) fn node(name: &str, allocatable: &Amounts) -> NodeState {
    let mut allocatable = quantities(allocatable);
    allocatable.entry("pods".to_owned()).or_insert("110".into());

    let mut node = NodeState::default();
    node.labels_mut().insert(HOSTNAME_LABEL.to_owned(), name.to_owned());
    node.status.allocatable = Some(allocatable);
    node
}

/// Returns what a node offers, in the scheduler's units.
pub(crate) fn offered(node: &NodeState) -> Amounts {
    AmountList::from(node.status.allocatable.clone().unwrap_or_default()).0
}

/// Converts amounts in the scheduler's units to a resource list.
fn quantities(amounts: &Amounts) -> BTreeMap<String, Value> {
    let quantity =
        |name: &str, amount: i64| if name == "cpu" { format!("{amount}m") } else { amount.to_string() };
    amounts
        .iter()
        .filter(|(_, amount)| **amount > 0)
        .map(|(name, amount)| (name.clone(), quantity(name, *amount).into()))
        .collect()
}

/// Returns the amounts of the three resources that traces have.
pub(crate) fn amounts(milli_cpu: i64, memory: i64, gpus: i64) -> Amounts {
    [("cpu", milli_cpu), ("memory", memory), (GPU, gpus)]
        .into_iter()
        .map(|(name, amount)| (name.to_owned(), amount))
        .collect()
}

/// Returns the number of GPUs of any vendor in a resource list.
pub(crate) fn gpus(amounts: &Amounts) -> i64 {
    gpu::RESOURCES
        .iter()
        .filter_map(|resource| amounts.get(*resource))
        .fold(0, |sum, count| sum.saturating_add(*count))
}
