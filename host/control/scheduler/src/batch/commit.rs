//! Carries out a plan: binds each gang all or nothing, and evicts groups as a whole.
//!
//! The pods of a gang go through Reserve, Permit and PreBind as usual, and then wait for each other. If one fails, all give
//! their nodes back. Bindings are separate requests, so one can still fail; that pod is then replaced like a lost one.

use super::search::evaluate_pod;
use super::{Aborted, Batch, Stop};
use crate::class::bit;
use crate::placement::{Assignment, Binder, Placer};
use crate::pod::Uid;
use crate::table::Slot;
use orlop_apimachinery::protocol::planner::{GroupId, Step};
use orlop_devices::Selector;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

/// What the batch queue needs next. It must be complete before the following command is requested.
pub(crate) enum Command {
    Assume(Assignment),
    Requeue(Aborted),
    Stop(Stop),
}

/// A plan that is being carried out.
pub(crate) struct Commit {
    tasks: VecDeque<Task>,
    starting: Option<Starting>,
    /// Whether the planner must plan again, because the pass was cut short or a start failed.
    needs_pass: bool,
}

enum Task {
    Start(Starting),
    Evict { group: GroupId, message: Arc<str> },
    Preempt { group: GroupId, victims: Vec<GroupId> },
}

struct Starting {
    group: GroupId,
    /// The pods that have yet to get their nodes.
    pods: VecDeque<(Uid, Slot)>,
    /// The pod of the previous command.
    last: Option<Uid>,
    preferred_devices: Option<Arc<Selector>>,
}

impl Batch {
    /// Lets the planner make a pass. Returns its plan, for [`Self::next_command`] and then [`Self::finish_pass`].
    pub(crate) fn pass(&mut self, placer: &mut Placer, now: Instant) -> Option<Commit> {
        let time = self.time(now);
        let what_if = self.planning.pass(&mut self.jobs, placer, time, now)?;
        self.jobs.groups.set_holds(what_if.holds, &mut self.jobs.effects.outbox);

        let needs_pass = what_if.is_cut_short && !what_if.steps.is_empty();
        let tasks = what_if.steps.into_iter().filter_map(|(step, placed)| match step {
            Step::Start { group, .. } => {
                let preferred_devices = what_if.preferred_devices.get(&group).cloned();
                Some(Task::Start(Starting { group, pods: placed.into(), last: None, preferred_devices }))
            }
            Step::Evict { group, message } => Some(Task::Evict { group, message: message.into() }),
            Step::Preempt { group, victims } => Some(Task::Preempt { group, victims }),
            Step::Reserve { .. } | Step::Check { .. } => None,
        });
        Some(Commit { tasks: tasks.collect(), starting: None, needs_pass })
    }

    /// Returns the next command of a plan, which depends on the results of the earlier ones.
    pub(crate) fn next_command(
        &mut self,
        placer: &mut Placer,
        binder: &Binder,
        commit: &mut Commit,
        now: Instant,
    ) -> Option<Command> {
        loop {
            if let Some(command) = self.continue_start(placer, binder, commit, now) {
                return Some(command);
            }
            commit.starting = None;

            match commit.tasks.pop_front()? {
                Task::Start(starting) => {
                    let time = self.time(now);
                    let Some(group) = self.jobs.start(starting.group, time) else {
                        commit.needs_pass = true;
                        continue;
                    };

                    for (uid, _) in &starting.pods {
                        if let Some(member) = self.jobs.members.get_mut(uid) {
                            member.set_placed(true, &mut self.jobs.ledger, &mut self.jobs.effects, time);
                        }
                    }
                    commit.starting = Some(Starting { group, ..starting });
                }
                Task::Evict { group, message } => {
                    return Some(Command::Stop(Stop::eviction(&self.jobs, group, message)));
                }
                Task::Preempt { group, victims } => {
                    let queue = self.jobs.groups.get(group).map_or("", |group| &group.submission.queue);
                    let message: Arc<str> =
                        format!("The job was evicted to make room for a job in the queue {queue:?}.").into();
                    for group in victims.into_iter().rev() {
                        commit.tasks.push_front(Task::Evict { group, message: message.clone() });
                    }
                }
            }
        }
    }

    /// Returns the command for the next pod of the starting group, or `None` once the start has ended.
    fn continue_start(
        &mut self,
        placer: &mut Placer,
        binder: &Binder,
        commit: &mut Commit,
        now: Instant,
    ) -> Option<Command> {
        let starting = commit.starting.as_mut()?;
        loop {
            if let Some(last) = &starting.last
                && self.jobs.members.get(last).is_none_or(|member| !member.is_placed)
            {
                commit.needs_pass = true;
                return None;
            }

            let (uid, slot) = starting.pods.pop_front()?;
            starting.last = Some(uid.clone());

            // A plugin's reservation for an earlier pod can change what fits.
            let message = match evaluate_pod(placer, &uid, now) {
                Ok(class) if bit(placer.evaluator(&class, now).feasible(), slot as usize) => {
                    placer.record_choice(&uid, &class, &Ok(Some(slot)), now);
                    let preferred_devices = starting.preferred_devices.clone();
                    return Some(Command::Assume(Assignment { uid, class, slot, preferred_devices }));
                }
                Ok(_) => "a pod no longer fitted its node".into(),
                Err(failed) => failed.message.into(),
            };

            if let Some(aborted) = self.abort_start(placer, binder, starting.group, message, now) {
                return Some(Command::Requeue(aborted));
            }
        }
    }

    /// Ends a pass. The planner knows what its plan has changed, but not which of its pods could not be placed.
    pub(crate) fn finish_pass(&mut self, placer: &Placer, commit: Commit) {
        self.planning.mark = placer.events().mark();
        self.jobs.effects.is_changed = commit.needs_pass;
    }

    /// Whether a pod that is about to be placed must wait for others before it is bound.
    pub(crate) fn is_in_gang(&self, uid: &Uid) -> bool {
        let group = self.jobs.members.get(uid).and_then(|member| self.jobs.groups.get(member.group?));
        group.is_some_and(|group| group.unready() > 0)
    }

    /// Records that a pod is ready to be bound. Returns the pods that can be bound now.
    pub(crate) fn gather(&mut self, uid: &Uid) -> Vec<Uid> {
        let group = self.jobs.members.get(uid).and_then(|member| self.jobs.groups.get_mut(member.group?));
        match group {
            Some(group) if group.unready() > 0 => group.gather(),
            _ => vec![uid.clone()],
        }
    }
}
