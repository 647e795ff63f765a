//! One level: its seats, and who waits for them.
//!
//! Invariant: whoever leaves, by whatever way, gives back what he had: a seat or a place in a queue.

use http::HeaderValue;
use orlop_registry::at;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// What a request costs until it is known how long it takes: microseconds of one seat.
const COST: u64 = 3_000;
/// Largest hand that is dealt.
const HAND: usize = 15;

/// See the module.
#[derive(Default)]
pub(crate) struct Level(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    uid: Option<HeaderValue>,
    is_exempt: bool,
    /// Seats that are its own, that it may lend, and that it may borrow.
    pub(super) nominal: usize,
    pub(super) lendable: usize,
    pub(super) borrowable: usize,
    /// Seats that it has at the moment.
    pub(super) limit: usize,
    pub(super) taken: usize,
    /// Seats that are waited for.
    pub(super) waiting: usize,
    /// The most that were taken and waited for since the last look.
    pub(super) demand: usize,
    queues: Vec<Queue>,
    hand: usize,
    length: usize,
    /// Virtual time: what the flow that had its turn last has cost.
    now: u64,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiter>,
    /// Virtual time at which its next request begins.
    next: u64,
}

struct Waiter {
    width: usize,
    turn: Arc<Turn>,
}

/// Told when the seat is there.
#[derive(Default)]
struct Turn {
    wake: Notify,
    has_seat: AtomicBool,
}

/// Seats of a level; dropping them gives them back.
pub(crate) struct Seat {
    level: Arc<Level>,
    width: usize,
    /// Whose flow pays for them.
    queue: Option<usize>,
    since: Instant,
}

/// Why a request gets none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The level has no queues.
    ConcurrencyLimit,
    /// Its flow waits enough already.
    QueueFull,
    /// It has waited too long.
    TimeOut,
}

/// `nominalConcurrencyShares`
pub(super) fn shares(object: &Value) -> i64 {
    let part = ["limited", "exempt"].iter().find_map(|part| at(object, &["spec", part]));
    part.and_then(|part| part.get("nominalConcurrencyShares")).and_then(Value::as_i64).unwrap_or(0)
}

impl Level {
    /// Takes over what a PriorityLevelConfiguration says; `sum` are the shares of all.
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
        // Queues in which somebody waits go when they are empty.
        while state.queues.len() > queues && state.queues.last().is_some_and(|queue| queue.waiting.is_empty())
        {
            state.queues.pop();
        }
        if state.queues.len() < queues {
            state.queues.resize_with(queues, Queue::default);
        }
        (state.hand, state.length) = (queuing("handSize").clamp(1, HAND), queuing("queueLengthLimit"));
        state.seat();
    }

    pub(super) fn uid(&self) -> Option<HeaderValue> {
        self.0.lock().uid.clone()
    }

    pub(super) fn is_exempt(&self) -> bool {
        self.0.lock().is_exempt
    }

    /// Gives it so many seats.
    pub(super) fn grant(&self, limit: usize) {
        let mut state = self.0.lock();
        state.limit = limit;
        state.seat();
    }

    /// Looks at the state, or changes it.
    pub(super) fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.0.lock())
    }

    /// Takes `width` seats for a request of a flow. Cancel-safe.
    pub(super) async fn enter(
        level: &Arc<Self>,
        flow: u64,
        width: usize,
        max_wait: Duration,
    ) -> Result<Seat, Refused> {
        let seat = |width, queue| Seat { level: level.clone(), width, queue, since: Instant::now() };
        let (width, queue, turn) = {
            let mut state = level.0.lock();
            let width = width.clamp(1, state.limit.max(1));
            state.demand = state.demand.max(state.taken + state.waiting + width);
            if state.waiting == 0 && state.has_room(width) {
                state.taken += width;
                return Ok(seat(width, None));
            }
            let Some(at) = state.choose(flow) else { return Err(Refused::ConcurrencyLimit) };
            let (now, length) = (state.now, state.length);
            let Some(queue) = state.queues.get_mut(at).filter(|queue| queue.waiting.len() < length) else {
                return Err(Refused::QueueFull);
            };
            if queue.waiting.is_empty() {
                queue.next = queue.next.max(now);
            }
            let turn = Arc::new(Turn::default());
            queue.waiting.push_back(Waiter { width, turn: turn.clone() });
            state.waiting += width;
            state.seat();
            (width, at, turn)
        };
        let mut place = Place { level, queue, width, turn: &turn, is_left: false };
        let waited = tokio::time::timeout(max_wait, turn.wake.notified()).await;
        if waited.is_err() && !turn.has_seat.load(Ordering::Acquire) {
            return Err(Refused::TimeOut);
        }
        place.is_left = true;
        Ok(seat(width, Some(queue)))
    }
}

impl State {
    /// Wide requests get through, too, where nobody else is there.
    const fn has_room(&self, width: usize) -> bool {
        self.taken + width <= self.limit || self.taken == 0
    }

    /// The shortest queue of those that a flow may use.
    fn choose(&self, flow: u64) -> Option<usize> {
        let hand = deal(flow, self.queues.len(), self.hand);
        let load = |at: &usize| self.queues.get(*at).map_or((usize::MAX, 0), |q| (q.waiting.len(), q.next));
        hand.into_iter().min_by_key(load)
    }

    /// Gives free seats to those whose flows have cost least.
    fn seat(&mut self) {
        while self.waiting > 0 {
            let next = self.queues.iter().enumerate().filter(|(_, queue)| !queue.waiting.is_empty());
            let Some((at, _)) = next.min_by_key(|(_, queue)| queue.next) else { return };
            let width = self.queues.get(at).and_then(|queue| queue.waiting.front()).map_or(0, |w| w.width);
            if !self.has_room(width) {
                return;
            }
            let Some(queue) = self.queues.get_mut(at) else { return };
            let Some(waiter) = queue.waiting.pop_front() else { return };
            self.now = self.now.max(queue.next);
            queue.next += COST * width as u64;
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
            let cost =
                u64::try_from(self.since.elapsed().as_micros()).unwrap_or(u64::MAX).saturating_sub(COST);
            queue.next = queue.next.saturating_add(cost.saturating_mul(self.width as u64));
        }
        state.leave(self.width);
    }
}

/// A place in a queue; whoever goes before his turn leaves none behind.
struct Place<'a> {
    level: &'a Level,
    queue: usize,
    width: usize,
    turn: &'a Arc<Turn>,
    is_left: bool,
}

impl Drop for Place<'_> {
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

/// Deals `hand` of `deck` queues to a flow: no two flows have many in common.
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
