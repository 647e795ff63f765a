//! Reconciles one autoscaler.

use crate::horizontal_pod_autoscaler::calculator::Tolerances;
use crate::horizontal_pod_autoscaler::limits::{History, Range, decide};
use crate::horizontal_pod_autoscaler::metrics::{Measured, MetricError, Sources};
use crate::horizontal_pod_autoscaler::model::{
    AdapterResponse, Autoscaler, MetricsResponse, Pod, ScaleResponse, Spec, Status,
};
use crate::horizontal_pod_autoscaler::status::{ABLE_TO_SCALE, SCALING_ACTIVE, SCALING_LIMITED};
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Event, Item, Plan, Write};
use serde_json::{Value, json};

/// The sync period, in milliseconds.
const PERIOD: i64 = 15_000;
const TOLERANCE: f64 = 0.1;

pub(crate) fn plan(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let Some(autoscaler) = item.object::<Autoscaler>()? else { return Ok(Plan::default()) };
    let memory = serde_json::from_value(item.memo.clone()).unwrap_or_default();
    let mut look =
        Reconciliation { status: autoscaler.status.clone(), autoscaler, memory, now, writes: Vec::new() };
    look.scale(item)?;
    let mut plan = Plan { memo: json!(look.memory), ..Plan::default() };
    plan.look_again(PERIOD);
    plan.writes = look.writes;
    if look.status != look.autoscaler.status {
        let body = json!({ "status": look.status });
        let report =
            Write::patch("autoscaling/v2", "horizontalpodautoscalers", &look.autoscaler.metadata, body);
        let failure = Event::warning("FailedUpdateStatus", "{error}");
        plan.writes.push(report.subresource("status").ignoring("NotFound").or_else(failure));
    }
    Ok(plan)
}

struct Reconciliation {
    autoscaler: Autoscaler,
    status: Status,
    memory: History,
    now: i64,
    writes: Vec<Write>,
}

/// The combined proposal of all metrics.
struct Wanted {
    replicas: i32,
    name: String,
}

impl Reconciliation {
    fn set(&mut self, kind: &str, is: bool, reason: &str, message: impl Into<String>) {
        self.status.set(kind, is, reason, message, self.now);
    }

    fn warn(&mut self, reason: &str, message: impl Into<String>) {
        self.writes.push(Write::event(Event::warning(reason, message)));
    }

    fn scale(&mut self, item: &Item<'_>) -> Result<(), String> {
        let answer: ScaleResponse = item.first("scale")?.unwrap_or_default();
        if let Some(error) = &answer.error {
            self.warn("FailedGetScale", error);
            let message = format!("the HPA controller was unable to get the target's current scale: {error}");
            self.set(ABLE_TO_SCALE, false, "FailedGetScale", message);
            return Ok(());
        }
        let message = "the HPA controller was able to get the target's current scale";
        self.set(ABLE_TO_SCALE, true, "SucceededGetScale", message);
        let (current, now) = (answer.scale.spec.replicas, self.now);
        let is_refused = self.memory.settle(current, item.attempt > 0);
        self.memory.begin(current, now);

        let spec = self.autoscaler.spec.clone();
        let min = spec.min_replicas.unwrap_or(1);
        self.status.current_replicas = current;
        let (replicas, reason) = if current == 0 && min != 0 {
            let message = "scaling is disabled since the replica count of the target is zero";
            self.set(SCALING_ACTIVE, false, "ScalingDisabled", message);
            self.status.current_metrics.clear();
            (0, String::new())
        } else if current > spec.max_replicas {
            self.status.current_metrics.clear();
            (spec.max_replicas, "Current number of replicas above Spec.MaxReplicas".to_owned())
        } else if current < min {
            self.status.current_metrics.clear();
            (min, "Current number of replicas below Spec.MinReplicas".to_owned())
        } else {
            let wanted = match self.wanted(item, &answer)? {
                Ok(wanted) => wanted,
                Err(error) => {
                    self.warn("FailedComputeMetricsReplicas", error);
                    return Ok(());
                }
            };
            let reason = if wanted.replicas > current {
                format!("{} above target", wanted.name)
            } else {
                "All metrics below target".to_owned()
            };
            let range = Range { current, min, max: spec.max_replicas };
            let decision = decide(&mut self.memory, spec.behavior.as_ref(), range, wanted.replicas, now);
            self.set(ABLE_TO_SCALE, true, decision.able.0, decision.able.1);
            self.set(SCALING_LIMITED, decision.is_limited, decision.limited.0, decision.limited.1);
            (decision.replicas, reason)
        };
        if replicas == current {
            self.status.desired_replicas = current;
        } else if let Some(failure) = item.failure.as_ref().filter(|_| is_refused) {
            let message =
                format!("the HPA controller was unable to update the target scale: {}", failure.message);
            self.set(ABLE_TO_SCALE, false, "FailedUpdateScale", message);
        } else {
            self.rescale(&answer, &spec, replicas, &reason);
        }
        Ok(())
    }

    fn rescale(&mut self, answer: &ScaleResponse, spec: &Spec, replicas: i32, reason: &str) {
        let size = format!("New size: {replicas}; reason: {reason}");
        let body = json!({"spec": {"replicas": replicas}});
        let write = Write::patch(&answer.api_version, &answer.resource, &answer.scale.metadata, body)
            .subresource("scale")
            .then(Event::normal("SuccessfulRescale", size.clone()))
            .or_else(Event::warning("FailedRescale", format!("{size}; error: {{error}}")));
        self.writes.push(write);
        self.memory.scaled(spec.behavior.as_ref(), answer.scale.spec.replicas, replicas, self.now);
        let message = format!("the HPA controller was able to update the target scale to {replicas}");
        self.set(ABLE_TO_SCALE, true, "SucceededRescale", message);
        self.status.desired_replicas = replicas;
        self.status.last_scale_time = Some(orlop_sdk::controller::now_text(self.now));
    }

