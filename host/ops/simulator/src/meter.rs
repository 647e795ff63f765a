//! Measures a simulation. Time averages are exact integrals, except for fragmentation, which is sampled.
#![expect(clippy::cast_precision_loss, reason = "results are shown with a few digits")]

mod fragmentation;
mod outcome;
mod sizes;
mod timeline;

use crate::span::{HOUR, Millis, SECOND, to_seconds};
use crate::workload::{End, Job, Workload, gpus};
use fragmentation::Shapes;
use orlop_apimachinery::protocol::gpu;
use orlop_scheduler::resources::Amounts;
pub(crate) use outcome::{
    Jobs, NamespaceOutcome, Outcome, Placement, Point, ResourceOutcome, SizeOutcome, Waits,
};
use sizes::Sizes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use timeline::{Gauges, Timeline};

/// The name under which the GPUs of all vendors are reported. They are counted in thousandths.
const GPU: &str = "gpu";
const WHOLE_GPU: i64 = 1000;
/// In the bounded slowdown, shorter jobs count as this long.
const MIN_RUN_TIME: Millis = 10 * SECOND;
/// The number of reasons why jobs did not start that are told apart, and that are reported.
const MAX_REASONS: usize = 1000;
const REPORTED_REASONS: usize = 3;

/// Why a job lost a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disruption {
    Preempted,
    Moved,
    NodeLost,
}

/// What a bound pod takes from its node.
pub(crate) struct Holding {
    pub(crate) node: usize,
    template: usize,
    /// The GPU that its fraction is on, if it shares one.
    device: Option<u16>,
}

/// What a template requests. Amounts are in the order of the meter's resources.
struct Demand {
    namespace: usize,
    amounts: Vec<i64>,
    whole_gpus: i64,
    /// The thousandths of a shared GPU.
    fraction: i64,
    usage: (i64, i64),
}

#[derive(Default)]
struct NodeState {
    is_up: bool,
    allocatable: Vec<i64>,
    requested: Vec<i64>,
    whole_gpus: i64,
    /// The requested thousandths of each shared GPU.
    shared: BTreeMap<Option<u16>, i64>,
    pods: u32,
    milli_cpu: i64,
    usage: (i64, i64),
}

impl NodeState {
    /// Whether its pods use more than 90 % of its CPU.
    const fn is_overloaded(&self) -> bool {
        self.is_up && self.usage.0 as i128 * 10 > self.milli_cpu as i128 * 9
    }
}

#[derive(Default)]
struct NamespaceState {
    name: String,
    jobs: u64,
    waits: Vec<Millis>,
    requested: Vec<f64>,
    /// The integral of `requested` up to `since`.
    consumed: Vec<f64>,
    since: Millis,
}

impl NamespaceState {
    fn advance(&mut self, now: Millis) {
        let elapsed = to_seconds(now.saturating_sub(self.since));
        self.consumed
            .iter_mut()
            .zip(&self.requested)
            .for_each(|(consumed, requested)| *consumed += requested * elapsed);
        self.since = now;
    }
}

/// See the module.
pub(crate) struct Meter<'a> {
    workload: &'a Workload,
    /// The resources that some pod requests.
    resources: Vec<String>,
    demands: Vec<Demand>,
    shapes: Shapes,
    nodes: Vec<NodeState>,
    namespaces: Vec<NamespaceState>,
    sizes: Sizes,
    gauges: Gauges,
    timeline: Timeline,
    /// The end of the period over which results are averaged, until it is reached.
    period: Option<Millis>,
    /// The length of that period, and the means of the gauges and of the fragmentation over it.
    means: Option<(Millis, Gauges, Vec<f64>)>,
    slowdowns: (f64, u64),
    reasons: BTreeMap<String, u64>,
    keeps_placements: bool,
    /// Whether the pod that was bound last is on the node that it had in the cluster, if it had one.
    last_is_as_recorded: Option<bool>,
    outcome: Outcome,
}

fn amount(amounts: &Amounts, resource: &str) -> i64 {
    if resource == GPU {
        gpus(amounts).saturating_mul(WHOLE_GPU)
    } else {
        amounts.get(resource).copied().unwrap_or(0)
    }
}

