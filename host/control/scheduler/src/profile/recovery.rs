//! Decides whether a failure is charged to a pending pod, to a placed pod or watched object, or to the plugin.
//!
//! A failure on a pending pod is charged to the plugin only if it fails a *probe* too: a dry run with each of the table's
//! reference pods.

use super::left_out::namespace_of;
use super::loaded::Loaded;
use super::search::{Outcome, Search, Slowness, Symptom};
use super::{ClassDef, Failed};
use crate::framework::{Hooks, PluginError};
use crate::isolation::{Input, Notice, Owner};
use crate::table::NodeTable;
use serde_json::Value;
use std::time::{Duration, Instant};

/// How long a successful probe vouches for the plugin.
const PROBE_VALIDITY: Duration = Duration::from_secs(10);
/// How long the pods of a namespace start no search after one of them has caused a search without a result.
const SEARCH_PAUSE: Duration = Duration::from_secs(60);
/// A failure on a larger class, in bytes of its key, is always charged to that class.
const MAX_SEARCHED_BYTES: usize = 64 << 10;
/// A longer call of a plugin is slow.
const SLOW_CALL: Duration = Duration::from_millis(50);

impl Loaded {
    /// Records a failure of a call about the class with this key. If the plugin passes its probe, and no
    /// input is the cause, only that class is affected.
    pub(super) fn fail_on(&mut self, class: &[u8], error: &PluginError, table: &NodeTable, now: Instant) {
        let is_known = self.is_resting() || self.quarantine.check(class, now).is_err();
        if error.keeps_instance() || is_known {
            return;
        }

        self.needs_reset = true;
        if self.probed.is_none_or(|at| now >= at + PROBE_VALIDITY) {
            if !self.passes_probe(table) {
                self.recover(Symptom::AnyPod, error, table, now);
                return;
            }
            self.probed = Some(now);
        }

        let pod = (class.len() <= MAX_SEARCHED_BYTES).then(|| serde_json::from_slice(class).ok()).flatten();
        if pod.is_some_and(|pod| self.isolate_for(&pod, error, table, now)) {
            self.is_recovered = true;
            return;
        }
        self.quarantine.add(class, error, now);
        tracing::warn!(plugin = %self.descriptor.name, %error, "scheduler plugin failed on one class of pods");
    }

    fn passes_probe(&mut self, table: &NodeTable) -> bool {
        let pods = table.reference_pods();
        pods.is_empty() || pods.iter().any(|pod| self.try_fresh(Some(pod), table).is_ok())
    }

    /// Handles a failure that affects all pods. Returns whether the plugin may be called again; otherwise it backs off.
    pub(super) fn recover(
        &mut self,
        symptom: Symptom,
        error: &PluginError,
        table: &NodeTable,
        now: Instant,
    ) -> bool {
        if error.keeps_instance() || self.is_resting() {
            return false;
        }

        let references = table.reference_pods();
        let pods = references.iter().map(Some).chain(references.is_empty().then_some(None));
        let mut outcomes =
            pods.map(|pod| Search { loaded: self, table, symptom, pod, error, slowness: None, now }.run());
        let outcome = outcomes.find(|outcome| *outcome != Outcome::Unrelated);
        // The old instance also held open classes and past pods, which users control.
        self.is_recovered = outcome == Some(Outcome::Isolated)
            || outcome == Some(Outcome::Transient) && error.is_exhaustion();
        if !self.is_recovered {
            self.fail(error, now);
        }
        self.is_recovered
    }

    /// Isolates the inputs that make the plugin fail on one class, and returns whether there are any.
    pub(super) fn isolate_for(
        &mut self,
        pod: &Value,
        error: &PluginError,
        table: &NodeTable,
        now: Instant,
    ) -> bool {
        let namespace = namespace_of(pod);
        self.search_pauses.retain(|_, until| now < *until);
        if self.search_pauses.contains_key(namespace) {
            return false;
        }

        let outcome = Search {
            loaded: self,
            table,
            symptom: Symptom::OnePod,
            pod: Some(pod),
            error,
            slowness: None,
            now,
        }
        .run();
        if outcome == Outcome::Inconclusive {
            self.search_pauses.insert(namespace.to_owned(), now + SEARCH_PAUSE);
        }
        outcome == Outcome::Isolated
    }

