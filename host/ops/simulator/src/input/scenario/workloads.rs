//! Generates the jobs of a scenario.

use super::values::{Amount, Choice, Distribution, Labels, Name, Resources, check_fields};
use crate::defaults::prepare_pod_for_create;
use crate::input::{InputError, check_size};
use crate::pod_template::controller;
use crate::queues;
use crate::span::{MAX_TIME, Span};
use crate::workload::{ContextObject, End, Job, Workload, gpus, pod};
use orlop_apimachinery::resources::is_extended;
use orlop_batch::{MAX_GANG_SIZE, Submission};
use orlop_scheduler::resources::Amounts;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroU32;
use std::sync::Arc;

/// The label that holds the name of a pod's workload.
const WORKLOAD_LABEL: &str = "app";

/// An entry of `workloads`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Generator {
    name: Name,
    namespace: Option<Name>,
    #[serde(default)]
    kind: Kind,
    count: Option<u64>,
    #[serde(default)]
    start: Span,
    interval: Option<Distribution>,
    run_time: Option<Distribution>,
    pods: Option<NonZeroU32>,
    requests: Resources<Choice>,
    gpu_fraction: Option<Choice>,
    usage: Option<Usage>,
    #[serde(default)]
    labels: Labels,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    #[serde(default)]
    spec: PodSpec,
    priority: Option<i32>,
    queue: Option<Name>,
    user: Option<Users>,
    time_limit: Option<Span>,
    topology: Option<Topology>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "a name, or a list of names")]
enum Users {
    One(String),
    /// They take turns.
    Several(Vec<String>),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Topology {
    key: String,
    #[serde(default)]
    required: bool,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
enum Kind {
    /// Each arrival is a Job of its own.
    #[default]
    Job,
    /// Each arrival is one more replica.
    Deployment,
}

/// What a pod really uses. The default is its request.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Usage {
    cpu: Option<Choice>,
    memory: Option<Choice>,
}

/// Further fields of the pods' spec.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "Map<String, Value>")]
struct PodSpec(Map<String, Value>);

impl TryFrom<Map<String, Value>> for PodSpec {
    type Error = InputError;

    fn try_from(spec: Map<String, Value>) -> Result<Self, InputError> {
        check_fields("v1", "pods", &json!({ "spec": spec }))?;
        let unsupported = [
            ("containers", "set `requests`"),
            ("nodeName", "use a nodeSelector for kubernetes.io/hostname"),
            ("priorityClassName", "set `priority`, because admission is not simulated"),
            ("schedulingGates", "set `start`"),
        ];
        match unsupported.iter().find(|(field, _)| spec.contains_key(*field)) {
            Some((field, instead)) => {
                Err(InputError::new(format!("spec.{field} is not supported; {instead}")))
            }
            None if spec.get("priority").is_some_and(|priority| i32::deserialize(priority).is_err()) => {
                Err(InputError::new("spec.priority must be a 32-bit integer"))
            }
            None => Ok(Self(spec)),
        }
    }
}

impl Generator {
    fn error(&self, problem: &str) -> InputError {
        InputError::new(format!("workload {:?}: {problem}", self.name.0))
    }

    /// Checks the fields against each other. `duration` is the scenario's.
    pub(super) fn check(&self, duration: Option<Span>) -> Result<(), InputError> {
        if self.count.is_none() && (duration.is_none() || self.interval.is_none_or(Distribution::is_zero)) {
            return Err(self.error("set `count`, or set `interval` and the scenario's `duration`"));
        }
        check_size(self.count.unwrap_or(0))?;
        if duration.is_some_and(|duration| self.start > duration) {
            return Err(self.error("`start` is after the scenario's `duration`"));
        }
        if self.kind == Kind::Deployment && self.pods.is_some() {
            return Err(
                self.error("the replicas of a Deployment are independent, so set `count` instead of `pods`")
            );
        }
        if self.priority.is_some() && self.spec.0.contains_key("priority") {
            return Err(self.error("set either `priority` or `spec.priority`"));
        }
        if self.time_limit == Some(Span(0)) || self.users().is_empty() {
            return Err(self.error("`timeLimit` must be above 0, and `user` must not be empty"));
        }
        if self.queue.is_some() && self.pods.is_some_and(|pods| pods.get() > MAX_GANG_SIZE) {
            return Err(self.error(&format!("a queued job can have at most {MAX_GANG_SIZE} pods")));
        }
        let is_for_queue = self.user.is_some() || self.time_limit.is_some() || self.topology.is_some();
        if self.kind == Kind::Deployment && self.queue.is_none() && is_for_queue {
            return Err(self.error("a Deployment needs a `queue` for `user`, `timeLimit` and `topology`"));
        }
        let extended = self.requests.0.iter().filter(|(name, _)| is_extended(name));
        if extended.flat_map(|(_, choice)| &choice.0).any(|amount| !amount.is_integer()) {
            return Err(
                self.error("devices are requested in whole numbers; for a part of a GPU, set `gpuFraction`")
            );
        }
        let Some(fractions) = &self.gpu_fraction else { return Ok(()) };
        if gpus(&self.requests.0.keys().map(|name| (name.clone(), 1)).collect()) > 0 {
            return Err(self.error("a pod requests either whole GPUs or a `gpuFraction`"));
        }
        if fractions.0.iter().any(|fraction| !(1..1000).contains(&fraction.thousandths())) {
            return Err(self.error("`gpuFraction` must be from 0.001 to 0.999"));
        }
        Ok(())
    }

