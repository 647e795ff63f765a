//! The scheduling cycle for one pod: choose a node, account the pod, and start its binding.

use super::hints::WaitReason;
use super::reasons::{reasons_under, reserved};
use super::{Engine, State, draw};
use crate::action::Action;
use crate::class::{Class, Unfit, bit, put_bit};
use crate::framework::EventSet;
use crate::pod::{ScheduledCondition, Uid};
use crate::profile::{ClassDef, Failed, FilterResult, Row};
use crate::table::Slot;
use std::sync::Arc;
use std::time::Instant;

impl Engine {
    /// Makes a planning pass if one is due. Otherwise it schedules the next pod, or if none is ready, takes one step of
    /// rebalancing. Returns `false` if there was nothing to do.
    pub fn cycle(&mut self, now: Instant) -> bool {
        self.expire(now);
        if self.plan(now) {
            return true;
        }
        self.take_hints(now);
        self.queue.defer_throttled(now, |uid| Some(self.pods.get(uid)?.key.0.clone()));
        let Some(uid) = self.queue.pop(now) else { return self.rebalance(now) };
        self.attempted = Some(uid.clone());
        if !self.pods.contains_key(&uid) {
            self.queue.remove(&uid);
            return true;
        }
        if self.pods.get(&uid).is_some_and(|pod| pod.class.is_none()) {
            self.reclassify(&uid, now);
        }
        let Some((at, def)) = self.pods.get(&uid).and_then(|pod| pod.class.clone()) else {
            self.queue.remove(&uid);
            return true;
        };
        match self.gate(&uid, at, &def, now) {
            Ok(None) => self.attempt(&uid, at, &def, now),
            Ok(Some(group)) => self.queue.gate(&uid, group),
            Err(failed) => {
                self.queue.retry_later(&uid, now);
                self.failed(&uid, "SchedulerError", failed.message.into());
            }
        }
        self.settle(now);
        true
    }

    fn attempt(&mut self, uid: &Uid, at: usize, def: &Arc<ClassDef>, now: Instant) {
        let Some(profile) = self.profiles.get_mut(at) else { return };
        let id = profile.open(def);
        let picked = profile.evaluate(id, &self.table, now).and_then(|()| self.pick(uid, at, id, now));
        if let (Ok(slot), Some(profile), Some(pod)) = (&picked, self.profiles.get_mut(at), self.pods.get(uid))
        {
            profile.report_choice(id, (&pod.key.0, &pod.key.1), *slot, &self.table);
        }
        self.pods.get_mut(uid).into_iter().for_each(|pod| pod.tries.chose(now));
        self.note(uid, (at, id), &picked, now);
        let decided = picked.and_then(|picked| match picked {
            Some(slot) => {
                self.assume(uid, (at, def), id, slot, now);
                self.planning.surroundings_changed();
                Ok(())
            }
            None => self.unfit(uid, (at, def), id, now),
        });
        if let Err(failed) = decided {
            self.queue.retry_later(uid, now);
            self.failed(uid, "SchedulerError", failed.message.into());
        }
    }

    /// Returns the best node for a pod of an evaluated class that is not reserved for the batch queue.
    fn pick(&mut self, uid: &Uid, at: usize, id: u32, now: Instant) -> Result<Option<Slot>, Failed> {
        let Some(best) = self.pick_except(uid, at, id, &[], now)? else { return Ok(None) };
        match self.barred(uid, (at, id), (best, false), now)? {
            barred if barred.is_empty() => Ok(Some(best)),
            barred => self.pick_except(uid, at, id, &barred, now),
        }
    }

