//! One priority level: its seats and queues.
//!
//! Invariant: a request releases its seat or its queue slot on every exit path.

use http::HeaderValue;
use orlop_registry::at;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The assumed cost of a request until its duration is known, in seat-microseconds.
const ESTIMATED_COST: u64 = 3_000;
/// The maximum hand size for shuffle sharding.
const MAX_HAND_SIZE: usize = 15;

/// A priority level.
#[derive(Default)]
pub(crate) struct Level(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    uid: Option<HeaderValue>,
    is_exempt: bool,
    /// The nominal seats, followed by how many the level may lend and borrow.
    pub(super) nominal: usize,
    pub(super) lendable: usize,
    pub(super) borrowable: usize,
    /// The current number of seats.
    pub(super) limit: usize,
    pub(super) taken: usize,
    /// The seats that queued requests need.
    pub(super) waiting: usize,
    /// The peak of occupied plus queued seats since the last adjustment.
    pub(super) demand: usize,
    queues: Vec<Queue>,
    hand: usize,
    length: usize,
    /// Virtual time: the accumulated cost of the flow that was dispatched last.
    now: u64,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiter>,
    /// The virtual start time of the queue's next request.
    next: u64,
}

struct Waiter {
    width: usize,
    turn: Arc<Grant>,
}

/// Sent to a queued request when it gets its seats.
#[derive(Default)]
struct Grant {
    wake: Notify,
    has_seat: AtomicBool,
}

/// Occupied seats of a level. They are released on drop.
pub(crate) struct Seat {
    level: Arc<Level>,
    width: usize,
    /// The queue that is charged for the seats.
    queue: Option<usize>,
    since: Instant,
}

/// Why a request does not get a seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The level has no queues.
    ConcurrencyLimit,
    /// The flow's queue is full.
    QueueFull,
    /// The request has waited too long.
    TimeOut,
}

/// `nominalConcurrencyShares`
pub(super) fn shares(object: &Value) -> i64 {
    let part = ["limited", "exempt"].iter().find_map(|part| at(object, &["spec", part]));
    part.and_then(|part| part.get("nominalConcurrencyShares")).and_then(Value::as_i64).unwrap_or(0)
}

impl Level {
    /// Applies a PriorityLevelConfiguration. `sum` is the total of the shares of all levels.
    pub(super) fn configure(&self, object: &Value, seats: usize, sum: i64) {
        let number = |path: &[&str]| {
            at(object, path).and_then(Value::as_i64).and_then(|number| usize::try_from(number).ok())
        };
        let exempt = at(object, &["spec", "type"]).is_some_and(|kind| kind == "Exempt");
        let part = if exempt { "exempt" } else { "limited" };
        let mut state = self.0.lock();
        let uid = at(object, &["metadata", "uid"]).and_then(Value::as_str);
        state.uid = uid.and_then(|uid| HeaderValue::from_str(uid).ok());
        state.is_exempt = exempt;
        let (shares, sum) = (usize::try_from(shares(object)).unwrap_or(0), usize::try_from(sum).unwrap_or(1));
        let nominal = (seats * shares).div_ceil(sum.max(1));
        let percent = |key: &str| number(&["spec", part, key]);
        state.lendable = nominal * percent("lendablePercent").unwrap_or(0) / 100;
        state.borrowable = percent("borrowingLimitPercent").map_or(seats, |percent| nominal * percent / 100);
        if state.nominal != nominal {
            state.nominal = nominal;
            state.limit = nominal;
        }
        let queuing = |key: &str| number(&["spec", part, "limitResponse", "queuing", key]).unwrap_or(0);
        let queues = queuing("queues");
        // Surplus queues are removed only once they are empty.
        while state.queues.len() > queues && state.queues.last().is_some_and(|queue| queue.waiting.is_empty())
        {
            state.queues.pop();
        }
        if state.queues.len() < queues {
            state.queues.resize_with(queues, Queue::default);
        }
        (state.hand, state.length) =
            (queuing("handSize").clamp(1, MAX_HAND_SIZE), queuing("queueLengthLimit"));
        state.seat();
    }

    pub(super) fn uid(&self) -> Option<HeaderValue> {
        self.0.lock().uid.clone()
    }

    pub(super) fn is_exempt(&self) -> bool {
        self.0.lock().is_exempt
    }

    /// Sets the current number of seats.
    pub(super) fn grant(&self, limit: usize) {
        let mut state = self.0.lock();
        state.limit = limit;
        state.seat();
    }

