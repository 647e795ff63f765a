//! Decides which waiting group is considered next.
//!
//! Each user offers one group, each queue chooses among its users, and each parent among its children. A queue offers its
//! groups in order until one of them has to wait. From then on it *backfills*: it offers only groups that may fit.

use crate::aging::{Clock, Competitor};
use crate::backlog::{Class, Line, Place};
use crate::config::{BackfillOrder, QueueOrder};
use crate::memory::Memory;
use crate::planner::View;
use crate::room::Room;
use crate::tree::{CLUSTER, QueueId};
use crate::usage::{Load, capped};
use orlop_sdk::planner::{Amounts, DAY, Group, GroupId, Time};
use std::cmp::Reverse;
use std::collections::{BTreeMap, btree_set};

/// How many groups a user can pass over before the user has to wait for the queue to backfill.
const MAX_PASSED: u32 = 16;
/// After how many refusals by the host the rest of a class is left out.
const MAX_REFUSED_IN_CLASS: u32 = 2;

/// In the order, no group counts as longer than this. So does one whose run time is unknown.
const LONG: Time = DAY;

/// Age counts this many times as much for a turn as in backfill, because a large group can start in no other way.
const TURN_AGING: Time = 256;

/// How groups are ranked outside backfill. Successive reservations alternate between the two.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Turn {
    /// By [`score`], in which age soon outweighs the share. This bounds the longest wait.
    #[default]
    ByAge,
    /// By [`use_score`]. This protects light users from any number of older groups.
    ByUse,
}

/// A group competing with those of other users or queues. The lowest is considered first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Among users: the negated priority. Among queues: 0 within a guarantee, and 1 beyond it.
    tier: i64,
    /// In billionths.
    score: i64,
    submitted: Time,
    id: GroupId,
}

impl Rank {
    pub(crate) const fn new(tier: i64, score: f64, group: &Group) -> Self {
        Self { tier, score: (score * 1e9) as i64, submitted: group.submitted, id: group.id }
    }
}

/// Returns the age with which a group competes for a turn, or in backfill.
pub(crate) fn age(view: View, clock: Clock, group: &Group, is_backfill: bool) -> Time {
    clock.age(group, view.cluster.now).saturating_mul(if is_backfill { 1 } else { TURN_AGING })
}

/// Rates a group by the share that its user or queue would have with it. The scale is logarithmic: twice the share adds 1,
/// and each aging interval subtracts 1.
pub(crate) fn score(view: View, load: &Load, weight: u32, group: &Group, age: Time) -> f64 {
    match view.config.order {
        QueueOrder::FirstComeFirstServed => 0.0,
        QueueOrder::FairShare => {
            let share = load.dominant_share(&group.requests, view.cluster) / f64::from(weight.max(1));
            share.log2() - age as f64 / view.config.aging() as f64
        }
    }
}

/// Rates a user or queue by its share alone. With the requests, a new user could lose to a flood of smaller groups.
pub(crate) fn use_score(view: View, load: &Load, weight: u32) -> f64 {
    (load.dominant_share(&Amounts::default(), view.cluster) / f64::from(weight.max(1))).log2()
}

/// Lets short groups go first among the users of a queue: half the predicted run time counts like half the share. That ends
/// once a user has used more than the mean of those who wait, so short groups do not win a larger share in the long run.
pub(crate) fn length_score(view: View, load: &Load, mean: &Load, group: &Group) -> f64 {
    let share = |load: &Load| load.dominant_share(&Amounts::default(), view.cluster);
    if view.config.order == QueueOrder::FirstComeFirstServed || share(load) > share(mean) {
        return 0.0;
    }
    let predicted = view.usage.predict(view.tree, group).unwrap_or(LONG);
    (predicted.clamp(1_000, LONG) as f64 / LONG as f64).log2()
}

#[derive(Clone, Copy)]
struct Offer<'a> {
    group: &'a Group,
    queue: QueueId,
    /// A position in the queue's `users`, or `None` for its pinned group.
    user: Option<usize>,
    is_guaranteed: bool,
    rank: Rank,
}

fn first<'a>(offers: impl Iterator<Item = Offer<'a>>) -> Option<Offer<'a>> {
    offers.min_by_key(|offer| offer.rank)
}

/// The offer of a child, or of a queue's own groups.
#[derive(Clone, Copy)]
struct Candidate<'a, 'l> {
    offer: Offer<'a>,
    load: &'l Load,
    /// The load without what is in use now.
    past: &'l Load,
    weight: u32,
}