    /// Returns the best node outside a bit set, taking nominated pods into account.
    fn pick_except(
        &mut self,
        uid: &Uid,
        at: usize,
        id: u32,
        barred: &[u64],
        now: Instant,
    ) -> Result<Option<Slot>, Failed> {
        let Self { profiles, table, nominated, pods, rebalancers, .. } = self;
        let Some(profile) = profiles.get_mut(at) else { return Ok(None) };
        let Some(class) = profile.class(id) else { return Ok(None) };
        let draw = draw(self.seed, uid);
        let is_open = |slot: Slot| !bit(barred, slot as usize);
        let fits = |slot: Slot| bit(class.feasible(), slot as usize) && is_open(slot);
        let choose =
            || if barred.is_empty() { class.choose(draw) } else { choose_among(class, is_open, draw) };
        // The replacement of a rebalanced pod goes to the node for which that pod was evicted.
        let target = rebalancers.iter().find_map(|rebalancer| rebalancer.target_of(uid));
        let target = target.and_then(|node| table.slot(node)).filter(|slot| fits(*slot));
        if nominated.is_empty() {
            return Ok(target.or_else(choose));
        }
        let own = nominated.node_of(uid).and_then(|node| table.slot(node)).filter(|slot| fits(*slot));
        let Some(best) = own.or(target).or_else(choose) else { return Ok(None) };
        let priority = pods.get(uid).map_or(0, |pod| pod.priority);
        let rows = reserved((&*table, nominated, pods), (uid, priority), fits);
        if rows.is_empty() {
            return Ok(Some(best));
        }
        let fit = profile.overlay(id, table, &rows, now)?;
        let held: Vec<Slot> =
            rows.iter().zip(fit).filter(|(_, fits)| !fits).map(|((slot, _), _)| *slot).collect();
        if !held.contains(&best) {
            return Ok(Some(best));
        }
        Ok(profile
            .class(id)
            .and_then(|class| choose_among(class, |slot| is_open(slot) && !held.contains(&slot), draw)))
    }

    fn unfit(
        &mut self,
        uid: &Uid,
        (at, def): (usize, &Arc<ClassDef>),
        id: u32,
        now: Instant,
    ) -> Result<(), Failed> {
        let Some(profile) = self.profiles.get_mut(at) else { return Ok(()) };
        let mut unfit = profile.explain(id, &self.table, now)?;
        if profile.class(id).is_some_and(|class| class.feasible().iter().any(|word| *word != 0)) {
            unfit = self.with_reserved(uid, (at, id), &unfit, now)?.into();
        }
        if let Some(with_barred) = self.with_barred(uid, (at, id), &unfit, now)? {
            unfit = with_barred.into();
        }
        let preemption = self.preempt(uid, (at, def, id), &unfit, now);
        let priority = self.pods.get(uid).map_or(0, |pod| pod.priority);
        let wants = if unfit.rejected.is_some() { WaitReason::PreFilter } else { WaitReason::Node };
        let group = self.hints.group(at, def, unfit.events, wants, priority);
        self.queue.unschedulable(uid, group, now);
        self.failed(uid, "Unschedulable", unfit.message(&preemption).into());
        Ok(())
    }

