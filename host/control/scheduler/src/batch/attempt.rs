//! A job's attempt to run: why the last one ended, and when the next may begin.

use super::admission::waiting;
use super::bound::LOST_MESSAGE;
use super::effects::{Effects, Timer};
use super::queues::{Block, Queues};
use super::{SECOND, retry_delay};
use crate::action::Key;
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::{JobPhase, JobStatus, reason};
use std::sync::Arc;

/// The longest pause after a failed start.
const MAX_BACKOFF: Time = 60 * SECOND;
/// The number of start timeouts after which a job is held.
const MAX_START_TIMEOUTS: u32 = 3;
/// The longest pause after a start timeout.
const MAX_PAUSE: Time = 300 * SECOND;

/// See the module.
#[derive(Default)]
pub(super) struct Attempt {
    /// Until when the job pauses after a failed start, and why.
    backoff: Option<(Time, Arc<str>)>,
    failed_starts: u32,
    /// The reason and message with which a group was last stopped.
    stop: Option<(&'static str, Arc<str>)>,
    /// How often in a row its containers did not start in time.
    start_timeouts: u32,
    /// Until when it pauses after that.
    paused_until: Option<Time>,
}

/// What can happen to an attempt without delaying the next.
pub(super) enum AttemptEvent {
    /// A group got its nodes.
    Started,
    /// A running group was told to stop, with a reason and a message.
    Stopped(&'static str, Arc<str>),
    /// A pod was given up, because its end is overdue.
    PodLost,
    /// The last pod of a group has ended by itself.
    Completed,
    /// The job's hold was removed.
    Released,
}

impl Attempt {
    /// Continues from the status that an earlier leader wrote.
    pub(super) fn restore(
        &mut self,
        key: &Key,
        status: &JobStatus,
        queues: &Queues,
        effects: &mut Effects,
        now: Time,
    ) {
        self.start_timeouts = status.start_timeouts.unwrap_or(0);
        if status.reason != reason::START_TIMEOUT {
            return;
        }

        self.stop = Some((reason::START_TIMEOUT, status.message.as_str().into()));
        if status.phase != JobPhase::Held {
            self.pause(key, queues.start_timeout(&status.queue), effects, now);
        }
    }

    pub(super) const fn stop(&self) -> Option<&(&'static str, Arc<str>)> {
        self.stop.as_ref()
    }

    pub(super) const fn start_timeouts(&self) -> u32 {
        self.start_timeouts
    }

    pub(super) fn advance(&mut self, event: AttemptEvent) {
        match event {
            AttemptEvent::Started => self.stop = None,
            // A start timeout has recorded its own reason.
            AttemptEvent::Stopped(..) if self.paused_until.is_some() => {}
            AttemptEvent::Stopped(reason, message) => self.stop = Some((reason, message)),
            AttemptEvent::PodLost => _ = self.stop.get_or_insert((reason::NODE_LOST, LOST_MESSAGE.into())),
            AttemptEvent::Completed => {
                self.failed_starts = 0;
                self.start_timeouts = 0;
            }
            AttemptEvent::Released => self.paused_until = None,
        }
    }

    /// Backs off after a pod could not be bound. Returns `false` if it does so already.
    pub(super) fn start_failed(
        &mut self,
        key: &Key,
        message: Arc<str>,
        effects: &mut Effects,
        now: Time,
    ) -> bool {
        if self.backoff.is_some() {
            return false;
        }

        let until = now + retry_delay(self.failed_starts, MAX_BACKOFF);
        self.failed_starts += 1;
        self.backoff = Some((until, message));
        effects.timers.insert((until, Timer::Job(key.clone())));
        true
    }

    /// Pauses after containers did not start within `timeout`. Returns `false` if it does so already, because the tasks
    /// of an array that time out together are one attempt.
    pub(super) fn start_timed_out(
        &mut self,
        key: &Key,
        message: Arc<str>,
        timeout: Time,
        effects: &mut Effects,
        now: Time,
    ) -> bool {
        if self.paused_until.is_some() {
            return false;
        }

        self.start_timeouts += 1;
        if self.start_timeouts.is_multiple_of(MAX_START_TIMEOUTS) {
            effects.outbox.publish_hold(key);
        }

        self.stop = Some((reason::START_TIMEOUT, message));
        self.pause(key, timeout, effects, now);
        true
    }

    fn pause(&mut self, key: &Key, timeout: Time, effects: &mut Effects, now: Time) {
        let until = now + timeout.min(MAX_PAUSE);
        self.paused_until = Some(until);
        effects.timers.insert((until, Timer::Job(key.clone())));
        effects.outbox.publish_job(key, true);
    }

    /// Ends a backoff or a pause that is over, and returns whether there was one.
    pub(super) fn expire(&mut self, now: Time) -> bool {
        let ends_backoff = self.backoff.take_if(|(until, _)| *until <= now).is_some();
        let ends_pause = self.paused_until.take_if(|until| *until <= now).is_some();
        ends_backoff || ends_pause
    }

    /// Returns the block of a job that backs off after a failed start.
    pub(super) fn backoff(&self) -> Option<Block> {
        let (_, cause) = self.backoff.as_ref()?;
        Some(waiting(
            reason::START_FAILED,
            format!("The job could not start, and will be tried again: {cause}"),
        ))
    }

    /// Returns the block of a job that is held, or pauses after a start timeout.
    pub(super) fn hold(&self, is_held: bool) -> Option<Block> {
        let cause = self.stop.as_ref().filter(|(reason, _)| *reason == reason::START_TIMEOUT);
        let cause = cause.map_or("Its containers did not start in time.", |(_, message)| message);
        if !is_held {
            return self.paused_until.map(|_| waiting(reason::START_TIMEOUT, cause));
        }

        let attempts = self.start_timeouts;
        if attempts > 0 && attempts.is_multiple_of(MAX_START_TIMEOUTS) {
            return Some(Block {
                phase: JobPhase::Held,
                reason: reason::START_TIMEOUT,
                message: cause.to_owned(),
            });
        }

        let message = "The job is held. `orlop queue release` lets it start.".to_owned();
        Some(Block { phase: JobPhase::Held, reason: reason::HELD, message })
    }
}