/// Chooses among queues. A turn by use goes to the lightest only if it is below the first one's past use. Otherwise a queue
/// with large groups would lose every such turn while one of them runs, whatever its weight.
fn best_offer<'a, 'l>(
    view: View,
    turn: Turn,
    candidates: impl Iterator<Item = Candidate<'a, 'l>> + Clone,
) -> Option<Offer<'a>> {
    let first = candidates.clone().min_by_key(|candidate| candidate.offer.rank)?;
    if turn == Turn::ByAge {
        return Some(first.offer);
    }

    let rank = |candidate: &Candidate, load| {
        Rank::new(candidate.offer.rank.tier, use_score(view, load, candidate.weight), candidate.offer.group)
    };
    let lightest = candidates.min_by_key(|candidate| rank(candidate, candidate.load))?;
    let is_lighter = rank(&lightest, lightest.load) < rank(&first, first.past);
    Some(if is_lighter { lightest.offer } else { first.offer })
}

/// The groups of a class that have not been offered yet.
struct Rest<'a> {
    class: &'a Class,
    places: btree_set::Iter<'a, Place>,
    refused: u32,
}

/// Orders a user's classes in backfill: by priority, by predicted run time and time limit, and by the first group.
type ClassOrder = (Reverse<i32>, Option<(Time, Time)>, Place);

struct User<'a> {
    name: &'a str,
    line: &'a Line,
    load: Load,
    /// Before backfill.
    places: btree_set::Iter<'a, Place>,
    passed: u32,
    /// In backfill.
    classes: BTreeMap<ClassOrder, Rest<'a>>,
}

#[derive(Default)]
struct Lane<'a> {
    users: Vec<User<'a>>,
    /// The next group of each user.
    offers: BTreeMap<Rank, Offer<'a>>,
    /// Whether a user has stopped offering groups after passing over too many.
    has_stalled_user: bool,
    /// The number of groups that it offered and that did not fit.
    blocked: u32,
    /// It holds a claim on a limit, and is offered before the groups of the users.
    pinned: Option<Offer<'a>>,
    is_backfilling: bool,
    /// How it chooses among its users and its children.
    turn: Turn,
    /// Of the queue's own groups, which compete with its children like a child of weight 1.
    own_load: Load,
    own_past: Load,
    /// Of the users who wait.
    mean_load: Load,
    /// With its descendants.
    load: Load,
    past: Load,
    /// The best offer in or below it, ranked for its parent.
    offer: Option<Offer<'a>>,
}

/// What became of an offered group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It starts, or preempts others.
    Placed,
    /// It is out of the way.
    Skipped,
    /// It waits, but the groups behind it keep their turn.
    Passed,
    /// The totals have no room for it.
    Blocked,
    /// The nodes have no room for it.
    Refused,
}

pub(crate) struct Order<'a> {
    view: View<'a>,
    lanes: Vec<Lane<'a>>,
    /// Whether groups were left out because the host refused similar ones.
    pub(crate) has_left_out: bool,
}

