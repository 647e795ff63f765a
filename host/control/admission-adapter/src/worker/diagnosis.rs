//! Finds out whether a request or the plugin has caused a failure.

use super::{CallError, Case, Worker};
use crate::chain::Link;
use crate::context::{Place, Prefetched};
use crate::failure::{self, Cause};
use crate::shares::is_shared;
use crate::{namespaces, probe, trial, wire};
use orlop_client::admission::{AdmissionRequest, Operation, Verdict};
use orlop_plugin::PluginError;
use orlop_plugin::admission::Request;
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin_set::health::ORDINARY_BYTES;
use std::time::Instant;

impl Worker {
    pub(super) fn record_failure(
        &mut self,
        link: &Link,
        phase: Phase,
        request: &AdmissionRequest,
        size: usize,
        error: CallError,
    ) -> (Cause, PluginError) {
        if let CallError::Failed(error) | CallError::AfterQueries { error, .. } = &error {
            failure::log(link, request, error);
        }

        match error {
            CallError::Suspended => (Cause::Plugin, suspended(link)),
            CallError::Failed(error) if self.tracer.is_some() => (Cause::Request, error),
            CallError::Failed(error) => (self.diagnose(link, phase, request, size, &error), error),
            CallError::AfterQueries { error, may_be_outage } => {
                link.active.health.count_oversized(&error, Some(&trial::key(request)));
                (if may_be_outage { Cause::Plugin } else { Cause::Request }, error)
            }
        }
    }

    /// Records a failure on one request of `size` bytes, and determines whether the request or the plugin caused it.
    pub(super) fn diagnose(
        &mut self,
        link: &Link,
        phase: Phase,
        request: &AdmissionRequest,
        size: usize,
        error: &PluginError,
    ) -> Cause {
        let (health, key) = (&link.active.health, trial::key(request));
        if self.fails_on_shared_list(link, phase, request) {
            health.count_oversized(error, None);
            health.set_degraded(true);
            return Cause::Request;
        }
        if size > ORDINARY_BYTES {
            health.count_oversized(error, Some(&key));
            return Cause::Request;
        }
        health.count(error, Some(&key));

        let known_good = link.known_good.get(phase);
        let probed = match known_good {
            Some(known) if self.handles(link, phase, known, None) => Ok(()),
            _ => self.probe_stored_objects(link, phase, request),
        };
        let Err(failed) = probed else {
            if health.is_open() {
                health.succeeded();
            }
            return Cause::Request;
        };

        // The client chooses the resource and operation of the stored probes, so they must not undo a policy that is
        // known to work. None of them resembles the options of a connection.
        let may_be_broken =
            known_good.is_some() || !health.is_proven(phase) && request.operation != Operation::Connect;
        if may_be_broken && failed.iter().chain([request]).any(probe::is_conclusive) {
            health.blame(Instant::now());
        } else if known_good.is_none() {
            health.set_fails_probes(true);
        }
        Cause::Plugin
    }

    /// Whether the plugin handles a request while its lists of all namespaces are empty, but not with their contents.
    fn fails_on_shared_list(&mut self, link: &Link, phase: Phase, failed: &AdmissionRequest) -> bool {
        let Some(manifest) = link.manifest().filter(|manifest| manifest.context.iter().any(is_shared)) else {
            return false;
        };
        let mut case = Case::new(failed.clone(), Prefetched::new(), Verdict::allow());
        let Ok(context) = self.context(0, link, manifest, &mut case) else { return false };

        let mut full = wire::request(manifest, failed, context);
        if let Some(known) = link.known_good.get(phase) {
            full = probe::with_shared_lists(manifest, known.clone(), full);
        }
        let empty = probe::without_shared_lists(manifest, full.clone());
        !self.handles(link, phase, &full, None) && self.handles(link, phase, &empty, None)
    }

    /// Succeeds if the plugin handles a stored object. Otherwise it returns the probes that have failed.
    fn probe_stored_objects(
        &mut self,
        link: &Link,
        phase: Phase,
        like: &AdmissionRequest,
    ) -> Result<(), Vec<AdmissionRequest>> {
        let mut failed = Vec::new();
        for (stored, request) in self.stored_probes(link, phase, like) {
            if self.handles(link, phase, &request, Some(&stored)) {
                link.record_success(phase, &[request]);
                return Ok(());
            }
            failed.push(stored);
        }
        Err(failed)
    }

    /// Times calls with stored objects, for the latency budget.
    pub(super) fn time_baseline(&mut self, link: &Link, phase: Phase, like: &AdmissionRequest) {
        let probes = self.stored_probes(link, phase, like);
        for (_, request) in &probes {
            self.handles(link, phase, request, None);
        }

        if probes.iter().any(|(stored, _)| probe::is_conclusive(stored)) {
            link.active.health.set_has_baseline();
        }
    }

    /// Returns requests for stored objects that the plugin selects.
    fn stored_probes(
        &self,
        link: &Link,
        phase: Phase,
        like: &AdmissionRequest,
    ) -> Vec<(AdmissionRequest, Request)> {
        // The other subresources have their own kinds.
        let manifest = link.manifest().filter(|_| ["", "status"].contains(&like.subresource.as_str()));
        let Some(manifest) = manifest else { return Vec::new() };
        let objects = self.context.list(&like.gvr).unwrap_or_default();

        let prepare = |stored: AdmissionRequest| {
            let mut case = Case::new(stored, Prefetched::new(), Verdict::allow());
            let selected = namespaces::is_selected(
                &self.context,
                link,
                Place::Active(0),
                &case.request,
                &mut case.prefetched,
            );
            let context = self.context(0, link, manifest, &mut case).ok()?;
            let request = wire::request(manifest, &case.request, context);

            let is_called = selected.ok()? && !link.lacks_context(&request);
            is_called.then(|| (case.request, probe::without_shared_lists(manifest, request)))
        };
        let wanted =
            probe::stored(link, like, objects).into_iter().filter(|stored| link.wants(phase, stored));
        wanted.filter_map(prepare).take(probe::MAX_STORED).collect()
    }
}

fn suspended(link: &Link) -> PluginError {
    let name = &link.active.object;
    let message =
        format!("the plugin is suspended after repeated failures; see `orlop plugin status {name}`");
    PluginError::Denied { message }
}