impl<'a> Meter<'a> {
    pub(crate) fn new(workload: &'a Workload, rounds_up_fractions: bool, keeps_placements: bool) -> Self {
        let mut resources = BTreeSet::new();
        for template in &workload.templates {
            let requested =
                template.requests.iter().filter(|(_, amount)| **amount > 0).map(|(name, _)| name.as_str());
            resources.extend(requested.map(|name| if gpu::RESOURCES.contains(&name) { GPU } else { name }));
            resources.extend((template.gpu_fraction > 0).then_some(GPU));
        }
        let mut resources: Vec<String> = resources.into_iter().map(str::to_owned).collect();
        resources.sort_by_key(|name| {
            ["cpu", "memory", GPU].iter().position(|first| first == name).unwrap_or(usize::MAX)
        });
        let names: BTreeSet<&str> =
            workload.templates.iter().map(|template| template.namespace.as_str()).collect();
        let names: Vec<&str> = names.into_iter().collect();
        let demand = |template: &crate::workload::Template| {
            let fraction = i64::from(template.gpu_fraction);
            let of = |name: &String| {
                amount(&template.requests, name).saturating_add(if name == GPU { fraction } else { 0 })
            };
            let requested = (amount(&template.requests, "cpu"), amount(&template.requests, "memory"));
            Demand {
                namespace: names.binary_search(&template.namespace.as_str()).unwrap_or(0),
                amounts: resources.iter().map(of).collect(),
                whole_gpus: gpus(&template.requests)
                    .saturating_add(i64::from(rounds_up_fractions && fraction > 0)),
                fraction: if rounds_up_fractions { 0 } else { fraction },
                usage: template.usage.unwrap_or(requested),
            }
        };
        let demands: Vec<Demand> = workload.templates.iter().map(demand).collect();
        let zeros = || vec![0.0; resources.len()];
        let namespace = |name: &&str| NamespaceState {
            name: workload.display_names.get(*name).map_or(*name, String::as_str).to_owned(),
            requested: zeros(),
            consumed: zeros(),
            ..NamespaceState::default()
        };
        Self {
            workload,
            shapes: Shapes::of(&workload.jobs, &demands, &resources),
            demands,
            nodes: Vec::new(),
            namespaces: names.iter().map(namespace).collect(),
            sizes: Sizes::default(),
            gauges: Gauges::new(resources.len()),
            timeline: Timeline::new(resources.len(), workload.jobs.last().map_or(0, |job| job.arrival)),
            period: workload.averaging_period(),
            means: None,
            slowdowns: (0.0, 0),
            reasons: BTreeMap::new(),
            keeps_placements,
            last_is_as_recorded: None,
            outcome: Outcome::default(),
            resources,
        }
    }

    /// Accounts for the time up to `now`. Every change does this first, and the last call is the end of the simulation.
    pub(crate) fn advance(&mut self, now: Millis) {
        if let Some(period) = self.period.take_if(|period| *period <= now) {
            self.advance(period);
            self.means = Some(self.means_so_far());
        }
        self.timeline.advance(now, &self.gauges, || self.shapes.fragmentation(&self.nodes));
    }

    fn means_so_far(&self) -> (Millis, Gauges, Vec<f64>) {
        let fragmentation = self.timeline.mean_fragmentation(&self.shapes.fragmentation(&self.nodes));
        (self.timeline.now(), self.timeline.mean(&self.gauges), fragmentation)
    }

    pub(crate) fn pass_took(&mut self, duration: Duration) {
        self.outcome.pass_durations.push(duration);
    }

    pub(crate) fn note(&mut self, note: &str) {
        self.outcome.notes.insert(note.to_owned());
    }

    /// Returns the milli-CPU and the memory that the pods of a node use.
    pub(crate) fn usage(&self, node: usize) -> (i64, i64) {
        self.nodes.get(node).map_or((0, 0), |node| node.usage)
    }

    /// Changes a node, and keeps the gauges equal to the sum over all nodes.
    fn change_node(&mut self, now: Millis, number: usize, change: impl FnOnce(&mut NodeState, &Self)) {
        self.advance(now);
        if self.nodes.len() <= number {
            self.nodes.resize_with(number + 1, NodeState::default);
        }
        let Some(mut node) = self.nodes.get_mut(number).map(std::mem::take) else { return };
        node.requested.resize(self.resources.len(), 0);
        self.gauges.add_node(&node, -1.0);
        change(&mut node, self);
        self.gauges.add_node(&node, 1.0);
        self.nodes.get_mut(number).into_iter().for_each(|slot| *slot = std::mem::take(&mut node));
    }

    /// `allocatable` is `None` for a node that is gone.
    pub(crate) fn set_node(&mut self, now: Millis, number: usize, allocatable: Option<Amounts>) {
        self.change_node(now, number, |node, meter| {
            node.is_up = allocatable.is_some();
            let allocatable = allocatable.unwrap_or_default();
            node.allocatable = meter.resources.iter().map(|name| amount(&allocatable, name)).collect();
            node.milli_cpu = amount(&allocatable, "cpu");
        });
    }