impl<'a> Order<'a> {
    /// `placed` are the groups that the pass has already made room for, and `pinned` those that hold a claim on a limit.
    pub(crate) fn new(
        view: View<'a>,
        room: &Room,
        memory: &Memory,
        placed: &[&'a Group],
        pinned: &[&'a Group],
    ) -> Self {
        let View { cluster, tree, usage, backlog, .. } = view;
        let mut order = Self {
            view,
            lanes: tree.queues().iter().map(|_| Lane::default()).collect(),
            has_left_out: false,
        };
        for (queue, node) in tree.queues().iter().enumerate().skip(1) {
            let load = usage.of_queue(queue, cluster.now);
            node.path.iter().for_each(|&above| order.lanes[above].load.add(&load, 1.0));
            let lines = backlog.lines(&node.spec.name).filter(|_| node.paused_by.is_none());
            let users = lines.map(|(name, line)| User {
                name,
                line,
                load: usage.of_user(queue, name, cluster.now),
                places: line.places.iter(),
                passed: 0,
                classes: BTreeMap::new(),
            });
            order.lanes[queue].users = users.collect();
            order.lanes[queue].mean_load = Load::mean(order.lanes[queue].users.iter().map(|user| &user.load));
            order.lanes[queue].own_load = load;

            let past = usage.past_of_queue(queue, cluster.now);
            node.path.iter().for_each(|&above| order.lanes[above].past.add(&past, 1.0));
            order.lanes[queue].own_past = past;
        }
        placed.iter().for_each(|group| order.charge(group));
        for group in pinned.iter().rev() {
            let queue = tree.find(&group.queue);
            let rank = Rank::new(i64::MIN, 0.0, group);
            order.lanes[queue].pinned = Some(Offer { group, queue, user: None, is_guaranteed: false, rank });
        }
        if view.config.order == QueueOrder::FairShare {
            order.set_turns(room, memory, pinned);
        }
        for queue in (0..tree.queues().len()).rev() {
            (0..order.lanes[queue].users.len()).for_each(|user| order.advance(queue, user));
            order.choose(queue, room);
        }
        order
    }

    /// The claims on each limit alternate on their own. Other queues follow their parent.
    fn set_turns(&mut self, room: &Room, memory: &Memory, pinned: &[&Group]) {
        for (queue, node) in self.view.tree.queues().iter().enumerate() {
            let inherited = node.path.get(1).map_or(memory.turn, |&parent| self.lanes[parent].turn);
            let mut holders = room.claims(queue).iter().map(|claim| claim.group.id);
            let holder = holders.find(|id| pinned.iter().any(|group| group.id == *id));
            self.lanes[queue].turn = holder.map_or(inherited, |id| memory.turn_after(id));
        }
    }

    pub(crate) fn turn(&self, queue: QueueId) -> Turn {
        self.lanes[queue].turn
    }

    /// Returns the next group, and whether its queue backfills.
    pub(crate) fn peek(&self) -> Option<(&'a Group, bool)> {
        self.lanes[CLUSTER].offer.map(|offer| (offer.group, self.lanes[offer.queue].is_backfilling))
    }

    /// Moves past the next group.
    pub(crate) fn pop(&mut self, outcome: Outcome, room: &Room) {
        let Some(Offer { group, queue, user, .. }) = self.lanes[CLUSTER].offer else { return };
        if outcome == Outcome::Placed {
            self.charge(group);
        }
        if let Some(position) = user {
            let lane = &mut self.lanes[queue];
            lane.offers.pop_first();
            let user = &mut lane.users[position];
            user.passed += u32::from(outcome == Outcome::Passed);
            lane.has_stalled_user |= user.passed >= MAX_PASSED;
            if let Some(((priority, run_time, _), mut rest)) = user.classes.pop_first()
                && !matches!(outcome, Outcome::Blocked | Outcome::Passed)
                && let Some(&next) = rest.places.next()
            {
                rest.refused += u32::from(outcome == Outcome::Refused);
                if rest.refused < MAX_REFUSED_IN_CLASS {
                    user.classes.insert((priority, run_time, next), rest);
                } else {
                    self.has_left_out = true;
                }
            }
            self.advance(queue, position);
        } else {
            self.lanes[queue].pinned = None;
        }
        self.choose_upwards(queue, room);
    }

    /// Whether a queue should begin to backfill because its users have only groups left that they passed over.
    pub(crate) fn is_stalled(&self, queue: QueueId) -> bool {
        let lane = &self.lanes[queue];
        !lane.is_backfilling && lane.has_stalled_user && lane.offers.is_empty()
    }

    /// From now on, a queue offers only the classes that `may_fit` accepts. Call it whenever one of its groups has to wait.
    pub(crate) fn backfill(&mut self, queue: QueueId, room: &Room, may_fit: impl Fn(&Class) -> bool) {
        let lane = &mut self.lanes[queue];
        lane.blocked += 1;
        // As the room fills up, fewer classes fit. Filtering them now and then is cheaper than offering each.
        if lane.is_backfilling && !lane.blocked.is_power_of_two() {
            return;
        }
        let was_backfilling = std::mem::replace(&mut lane.is_backfilling, true);
        lane.offers.clear();
        let is_shortest_first = self.view.config.backfill_order == BackfillOrder::ShortestFirst;
        for position in 0..self.lanes[queue].users.len() {
            let user = &mut self.lanes[queue].users[position];
            let usual = self.view.usage.run_time(queue, user.name);
            let entry = |class: &'a Class| {
                let mut places = class.places.iter();
                let first = *places.next()?;
                let predicted = capped(usual, class.time_limit).unwrap_or(Time::MAX);
                let run_time =
                    is_shortest_first.then_some((predicted, class.time_limit.unwrap_or(Time::MAX)));
                Some(((first.priority, run_time, first), Rest { class, places, refused: 0 }))
            };
            if was_backfilling {
                user.classes.retain(|_, rest| may_fit(rest.class));
            } else {
                user.classes =
                    user.line.classes.values().filter(|class| may_fit(class)).filter_map(entry).collect();
            }
            self.advance(queue, position);
        }
        self.choose_upwards(queue, room);
    }

    fn user_of(&mut self, queue: QueueId, group: &Group) -> Option<&mut User<'a>> {
        let users = &mut self.lanes[queue].users;
        users.binary_search_by_key(&group.user.as_str(), |user| user.name).ok().map(|at| &mut users[at])
    }

