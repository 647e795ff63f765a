//! The hierarchy of queues, and which jobs each accepts.

use super::gpu_types::LimitedType;
use super::limits::Limit;
use super::resources::Resources;
use super::{SECOND, millis, span};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::{self, Amounts, Time};
use orlop_batch::{
    BatchQueue, DEFAULT_RETENTION, GPU_TYPE_PREFIX, GpuType, JobPhase, Period, QueueReason, QueueSpec,
    QueueStatus, Span, Submission, reason,
};
use orlop_types::Kind;
use std::collections::BTreeMap;
use std::ops::RangeFrom;

/// The maximum number of queues from a queue to its root.
const MAX_DEPTH: usize = 32;
const DEFAULT_START_TIMEOUT: Time = 15 * 60 * SECOND;

/// Why the host keeps a job from starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Block {
    pub(super) phase: JobPhase,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// The reason and the message of a queue that is not ready.
pub(super) type Problem = (QueueReason, String);

pub(super) struct Queue {
    spec: QueueSpec,
    /// As the planner sees it, or why the spec cannot be used.
    converted: Result<planner::Queue, String>,
    /// Its name and those of its ancestors.
    pub(super) path: Result<Vec<String>, Problem>,
    /// Its own limits that the host enforces.
    limits: Vec<Limit>,
    pub(super) generation: i64,
    pub(super) stored: QueueStatus,
}

/// See the module.
#[derive(Default)]
pub(super) struct Queues {
    pub(super) all: BTreeMap<String, Queue>,
    is_stale: bool,
}

impl Queues {
    pub(super) fn set(&mut self, name: &str, object: Option<&Object>, resources: &mut Resources) {
        let Some(object) = object else {
            self.is_stale |= self.all.remove(name).is_some();
            return;
        };
        let (BatchQueue { spec, status: stored, .. }, converted) =
            match BatchQueue::from_json(&object.unmanaged_bytes()) {
                Ok(queue) => {
                    let converted = convert(name, &queue.spec, resources);
                    (queue, converted)
                }
                Err(error) => (BatchQueue::default(), Err(error.to_string())),
            };
        let before = self.all.remove(name).filter(|it| it.spec == spec && it.converted == converted);
        self.is_stale |= before.is_none();
        let (path, limits) =
            before.map_or((Ok(Vec::new()), Vec::new()), |before| (before.path, before.limits));
        let generation = object.meta().generation;
        self.all.insert(name.to_owned(), Queue { spec, converted, path, limits, generation, stored });
    }

    pub(super) const fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Finds each queue's ancestors and GPU types. Returns whether any spec has changed since the last call.
    pub(super) fn resolve(&mut self, resources: &mut Resources) -> bool {
        if self.is_stale {
            let paths: Vec<_> = self.all.keys().map(|name| self.walk(name)).collect();
            self.all.values_mut().zip(paths).for_each(|(queue, path)| queue.path = path);

            let mut ids = 0..;
            let limits: Vec<_> =
                self.all.keys().map(|name| self.own_limits(name, &mut ids, resources)).collect();
            self.all.values_mut().zip(limits).for_each(|(queue, limits)| queue.limits = limits);
        }
        std::mem::take(&mut self.is_stale)
    }

    fn walk(&self, name: &str) -> Result<Vec<String>, Problem> {
        let (mut path, mut next) = (Vec::<String>::new(), name);
        while !next.is_empty() {
            if path.iter().any(|seen| seen == next) {
                let cycle = path.join(" -> ");
                return Err((
                    QueueReason::Cycle,
                    format!("its parents form a cycle ({cycle} -> {next}); change spec.parent"),
                ));
            }
            let missing = || format!("the parent {next:?} does not exist; create it, or change spec.parent");
            let queue = self.all.get(next).ok_or_else(|| (QueueReason::UnknownParent, missing()))?;
            if let Err(error) = &queue.converted {
                return Err((QueueReason::Invalid, format!("the spec of {next:?} is invalid: {error}")));
            }
            if path.len() == MAX_DEPTH {
                return Err((
                    QueueReason::Invalid,
                    format!("it has more than {MAX_DEPTH} levels of parents"),
                ));
            }
            path.push(next.to_owned());
            next = &queue.spec.parent;
        }

        self.check_limited_types(&path).map_err(|problem| (QueueReason::Invalid, problem))?;
        Ok(path)
    }

