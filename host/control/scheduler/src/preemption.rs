//! PostFilter: chooses the victims whose eviction makes a pod fit.
//!
//! The host finds the nodes where the pod would fit without all lower-priority pods. It then adds those pods back one
//! by one, in the plugin's order and on all candidates at once, and lets the plugin choose among the results. Source:
//! `k8s.io/kubernetes/pkg/scheduler/framework/preemption`.

mod candidates;

use crate::action::{Action, PodRef};
use crate::class::{NO_VICTIMS, NOT_HELPFUL, Preemption, Unfit, bit};
use crate::disruption::Allowance;
use crate::error::Failed;
use crate::placement::{Binder, OpenClass, Placer, Pod, PodClass, Revision, State};
use crate::pod::Uid;
use crate::pod::life::PodLife;
use crate::table::{PodChange, Slot};
use candidates::{Candidate, PostFilter, PotentialVictim, RejectedRow, started};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

/// The minimum number of nodes that are evaluated together.
const BATCH: usize = 64;

/// A search that found no victims.
struct FailedSearch {
    revision: Revision,
    /// Kept alive so that its key stays unique.
    _class: PodClass,
    outcome: Preemption,
}

/// A pod that must make room for another.
pub(crate) struct Victim {
    pub(crate) uid: Uid,
    /// The reason, for the user.
    pub(crate) message: Arc<str>,
    by: PodRef,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Preemptor {
    /// By the key of the class, and the priority.
    failed: HashMap<(usize, i32), FailedSearch>,
}

impl Preemptor {
    pub(crate) fn profiles_changed(&mut self) {
        self.failed.clear();
    }

    /// Nominates a node for a pod that fits on none, and returns the pods that must leave it.
    ///
    /// # Errors
    /// Why preemption does not help. If no node was found, the pod's nomination is withdrawn.
    pub(crate) fn preempt(
        &mut self,
        placer: &mut Placer,
        uid: &Uid,
        open: &OpenClass,
        unfit: &Unfit,
        now: Instant,
    ) -> Result<Vec<Victim>, Preemption> {
        let result = self.try_to_preempt(placer, uid, open, unfit, now);
        if matches!(result, Err(Preemption::NotFound(_))) && placer.pods().nominated().node_of(uid).is_some()
        {
            placer.status().withdraw(uid);
        }
        result
    }