    /// Also counts the nodes that fail only because of nominated pods. Preemption may succeed there.
    fn with_reserved(
        &mut self,
        uid: &Uid,
        (at, id): (usize, u32),
        unfit: &Unfit,
        now: Instant,
    ) -> Result<Unfit, Failed> {
        let mut unfit = unfit.clone();
        let Self { profiles, table, nominated, pods, .. } = self;
        let Some(profile) = profiles.get_mut(at) else { return Ok(unfit) };
        let priority = pods.get(uid).map_or(0, |pod| pod.priority);
        let feasible = profile.class(id).map_or_else(Vec::new, |class| class.feasible().to_vec());
        let rows =
            reserved((&*table, nominated, pods), (uid, priority), |slot| bit(&feasible, slot as usize));
        let judged = profile.judge(id, table, &rows, now)?;
        let rejected = |(row, judged): (_, FilterResult)| match judged {
            FilterResult::Rejected(by) => Some((row, by)),
            FilterResult::Fits | FilterResult::Out => None,
        };
        let rows: Vec<(Row<'_>, usize)> = rows.into_iter().zip(judged).filter_map(rejected).collect();
        let reasons = reasons_under((profile, table), id, &rows, now)?;
        for (((slot, _), by), reasons) in rows.iter().zip(reasons) {
            if reasons.iter().any(|reason| reason.unresolvable) {
                unfit.unresolvable += 1;
            } else {
                put_bit(&mut unfit.resolvable, *slot as usize, true);
            }
            for reason in reasons {
                match unfit.reasons.iter_mut().find(|(text, _)| *text == reason.text) {
                    Some((_, nodes)) => *nodes += 1,
                    None => unfit.reasons.push((reason.text, 1)),
                }
            }
            unfit.events = unfit.events.or(profile.plugin_events(*by));
        }
        unfit.events = unfit.events.or(EventSet::POD_DELETE).or(EventSet::POD_ADD);
        Ok(unfit)
    }

    pub(super) fn assume(
        &mut self,
        uid: &Uid,
        (at, def): (usize, &Arc<ClassDef>),
        id: u32,
        slot: Slot,
        now: Instant,
    ) {
        let (Some(pod), Some(node)) = (self.pods.get_mut(uid), self.table.name(slot).cloned()) else {
            return;
        };
        pod.state = State::Assumed(slot);
        let priority = pod.priority;
        self.table.add_pod_at(slot, &pod.footprint);
        self.track_on_node(uid, slot, priority);
        self.track_usage(uid, now);
        self.remove_nomination(uid);
        let plugins = self.profiles.get(at).map_or_else(Vec::new, |profile| profile.placing(id));
        if plugins.is_empty() && !self.is_in_gang(uid) {
            self.hints.note(EventSet::POD_ADD);
            self.send_binding(uid, node);
        } else {
            self.place(uid, (at, def.clone()), plugins, (slot, node), now);
        }
    }

    pub(super) fn failed(&mut self, uid: &Uid, reason: &'static str, message: Arc<str>) {
        let Some(pod) = self.pods.get(uid) else { return };
        pod.tries.failed(&pod.scheduler, reason);
        self.decisions.failed(uid, &message);
        self.actions.push(Action::Event {
            pod: pod.reference(uid),
            normal: false,
            reason: "FailedScheduling",
            action: "Scheduling",
            message: message.clone(),
        });
        self.condition(uid, reason, message);
        self.release_claims(uid);
    }

    /// Requests the condition PodScheduled=False unless the API server already has it, along with any nomination that
    /// has not been written yet.
    pub(super) fn condition(&mut self, uid: &Uid, reason: &'static str, message: Arc<str>) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        // As upstream, the transition time changes only with the status, not with the reason or message.
        let since = pod.condition.as_ref().filter(|c| c.status == "False").map(|c| c.since.clone());
        let wanted = ScheduledCondition {
            status: "False".to_owned(),
            reason: reason.to_owned(),
            message: message.to_string(),
            since: since.unwrap_or_default(),
        };
        let nominated =
            self.nominated.node_of(uid).filter(|node| pod.nominated.as_ref() != Some(*node)).cloned();
        if pod.condition.as_ref() == Some(&wanted) && nominated.is_none() {
            return;
        }
        let since = Some(wanted.since.as_str()).filter(|since| !since.is_empty()).map(Into::into);
        pod.condition = Some(wanted);
        if nominated.is_some() {
            pod.nominated.clone_from(&nominated);
            pod.unconfirmed = true;
        }
        let pod = pod.reference(uid);
        self.actions.push(Action::Condition { pod, reason, message, since, nominated });
    }
}

/// Returns the best feasible node that is `allowed`. `draw` breaks ties.
pub(super) fn choose_among(class: &Class, allowed: impl Fn(Slot) -> bool, draw: u64) -> Option<Slot> {
    let slots = (0_u32..).zip(class.feasible()).flat_map(|(block, word)| {
        let word = *word;
        (0..64_u32).filter(move |at| word >> at & 1 == 1).map(move |at| block * 64 + at)
    });
    best_of(class, slots.filter(|slot| allowed(*slot)), draw)
}

/// Returns the best of these nodes. `draw` breaks ties.
pub(super) fn best_of(class: &Class, slots: impl Iterator<Item = Slot>, draw: u64) -> Option<Slot> {
    let mut best: Vec<Slot> = Vec::new();
    for slot in slots {
        match best.first().map(|b| class.total(*b).cmp(&class.total(slot))) {
            Some(std::cmp::Ordering::Greater) => {}
            Some(std::cmp::Ordering::Equal) => best.push(slot),
            _ => best = vec![slot],
        }
    }
    let at = usize::try_from(draw % best.len().max(1) as u64).unwrap_or(0);
    best.get(at).copied()
}