    /// Runs `change` with the state locked.
    pub(super) fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.0.lock())
    }

    /// Acquires `width` seats for a request of a flow. Cancel-safe.
    pub(super) async fn enter(
        level: &Arc<Self>,
        flow: u64,
        width: usize,
        max_wait: Duration,
    ) -> Result<Seat, Rejection> {
        let seat = |width, queue| Seat { level: level.clone(), width, queue, since: Instant::now() };
        let (width, queue, turn) = {
            let mut state = level.0.lock();
            let width = width.clamp(1, state.limit.max(1));
            state.demand = state.demand.max(state.taken + state.waiting + width);
            if state.waiting == 0 && state.has_capacity(width) {
                state.taken += width;
                return Ok(seat(width, None));
            }
            let Some(at) = state.choose(flow) else { return Err(Rejection::ConcurrencyLimit) };
            let (now, length) = (state.now, state.length);
            let Some(queue) = state.queues.get_mut(at).filter(|queue| queue.waiting.len() < length) else {
                return Err(Rejection::QueueFull);
            };
            if queue.waiting.is_empty() {
                queue.next = queue.next.max(now);
            }
            let turn = Arc::new(Grant::default());
            queue.waiting.push_back(Waiter { width, turn: turn.clone() });
            state.waiting += width;
            state.seat();
            (width, at, turn)
        };
        let mut place = QueueSlot { level, queue, width, turn: &turn, is_left: false };
        let waited = tokio::time::timeout(max_wait, turn.wake.notified()).await;
        if waited.is_err() && !turn.has_seat.load(Ordering::Acquire) {
            return Err(Rejection::TimeOut);
        }
        place.is_left = true;
        Ok(seat(width, Some(queue)))
    }
}

impl State {
    /// A request that is wider than the limit is admitted if the level is idle.
    const fn has_capacity(&self, width: usize) -> bool {
        self.taken + width <= self.limit || self.taken == 0
    }

    /// Returns the shortest queue in the flow's hand.
    fn choose(&self, flow: u64) -> Option<usize> {
        let hand = deal(flow, self.queues.len(), self.hand);
        let load = |at: &usize| self.queues.get(*at).map_or((usize::MAX, 0), |q| (q.waiting.len(), q.next));
        hand.into_iter().min_by_key(load)
    }

    /// Gives free seats to the queued requests whose flows have cost the least.
    fn seat(&mut self) {
        while self.waiting > 0 {
            let next = self.queues.iter().enumerate().filter(|(_, queue)| !queue.waiting.is_empty());
            let Some((at, _)) = next.min_by_key(|(_, queue)| queue.next) else { return };
            let width = self.queues.get(at).and_then(|queue| queue.waiting.front()).map_or(0, |w| w.width);
            if !self.has_capacity(width) {
                return;
            }
            let Some(queue) = self.queues.get_mut(at) else { return };
            let Some(waiter) = queue.waiting.pop_front() else { return };
            self.now = self.now.max(queue.next);
            queue.next += ESTIMATED_COST * width as u64;
            self.waiting -= width;
            self.taken += width;
            waiter.turn.has_seat.store(true, Ordering::Release);
            waiter.turn.wake.notify_one();
        }
    }

    fn leave(&mut self, width: usize) {
        self.taken = self.taken.saturating_sub(width);
        self.seat();
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut state = self.level.0.lock();
        if let Some(queue) = self.queue.and_then(|at| state.queues.get_mut(at)) {
            let cost = u64::try_from(self.since.elapsed().as_micros())
                .unwrap_or(u64::MAX)
                .saturating_sub(ESTIMATED_COST);
            queue.next = queue.next.saturating_add(cost.saturating_mul(self.width as u64));
        }
        state.leave(self.width);
    }
}

/// A request's slot in a queue. It is removed if the request is cancelled.
struct QueueSlot<'a> {
    level: &'a Level,
    queue: usize,
    width: usize,
    turn: &'a Arc<Grant>,
    is_left: bool,
}

impl Drop for QueueSlot<'_> {
    fn drop(&mut self) {
        if self.is_left {
            return;
        }
        let mut state = self.level.0.lock();
        if self.turn.has_seat.load(Ordering::Acquire) {
            state.leave(self.width);
            return;
        }
        if let Some(queue) = state.queues.get_mut(self.queue) {
            queue.waiting.retain(|waiter| !Arc::ptr_eq(&waiter.turn, self.turn));
        }
        state.waiting = state.waiting.saturating_sub(self.width);
        state.seat();
    }
}

/// Deals `hand` out of `deck` queues to a flow, so that two flows rarely share many queues.
///
/// Source: `apiserver/pkg/util/shufflesharding`.
fn deal(mut flow: u64, deck: usize, hand: usize) -> Vec<usize> {
    let mut dealt: Vec<usize> = Vec::with_capacity(hand);
    let mut remainders: Vec<usize> = Vec::with_capacity(hand);
    for at in 0..hand.min(deck) {
        let left = (deck - at) as u64;
        remainders.push(usize::try_from(flow % left).unwrap_or(0));
        flow /= left;
    }
    for (at, remainder) in remainders.iter().enumerate() {
        let mut card = *remainder;
        for before in remainders.iter().take(at).rev() {
            if card >= *before {
                card += 1;
            }
        }
        dealt.push(card);
    }
    dealt
}

#[cfg(test)]
mod tests;