    /// Adds its jobs to a workload.
    pub(super) fn generate(
        &self,
        seed: u64,
        duration: Option<Span>,
        workload: &mut Workload,
    ) -> Result<(), InputError> {
        let random = &mut StdRng::seed_from_u64(seed);
        let pods = self.pods.map_or(1, NonZeroU32::get);
        let (mut total, mut arrival) = (workload.pods(), self.start.0);
        let mut templates = HashMap::new();
        let submissions = self.submissions();
        let mut submissions = submissions.iter().cycle();
        for number in 0..self.count.unwrap_or(u64::MAX) {
            if duration.is_some_and(|duration| arrival > duration.0) {
                break;
            }
            if arrival > MAX_TIME {
                return Err(self.error("its jobs would arrive over more than 50 years"));
            }
            total += u64::from(pods);
            check_size(total)?;
            let mut draw = |choice: Option<&Choice>| choice?.draw(random);
            let requests = self
                .requests
                .0
                .iter()
                .filter_map(|(name, choice)| Some((name.clone(), draw(Some(choice))?.of(name))));
            let requests: Amounts = requests.collect();
            let fraction = draw(self.gpu_fraction.as_ref()).map_or(0, Amount::thousandths);
            let mut used = |name: &str, choice: &Option<Choice>| {
                draw(choice.as_ref())
                    .map(|amount| amount.of(name))
                    .or(requests.get(name).copied())
                    .unwrap_or(0)
            };
            let usage =
                self.usage.as_ref().map(|usage| (used("cpu", &usage.cpu), used("memory", &usage.memory)));
            let template = match templates.entry((requests, fraction, usage)) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => {
                    let pod = self.pod(&new.key().0, u16::try_from(fraction).unwrap_or(0));
                    *new.insert(
                        workload.template(&pod, usage).map_err(|error| self.error(&error.to_string()))?,
                    )
                }
            };
            let end = self.run_time.and_then(|time| time.draw(random)).map_or(End::Never, End::After);
            let name = format!("{}-{number}", self.name.0).into();
            let (submission, is_queued) = (submissions.next().cloned(), self.queue.is_some());
            workload.jobs.push(Job {
                name,
                template,
                pods,
                arrival,
                end,
                recorded: None,
                submission,
                is_queued,
            });
            arrival += self.interval.map_or(0, |interval| interval.draw(random).unwrap_or(MAX_TIME + 1));
        }
        if self.kind == Kind::Deployment {
            let object = json!({
                "metadata": { "namespace": self.namespace(), "name": self.name.0 },
                "spec": { "selector": { "matchLabels": { WORKLOAD_LABEL: self.app() } } },
            });
            workload.objects.push(ContextObject {
                api_version: "apps/v1".into(),
                resource: "replicasets".into(),
                object,
            });
        }
        Ok(())
    }

    pub(super) fn queue(&self) -> Option<&str> {
        self.queue.as_ref().map(|name| name.0.as_str())
    }

    fn users(&self) -> &[String] {
        match &self.user {
            None => std::slice::from_ref(&self.name.0),
            Some(Users::One(user)) => std::slice::from_ref(user),
            Some(Users::Several(users)) => users,
        }
    }

    /// Returns one submission for each user, unless it is a Deployment without a queue.
    fn submissions(&self) -> Vec<Arc<Submission>> {
        let submission = |user: &String| {
            let mut submission = queues::submission(self.queue(), user, self.time_limit);
            Arc::make_mut(&mut submission).topology = self
                .topology
                .as_ref()
                .map(|it| orlop_batch::Topology { key: it.key.clone(), required: it.required });
            submission
        };
        self.users()
            .iter()
            .filter(|_| self.kind == Kind::Job || self.queue.is_some())
            .map(submission)
            .collect()
    }

    fn namespace(&self) -> &str {
        self.namespace.as_ref().map_or("default", |name| &name.0)
    }

    fn app(&self) -> &str {
        self.labels.0.get(WORKLOAD_LABEL).unwrap_or(&self.name.0)
    }

    fn pod(&self, requests: &Amounts, gpu_fraction: u16) -> Value {
        let mut pod = pod(self.namespace(), requests, gpu_fraction);
        pod.labels_mut().insert(WORKLOAD_LABEL.to_owned(), self.app().to_owned());
        pod.labels_mut().extend(self.labels.0.clone());
        pod.metadata.annotations = Some(self.annotations.clone()).filter(|all| !all.is_empty());
        if self.kind == Kind::Deployment {
            let uid = format!("{}/{}", self.namespace(), self.name.0);
            pod.metadata.owner_references =
                Some(vec![controller("apps/v1", "ReplicaSet", &self.name.0, uid)]);
        }

        // The API server's schema checks these fields later.
        pod.spec.other.clone_from(&self.spec.0);
        pod.spec.priority = self.priority;

        let mut pod = json!(pod);
        prepare_pod_for_create(&mut pod);
        pod
    }
}