    /// Checks that each GPU type that a queue on a path limits can be counted, and means the same on the whole path.
    fn check_limited_types(&self, path: &[String]) -> Result<(), String> {
        for (position, queue) in path.iter().enumerate() {
            let Some(Queue { spec, .. }) = self.all.get(queue) else { continue };
            let resources = spec.limit.keys().chain(spec.user_limit.keys());

            for name in resources.filter_map(|resource| resource.strip_prefix(GPU_TYPE_PREFIX)) {
                let problem = match self.gpu_type(&path[position..], name) {
                    None => "neither it nor an ancestor has that type in spec.gpuTypes",
                    Some(GpuType { device_class: Some(_), .. }) => {
                        "that type has a deviceClass; limit the resource of each class instead"
                    }
                    limited if limited != self.gpu_type(path, name) => {
                        "a descendant defines that type differently; give one of them another name"
                    }
                    Some(_) => continue,
                };
                return Err(format!("{queue:?} limits {GPU_TYPE_PREFIX}{name}, but {problem}"));
            }
        }
        Ok(())
    }

    fn gpu_type(&self, path: &[String], name: &str) -> Option<&GpuType> {
        path.iter().find_map(|queue| self.all.get(queue)?.spec.gpu_types.get(name))
    }

    fn own_limits(&self, name: &str, ids: &mut RangeFrom<usize>, resources: &mut Resources) -> Vec<Limit> {
        let Some(Queue { converted: Ok(queue), path: Ok(path), .. }) = self.all.get(name) else {
            return Vec::new();
        };
        let shared = queue.limit.iter().map(|entry| (entry, false));
        let entries = shared.chain(queue.user_limit.iter().map(|entry| (entry, true)));

        let mut limits = Vec::new();
        for ((&(own_resource, amount), per_user), id) in entries.zip(ids) {
            let key = resources.names()[own_resource].clone();
            let gpu_type = key.strip_prefix(GPU_TYPE_PREFIX).and_then(|name| self.gpu_type(path, name));
            let gpu_type = gpu_type.map(|it| LimitedType {
                own_resource,
                resource: resources.number(&it.resource_name()),
                labels: it.node_selector.clone(),
            });

            if per_user || gpu_type.is_some() {
                let resource = gpu_type.as_ref().map_or(own_resource, |it| it.resource);
                let whose = if per_user { "user limit" } else { "limit" };
                let description = format!("the {whose} on {key} of the queue {name:?}").into();
                limits.push(Limit { id, per_user, resource, amount, gpu_type, description });
            }
        }
        limits
    }

    /// Returns the limits that the host enforces for the jobs of a queue.
    pub(super) fn limits(&self, name: &str) -> impl Iterator<Item = &Limit> {
        self.path(name).iter().filter_map(|name| self.all.get(name)).flat_map(|queue| &queue.limits)
    }

    pub(super) fn all_limits(&self) -> impl Iterator<Item = &Limit> {
        self.all.values().flat_map(|queue| &queue.limits)
    }

    pub(super) fn limited_types(&self, name: &str) -> impl Iterator<Item = &LimitedType> {
        self.limits(name).filter_map(|limit| limit.gpu_type.as_ref())
    }

    /// Whether any queue limits a GPU type.
    pub(super) fn limits_types(&self) -> bool {
        self.all_limits().any(|limit| limit.gpu_type.is_some())
    }

    /// Returns the name of a valid queue and those of its ancestors.
    pub(super) fn path(&self, name: &str) -> &[String] {
        self.all.get(name).and_then(|queue| queue.path.as_deref().ok()).unwrap_or_default()
    }

    /// Whether nothing but a lack of nodes can keep these requests from starting in an empty queue.
    pub(super) fn allows(&self, name: &str, requests: &Amounts) -> bool {
        let mut queues =
            self.path(name).iter().filter_map(|name| self.all.get(name)?.converted.as_ref().ok());
        queues.all(|queue| {
            !queue.paused
                && queue
                    .limit
                    .iter()
                    .chain(&queue.user_limit)
                    .all(|(resource, limit)| requests.get(*resource) <= *limit)
                && queue.budgets.iter().all(|budget| requests.get(budget.resource) == 0)
        })
    }

    /// Whether a queue or one of its ancestors has a budget for a resource.
    pub(super) fn has_budget(&self, name: &str, resource: usize) -> bool {
        let queues = self.path(name).iter().filter_map(|name| self.all.get(name)?.converted.as_ref().ok());
        queues.flat_map(|queue| &queue.budgets).any(|budget| budget.resource == resource)
    }

    /// Returns the valid queues, each after its parent.
    pub(super) fn for_planner(&self) -> Vec<planner::Queue> {
        let valid = |queue: &Queue| Some((queue.path.as_ref().ok()?.len(), queue.converted.clone().ok()?));
        let mut queues: Vec<(usize, planner::Queue)> = self.all.values().filter_map(valid).collect();
        queues.sort_by_key(|(depth, _)| *depth);

        let inherit =
            |queue: planner::Queue| planner::Queue { min_run_time: self.min_run_time(&queue.name), ..queue };
        queues.into_iter().map(|(_, queue)| inherit(queue)).collect()
    }

