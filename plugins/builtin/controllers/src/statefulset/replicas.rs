//! Keeps one pod for each ordinal, in order or in parallel, and deletes any others.

use crate::statefulset::claims::{self, claim_name};
use crate::statefulset::identity::{self, REVISION};
use crate::statefulset::model::{Claim, Pod, StatefulSet};
use crate::statefulset::revisions::Revisions;
use crate::statefulset::steps::{BURST, Steps};
use orlop_sdk::controller::{OwnerReference, Write};
use std::collections::BTreeMap;

/// The poll interval while a stale PVC must be deleted before it can be recreated, in milliseconds.
const STALE_CLAIM_POLL: i64 = 2000;
/// Milliseconds between checks that the PVCs of a Pending pod exist. No watch can find the StatefulSet of a PVC, which
/// may have neither an owner nor labels.
const PENDING_CLAIM_POLL: i64 = 10_000;

/// One ordinal of the set.
pub(crate) struct Replica<'s> {
    ordinal: i64,
    pub(crate) pod: Option<&'s Pod>,
}

/// The state from which a plan is computed.
pub(crate) struct State<'s> {
    pub(crate) set: &'s StatefulSet,
    pub(crate) revisions: &'s Revisions,
    owner: &'s OwnerReference,
    pub(crate) pods: Vec<&'s Pod>,
    /// Sorted by ordinal. If thousands of pods are missing, only the first are included.
    pub(crate) replicas: Vec<Replica<'s>>,
    /// The surplus pods, highest ordinal first.
    pub(crate) condemned: Vec<&'s Pod>,
    claims: BTreeMap<&'s str, &'s Claim>,
    pub(crate) now: i64,
}

impl<'s> State<'s> {
    pub(crate) fn new(
        set: &'s StatefulSet,
        owner: &'s OwnerReference,
        revisions: &'s Revisions,
        pods: &'s [Pod],
        claims: &'s [Claim],
        now: i64,
    ) -> Self {
        let ordinal = |pod: &Pod| identity::ordinal(&set.metadata.name, &pod.metadata.name);
        let by_ordinal: BTreeMap<i64, &Pod> = pods.iter().filter_map(|p| Some((ordinal(p)?, p))).collect();
        let wanted = set.spec.ordinals();
        let places = wanted.clone().take(pods.len() + BURST + 1);
        let replicas = places.map(|o| Replica { ordinal: o, pod: by_ordinal.get(&o).copied() }).collect();
        let condemned =
            by_ordinal.iter().rev().filter(|(o, _)| !wanted.contains(o)).map(|(_, p)| *p).collect();
        let pods = by_ordinal.into_values().collect();
        let claims = claims.iter().map(|c| (c.metadata.name.as_str(), c)).collect();
        Self { set, revisions, owner, pods, replicas, condemned, claims, now }
    }

    pub(crate) fn is_ready(&self, pod: &Pod) -> bool {
        pod.status.phase == "Running" && pod.is_ready()
    }

    pub(crate) fn is_available(&self, pod: &Pod) -> bool {
        self.is_ready(pod) && pod.is_available(self.set.spec.min_ready_seconds, self.now)
    }

    /// Whether a pod is available and not terminating.
    pub(crate) fn is_healthy(&self, pod: &Pod) -> bool {
        self.is_available(pod) && !pod.metadata.is_being_deleted()
    }

    pub(crate) fn steps(&self) -> Steps {
        let mut steps = Steps::default();
        let ordered = self.set.spec.is_ordered();
        for replica in &self.replicas {
            let goes_on = match replica.pod {
                Some(pod) => self.reconcile_pod(pod, replica.ordinal, &mut steps),
                None => {
                    self.create(replica.ordinal, &mut steps);
                    false
                }
            };
            if ordered && !goes_on || steps.is_full() {
                return steps;
            }
        }
        for pod in &self.condemned {
            steps.update_claim_owners(self.update_claim_owners(pod));
        }
        // The lowest unavailable pod may be deleted even though others are waiting for it.
        let stuck = self.condemned.iter().rev().find(|p| !self.is_healthy(p)).map(|p| &p.metadata.uid);
        for pod in &self.condemned {
            let blocks = pod.metadata.is_being_deleted()
                || !self.is_available(pod) && Some(&pod.metadata.uid) != stuck;
            if ordered && blocks {
                return steps;
            }
            if !pod.metadata.is_being_deleted() {
                steps.delete(self.set, pod);
                if ordered {
                    return steps;
                }
            }
        }
        self.roll(&mut steps);
        steps
    }

    /// Reconciles an existing pod, and returns whether the following pods may be processed.
    fn reconcile_pod(&self, pod: &Pod, ordinal: i64, steps: &mut Steps) -> bool {
        if pod.is_over() {
            if !pod.metadata.is_being_deleted() {
                steps.delete(self.set, pod);
            }
            return false;
        }
        if pod.status.phase == "Pending" {
            steps.claim(self.missing_claims(ordinal));
            if self.claims_of(ordinal).next().is_some() {
                steps.wait.get_or_insert(PENDING_CLAIM_POLL);
            }
        }
        if self.set.spec.is_ordered() && !self.is_healthy(pod) {
            return false;
        }
        if let Some(patch) = identity::repair(self.set, pod, ordinal) {
            if patch.get("spec").is_some() && pod.status.phase != "Pending" {
                steps.claim(self.missing_claims(ordinal));
            }
            steps.repair(self.set, pod, patch);
        }
        steps.update_claim_owners(self.update_claim_owners(pod));
        true
    }

    fn claims_of(&self, ordinal: i64) -> impl Iterator<Item = &'s Claim> {
        let templates = self.set.spec.volume_claim_templates.iter().flatten();
        templates.filter_map(move |t| self.claims.get(claim_name(self.set, t, ordinal).as_str()).copied())
    }

    fn missing_claims(&self, ordinal: i64) -> Vec<Write> {
        let templates = self.set.spec.volume_claim_templates.iter().flatten();
        let missing =
            templates.filter(|t| !self.claims.contains_key(claim_name(self.set, t, ordinal).as_str()));
        missing.map(|t| claims::create(self.set, self.owner, t, ordinal)).collect()
    }

    fn update_claim_owners(&self, pod: &Pod) -> impl Iterator<Item = Write> {
        let ordinal = identity::ordinal(&self.set.metadata.name, &pod.metadata.name).unwrap_or(-1);
        self.claims_of(ordinal)
            .filter_map(|claim| claims::update_claim_owners(self.set, self.owner, claim, pod))
    }

    fn create(&self, ordinal: i64, steps: &mut Steps) {
        let name = format!("{}-{ordinal}", self.set.metadata.name);
        if self.claims_of(ordinal).any(|c| claims::is_stale(self.set, c, &name)) {
            steps.wait = Some(STALE_CLAIM_POLL);
            return;
        }
        if let Some(going) = self.claims_of(ordinal).find(|c| c.metadata.is_being_deleted()) {
            steps.refuse(self.set, ordinal, &format!("pvc {} is being deleted", going.metadata.name));
            steps.wait = Some(STALE_CLAIM_POLL);
            return;
        }
        let (template, revision) = self.revisions.of_new_pod(self.set, ordinal);
        let pod = identity::pod(self.set, self.owner, template, revision, ordinal);
        steps.create(self.set, pod, self.missing_claims(ordinal));
    }

    pub(crate) fn is_at(&self, pod: &Pod, revision: &str) -> bool {
        pod.metadata.labels.get(REVISION).is_some_and(|r| r == revision)
    }
}