    /// Adds a pod to its node and namespace, or removes it if `sign` is -1.
    fn hold(&mut self, now: Millis, holding: &Holding, sign: i64) {
        self.change_node(now, holding.node, |node, meter| {
            let Some(demand) = meter.demands.get(holding.template) else { return };
            let add = |sum: &mut i64, amount: i64| *sum = sum.wrapping_add(sign.wrapping_mul(amount));
            node.requested.iter_mut().zip(&demand.amounts).for_each(|(sum, amount)| add(sum, *amount));
            add(&mut node.whole_gpus, demand.whole_gpus);
            add(&mut node.usage.0, demand.usage.0);
            add(&mut node.usage.1, demand.usage.1);
            node.pods = if sign > 0 { node.pods + 1 } else { node.pods - 1 };
            if demand.fraction > 0 {
                add(node.shared.entry(holding.device).or_default(), demand.fraction);
                node.shared.retain(|_, requested| *requested > 0);
            }
        });
        let Some(demand) = self.demands.get(holding.template) else { return };
        if let Some(namespace) = self.namespaces.get_mut(demand.namespace) {
            namespace.advance(now);
            namespace
                .requested
                .iter_mut()
                .zip(&demand.amounts)
                .for_each(|(sum, amount)| *sum += sign as f64 * *amount as f64);
        }
    }

    pub(crate) fn pod_bound(
        &mut self,
        now: Millis,
        job: &Job,
        pod: &str,
        node: (usize, &str),
        device: Option<u16>,
    ) -> Holding {
        let holding = Holding { node: node.0, template: job.template, device };
        self.hold(now, &holding, 1);
        let recorded =
            job.recorded.as_ref().and_then(|recorded| recorded.bound.as_ref()).map(|(_, node)| node);
        if self.keeps_placements {
            let namespace =
                self.workload.templates.get(job.template).map_or("", |template| &template.namespace);
            self.outcome.placements.push(Placement {
                namespace: namespace.to_owned(),
                pod: pod.to_owned(),
                arrival_seconds: to_seconds(job.arrival),
                bound_seconds: to_seconds(now),
                node: node.1.to_owned(),
                gpu_device: device,
                recorded_node: recorded.cloned(),
            });
        }
        self.last_is_as_recorded = recorded.map(|recorded| recorded == node.1);
        holding
    }

    pub(crate) fn pod_released(&mut self, now: Millis, holding: &Holding) {
        self.hold(now, holding, -1);
    }

    /// `running_since` is set if this interrupts a job, which then waits again.
    pub(crate) fn pod_disrupted(
        &mut self,
        now: Millis,
        job: &Job,
        cause: Disruption,
        running_since: Option<Millis>,
    ) {
        *match cause {
            Disruption::Preempted => &mut self.outcome.preemptions,
            Disruption::Moved => &mut self.outcome.moves,
            Disruption::NodeLost => &mut self.outcome.lost_pods,
        } += 1;
        let Some(since) = running_since else { return };
        self.gauges.waiting += 1.0;
        if matches!(job.end, End::After(_)) {
            self.outcome.lost_pod_hours += (now - since) as f64 * f64::from(job.pods) / HOUR as f64;
        }
    }

    fn namespace(&mut self, job: &Job) -> Option<&mut NamespaceState> {
        self.namespaces.get_mut(self.demands.get(job.template)?.namespace)
    }

    pub(crate) fn job_arrived(&mut self, now: Millis, job: &Job) {
        self.advance(now);
        self.gauges.waiting += 1.0;
        self.outcome.jobs.arrived += 1;
        self.sizes.arrived(job, self.workload);
        self.namespace(job).into_iter().for_each(|namespace| namespace.jobs += 1);
    }

    /// Follows the [`Self::pod_bound`] of the job's last pod.
    pub(crate) fn job_started(&mut self, now: Millis, job: &Job, is_first_start: bool) {
        self.gauges.waiting -= 1.0;
        if !is_first_start {
            return;
        }
        self.outcome.jobs.started += 1;
        self.sizes.started(job, self.workload, now);
        self.namespace(job).into_iter().for_each(|namespace| namespace.waits.push(now - job.arrival));
        if let Some(is_same) = self.last_is_as_recorded {
            let Jobs { recorded, on_recorded_node, .. } = &mut self.outcome.jobs;
            *recorded += 1;
            *on_recorded_node += u64::from(is_same);
        }
    }

