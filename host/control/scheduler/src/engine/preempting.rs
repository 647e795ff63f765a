//! PostFilter: chooses the victims whose eviction makes a pod fit.
//!
//! The host finds the nodes where the pod would fit without all lower-priority pods. It then adds those pods back one
//! by one, in the plugin's order and on all candidates at once, and lets the plugin choose among the results. Source:
//! `k8s.io/kubernetes/pkg/scheduler/framework/preemption`.

mod candidates;

use super::reasons::reasons_under;
use super::{Engine, Pod, State, draw};
use crate::action::Action;
use crate::class::{Unfit, bit};
use crate::disruption::Allowance;
use crate::framework::{EventSet, Hooks};
use crate::pod::Uid;
use crate::preemption::Preemption;
use crate::profile::{ClassDef, Failed};
use crate::table::{PodChange, Slot};
use candidates::{Candidate, PotentialVictim, Preemptor, RejectedRow, started};
use serde_json::Value;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

const NO_VICTIMS: &str = "No preemption victims found for incoming pod";
const NOT_HELPFUL: &str = "Preemption is not helpful for scheduling";
/// The minimum number of nodes that are evaluated together.
const BATCH: usize = 64;

impl Engine {
    /// Tries preemption for a pod that fits on no node. If it fails, the pod's nomination is withdrawn.
    pub(super) fn preempt(
        &mut self,
        uid: &Uid,
        class: (usize, &Arc<ClassDef>, u32),
        unfit: &Unfit,
        now: Instant,
    ) -> Preemption {
        let preemption = self.try_to_preempt(uid, class, unfit, now);
        if matches!(preemption, Preemption::NotFound(_)) && self.nominated.node_of(uid).is_some() {
            self.withdraw(uid);
        }
        preemption
    }

    fn try_to_preempt(
        &mut self,
        uid: &Uid,
        (at, def, class): (usize, &Arc<ClassDef>, u32),
        unfit: &Unfit,
        now: Instant,
    ) -> Preemption {
        let plugin = self.profiles.get(at).and_then(|p| p.with_hook(Hooks::POST_FILTER).next());
        let Some(plugin) = plugin else { return Preemption::Unavailable };
        let Some(priority) = self.pods.get(uid).map(|pod| pod.priority) else {
            return Preemption::Unavailable;
        };
        let possible: u32 = unfit.resolvable.iter().map(|word| word.count_ones()).sum();
        let terminating = self.victims_are_leaving(uid, priority, unfit);
        let Some(profile) = self.profiles.get_mut(at) else { return Preemption::Unavailable };
        let fields = profile.fields_of(plugin, def);
        let eligible = profile
            .call(plugin, def, &self.table, false, now, |p| p.eligible(&fields, possible, terminating));
        let wanted = match eligible {
            Ok(Ok(wanted)) => wanted as usize,
            Ok(Err(cause)) => return Preemption::Ineligible(cause),
            Err(error) => return Preemption::Ineligible(format!("{}.", error.message())),
        };
        let mut reasons = BTreeMap::new();
        let helpless = unfit.nodes.saturating_sub(possible);
        if helpless > 0 {
            reasons.insert(NOT_HELPFUL.to_owned(), helpless);
        }
        if possible == 0 || self.priorities.keys().next().is_none_or(|lowest| *lowest >= priority) {
            if possible > 0 {
                reasons.insert(NO_VICTIMS.to_owned(), possible);
            }
            return Preemption::NotFound(reasons.into_iter().collect());
        }
        // Nothing has changed since preemption last failed for an equivalent pod.
        let state = (self.hints.mark(), self.budget_changes);
        let key = (Arc::as_ptr(def).addr(), priority);
        if let Some((then, _, known)) = self.failed_preemptions.get(&key)
            && *then == state
        {
            return known.clone();
        }
        let found = self.search(uid, (at, plugin, class, def), priority, wanted, unfit, &mut reasons, now);
        match found {
            Ok(Some((slot, victims))) => {
                self.evict(uid, priority, slot, &victims, now);
                Preemption::Found
            }
            Ok(None) => {
                let preemption = Preemption::NotFound(reasons.into_iter().collect());
                if self.failed_preemptions.len() >= BATCH {
                    self.failed_preemptions.clear();
                }
                self.failed_preemptions.insert(key, (state, def.clone(), preemption.clone()));
                preemption
            }
            Err(failed) => Preemption::Ineligible(format!("{}.", failed.message)),
        }
    }

