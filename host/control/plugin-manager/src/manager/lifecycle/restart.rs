//! After a restart, restores the revision that was active before the object's spec is staged.

use super::identity::Identity;
use super::request::{StagingMode, Wanted};
use super::{Context, Lifecycle};
use crate::manager::observed::Observed;
use crate::manager::stage::Source;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::PluginSpec;
use std::sync::Arc;

/// The object as it was first seen, and how far the restoration has come.
pub(in crate::manager) struct Restart {
    spec: PluginSpec,
    wanted: Wanted,
    observed: Arc<Observed>,
    /// Whether the spec is that of the revision to restore.
    is_unchanged: bool,
    /// The serial of the last revision before the restoration began.
    serial: u64,
    tried: Tried,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tried {
    Nothing,
    Record,
    Builtin,
}

pub(super) enum Step {
    /// Stage this source, and then continue.
    Restore { source: Source, wanted: Wanted, number: u64, is_builtin: bool, then: Box<Restart> },
    /// The restored revision is what the spec requests.
    Keep(Wanted, Arc<ActivePlugin>),
    /// The spec was abandoned with this message, and is not staged until it changes.
    Abandoned(Wanted, String),
    /// The spec is that of the former candidate, whose module may be available locally.
    Stage(Wanted, Source, StagingMode),
    /// The spec is handled as any other.
    Request(Wanted, Box<PluginSpec>),
}

impl Restart {
    /// Returns `None` if the running built-in plugin is what the object requests.
    pub(super) fn new(spec: PluginSpec, wanted: Wanted, life: &Lifecycle, cx: &Context<'_>) -> Option<Self> {
        let observed = life.agreement.observed().clone();
        let is_unchanged =
            spec.pinned().is_none() && life.object.is_recorded_as(observed.agreed.number(), &spec, cx);

        let is_running = life.active().is_some() && life.request.fingerprint() == Some(&wanted.fingerprint);
        if is_running && observed.rolled_back.is_none() && (is_unchanged || spec.rollout.is_none()) {
            return None;
        }
        let serial = cx.factory.next_serial();
        Some(Self { spec, wanted, observed, is_unchanged, serial, tried: Tried::Nothing })
    }

    pub(super) fn next(self, life: &Lifecycle, cx: &Context<'_>) -> Step {
        let number = self.observed.agreed.number();
        if self.tried == Tried::Nothing
            && let Some(recorded) = life.object.recorded_spec(number, cx)
        {
            // If the spec was abandoned, nothing else would fetch the module.
            let may_fetch = self.observed.rolled_back.is_some() && recorded.source.is_fetched();
            let source = if may_fetch { Source::Record(number) } else { Source::LocalRecord(number) };
            let wanted = Wanted::new(&recorded, self.wanted.generation);
            let then = Box::new(Self { tried: Tried::Record, ..self });
            return Step::Restore { source, wanted, number, is_builtin: recorded.is_builtin(), then };
        }

        let Some(message) = self.observed.rolled_back.clone() else {
            return self.request(life.newest(), &life.object, cx);
        };

        // The defaults do not stand in for a recorded revision that is refused.
        let has_failed = life.catch_up.error(number).is_some();
        if life.object.has_builtin && life.active().is_none() && !has_failed && self.tried != Tried::Builtin {
            let spec = PluginSpec::builtin(&life.object.name);
            let wanted = Wanted::new(&spec, self.wanted.generation);
            let then = Box::new(Self { tried: Tried::Builtin, ..self });
            return Step::Restore { source: Source::spec(spec), wanted, number: 0, is_builtin: false, then };
        }
        Step::Abandoned(self.wanted, message)
    }

    fn request(self, newest: Option<&Arc<ActivePlugin>>, object: &Identity, cx: &Context<'_>) -> Step {
        let Self { spec, wanted, observed, is_unchanged, serial, .. } = self;
        if let Some(restored) = newest.filter(|plugin| is_unchanged && plugin.revision > serial) {
            return Step::Keep(wanted, restored.clone());
        }

        let is_fetched = spec.source.is_fetched() && spec.pinned().is_none();
        if is_fetched && object.is_recorded_as(observed.candidate, &spec, cx) {
            let source = Source::Spec { spec: Box::new(spec), record: Some(observed.candidate) };
            return Step::Stage(wanted, source, StagingMode::Rollout);
        }
        Step::Request(wanted, Box::new(spec))
    }
}