    pub(crate) fn job_completed(&mut self, now: Millis, job: &Job) {
        let End::After(run_time) = job.end else { return };
        self.outcome.jobs.completed += 1;
        self.add_slowdown(now, job, run_time);
    }

    /// A job has reached its time limit. The time that it ran counts as its run time.
    pub(crate) fn job_killed(&mut self, now: Millis, job: &Job, running_since: Option<Millis>) {
        self.outcome.jobs.killed += 1;
        running_since.into_iter().for_each(|since| self.add_slowdown(now, job, now - since));
    }

    fn add_slowdown(&mut self, now: Millis, job: &Job, run_time: Millis) {
        self.slowdowns.0 += ((now - job.arrival) as f64 / run_time.max(MIN_RUN_TIME) as f64).max(1.0);
        self.slowdowns.1 += 1;
    }

    pub(crate) const fn job_left_without_node(&mut self) {
        self.outcome.jobs.left_without_node += 1;
    }

    pub(crate) const fn pod_moved_with_volume(&mut self) {
        self.outcome.jobs.moved_with_volume += 1;
    }

    /// A job ends while it waits. `reason` is set if it never started.
    pub(crate) fn job_abandoned(&mut self, reason: Option<&str>) {
        self.gauges.waiting -= 1.0;
        let Some(reason) = reason else { return };
        self.outcome.jobs.never_started += 1;
        // The first sentence has the counts, which the part about preemption only repeats.
        let reason = reason.split_once(" preemption: ").map_or(reason, |(counts, _)| {
            counts.rfind('.').and_then(|end| counts.get(..=end)).unwrap_or(counts)
        });
        if self.reasons.len() < MAX_REASONS || self.reasons.contains_key(reason) {
            *self.reasons.entry(reason.to_owned()).or_default() += 1;
        }
    }

    pub(crate) fn finish(mut self) -> Outcome {
        self.period.into_iter().for_each(|period| self.advance(period));
        let end = self.timeline.now();
        let (period, mean, fragmentation) = self.means.take().unwrap_or_else(|| self.means_so_far());
        let resources = self.resources.iter().enumerate().map(|(at, name)| ResourceOutcome {
            name: name.clone(),
            utilisation: mean.utilisation(at),
            allocated_at_end: self.gauges.utilisation(at),
            fragmentation: fragmentation.get(at).copied().unwrap_or(0.0),
        });
        self.namespaces.iter_mut().for_each(|namespace| namespace.advance(end));
        // If no time has passed, the shares are those of the final state.
        let consumed = |namespace: &NamespaceState, at: usize| {
            if end == 0 { &namespace.requested } else { &namespace.consumed }.get(at).copied().unwrap_or(0.0)
        };
        let totals: Vec<f64> = (0..self.resources.len())
            .map(|at| self.namespaces.iter().map(|n| consumed(n, at)).sum())
            .collect();
        let namespaces = self.namespaces.iter().map(|namespace| {
            let shares = self.resources.iter().zip(&totals).enumerate();
            NamespaceOutcome {
                name: namespace.name.clone(),
                jobs: namespace.jobs,
                wait_seconds: Waits::of(namespace.waits.clone()),
                shares: shares
                    .map(|(at, (name, total))| (name.clone(), ratio(consumed(namespace, at), *total)))
                    .collect(),
            }
        });
        let mut waits: Vec<Millis> =
            self.namespaces.iter().flat_map(|namespace| &namespace.waits).copied().collect();
        waits.sort_unstable();
        let mut reasons: Vec<(String, u64)> = self.reasons.into_iter().collect();
        reasons.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        reasons.truncate(REPORTED_REASONS);
        let has_usage = self.workload.templates.iter().any(|template| template.usage.is_some());
        Outcome {
            duration_seconds: to_seconds(end),
            averaged_seconds: to_seconds(period),
            wait_percentiles: (0..=100).filter_map(|percent| outcome::percentile(&waits, percent)).collect(),
            wait_seconds: Waits::of(waits),
            bounded_slowdown: (self.slowdowns.1 > 0).then(|| self.slowdowns.0 / self.slowdowns.1 as f64),
            resources: resources.collect(),
            namespaces: namespaces.collect(),
            sizes: self.sizes.finish(),
            nodes_in_use: mean.nodes_in_use,
            overloaded: has_usage.then(|| ratio(mean.overloaded_nodes, mean.nodes)),
            never_started_reasons: reasons,
            series: self.timeline.series(&self.gauges),
            ..self.outcome
        }
    }
}

fn ratio(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole } else { 0.0 }
}