    /// Returns the highest replica count that any metric proposes. The inner error explains why no proposal is usable.
    fn wanted(&mut self, item: &Item<'_>, answer: &ScaleResponse) -> Result<Result<Wanted, String>, String> {
        let pods: Vec<Pod> = item.input("pods")?;
        if let Err(error) = self.check_selector(item, &answer.scale.status.selector, !pods.is_empty())? {
            self.status.current_metrics.clear();
            return Ok(Err(error));
        }
        let metrics: MetricsResponse = item.first("metrics")?.unwrap_or_default();
        let replicas = answer.scale.spec.replicas;
        let sources = Sources {
            namespace: &self.autoscaler.metadata.namespace.clone(),
            replicas,
            observed_replicas: answer.scale.status.replicas,
            pods: &pods,
            metrics: &metrics,
            tolerances: tolerances(&self.autoscaler.spec),
            now: self.now,
        };
        let adapters: Vec<AdapterResponse> = item.input("adapterMetrics")?;
        let adapters = adapters.into_iter().chain(std::iter::repeat_with(AdapterResponse::default));
        let specs = self.autoscaler.spec.metrics.iter().zip(adapters);
        let measured: Vec<Result<Measured, MetricError>> =
            specs.map(|(metric, answer)| sources.measure(metric, &answer)).collect();
        let unknown = json!({"type": ""});
        let status =
            |m: &Result<Measured, MetricError>| m.as_ref().map_or(unknown.clone(), |m| m.status.clone());
        self.status.current_metrics = measured.iter().map(status).collect::<Vec<Value>>();
        let (count, mut errors, mut best) = (measured.len(), Vec::new(), None::<Measured>);
        for found in measured {
            match found {
                Ok(found) if best.as_ref().is_none_or(|best| found.replicas > best.replicas) => {
                    best = Some(found);
                }
                Ok(_) => {}
                Err(metric_error) => errors.push(metric_error),
            }
        }
        for metric_error in &errors {
            self.warn(metric_error.reason, &metric_error.why);
        }
        // A failed metric might propose more replicas, so only a scale-up is safe without it.
        let best = best.filter(|best| errors.is_empty() || best.replicas >= replicas);
        if let Some(best) = best {
            let message =
                format!("the HPA was able to successfully calculate a replica count from {}", best.name);
            self.set(SCALING_ACTIVE, true, "ValidMetricFound", message);
            return Ok(Ok(Wanted { replicas: best.replicas, name: best.name }));
        }
        let Some(first) = errors.first() else { return Ok(Err("the autoscaler has no metrics".to_owned())) };
        let message = format!("the HPA was unable to compute the replica count: {}", first.why);
        self.set(SCALING_ACTIVE, false, first.reason, message);
        let invalid = errors.len();
        let error = &first.error;
        Ok(Err(format!("invalid metrics ({invalid} invalid out of {count}), first error is: {error}")))
    }

    /// Checks that the target has a valid selector, and that no other autoscaler scales its pods.
    fn check_selector(
        &mut self,
        item: &Item<'_>,
        selector: &str,
        has_pods: bool,
    ) -> Result<Result<(), String>, String> {
        if selector.is_empty() {
            let error = "selector is required";
            self.warn("SelectorRequired", error);
            let message = "the HPA target's scale is missing a selector";
            self.set(SCALING_ACTIVE, false, "InvalidSelector", message);
            return Ok(Err(error.to_owned()));
        }
        if let Err(why) = Selector::parse(selector) {
            let error =
                format!("couldn't convert selector into a corresponding internal selector object: {why}");
            self.warn("InvalidSelector", &error);
            self.set(SCALING_ACTIVE, false, "InvalidSelector", &error);
            return Ok(Err(error));
        }
        let target = &self.autoscaler.spec.scale_target_ref;
        let all: Vec<Autoscaler> = item.input("autoscalers")?;
        let rivals = all.iter().filter(|other| other.spec.scale_target_ref.is(target));
        let mut rivals: Vec<String> =
            rivals.map(|other| format!("{}/{}", other.metadata.namespace, other.metadata.name)).collect();
        if has_pods && rivals.len() > 1 {
            rivals.sort();
            let rivals = rivals.join(" ");
            let error = format!("pods by selector {selector} are controlled by multiple HPAs: [{rivals}]");
            self.warn("AmbiguousSelector", &error);
            self.set(SCALING_ACTIVE, false, "AmbiguousSelector", &error);
            return Ok(Err(error));
        }
        Ok(Ok(()))
    }
}

fn tolerances(spec: &Spec) -> Tolerances {
    let of = |rules: fn(
        &crate::horizontal_pod_autoscaler::model::Behavior,
    ) -> &crate::horizontal_pod_autoscaler::model::Rules| {
        let given = spec.behavior.as_ref().and_then(|behavior| rules(behavior).tolerance);
        given.map_or(TOLERANCE, |given| given.approximate())
    };
    Tolerances { up: of(|behavior| &behavior.scale_up), down: of(|behavior| &behavior.scale_down) }
}