    /// Whether victims are already terminating on the pod's nominated node.
    fn victims_are_leaving(&self, uid: &Uid, priority: i32, unfit: &Unfit) -> bool {
        let slot = self.nominated.node_of(uid).and_then(|node| self.table.slot(node));
        let Some(slot) = slot.filter(|slot| bit(&unfit.resolvable, *slot as usize)) else { return false };
        let pods = self.on_node.get(slot as usize).into_iter().flatten();
        pods.filter_map(|pod| self.pods.get(pod)).any(|pod| {
            pod.priority < priority && (pod.evicting || (pod.object.is_being_deleted() && is_preempted(pod)))
        })
    }

    /// Returns the best node and the UIDs of its victims.
    #[expect(clippy::too_many_arguments, reason = "the search needs all of these inputs")]
    fn search(
        &mut self,
        uid: &Uid,
        (at, plugin, class, def): (usize, usize, u32, &ClassDef),
        priority: i32,
        wanted: usize,
        unfit: &Unfit,
        reasons: &mut BTreeMap<String, u32>,
        now: Instant,
    ) -> Result<Option<(Slot, Vec<Uid>)>, Failed> {
        let Self { profiles, table, pods, on_node, nominated, budgets, .. } = self;
        let Some(profile) = profiles.get_mut(at) else { return Ok(None) };
        let fields = profile.fields_of(plugin, def);
        let mut preemptor = Preemptor { profile, table: &*table, plugin, class, def, fields, now };
        let mut slots: Vec<Slot> =
            (0..table.slots()).filter(|s| bit(&unfit.resolvable, *s as usize)).collect();
        let offset = draw(self.seed, uid) % slots.len().max(1) as u64;
        slots.rotate_left(usize::try_from(offset).unwrap_or(0));
        let mut found: Vec<Candidate<'_>> = Vec::new();
        let mut unhelped: Vec<RejectedRow<'_>> = Vec::new();
        for batch in slots.chunks(wanted.max(BATCH)) {
            let mut candidates = Vec::new();
            for slot in batch {
                let on_it = on_node.get(*slot as usize).into_iter().flatten();
                let on_it = on_it.filter_map(|uid| pods.get(uid).map(|pod| (uid, pod)));
                let mut lower: Vec<PotentialVictim<'_>> = on_it
                    .filter(|(_, pod)| pod.priority < priority)
                    .map(|(uid, pod)| PotentialVictim { uid, pod, started: started(pod), violating: false })
                    .collect();
                if lower.is_empty() {
                    *reasons.entry(NO_VICTIMS.to_owned()).or_insert(0) += 1;
                    continue;
                }
                lower.sort_by(|a, b| {
                    let key = |l: &PotentialVictim<'_>| (Reverse(l.pod.priority), l.started);
                    key(a).cmp(&key(b)).then_with(|| a.uid.cmp(b.uid))
                });
                let mut allowance = Allowance::default();
                for pod in &mut lower {
                    pod.violating = budgets.violated(&pod.pod.object, &mut allowance);
                }
                let name = table.name(*slot).map_or("", |name| name);
                let others = nominated.at_least(name, priority, uid).filter_map(|other| pods.get(other));
                let nominated = others.map(|other| PodChange::Add(&other.footprint)).collect();
                let victims = (0..lower.len()).collect();
                candidates.push(Candidate { slot: *slot, nominated, pods: lower, victims });
            }
            unhelped.extend(preemptor.fitting(&mut candidates)?);
            unhelped.extend(preemptor.order(&mut candidates)?);
            preemptor.spare(&mut candidates)?;
            found.append(&mut candidates);
            let respectful =
                |c: &Candidate<'_>| c.victims.iter().all(|at| c.pods.get(*at).is_some_and(|p| !p.violating));
            if found.len() >= wanted && found.iter().any(respectful) {
                break;
            }
        }
        if found.is_empty() {
            let Some(profile) = profiles.get_mut(at) else { return Ok(None) };
            for reason in reasons_under((profile, table), class, &unhelped, now)?.into_iter().flatten() {
                *reasons.entry(reason.text).or_insert(0) += 1;
            }
            return Ok(None);
        }
        let best = preemptor.choose(&found)?;
        Ok(found.get(best).map(|c| {
            let victims = c.pods.iter().enumerate().filter(|(at, _)| c.victims.contains(at));
            (c.slot, victims.map(|(_, lower)| lower.uid.clone()).collect())
        }))
    }