    fn charge(&mut self, group: &Group) {
        let queue = self.view.tree.find(&group.queue);
        if let Some(user) = self.user_of(queue, group) {
            user.load.charge(&group.requests);
            let lane = &mut self.lanes[queue];
            lane.mean_load.charge_part(&group.requests, 1.0 / lane.users.len() as f64);
        }
        self.lanes[queue].own_load.charge(&group.requests);
        self.view.tree[queue].path.iter().for_each(|&above| self.lanes[above].load.charge(&group.requests));
    }

    /// Lets a user offer the next group.
    fn advance(&mut self, queue: QueueId, position: usize) {
        let (view, lane) = (self.view, &mut self.lanes[queue]);
        let user = &mut lane.users[position];
        let next = if lane.is_backfilling {
            user.classes.first_key_value().map(|((_, run_time, place), _)| (place, *run_time))
        } else {
            user.places.next().filter(|_| user.passed < MAX_PASSED).map(|place| (place, None))
        };
        let offer = next.and_then(|(place, run_time)| {
            let group = view.cluster.waiting.get(&place.id)?;
            let clock = view.aging.borrow().clock(view, Competitor::User(queue, user.name));
            let age = age(view, clock, group, lane.is_backfilling);
            let score = match view.config.order {
                QueueOrder::FairShare if lane.turn == Turn::ByUse && !lane.is_backfilling => {
                    use_score(view, &user.load, 1)
                }
                QueueOrder::FairShare => {
                    score(view, &user.load, 1, group, age)
                        + length_score(view, &user.load, &lane.mean_load, group)
                }
                QueueOrder::FirstComeFirstServed => {
                    run_time.map_or(0.0, |(predicted, _)| (predicted.max(1) as f64).log2())
                }
            };
            let rank = Rank::new(-i64::from(group.priority), score, group);
            Some(Offer { group, queue, user: Some(position), is_guaranteed: false, rank })
        });
        lane.offers.extend(offer.map(|offer| (offer.rank, offer)));
    }

    fn choose_upwards(&mut self, queue: QueueId, room: &Room) {
        self.view.tree[queue].path.iter().for_each(|&above| self.choose(above, room));
    }

    /// Lets a queue choose among the offers of its users and its children.
    fn choose(&mut self, queue: QueueId, room: &Room) {
        let (view, lane) = (self.view, &self.lanes[queue]);
        let ranked = |offer: Offer<'a>, competitor, load, weight| {
            let clock = view.aging.borrow().clock(view, competitor);
            let age = age(view, clock, offer.group, self.lanes[offer.queue].is_backfilling);
            let score = score(view, load, weight, offer.group, age);
            Offer { rank: Rank::new(i64::from(!offer.is_guaranteed), score, offer.group), ..offer }
        };
        let own = first(lane.pinned.into_iter().chain(lane.offers.values().next().copied()));
        let own = own.map(|offer| Candidate {
            offer: ranked(offer, Competitor::OwnGroups(queue), &lane.own_load, 1),
            load: &lane.own_load,
            past: &lane.own_past,
            weight: 1,
        });
        let children = view.tree[queue].children.iter().filter_map(|&child| {
            let Lane { offer, load, past, .. } = &self.lanes[child];
            offer.map(|offer| Candidate { offer, load, past, weight: view.tree[child].spec.weight })
        });

        let best = best_offer(view, lane.turn, own.into_iter().chain(children));
        self.lanes[queue].offer = best.map(|mut offer| {
            offer.is_guaranteed |= room.covers(queue, room.owned(queue), &offer.group.requests);
            ranked(offer, Competitor::Queue(queue), &lane.load, view.tree[queue].spec.weight)
        });
    }
}
