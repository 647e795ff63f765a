//! The candidate of a handler. The controller manager runs it, because it performs the steps.

use super::{Linked, WasmController};
use orlop_controller_manager::{ControllerCandidate, ControllerPlugin, Difference};
use orlop_plugin_set::comparison::{Candidate, Example, Mode};
use std::sync::Arc;
use std::time::Duration;

pub(super) struct LinkedCandidate {
    pub(super) candidate: Arc<Candidate>,
    pub(super) linked: Linked,
}

impl ControllerCandidate for LinkedCandidate {
    fn plugin(&self) -> Arc<dyn ControllerPlugin> {
        Arc::new(WasmController {
            declaration: (*self.linked.declaration).clone(),
            active: Some(self.linked.clone()),
            memory: self.candidate.plugin.options.limits.memory_bytes,
            trial: Arc::default(),
        })
    }

    fn is_shadow(&self) -> bool {
        self.candidate.mode == Mode::Shadow
    }

    fn decides(&self, key: &str) -> bool {
        self.candidate.decides(key)
    }

    fn timed(&self, is_candidate: bool, took: Duration) {
        let comparison = &self.candidate.comparison;
        let latency = if is_candidate { &comparison.candidate } else { &comparison.active };
        latency.add(took);
    }

    fn compared(&self, key: &str, difference: Option<Difference>) {
        let comparison = &self.candidate.comparison;
        match difference {
            None => comparison.same(),
            Some(Difference { active, candidate }) => {
                comparison.differs(|| Example { key: key.to_owned(), active, candidate })
            }
        }
    }

    fn dropped(&self) {
        self.candidate.comparison.dropped();
    }
}
