//! One request on its way through the chain.

use crate::baseline::spares_removal;
use crate::chain::{Chain, Link};
use crate::context::Prefetched;
use crate::decision::Transcript;
use crate::immutable;
use crate::memo::{self, Known};
use crate::reuse::{Input, Stored};
use crate::violations::{Finding, Ruling};
use crate::waiting::Pending;
use crate::wire::{self, Projection};
use bytes::Bytes;
use orlop_apimachinery::Status;
use orlop_client::admission::{AdmissionRequest, Verdict};
use orlop_plugin::admission::{Request, RequestReads};
use orlop_plugin::manifest::admission::{AdmissionManifest, Phase};
use orlop_plugin::manifest::policy::Mode;
use orlop_plugin_set::ActivePlugin;
use std::sync::Arc;

/// Why a request passes through the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It is stored unless it is denied.
    Decision,
    /// A policy has denied it. The remaining policies only add their violations.
    Explanation,
    /// It is the pod that a workload would create. No denial stops it.
    Template,
}

/// One request in the chain, with its prefetched context.
pub(crate) struct Case {
    pub(crate) request: AdmissionRequest,
    pub(super) prefetched: Prefetched,
    pub(crate) verdict: Verdict,
    pub(super) findings: Vec<Finding>,
    pub(crate) purpose: Purpose,
    /// See [`Chain::is_external`].
    pub(crate) is_external: bool,
    /// The position of the next plugin to call.
    pub(super) next: usize,
    /// The key under which the current plugin's verdict can be cached once it is applied.
    pub(super) key: Option<memo::Key>,
    /// The position of the plugin at which [`Self::recall`] has stopped, and the projection that it made for the key.
    missed: Option<(usize, Projection)>,
    pub(super) stored: Stored,
    /// Set while the current plugin has only these parts of the objects.
    pub(super) sent: Option<Arc<RequestReads>>,
    /// The policy that has returned the denial in `verdict`.
    denier: Option<Arc<ActivePlugin>>,
    /// The decision in progress of the plugin at `next`.
    pub(crate) pending: Option<Box<Pending>>,
    /// That of the latest decision, until it is passed to the plugin's shadow.
    pub(super) transcript: Option<Transcript>,
}

impl Case {
    pub(crate) fn new(request: AdmissionRequest, prefetched: Prefetched, verdict: Verdict) -> Self {
        Self {
            request,
            prefetched,
            verdict,
            findings: Vec::new(),
            purpose: Purpose::Decision,
            is_external: false,
            next: 0,
            key: None,
            missed: None,
            stored: Stored::default(),
            sent: None,
            denier: None,
            pending: None,
            transcript: None,
        }
    }

    pub(crate) fn into_ruling(self) -> (AdmissionRequest, Ruling) {
        (self.request, Ruling { verdict: self.verdict, findings: self.findings })
    }

