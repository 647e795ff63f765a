//! Lets an object that is older than a policy be updated.
//!
//! A violation is *existing* if the plugin also reports it for the stored object. An update that has only existing
//! violations passes if the Plugin sets `existingViolations: Allow`, or if it only removes finalizers. Verdicts are only
//! compared, so this holds for every plugin.
//!
//! Invariant: a verdict stands unless the plugin itself shows that the update is not its cause.

use super::chain::Link;
use super::decision::Decision;
use super::finalizers::{self, finalizers, without_items};
use super::{audit, violations, wire};
use bytes::Bytes;
use orlop_apimachinery::{Gvk, Object, Status};
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_plugin::PluginError;
use orlop_plugin::admission::{Message, Outcome, Request, Verdict};
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin::manifest::policy::ExistingViolations;
use orlop_queries::Query;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

/// An update that can be spared a verdict, and the object as it is stored.
pub(super) struct Baseline<'a> {
    link: &'a Link,
    request: &'a AdmissionRequest,
    stored: Value,
    is_removal: bool,
    allows_existing: bool,
}

/// The call in which a plugin has returned its verdict about the update.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) phase: Phase,
    pub(super) context: &'a [Vec<u8>],
    /// Its answers are reused.
    pub(super) decision: Option<&'a Decision>,
}

/// The result of comparing a verdict with those about the stored object.
pub(super) enum Review {
    Stands,
    /// The verdict to apply instead.
    Spared(Verdict),
    /// The comparison needs these answers.
    Asks(Vec<Query>),
}

/// Calls the plugin with another request. Returns `None` if it gives no final verdict.
trait Ask: FnMut(&AdmissionRequest) -> Option<Outcome> {}

impl<F: FnMut(&AdmissionRequest) -> Option<Outcome>> Ask for F {}

/// Whether the update is a removal of finalizers that this plugin must not block. Some plugins must decide as those of
/// Kubernetes do.
pub(super) fn spares_removal(link: &Link, request: &AdmissionRequest) -> bool {
    request.operation == Operation::Update && !link.confines() && finalizers::is_removal(request)
}

impl<'a> Baseline<'a> {
    /// Returns `None` if the verdict stands in any case.
    pub(super) fn new(link: &'a Link, request: &'a AdmissionRequest, verdict: &Verdict) -> Option<Self> {
        let has_effect = !verdict.is_allowed() || !verdict.patch().is_empty();
        let old =
            request.old_object.as_ref().filter(|_| has_effect && request.operation == Operation::Update)?;

        let is_removal = spares_removal(link, request);
        let allows_existing = link.settings.existing_violations == ExistingViolations::Allow;
        (is_removal || allows_existing && !verdict.is_allowed()).then(|| Self {
            link,
            request,
            stored: old.to_value(),
            is_removal,
            allows_existing,
        })
    }

    /// `call` runs the plugin.
    pub(super) fn review(
        &self,
        verdict: &Verdict,
        input: Input<'_>,
        mut call: impl FnMut(&Request) -> Result<Verdict, PluginError>,
    ) -> Review {
        let mut missing = None;
        let mut ask = |request: &AdmissionRequest| {
            let context = input.context.iter().cloned().map(Bytes::from).collect();
            let request = wire::request(self.link.manifest()?, request, context);
            let Some(decision) = input.decision else { return call(&request).ok().map(|it| it.outcome) };

            let verdict = call(&decision.round_with(request)).ok()?;
            let Some(queries) = decision.queries_in(&verdict).ok()? else { return Some(verdict.outcome) };
            missing.get_or_insert(queries);
            None
        };

        // An invalid verdict remains a failure of the plugin.
        let (outcome, effect) = match super::verdicts::read(self.request, verdict) {
            Ok((Some(denial), _)) => (self.compare(&denial, input.phase, &mut ask), "denial ignored"),
            Ok((None, Some(patched))) => {
                let is_unrelated = self.is_unrelated_patch(verdict, &patched, &mut ask);
                (is_unrelated.then(|| Outcome::Allow(Vec::new())), "patch ignored")
            }
            _ => (None, ""),
        };

        let Some(outcome) = outcome else {
            // A request to an endpoint can have side effects.
            let is_harmless = |queries: &Vec<Query>| !queries.iter().any(|it| matches!(it, Query::Https(_)));
            return missing
                .filter(|it| self.allows_existing && is_harmless(it))
                .map_or(Review::Stands, Review::Asks);
        };

        let mut messages = verdict.messages.clone();
        if matches!(outcome, Outcome::Allow(_)) {
            let key = if self.is_removal { "finalizer-removal" } else { "existing-violations" };
            messages.push(Message::AuditAnnotation((key.to_owned(), effect.to_owned())));
        }
        Review::Spared(Verdict { outcome, messages })
    }

