//! The adapter that provides planner plugins to the scheduler.
//!
//! A planner sees the whole queue in every pass, so there is no ordinary input to tell its own failures from those that
//! one job causes. Every failure counts towards its circuit breaker.

mod differences;
mod wasm;

pub use wasm::WasmPlanner;

use crate::unloaded::Placeholder;
use crate::wasm::Supervisor;
use differences::Differences;
use orlop_plugin::Runtime;
use orlop_plugin_set::PluginSets;
use orlop_plugin_set::comparison::Comparison;
use orlop_plugin_set::health::{Health, MemoryUse};
use orlop_plugin_set::monitor::{Monitor, reconciled};
use orlop_plugin_set::record::{Call, Outcome, failure_of};
use orlop_plugin_set::tap::Sink;
use orlop_scheduler::framework::PluginError;
use orlop_scheduler::planner::{PassRecord, Planner, Role};
use serde_json::Value;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Returns the planner with this role, without an instance. Its calls go to the recordings that are in progress.
pub(crate) fn open(
    runtime: &Runtime,
    sets: &PluginSets,
    monitor: &Monitor,
    role: Role,
) -> Option<Box<dyn Planner>> {
    let set = sets.borrow().clone();
    if let Some(unloaded) = set.planners.unloaded().filter(|_| role == Role::Active) {
        return Some(Box::new(Placeholder::new(unloaded)));
    }

    let plugin = set.planners.with_role(role)?;
    // It was linked when it was staged.
    let linked = runtime.link(&plugin.compiled, plugin.options.clone()).ok()?;
    let health = plugin.health.clone();
    let comparison = set.planners.comparison().filter(|_| role == Role::Shadow).cloned();
    let timing = match role {
        Role::Active => Timing::Active(sets.clone()),
        Role::Shadow => Timing::Shadow(comparison.clone()),
    };
    let meter = Meter { health: health.clone(), memory: MemoryUse::new(health.clone()), timing };
    let sinks = match set.is_recordable(plugin) {
        true => monitor.sinks(&plugin.object, &plugin.digest().to_string(), &plugin.options.config),
        false => Vec::new(),
    };
    Some(Box::new(Managed {
        planner: WasmPlanner::new(linked, Box::new(meter)),
        role,
        health,
        differences: comparison.map(Differences::new),
        sinks,
        has_responded: false,
    }))
}

/// Which side of a comparison a planner's call durations belong to.
enum Timing {
    /// The planner in use outlives comparisons, so it looks up the current one.
    Active(PluginSets),
    /// A suspended planner that is being retried has no comparison.
    Shadow(Option<Arc<Comparison>>),
}

/// Reports the calls of a revision to its health.
struct Meter {
    health: Arc<Health>,
    memory: MemoryUse,
    timing: Timing,
}

impl Supervisor for Meter {
    fn ended(&self, outcome: Result<(), &orlop_plugin::PluginError>) {
        match outcome {
            // The scheduler may still reject the response, and a later call of the pass may fail.
            Ok(()) => self.health.count_call(),
            Err(error) => _ = self.health.failed(Instant::now(), error),
        }
    }

    fn admits(&self) -> bool {
        true
    }

    fn took(&mut self, duration: Duration) {
        self.health.latency.add(duration);
        match &self.timing {
            Timing::Active(sets) => {
                if let Some(comparison) = sets.borrow().planners.comparison() {
                    comparison.time_active(duration);
                }
            }
            Timing::Shadow(Some(comparison)) => comparison.candidate.add(duration),
            Timing::Shadow(None) => {}
        }
    }

    fn holds(&mut self, bytes: usize) {
        self.memory.set(bytes);
    }
}

/// A planner with its recordings and its comparison.
struct Managed {
    planner: WasmPlanner,
    role: Role,
    health: Arc<Health>,
    /// Set for a candidate.
    differences: Option<Differences>,
    sinks: Vec<Box<dyn Sink>>,
    /// Whether it has responded since its last failure.
    has_responded: bool,
}

impl Managed {
    fn record(&mut self, entry: impl Fn() -> (Call, Outcome)) {
        self.sinks.retain_mut(|sink| {
            let (call, outcome) = entry();
            sink.put(call, outcome)
        });
    }

    fn note_failure(&mut self) {
        self.has_responded = false;
        self.record(|| (Call::Reset, Outcome::Answer(Value::Null)));
    }
}

impl Planner for Managed {
    fn name(&self) -> &str {
        self.planner.name()
    }

    /// Never, because a recording replaces the planner and so begins with the full state anyway.
    fn wants_full(&mut self) -> bool {
        if self.role == Role::Active && self.has_responded {
            // The scheduler accepted the whole previous pass.
            self.health.recover();
        }
        false
    }

    fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, PluginError> {
        let response = self.planner.exchange(request);
        self.record(|| {
            let outcome = response.as_deref().map_or_else(|e| Outcome::Failure(failure_of(e)), reconciled);
            (Call::Exchange { request: String::from_utf8_lossy(request).into_owned() }, outcome)
        });
        match response {
            Ok(_) => self.has_responded = true,
            Err(_) => self.note_failure(),
        }
        response
    }

    fn reject_output(&mut self, message: String) -> PluginError {
        self.note_failure();
        self.planner.reject_output(message)
    }

    fn compared(&mut self, active: &PassRecord, shadow: &PassRecord) {
        self.health.recover();
        if let Some(differences) = &mut self.differences {
            differences.count(active, shadow);
        }
    }
}