    fn try_to_preempt(
        &mut self,
        placer: &mut Placer,
        uid: &Uid,
        open: &OpenClass,
        unfit: &Unfit,
        now: Instant,
    ) -> Result<Vec<Victim>, Preemption> {
        let plugin = placer.plugins().post_filter(open.class()).ok_or(Preemption::Unavailable)?;
        let priority = placer.pods().get(uid).ok_or(Preemption::Unavailable)?.priority;
        let possible: u32 = unfit.resolvable.iter().map(|word| word.count_ones()).sum();
        let terminating = victims_are_leaving(placer, uid, priority, unfit);
        let revision = placer.revision();
        let schedulers = placer.preemptible_schedulers();

        let mut evaluator = placer.evaluator(open, now);
        let fields = evaluator.fields(plugin);
        let wanted = match evaluator.call(plugin, |p| p.eligible(&fields, possible, terminating)) {
            Ok(eligible) => eligible.map_err(Preemption::Ineligible)? as usize,
            Err(error) => return Err(Preemption::Ineligible(format!("{}.", error.message()))),
        };

        let mut reasons = BTreeMap::new();
        let helpless = unfit.nodes.saturating_sub(possible);
        if helpless > 0 {
            reasons.insert(NOT_HELPFUL.to_owned(), helpless);
        }

        if possible == 0 || !evaluator.pods().has_lower_than(priority) {
            if possible > 0 {
                reasons.insert(NO_VICTIMS.to_owned(), possible);
            }
            return Err(Preemption::NotFound(reasons.into_iter().collect()));
        }

        // Nothing has changed since preemption last failed for an equivalent pod.
        let key = (open.class().key(), priority);
        if let Some(known) = self.failed.get(&key).filter(|known| known.revision == revision) {
            return Err(known.outcome.clone());
        }

        let post_filter = PostFilter { evaluator, plugin, fields };
        match search(post_filter, uid, priority, wanted, unfit, schedulers.as_deref(), &mut reasons) {
            Ok(Some((slot, victims))) => Ok(nominate(placer, uid, priority, slot, victims)),
            Ok(None) => {
                let outcome = Preemption::NotFound(reasons.into_iter().collect());
                if self.failed.len() >= BATCH {
                    self.failed.clear();
                }
                self.failed.insert(
                    key,
                    FailedSearch { revision, _class: open.class().clone(), outcome: outcome.clone() },
                );
                Err(outcome)
            }
            Err(failed) => Err(Preemption::Ineligible(format!("{}.", failed.message))),
        }
    }
}

impl Victim {
    /// Requests the eviction. A pod that is not being bound yet only loses its node.
    pub(crate) fn evict(self, placer: &mut Placer, binder: &mut Binder) {
        let Self { uid, message, by } = self;
        let Some(pod) = placer.pods().get(&uid) else { return };
        if pod.object.is_being_deleted() || pod.evicting {
            return;
        }

        let reference = PodRef { scheduler: by.scheduler, ..pod.reference(&uid) };
        let action = if matches!(pod.state, State::Assumed(_)) && binder.preempt_waiting(placer, &uid) {
            Action::Event { pod: reference, normal: true, reason: "Preempted", action: "Preempting", message }
        } else {
            Action::Evict { pod: reference, by: by.uid, since: disrupted_since(pod), message }
        };

        placer.status().set_evicting(&uid, true);
        placer.request(action);
    }
}

/// Handles a failed eviction. Returns whether the pod `by` has lost its nomination, and must try again.
pub(crate) fn eviction_failed(placer: &mut Placer, victim: &Uid, by: &Uid) -> bool {
    placer.status().set_evicting(victim, false);

    let is_nominated = placer.pods().nominated().node_of(by).is_some();
    if is_nominated {
        placer.status().withdraw(by);
    }
    is_nominated
}

/// Whether victims are already terminating on the pod's nominated node.
fn victims_are_leaving(placer: &Placer, uid: &Uid, priority: i32, unfit: &Unfit) -> bool {
    let slot = placer.pods().nominated().node_of(uid).and_then(|node| placer.table().slot(node));
    let Some(slot) = slot.filter(|slot| bit(&unfit.resolvable, *slot as usize)) else { return false };
    let pods = placer.pods().on_node(slot).iter();
    pods.filter_map(|pod| placer.pods().get(pod)).any(|pod| {
        pod.priority < priority && (pod.evicting || (pod.object.is_being_deleted() && is_preempted(pod)))
    })
}

/// Returns the best node and the UIDs of its victims.
fn search(
    mut post_filter: PostFilter<'_>,
    uid: &Uid,
    priority: i32,
    wanted: usize,
    unfit: &Unfit,
    schedulers: Option<&[String]>,
    reasons: &mut BTreeMap<String, u32>,
) -> Result<Option<(Slot, Vec<Uid>)>, Failed> {
    let pods = post_filter.evaluator.pods();
    let budgets = post_filter.evaluator.budgets();

    let mut slots: Vec<Slot> =
        (0..post_filter.evaluator.table().slots()).filter(|s| bit(&unfit.resolvable, *s as usize)).collect();
    let offset = post_filter.evaluator.draw(uid) % slots.len().max(1) as u64;
    slots.rotate_left(usize::try_from(offset).unwrap_or(0));

    let mut found: Vec<Candidate<'_>> = Vec::new();
    let mut unhelped: Vec<RejectedRow<'_>> = Vec::new();
    for batch in slots.chunks(wanted.max(BATCH)) {
        let mut candidates = Vec::new();
        for slot in batch {
            let on_it = pods.on_node(*slot).iter();
            let on_it = on_it.filter_map(|uid| pods.get(uid).map(|pod| (uid, pod)));
            let mut lower: Vec<PotentialVictim<'_>> = on_it
                .filter(|(_, pod)| pod.priority < priority)
                .filter(|(_, pod)| {
                    schedulers.is_none_or(|names| names.iter().any(|name| *name == *pod.scheduler))
                })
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
            let name = post_filter.evaluator.table().name(*slot).map_or("", |name| name);
            let others = pods.nominated().at_least(name, priority, uid).filter_map(|other| pods.get(other));
            let nominated = others.map(|other| PodChange::Add(&other.footprint)).collect();
            let victims = (0..lower.len()).collect();
            candidates.push(Candidate { slot: *slot, nominated, pods: lower, victims });
        }

        unhelped.extend(post_filter.fitting(&mut candidates)?);
        unhelped.extend(post_filter.order(&mut candidates)?);
        post_filter.spare(&mut candidates)?;
        found.append(&mut candidates);
        let respectful =
            |c: &Candidate<'_>| c.victims.iter().all(|at| c.pods.get(*at).is_some_and(|p| !p.violating));
        if found.len() >= wanted && found.iter().any(respectful) {
            break;
        }
    }

    if found.is_empty() {
        for reason in post_filter.evaluator.reasons_under(&unhelped)?.into_iter().flatten() {
            *reasons.entry(reason.text).or_insert(0) += 1;
        }
        return Ok(None);
    }

    let best = post_filter.choose(&found)?;
    Ok(found.get(best).map(|c| {
        let victims = c.pods.iter().enumerate().filter(|(at, _)| c.victims.contains(at));
        (c.slot, victims.map(|(_, lower)| lower.uid.clone()).collect())
    }))
}

/// Nominates the victims' node for a pod, in place of pods with a lower priority.
fn nominate(placer: &mut Placer, uid: &Uid, priority: i32, slot: Slot, victims: Vec<Uid>) -> Vec<Victim> {
    let Some(node) = placer.table().name(slot).cloned() else { return Vec::new() };
    let Some(by) = placer.pods().get(uid).map(|pod| pod.reference(uid)) else { return Vec::new() };

    for other in placer.pods().nominated().below(&node, priority) {
        placer.status().withdraw(&other);
    }
    placer.status().nominate(uid, &node, priority);
    crate::metrics::preempts(victims.len());

    let message: Arc<str> = format!("Preempted by pod {uid} on node {node}").into();
    victims.into_iter().map(|uid| Victim { uid, message: message.clone(), by: by.clone() }).collect()
}

/// Whether the pod is terminating because the scheduler preempted it.
fn is_preempted(pod: &Pod) -> bool {
    let Some(life) = PodLife::of(&pod.object) else { return false };
    life.status.conditions.0.iter().any(|it| {
        it.r#type == "DisruptionTarget"
            && (it.reason == "PreemptionByScheduler" || it.reason == orlop_batch::REQUEUED_REASON)
    })
}

/// Returns when the pod got the condition DisruptionTarget.
fn disrupted_since(pod: &Pod) -> Option<Arc<str>> {
    let life = PodLife::of(&pod.object)?;
    let since = &life.status.conditions.get_true("DisruptionTarget")?.last_transition_time;
    (!since.is_empty()).then(|| since.0.as_str().into())
}