    /// Evicts the victims and nominates their node for the preemptor.
    fn evict(&mut self, uid: &Uid, priority: i32, slot: Slot, victims: &[Uid], now: Instant) {
        let Some(node) = self.table.name(slot).cloned() else { return };
        let Some(by) = self.pods.get(uid).map(|pod| pod.reference(uid)) else { return };
        for other in self.nominated.below(&node, priority) {
            self.withdraw(&other);
        }
        self.nominated.put(uid, &node, priority);
        crate::metrics::preempts(victims.len());
        let reported: Arc<str> = format!("Preempted by pod {uid} on node {node}").into();
        for victim in victims {
            if self.preempt_member(victim, &reported, now) {
                continue;
            }
            let Some(pod) = self.pods.get_mut(victim) else { continue };
            if pod.object.is_being_deleted() || pod.evicting {
                continue;
            }
            pod.evicting = true;
            let since = disrupted_since(pod);
            let mut reference = pod.reference(victim);
            reference.scheduler = by.scheduler.clone();
            let waits = matches!(pod.state, State::Assumed(_)) && self.preempt_waiting(victim);
            if waits {
                self.actions.push(Action::Event {
                    pod: reference,
                    normal: true,
                    reason: "Preempted",
                    action: "Preempting",
                    message: reported.clone(),
                });
            } else {
                let by = uid.clone();
                self.actions.push(Action::Evict { pod: reference, by, since, message: reported.clone() });
            }
        }
    }

    /// Releases the capacity that was held for this pod.
    pub(super) fn remove_nomination(&mut self, uid: &Uid) {
        if self.nominated.node_of(uid).is_some() {
            self.nominated.remove(uid);
            self.hints.note(EventSet::POD_DELETE);
        }
    }

    /// Removes the pod's nomination and clears it on the API server.
    fn withdraw(&mut self, uid: &Uid) {
        self.remove_nomination(uid);
        if let Some(pod) = self.pods.get_mut(uid) {
            pod.nominated = None;
            self.actions.push(Action::Withdraw { pod: pod.reference(uid) });
        }
    }

    /// Handles a failed eviction. The preemptor must try again.
    pub fn eviction_failed(&mut self, victim: &Uid, by: &Uid, now: Instant) {
        if let Some(pod) = self.pods.get_mut(victim) {
            pod.evicting = false;
        }
        if self.nominated.node_of(by).is_some() {
            self.withdraw(by);
            self.queue.wake_one_later(by, now);
        }
    }
}

/// Whether the pod is terminating because the scheduler preempted it.
fn is_preempted(pod: &Pod) -> bool {
    let value = pod.object.to_value();
    let conditions = value.pointer("/status/conditions").and_then(Value::as_array);
    conditions.into_iter().flatten().any(|c| {
        c["type"] == "DisruptionTarget"
            && (c["reason"] == "PreemptionByScheduler" || c["reason"] == orlop_batch::REQUEUED_REASON)
    })
}

/// Returns when the pod got the condition DisruptionTarget.
fn disrupted_since(pod: &Pod) -> Option<Arc<str>> {
    let value = pod.object.to_value();
    let conditions = value.pointer("/status/conditions").and_then(Value::as_array);
    let text = |condition: &Value, key: &str| -> Option<Arc<str>> {
        condition.get(key).and_then(Value::as_str).map(Into::into)
    };
    let is_it = |c: &&Value| {
        text(c, "type").as_deref() == Some("DisruptionTarget") && text(c, "status").as_deref() == Some("True")
    };
    conditions.into_iter().flatten().find(is_it).and_then(|condition| text(condition, "lastTransitionTime"))
}

/// Failed preemptions by class and priority, with the cluster state at the time and the result.
pub(super) type FailedPreemptions = HashMap<(usize, i32), ((u64, u64), Arc<ClassDef>, Preemption)>;