    /// Returns the specs of a valid queue and its ancestors.
    fn specs(&self, name: &str) -> impl Iterator<Item = &QueueSpec> {
        self.path(name).iter().filter_map(|name| Some(&self.all.get(name)?.spec))
    }

    pub(super) fn max_time_limit(&self, name: &str) -> Option<Time> {
        self.specs(name).filter_map(|spec| spec.max_time_limit).min().map(millis)
    }

    pub(super) fn min_run_time(&self, name: &str) -> Time {
        self.specs(name).find_map(|spec| spec.min_run_time).map_or(0, millis)
    }

    pub(super) fn start_timeout(&self, name: &str) -> Time {
        self.specs(name).find_map(|spec| spec.start_timeout).map_or(DEFAULT_START_TIMEOUT, millis)
    }

    /// Returns how long the finished jobs of a queue are kept, if it is valid.
    pub(super) fn retention(&self, name: &str) -> Option<Time> {
        self.path(name).first()?;
        Some(millis(self.specs(name).find_map(|spec| spec.retention).unwrap_or(DEFAULT_RETENTION)))
    }

    /// Returns the time limit of a submission that asks for `requested`, or why its queue does not accept it.
    pub(super) fn accept(
        &self,
        namespace: &str,
        submission: &Submission,
        requested: Option<Span>,
    ) -> Result<Option<Time>, Block> {
        let name = &submission.queue;
        let blocked = |reason, message| Err(Block { phase: JobPhase::Blocked, reason, message });
        let Some(queue) = self.all.get(name) else {
            let message =
                format!("The queue {name:?} does not exist. `kubectl get batchqueues` lists the queues.");
            return blocked(reason::UNKNOWN_QUEUE, message);
        };
        if let Err((_, problem)) = &queue.path {
            return blocked(reason::INVALID_QUEUE, format!("The queue {name:?} is not ready: {problem}."));
        }
        if !submission.mandatory && !queue.spec.admits(namespace) {
            let message =
                format!("The queue {name:?} does not list the namespace {namespace:?} in spec.namespaces.");
            return blocked(reason::NAMESPACE_NOT_ALLOWED, message);
        }
        let default = self.specs(name).find_map(|spec| spec.default_time_limit).map(millis);
        let longest = self.max_time_limit(name);
        match (requested.map(millis), longest) {
            (Some(limit), Some(longest)) if limit > longest => {
                // A Span shows only its two largest units.
                let look_equal = span(limit).to_string() == span(longest).to_string();
                let [limit, longest] = [limit, longest].map(|time| {
                    if look_equal {
                        format!("{}s", time as f64 / SECOND as f64)
                    } else {
                        span(time).to_string()
                    }
                });
                let message = format!(
                    "The time limit of {limit} is above the maximum of {longest} in the queue {name:?}. Lower \
                     it, or ask an administrator to extend the job."
                );
                blocked(reason::TIME_LIMIT_TOO_LONG, message)
            }
            (limit, _) => Ok(limit.or_else(|| default.into_iter().chain(longest).min())),
        }
    }
}

fn convert(name: &str, spec: &QueueSpec, resources: &mut Resources) -> Result<planner::Queue, String> {
    let mut parse =
        |list| resources.parse(list).map_err(|name| format!("the amount of {name} is not a quantity"));
    let guaranteed = parse(&spec.guaranteed)?;
    let limit = parse(&spec.limit)?;
    let user_limit = parse(&spec.user_limit)?;

    let budget = |budget: &orlop_batch::Budget| planner::Budget {
        resource: resources.number(&budget.resource),
        hours: (budget.hours * orlop_batch::unit(&budget.resource)).min(f64::MAX),
        period: match budget.period {
            Period::Day => planner::Period::Day,
            Period::Week => planner::Period::Week,
            Period::Month => planner::Period::Month,
            Period::Quarter => planner::Period::Quarter,
            Period::Year => planner::Period::Year,
        },
        per_user: budget.per_user,
    };
    Ok(planner::Queue {
        name: name.to_owned(),
        parent: Some(spec.parent.clone()).filter(|parent| !parent.is_empty()),
        weight: spec.weight.unwrap_or(1).max(1),
        guaranteed,
        limit,
        user_limit,
        paused: spec.paused,
        budgets: spec.budgets.iter().map(budget).collect(),
        ..planner::Queue::default()
    })
}