    /// Returns what remains of a denial without the existing violations, or `None` if it stands.
    fn compare(&self, denial: &Status, phase: Phase, ask: &mut impl Ask) -> Option<Outcome> {
        let unchanged = self.denial(ask(&self.unchanged()))?;
        // A rule about who may update an object, or when, is not violated by the object itself.
        let audited = self.denial(ask(&self.audit(phase)?))?;

        // A denial has no patch, so ignoring one of the mutating phase would skip the plugin's changes.
        let allows_existing = self.allows_existing && phase == Phase::Validate;
        let is_among = |other: &Status| violations::includes(other, denial);
        let is_existing = allows_existing && is_among(&unchanged) && is_among(&audited)
            || self.is_removal && violations::visible(denial) == violations::visible(&unchanged);
        if is_existing {
            return (!self.is_removal || !self.hides_finalizer_rule(ask)).then(|| Outcome::Allow(Vec::new()));
        }

        // The client learns only of the violations that block the update.
        let added = violations::without_existing(self.request, denial, [&unchanged, &audited]);
        serde_json::to_vec(&added.filter(|_| allows_existing)?).ok().map(Outcome::Deny)
    }

    /// Returns the request with which an audit checks the stored object. A plugin that does not check creations has only
    /// rules about updates.
    fn audit(&self, phase: Phase) -> Option<AdmissionRequest> {
        let creation = AdmissionRequest {
            operation: Operation::Create,
            gvk: self.stored_kind()?,
            subresource: String::new(),
            old_object: None,
            user: audit::requester(),
            options: json!({}),
            ..self.unchanged()
        };
        self.link.wants(phase, &creation).then_some(creation)
    }

    /// Orlop's API server shows the parent of a Scale. Another one shows the Scale itself, which cannot be created.
    fn stored_kind(&self) -> Option<Gvk> {
        #[derive(Deserialize)]
        struct TypeMeta {
            kind: String,
        }

        if self.request.subresource != "scale" {
            return Some(self.request.gvk.clone());
        }
        let TypeMeta { kind } = TypeMeta::deserialize(&self.stored).ok()?;
        (kind != "Scale").then(|| Gvk::from_api_version(&self.request.gvr.api_version(), &kind))
    }

    /// A plugin that stops at the first violation may not have reached its rule about finalizers. It gets further with
    /// an object that has no containers, ports or other items.
    fn hides_finalizer_rule(&self, ask: &mut impl Ask) -> bool {
        let stored = without_items(self.request, &self.stored);
        let Ok(old) = Object::from_value(&stored) else { return true };
        let removal = AdmissionRequest {
            object: self.request.object.as_ref().map(|new| without_items(self.request, new)),
            old_object: Some(Arc::new(old)),
            ..self.request.clone()
        };

        let denial @ Some(Outcome::Deny(_)) = ask(&removal) else { return false };
        let unchanged = ask(&AdmissionRequest { object: Some(stored), ..removal });

        let [denial, unchanged] =
            [denial, unchanged].map(|it| self.denial(it).as_ref().map(violations::visible));
        denial.is_none() || denial != unchanged
    }

    /// Such a patch would make the update invalid if the field is immutable.
    fn is_unrelated_patch(&self, verdict: &Verdict, patched: &Value, ask: &mut impl Ask) -> bool {
        let requested = self.request.object.as_ref().map(|new| finalizers(self.request, new));
        requested == Some(finalizers(self.request, patched))
            && matches!(ask(&self.unchanged()), Some(Outcome::Allow(patch)) if patch == verdict.patch())
    }

    fn unchanged(&self) -> AdmissionRequest {
        AdmissionRequest { object: Some(self.stored.clone()), ..self.request.clone() }
    }

    fn denial(&self, outcome: Option<Outcome>) -> Option<Status> {
        wire::denial(self.request, &Verdict { outcome: outcome?, messages: Vec::new() }).ok()?
    }
}
