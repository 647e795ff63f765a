//! The scheduling thread: applies the inbox to the engine, runs rounds, and passes on their actions.

use super::fairness::{Changed, Fairness};
use super::inbox::{Batch, Inbox, Report};
use crate::action::Action;
use crate::engine::Engine;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, watch};

/// The number of bindings in flight at which the engine pauses.
const MAX_IN_FLIGHT: usize = 1024;
/// The number of pods to schedule between two reads of the inbox.
const CYCLES_PER_ROUND: usize = 64;
/// A round also ends after this time. Otherwise, a pod on which a plugin is slow could be retried while new pods wait.
const MAX_ROUND: Duration = Duration::from_millis(100);
/// The shortest pause between two passes. It is at least as long as the last pass.
const PASS_PAUSE: Duration = Duration::from_millis(10);

/// Runs rounds until the scheduler stops.
pub(super) fn drive(
    engine: &mut Engine,
    inbox: &Inbox,
    actions: &mpsc::Sender<Vec<Action>>,
    reads_usage: &watch::Sender<bool>,
) {
    let mut fairness = Fairness::default();
    let mut until = Some(Instant::now());
    loop {
        let batch = inbox.take(until);
        if batch.stop {
            return;
        }

        let is_held = batch.is_held();
        apply_batch(engine, &mut fairness, batch);
        fairness.begin_round(engine, Instant::now());
        if *reads_usage.borrow() != engine.reads_usage() {
            reads_usage.send_replace(engine.reads_usage());
        }

        let mut idle = false;
        let end = Instant::now() + MAX_ROUND;
        for _ in 0..CYCLES_PER_ROUND {
            let now = Instant::now();
            let passes = engine.batch().passes();
            if now >= end {
                break;
            }
            if is_held || engine.in_flight() >= MAX_IN_FLIGHT || !engine.cycle(now) {
                idle = true;
                break;
            }
            fairness.charge_cycle(engine, now.elapsed());
            if engine.batch().passes() != passes {
                engine.batch_mut().delay_pass(Instant::now() + now.elapsed().max(PASS_PAUSE));
            }
            // New pods must not wait for a rebalancing pass.
            if engine.is_rebalancing() && !engine.queue().has_active() {
                break;
            }
        }

        crate::metrics::pending(engine.queue().depths());
        let decided = engine.take_actions();
        if !decided.is_empty() && actions.blocking_send(decided).is_err() {
            return;
        }

        // A completed binding or the end of a hold wakes a paused engine. Otherwise, sleep only if the queue is empty now.
        let paused = is_held || engine.in_flight() >= MAX_IN_FLIGHT;
        until = match (idle, paused) {
            _ if fairness.has_backlog() => Some(Instant::now()),
            (false, _) if !inbox.has_pending() => Some(Instant::now()),
            (false, _) => None,
            (true, true) => None,
            (true, false) => engine.next_wakeup(),
        };
    }
}

fn apply_batch(engine: &mut Engine, fairness: &mut Fairness, mut batch: Batch) {
    let now = Instant::now();
    fairness.advance(now);
    engine.set_clock(now, jiff::Timestamp::now().as_millisecond());

    for (role, planner) in std::mem::take(&mut batch.planners) {
        engine.batch_mut().set_planner(role, planner);
    }

    for (kind, changes) in batch.batch_objects() {
        for ((namespace, name), object) in changes {
            engine.batch_mut().object(kind, &namespace, &name, object.as_deref(), now);
        }
    }

    if let Some((plans, backoff)) = batch.profiles.take()
        && let Err(error) = engine.follow_plans(plans, backoff, now)
    {
        tracing::error!(%error, "scheduler profiles rejected; keeping the previous ones; restart the server");
    }

    for (kind, changes) in batch.surroundings() {
        for ((namespace, name), object) in changes {
            fairness.submit(engine, &namespace, (Changed::Surrounding(kind), name), object, now);
        }
    }

    let has_watch_news = !batch.begun.is_empty() || !batch.permitted.is_empty();
    for watch in std::mem::take(&mut batch.begun) {
        fairness.forget_watch(&watch);
        engine.plugins().watch_begun(&watch);
    }

    fairness.submit_watched(engine, batch.watched(), now);
    for (watch, is_permitted) in batch.permitted.drain() {
        engine.plugins().watch_permitted(&watch, is_permitted);
    }
    if has_watch_news {
        engine.objects_changed(now);
    }

    for ((_, name), object) in batch.nodes() {
        engine.node(&name, object.as_deref());
    }

    for ((namespace, name), object) in batch.pods() {
        fairness.submit(engine, &namespace, (Changed::Pod, name), object, now);
    }

    if let Some(measurements) = batch.usage.take() {
        for slot in 0..engine.table().slots() {
            if let Some(node) = engine.table().name(slot).cloned()
                && !measurements.late.contains(&*node)
            {
                engine.node_usage(&node, measurements.nodes.get(&*node).copied(), measurements.at);
            }
        }
    }

    for report in std::mem::take(&mut batch.reports) {
        match report {
            Report::Bound(uid, node, result) => engine.bound(&uid, &node, result, now),
            Report::Written(uid, ticket, result) => engine.written(&uid, ticket, result, now),
            Report::ConditionFailed(uid) => engine.condition_failed(&uid, now),
            Report::NotEvicted(victim, by) => engine.eviction_failed(&victim, &by, now),
            Report::NotRebalanced(uid) => engine.rebalance_failed(&uid, now),
            Report::Published(failed) => engine.batch_mut().published(failed),
            Report::BatchLoaded(ended) => engine.batch_loaded(&ended, now),
        }
    }

    for (question, answer) in batch.questions.into_iter().filter(|(_, answer)| !answer.is_closed()) {
        _ = answer.send(engine.answer(&question, now));
    }
}