    /// Returns whether the plugin has made a slow call since this was last asked.
    pub(crate) fn take_is_slow(&mut self) -> bool {
        self.enabled.plugin.take_longest_call() > SLOW_CALL
    }

    /// Isolates the inputs of other namespaces that make the plugin slow for a class of this one. Without a class, it
    /// isolates the namespace's own inputs that are slow to deliver. Returns whether there are any.
    pub(crate) fn isolate_slow_inputs(
        &mut self,
        namespace: &str,
        class: Option<&ClassDef>,
        table: &NodeTable,
        now: Instant,
    ) -> bool {
        if self.is_resting() {
            return false;
        }

        let (symptom, pod) = match class {
            Some(class) if class.key.len() > MAX_SEARCHED_BYTES => return false,
            Some(class) => (Symptom::OnePod, Some(&*class.pod)),
            None => {
                let is_foreign = |pod: &&Value| namespace_of(pod) != namespace;
                (Symptom::Sync, table.reference_pods().iter().find(is_foreign))
            }
        };

        let slowness = Some(Slowness { namespace, limit: SLOW_CALL });
        let search =
            Search { loaded: self, table, symptom, pod, error: &PluginError::Deadline, slowness, now };
        search.run() == Outcome::Isolated
    }

    /// Returns the isolations since the last call.
    pub(crate) fn take_notices(&mut self) -> Vec<Notice> {
        self.state.isolation.take_notices()
    }

    /// Returns the inputs of some owners, in no order. The watched objects are those of the last update.
    pub(super) fn inputs(&self, table: &NodeTable, includes: impl Fn(&Owner) -> bool) -> Vec<Input> {
        let mut inputs: Vec<_> =
            self.objects.inputs(table.objects()).filter(|it| includes(&it.owner)).collect();
        if !self.descriptor.placed_pod_fields.is_empty() {
            let pods = table
                .placed()
                .on_nodes(table)
                .filter(|pod| includes(&Owner::Namespace(pod.namespace().into())));
            inputs
                .extend(pods.map(|pod| Input::pod(pod.namespace(), &pod.narrow(self.state.placed_fields()))));
        }
        inputs
    }

    /// Checks that isolation does not falsify the plugin's results for a pod. Returns whether they must be recomputed.
    fn check_isolation(&mut self, pod: &Value, table: &NodeTable, now: Instant) -> Result<bool, Failed> {
        // This ends isolations that are over. A failure is reported by the next call.
        let is_updated = self.sync_objects(table, now).is_ok_and(|is_updated| is_updated);
        let lacks_labels = self.state.isolation.keep_labels_for(pod);
        if matches!(lacks_labels, Ok(true)) {
            self.resend_mirror();
        }

        let deciding =
            Hooks::FILTER.or(Hooks::PRE_ENQUEUE).or(Hooks::RESERVE).or(Hooks::PERMIT).or(Hooks::PRE_BIND);
        let is_binding = self.is_required_for(pod) && self.hooks.intersects(deciding);
        let reason = match (self.objects.isolated_dependency(pod), lacks_labels) {
            (Some(object), _) if is_binding => {
                format!(
                    "{object} is isolated from the plugin; see the PluginInputIsolated events of the namespace"
                )
            }
            (_, Err(error)) if is_binding => error.to_string(),
            (_, lacks_labels) => return Ok(is_updated || matches!(lacks_labels, Ok(true))),
        };
        let plugin = self.descriptor.name.clone();
        Err(Failed { message: format!("running {plugin:?} plugin: {reason}"), plugin })
    }
}

/// Must be called after the plugins were asked about a pod. Returns whether they must be asked again.
///
/// # Errors
/// [`Failed`] if a required plugin lacks an object that the pod may depend on.
pub(super) fn must_repeat(
    plugins: &mut [Loaded],
    pod: &Value,
    table: &NodeTable,
    now: Instant,
) -> Result<bool, Failed> {
    let mut must_repeat = false;
    for loaded in plugins {
        must_repeat |= std::mem::take(&mut loaded.is_recovered);
        if !loaded.state.isolation.is_idle() {
            must_repeat |= loaded.check_isolation(pod, table, now)?;
        }
    }
    Ok(must_repeat)
}
