//! Runs a candidate: a canary decides its share of the keys, and a shadow repeats the active revision's decisions.
//!
//! A shadow never delays a decision. Keys that it has not seen yet are reconciled again at its own pace.

use super::Context;
use super::decision::{self, Decided, Known, Role, Undecided};
use super::difference::Outline;
use super::revision::{Input, Revision};
use crate::desired::Writer;
use crate::framework::ControllerCandidate;
use crate::keys::Key;
use orlop_client::WorkQueue;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of a shadow's decisions in progress.
const MAX_SHADOW_DECISIONS: usize = 32;

pub(super) struct Trial {
    pub(super) candidate: Arc<dyn ControllerCandidate>,
    pub(super) revision: Arc<Revision>,
    /// The keys that the candidate has received.
    seen: Mutex<HashSet<Key>>,
    /// The keys that wait for the shadow's capacity.
    backlog: WorkQueue<Key>,
    capacity: Arc<Semaphore>,
    reservations: Mutex<HashMap<Key, OwnedSemaphorePermit>>,
}

/// Ends the current trial, and starts one for the candidate.
pub(super) fn replace(context: &Arc<Context>, candidate: Option<Arc<dyn ControllerCandidate>>) {
    let Context { controller, tracker, stopped, .. } = &**context;
    let new = candidate.map(|candidate| {
        Arc::new(Trial {
            revision: Revision::start(candidate.plugin(), &controller.caches, tracker, stopped),
            candidate,
            seen: Mutex::default(),
            backlog: WorkQueue::default(),
            capacity: Arc::new(Semaphore::new(MAX_SHADOW_DECISIONS)),
            reservations: Mutex::default(),
        })
    });

    let old = std::mem::replace(&mut *context.trial.lock(), new.clone());
    if let Some(old) = old {
        old.revision.stopped.cancel();
        // The reads of these keys are no longer watched, and their children may need to be restored.
        for key in old.seen.lock().drain().filter(|_| !old.candidate.is_shadow()) {
            controller.queue.add(key);
        }
    }

    let Some(trial) = new else { return };
    for key in tracker.keys() {
        if trial.candidate.is_shadow() {
            trial.backlog.add(key);
        } else if trial.candidate.decides(&key.path()) {
            controller.queue.add(key);
        }
    }
    let stopped = trial.revision.stopped.clone();
    context.tasks.spawn(stopped.run_until_cancelled_owned(trial.work_off_backlog(controller.queue.clone())));
}

impl Trial {
    async fn work_off_backlog(self: Arc<Self>, queue: WorkQueue<Key>) {
        while let Some(key) = self.backlog.get().await {
            self.backlog.done(&key);
            let Ok(permit) = self.capacity.clone().acquire_owned().await else { return };
            if !self.seen.lock().contains(&key) {
                self.reservations.lock().insert(key.clone(), permit);
                queue.add(key);
            }
        }
    }

    /// Returns the candidate's revision if it decides the key.
    pub(super) fn canary_for(&self, key: &Key) -> Option<Arc<Revision>> {
        self.candidate.decides(&key.path()).then(|| {
            self.seen.lock().insert(key.clone());
            self.revision.clone()
        })
    }

    pub(super) fn take_reservation(&self, key: &Key) -> Option<OwnedSemaphorePermit> {
        self.reservations.lock().remove(key)
    }

    pub(super) fn forget(&self, key: &Key) {
        self.seen.lock().remove(key);
    }

    /// Lets a shadow repeat a decision in the background.
    pub(super) fn compare(
        self: &Arc<Self>,
        context: &Arc<Context>,
        input: &Arc<Input>,
        active: &Decided,
        reserved: Option<OwnedSemaphorePermit>,
    ) {
        let is_comparable = match &active.plan {
            Err(Undecided::Stopped | Undecided::Busy(_) | Undecided::Stale) => false,
            // One object that crashes both revisions must not end a rollout, but a repair must be compared.
            Err(Undecided::Plugin(_)) => context.controller.progress.lock().is_degraded(),
            _ => true,
        };
        if !self.candidate.is_shadow() || !is_comparable {
            return;
        }

        let Some(permit) = reserved.or_else(|| self.capacity.clone().try_acquire_owned().ok()) else {
            if self.seen.lock().contains(&input.key) {
                self.candidate.dropped();
            } else {
                self.backlog.add(input.key.clone());
            }
            return;
        };
        self.seen.lock().insert(input.key.clone());

        let expected = Outline::new(context.controller.declaration(), input, active);
        let active_time = active.transcript.call_time;
        let role = Role::Shadow(Known::from(active));
        let trial = self.clone();
        let input = input.clone();
        let shared = context.clone();
        context.tasks.spawn(async move {
            let _permit = permit;
            let mut writer = Writer::new(&shared.controller);
            let decided = decision::decide(&shared, &trial.revision, &input, role, &mut writer).await;
            if matches!(decided.plan, Err(Undecided::Stopped | Undecided::Plugin(_))) {
                return;
            }

            let actual = Outline::new(trial.revision.plugin.declaration(), &input, &decided);
            trial.candidate.timed(false, active_time);
            trial.candidate.timed(true, decided.transcript.call_time);
            trial.candidate.compared(&input.key.path(), expected.difference(&actual, &input.seed));
        });
    }
}