    /// Whether it must leave the worker before it can continue.
    pub(crate) fn is_waiting(&self) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.is_waiting())
    }

    /// The memory that the request and its context take, roughly.
    pub(crate) fn weight(&self) -> usize {
        let context = self.prefetched.values().filter_map(|(_, fetched)| fetched.as_ref().ok());
        self.request.object.as_ref().map_or(0, wire::weigh)
            + self.request.old_object.as_ref().map_or(0, |old| old.size())
            + context.map(Bytes::len).sum::<usize>()
            + self.pending.as_ref().map_or(0, |pending| pending.decision.transcript.size())
    }

    /// Whether a plugin or its candidate must see it. Candidates see only the requests that are being decided.
    pub(super) fn concerns(&self, phase: Phase, link: &Link) -> bool {
        match self.purpose {
            Purpose::Decision => link.concerns(phase, &self.request),
            Purpose::Explanation => link.is_policy() && link.wants(phase, &self.request),
            Purpose::Template => link.wants(phase, &self.request),
        }
    }

    /// Advances through the chain as long as verdicts are cached. Returns `true` at the end of the chain. Never blocks.
    pub(crate) fn recall(&mut self, phase: Phase, chain: &Chain) -> bool {
        for (at, link) in chain.links().iter().enumerate() {
            self.next = at;
            if !self.concerns(phase, link) || memo::is_idle(link, at, &self.request, &self.prefetched) {
                continue;
            }

            let context = memo::prefetched_context(link, at, &self.request, &self.prefetched);
            if !context.is_some_and(|context| self.recall_one(at, link, phase, &context)) {
                return false;
            }
        }
        self.next = usize::MAX;
        true
    }

    /// Applies a cached verdict that allows the request. Returns `false` if the worker must go on.
    pub(super) fn recall_one(&mut self, at: usize, link: &Link, phase: Phase, context: &[Bytes]) -> bool {
        self.key = None;
        if link.reuses() {
            let input = Input { phase, request: &self.request, stored: &self.stored, context, answers: &[] };
            return link.reuse.find(&link.memo, &input).is_some_and(|known| self.apply_known(link, &known));
        }
        let Some(manifest) = link.manifest().filter(|manifest| manifest.memoize) else { return false };

        let projection = self.projection(at, manifest);
        let key = memo::key(phase, &self.request, &projection, context);
        let is_applied = link.memo.get(&key).is_some_and(|known| self.apply_known(link, &known));
        if !is_applied {
            self.key = Some(key);
            self.missed = Some((at, projection));
        }
        is_applied
    }

    fn apply_known(&mut self, link: &Link, known: &Known) -> bool {
        if !known.verdict.is_allowed() {
            return false;
        }

        if let Some(patch) = &known.patch {
            // A part of the patch may have to be left out.
            let is_old_pod = !link.active.builtin && immutable::is_pod_update(&self.request);
            if is_old_pod || spares_removal(link, &self.request) {
                return false;
            }
            let Some(object) = &mut self.request.object else { return false };
            if json_patch::patch(object, patch).is_err() {
                return false;
            }
            self.verdict.changed = true;
            self.verdict.needs_reinvocation |= !link.is_reinvoked();
        }
        wire::add_warnings(&link.active, &known.verdict.messages, &mut self.verdict);
        true
    }

    /// What the plugin at `at` sees. No plugin runs between a miss and the call for it, so that projection is current.
    fn projection(&mut self, at: usize, manifest: &AdmissionManifest) -> Projection {
        match self.missed.take() {
            Some((missed, projection)) if missed == at => projection,
            _ => Projection::of(manifest, &self.request),
        }
    }

    /// Returns the request for a call, with only the parts of the objects that the plugin is expected to read.
    pub(super) fn prepare(
        &mut self,
        at: usize,
        link: &Link,
        manifest: &AdmissionManifest,
        context: Vec<Bytes>,
    ) -> Request {
        self.sent = link.reuses().then(|| link.reuse.expected(manifest)).flatten();
        let mut projection = match &self.sent {
            Some(reads) => self.stored.project(&self.request, reads),
            None => self.projection(at, manifest),
        };

        if !manifest.old_object {
            projection.old_object.clear();
        }
        wire::projected_request(projection, &self.request, context)
    }

    /// Gives a [prepared](Self::prepare) request the whole objects.
    pub(super) fn widen(&mut self, link: &Link, request: &mut Request) {
        if let Some(manifest) = self.sent.take().and(link.manifest()) {
            Projection { object: request.object, old_object: request.old_object } =
                Projection::of(manifest, &self.request);
        }
    }

    /// Records the denial of a plugin. It stays in `verdict` until [`Self::settle`], for the comparison with a shadow.
    pub(super) fn deny(&mut self, link: &Link, status: Status) {
        if link.settings.mode == Mode::Warn {
            self.findings.push(Finding { plugin: link.active.clone(), status, is_enforced: false });
        } else {
            self.verdict.denied = Some(Box::new(status));
            self.denier = link.is_policy().then(|| link.active.clone());
        }
    }

    /// Lets it continue after a denial by this plugin, unless that ends the chain.
    pub(super) fn settle(&mut self, link: &Link) {
        if self.denier.is_none() && self.purpose == Purpose::Decision {
            return;
        }
        let Some(status) = self.verdict.denied.take() else { return };

        // A policy that fails for a template will fail for its pods too.
        let failing = (self.purpose == Purpose::Template && link.is_policy()).then(|| link.active.clone());
        if let Some(plugin) = self.denier.take().or(failing) {
            self.findings.push(Finding { plugin, status: *status, is_enforced: true });
        }
        if self.purpose == Purpose::Decision {
            self.purpose = Purpose::Explanation;
            self.request.dry_run = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{anybody, create};
    use serde_json::json;

    #[test]
    fn the_projection_of_a_miss_is_used_once_and_only_for_its_plugin() {
        let manifest = serde_json::from_value(json!({"phases": ["mutate"], "rules": []})).unwrap();
        let mut case = Case::new(create("shop", anybody()), Prefetched::new(), Verdict::allow());
        let current = Projection::of(&manifest, &case.request).object;
        let missed = || Some((1, Projection { object: b"kept".to_vec(), old_object: Vec::new() }));

        case.missed = missed();
        assert_eq!(case.projection(1, &manifest).object, b"kept");
        assert_eq!(case.projection(1, &manifest).object, current);

        case.missed = missed();
        assert_eq!(case.projection(2, &manifest).object, current);
    }
}
