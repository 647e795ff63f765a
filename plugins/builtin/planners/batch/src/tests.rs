//! The planner's policy, against a mock host.

mod limits;
mod load;
mod pool;

use crate::BatchPlanner;
use crate::budgets::period_at;
use orlop_sdk::planner::*;
use pool::{GRACE, Pool};

const EASY: &str = r#"{"order": "FirstComeFirstServed", "backfillOrder": "QueueOrder"}"#;
const MINUTE: Time = 60_000;
const NEVER: Time = Time::MAX;

fn queue(name: &str) -> Queue {
    Queue { name: name.to_owned(), weight: 1, ..Queue::default() }
}

fn child(name: &str, parent: &str) -> Queue {
    Queue { parent: Some(parent.to_owned()), ..queue(name) }
}

fn guaranteed(gpus: i64, queue: Queue) -> Queue {
    Queue { guaranteed: vec![(0, gpus)], ..queue }
}

fn limited(gpus: i64, queue: Queue) -> Queue {
    Queue { limit: vec![(0, gpus)], ..queue }
}

/// `account` is `QUEUE` or `QUEUE/USER`.
fn job(account: &str, gpus: i64, time_limit: Time) -> Group {
    let (queue, user) = account.split_once('/').unwrap_or((account, "ada"));
    let time_limit = Some(time_limit).filter(|limit| *limit != NEVER);
    Group {
        queue: queue.into(),
        user: user.into(),
        requests: Amounts(vec![gpus]),
        time_limit,
        ..Group::default()
    }
}

impl Pool {
    /// Submits jobs that run until their time limit.
    fn add(&mut self, count: usize, group: &Group) -> Vec<GroupId> {
        (0..count).map(|_| self.submit(group.clone(), group.time_limit.unwrap_or(NEVER))).collect()
    }

    fn one(&mut self, group: Group) -> GroupId {
        self.add(1, &group)[0]
    }

    fn count_started(&self, groups: &[GroupId]) -> usize {
        groups.iter().filter(|id| self.started.contains_key(id)).count()
    }

    fn reserved(&self) -> Vec<(GroupId, Option<Time>)> {
        let reservation = |step: &Step| match step {
            Step::Reserve { group, at, .. } => Some((*group, *at)),
            _ => None,
        };
        self.steps.iter().filter_map(reservation).collect()
    }

    fn status(&self, group: GroupId) -> (&str, &str) {
        (&self.statuses[&group].reason, &self.statuses[&group].message)
    }

    /// Submits a small job every ten minutes, which runs for an hour.
    fn stream(&mut self, group: &Group, duration: Time) {
        for _ in 0..duration / (10 * MINUTE) {
            self.submit(group.clone(), HOUR);
            self.run_until(self.now + 10 * MINUTE);
        }
    }
}

#[test]
fn backfill_fills_the_gaps_without_delaying_the_reservation() {
    let mut pool = Pool::new(EASY, 10, vec![queue("a")]);
    let [_, head, long, short, beside] =
        [(6, 2), (9, 1), (2, 3), (3, 2), (1, 9)].map(|(gpus, hours)| pool.one(job("a", gpus, hours * HOUR)));
    pool.pass();
    assert_eq!(pool.reserved(), [(head, Some(2 * HOUR))]);
    let expected = |group| (pool.statuses[&group].position, pool.statuses[&group].expected_start);
    assert_eq!([head, long].map(expected), [(Some(1), Some(2 * HOUR)), (Some(2), Some(3 * HOUR))]);
    pool.run_until(DAY);
    assert_eq!([short, beside, head, long].map(|id| pool.started[&id]), [0, 0, 2 * HOUR, 3 * HOUR]);
}

#[test]
fn predictions_order_the_backfill_but_only_time_limits_admit_to_it() {
    let mut pool = Pool::new("{}", 4, vec![queue("a")]);
    pool.submit(job("a/quick", 1, 9 * HOUR), MINUTE);
    pool.one(job("a/big", 3, 4 * HOUR));
    pool.run_until(2 * MINUTE);
    pool.one(job("a/big", 4, HOUR));
    pool.pass();
    let slow = pool.one(job("a/new", 1, HOUR));
    let [too_long, quick] = [9, 2].map(|hours| pool.submit(job("a/quick", 1, hours * HOUR), MINUTE));
    pool.run_until(DAY);
    assert_eq!([quick, slow, too_long].map(|id| pool.started[&id]), [2 * MINUTE, 3 * MINUTE, 5 * HOUR]);
}

#[test]
fn a_burst_is_shared_by_weight_between_queues_and_equally_between_users() {
    let queues =
        vec![Queue { weight: 3, ..queue("big") }, child("x", "big"), child("y", "big"), queue("small")];
    let mut pool = Pool::new("{}", 16, queues);
    let jobs = ["x/ada", "x/bob", "y", "small"].map(|account| pool.add(400, &job(account, 1, HOUR)));
    pool.pass();
    assert_eq!(jobs.each_ref().map(|jobs| pool.count_started(jobs)), [3, 3, 6, 4]);
    pool.run_until(49 * HOUR);
    assert_eq!(jobs.each_ref().map(|jobs| (pool.count_started(jobs) + 5) / 10), [15, 15, 30, 20]);
}

#[test]
fn past_usage_counts_and_decays() {
    let starts_after = |pause: Time| {
        let mut pool = Pool::new(r#"{"halfLifeDays": 1}"#, 10, vec![queue("a")]);
        pool.one(job("a/ada", 10, DAY));
        pool.run_until(DAY + pause);
        let jobs = ["a/ada", "a/bob"].map(|account| pool.add(10, &job(account, 1, HOUR)));
        pool.pass();
        jobs.map(|jobs| pool.count_started(&jobs))
    };
    assert_eq!([starts_after(0), starts_after(10 * DAY)], [[3, 7], [5, 5]]);
}

#[test]
fn a_heavy_user_is_not_starved_by_ever_new_ones() {
    let mut pool = Pool::new("{}", 4, vec![queue("a")]);
    pool.one(job("a/heavy", 4, 7 * DAY));
    pool.run_until(7 * DAY);
    let large = pool.one(job("a/heavy", 4, HOUR));
    pool.reports = false;
    for user in 0..120 {
        pool.add(5, &job(&format!("a/{user}"), 1, HOUR));
        pool.run_until(pool.now + HOUR);
    }
    assert!((7 * DAY + HOUR..12 * DAY).contains(&pool.started[&large]));
}

#[test]
fn short_jobs_win_no_larger_share() {
    let mut pool = Pool::new("{}", 30, vec![queue("a")]);
    pool.reports = false;
    let users = [("a/slow", 8 * HOUR), ("a/medium", 2 * HOUR), ("a/quick", HOUR / 2)];
    let jobs = users.map(|(user, limit)| pool.add((150 * DAY / limit) as usize, &job(user, 1, limit)));
    pool.run_until(7 * DAY - 1);
    let days = [0, 1, 2].map(|n| (pool.count_started(&jobs[n]) as Time * users[n].1 + DAY / 2) / DAY);
    assert!(days.iter().all(|days| (66..=74).contains(days)), "{days:?}");
}

#[test]
fn a_group_that_never_ends_does_not_block_a_reservation() {
    let mut pool = Pool::new("{}", 6, vec![queue("a")]);
    pool.stream(&job("a", 1, NEVER), 50 * MINUTE);
    pool.one(job("a", 1, NEVER));
    pool.pass();
    let large = pool.submit(job("a", 4, NEVER), HOUR);
    pool.pass();
    assert_eq!(pool.reserved(), [(large, None)]);
    pool.stream(&job("a", 1, NEVER), 3 * HOUR);
    assert_eq!(pool.started[&large], 90 * MINUTE);
}

#[test]
fn a_reservation_for_an_unknown_time_leaves_room_for_one_that_ends_before_it() {
    let mut pool = Pool::new(EASY, 8, vec![queue("a")]);
    pool.one(job("a", 1, NEVER));
    pool.stream(&job("a", 1, HOUR), HOUR);
    let [whole, large] = [8, 7].map(|gpus| pool.one(job("a", gpus, HOUR)));
    pool.stream(&job("a", 1, HOUR), 3 * HOUR);
    assert_eq!(pool.started[&large], 110 * MINUTE);
    assert!(pool.reserved().contains(&(whole, None)));
}

#[test]
fn a_large_group_gets_its_queues_limit_and_blocks_no_other_queue() {
    for time_limit in [HOUR, NEVER] {
        let mut pool = Pool::new("{}", 20, vec![limited(6, queue("top")), child("a", "top"), queue("b")]);
        pool.stream(&job("a/bob", 1, time_limit), HOUR);
        let [large, other] = [job("a", 6, HOUR), job("b", 14, DAY)].map(|job| pool.one(job));
        pool.pass();
        let message = "The job needs 6 nvidia.com/gpu, and queue top has 1 nvidia.com/gpu left of its limit of 6 nvidia.com/gpu.";
        assert_eq!(pool.status(large), ("QueueLimit", message));
        pool.stream(&job("a/bob", 1, time_limit), 3 * HOUR);
        assert_eq!([large, other].map(|id| pool.started[&id]), [110 * MINUTE, HOUR]);
    }
}

#[test]
fn an_owner_reclaims_the_fewest_and_youngest_borrowers_once() {
    let mut pool = Pool::new(
        "{}",
        12,
        vec![guaranteed(4, queue("a")), guaranteed(4, queue("b")), guaranteed(4, queue("c"))],
    );
    let borrowers = [4, 3, 1].map(|gpus| {
        let id = pool.one(job("b", gpus, DAY));
        pool.run_until(pool.now + MINUTE);
        id
    });
    pool.one(job("c", 4, DAY));
    pool.pass();
    let [too_large, polite] =
        [job("a", 5, HOUR), Group { never_preempts: true, ..job("a", 2, HOUR) }].map(|job| pool.one(job));
    pool.run_until(HOUR);
    assert!(pool.evicted.is_empty());
    let owner = pool.one(job("a/bob", 3, HOUR));
    pool.pass();
    pool.one(job("b", 3, DAY));
    pool.pass();
    assert_eq!(pool.status(owner), ("Preempting", "The job starts when 1 evicted job has stopped."));
    pool.run_until(HOUR + 10 * MINUTE);
    assert_eq!((pool.evicted.as_slice(), pool.started[&owner]), (&[borrowers[1]][..], HOUR + GRACE));
    assert_eq!(pool.count_started(&[too_large, polite]), 0);
}

#[test]
fn a_parents_limit_is_reclaimed_from_siblings_only() {
    let queues =
        vec![limited(4, queue("top")), guaranteed(2, child("a", "top")), child("b", "top"), queue("other")];
    let mut pool = Pool::new("{}", 20, queues);
    let siblings = pool.add(4, &job("b", 1, DAY));
    pool.add(4, &job("other", 1, DAY));
    pool.pass();
    let owners = pool.add(3, &job("a", 1, DAY));
    pool.run_until(HOUR);
    assert_eq!((pool.count_started(&owners), &pool.evicted), (2, &vec![siblings[3], siblings[2]]));
}

#[test]
fn a_group_that_uses_no_guaranteed_resource_borrows() {
    let mut pool = Pool::new("{}", 8, vec![guaranteed(4, queue("a")), guaranteed(4, queue("b"))]);
    let with_cpu = |account, gpus, cpu| Group { requests: Amounts(vec![gpus, cpu]), ..job(account, 0, DAY) };
    let [cpu_only, _] = [with_cpu("b", 0, 50_000), with_cpu("b", 1, 50_000)].map(|job| pool.one(job));
    pool.pass();
    pool.one(with_cpu("a/bob", 0, 1000));
    pool.run_until(HOUR);
    assert!(pool.evicted.is_empty());
    pool.one(with_cpu("a", 1, 1000));
    pool.run_until(2 * HOUR);
    assert_eq!(pool.evicted, [cpu_only]);
}

#[test]
fn priority_preempts_only_within_a_queue_and_only_if_that_helps() {
    let mut pool = Pool::new("{}", 8, vec![queue("a"), queue("b")]);
    let [low, _] = ["a", "b"].map(|queue| pool.one(job(queue, 4, DAY)));
    pool.pass();
    let urgent = |gpus, priority| Group { priority, ..job("a", gpus, HOUR) };
    let large = pool.one(urgent(5, 10));
    pool.run_until(HOUR);
    assert_eq!((pool.evicted.len(), pool.reserved()), (0, vec![(large, Some(DAY))]));
    let small = pool.one(urgent(4, 20));
    pool.run_until(2 * HOUR);
    assert_eq!((&pool.evicted, pool.started[&small]), (&vec![low], HOUR + GRACE));
}

#[test]
fn only_a_higher_priority_in_its_queue_or_a_guarantee_takes_a_reservation() {
    let mut pool = Pool::new("{}", 8, vec![queue("a"), queue("b"), guaranteed(8, queue("c"))]);
    pool.one(Group { priority: 99, ..job("c", 4, DAY) });
    pool.pass();
    let mut holder_after = |group: Group| {
        pool.one(group);
        pool.run_until(pool.now + MINUTE);
        pool.reserved().first().map(|(group, _)| *group)
    };
    assert_eq!(holder_after(job("a", 8, HOUR)), Some(2));
    assert_eq!(holder_after(Group { priority: 9, ..job("b", 8, HOUR) }), Some(2));
    assert_eq!(holder_after(Group { priority: 1, ..job("a", 8, HOUR) }), Some(4));
    holder_after(job("c", 4, 2 * DAY));
    assert!(pool.started.contains_key(&5));
}

#[test]
fn a_job_that_is_held_and_released_keeps_its_turn() {
    // In the first cluster it waits for the limit, and in the second it has a reservation.
    for (gpus, main) in [(64, limited(8, queue("a"))), (8, queue("a"))] {
        let mut pool = Pool::new("{}", gpus, vec![main]);
        let a = pool.one(job("a", 4, 30 * MINUTE));
        pool.one(job("a", 4, HOUR));
        pool.run_until(MINUTE);
        let [c, d, e] =
            [(4, 20), (8, 120), (2, 10)].map(|(size, time)| pool.one(job("a", size, time * MINUTE)));
        pool.run_until(2 * MINUTE);

        let held = pool.waiting.remove(&c).unwrap();
        pool.changes.removed.push(c);
        pool.run_until(3 * MINUTE);
        pool.changes.groups.push(held.clone());
        pool.waiting.insert(c, held);
        pool.run_until(4 * MINUTE);

        pool.running.remove(&a);
        pool.changes.removed.push(a);
        pool.run_until(5 * MINUTE);
        assert_eq!([c, d, e].map(|id| pool.started.contains_key(&id)), [true, false, false], "{gpus}");
    }
}

#[test]
fn a_job_that_has_outlived_its_prediction_is_expected_to_reach_its_time_limit() {
    let mut pool = Pool::new("{}", 8, vec![queue("a")]);
    for _ in 0..2 {
        pool.submit(job("a", 8, 10 * MINUTE), 1_000);
    }
    pool.run_until(MINUTE);

    pool.one(job("a", 8, 4 * HOUR));
    pool.run_until(MINUTE + 5_000);
    let next = pool.one(job("a", 8, 4 * HOUR));
    pool.pass();
    assert_eq!(pool.statuses[&next].expected_start, Some(MINUTE + 4 * HOUR));
}

#[test]
fn a_new_instance_keeps_the_reservation() {
    let mut pool = Pool::new("{}", 8, vec![queue("a")]);
    pool.one(job("a/bob", 1, HOUR));
    pool.one(job("a/eve", 8, HOUR));
    let holder = pool.one(Group { reserved: true, ..job("a", 8, HOUR) });
    pool.pass();
    assert_eq!(pool.started.keys().collect::<Vec<_>>(), [&holder]);
}

#[test]
fn a_budget_counts_time_limits_until_groups_end_and_is_renewed() {
    let budget = Budget { resource: 0, hours: 10.0, period: Period::Day, per_user: true };
    let mut pool =
        Pool::new("{}", 20, vec![Queue { budgets: vec![budget], ..queue("top") }, child("a", "top")]);
    let jobs = [0; 3].map(|_| pool.submit(job("a", 2, 3 * HOUR), 2 * HOUR));
    let [other, too_long, unlimited] =
        [5 * HOUR, 6 * HOUR, NEVER].map(|limit| pool.one(job("a/bob", 2, limit)));
    pool.pass();
    assert_eq!(pool.status(jobs[1]).0, "Budget");
    assert!(
        pool.status(jobs[1]).1.contains("daily budget per user of queue top has 4 nvidia.com/gpu hours left")
    );
    assert_eq!([too_long, unlimited].map(|id| pool.status(id).0), [CANNOT_FIT; 2]);
    pool.run_until(3 * DAY);
    assert_eq!([jobs[0], other, jobs[1], jobs[2]].map(|id| pool.started[&id]), [0, 0, 2 * HOUR, DAY]);
}

#[test]
fn periods_follow_the_calendar() {
    // Thursday, 2024-02-29
    let days = |period| {
        let period = period_at(period, 19_782 * DAY + HOUR);
        (period.start / DAY - 19_782, period.end / DAY - 19_782)
    };
    let periods = [Period::Day, Period::Week, Period::Month, Period::Quarter, Period::Year];
    assert_eq!(periods.map(days), [(0, 1), (-3, 4), (-28, 1), (-59, 32), (-59, 307)]);
}

#[test]
fn a_group_that_cannot_fit_blocks_nobody_and_is_reconsidered() {
    let mut pool = Pool::new(EASY, 8, vec![queue("a")]);
    let [huge, misfit, small] = [9, 8, 1].map(|gpus| pool.one(job("a", gpus, HOUR)));
    pool.misfits.push(misfit);
    pool.run_until(2 * HOUR);
    let message = "A pod requests 9 nvidia.com/gpu, but the largest node has 8 nvidia.com/gpu.";
    assert_eq!(pool.status(huge), (CANNOT_FIT, message));
    assert_eq!(
        pool.status(misfit),
        (CANNOT_FIT, "The job would not fit even if no other job ran: no node fits")
    );
    assert_eq!((pool.started[&small], pool.reserved().len()), (0, 0));
    (pool.size.0[0], pool.misfits) = (17, Vec::new());
    pool.pass();
    assert_eq!(pool.count_started(&[huge, misfit]), 2);
}

#[test]
fn many_groups_keep_the_status_cannot_fit_while_they_are_reconsidered() {
    let mut pool = Pool::new("{}", 8, vec![queue("a")]);
    pool.misfits = pool.add(200, &job("a", 1, HOUR));
    pool.run_until(MINUTE);
    pool.size.0[0] += 1;
    for _ in 0..2 {
        pool.pass();
        assert!(pool.misfits.iter().all(|id| pool.status(*id).0 == CANNOT_FIT));
    }
}

#[test]
fn a_holder_that_no_longer_fits_gives_up_its_reservation() {
    let mut pool = Pool::new(EASY, 8, vec![queue("a")]);
    let [_, holder, next] = [4, 8, 7].map(|gpus| pool.one(job("a", gpus, HOUR)));
    pool.pass();
    pool.misfits.push(holder);
    pool.pass();
    assert_eq!((pool.status(holder).0, pool.reserved()), (CANNOT_FIT, vec![(next, Some(HOUR))]));
}

#[test]
fn a_group_is_found_behind_thousands_that_the_nodes_refuse() {
    let mut pool = Pool::new(EASY, 8, vec![queue("a")]);
    pool.reports = false;
    pool.one(job("a", 4, DAY));
    pool.one(job("a", 8, HOUR));
    pool.misfits = pool.add(2000, &job("a", 1, HOUR));
    let last = pool.one(job("a", 1, HOUR));
    pool.pass();
    assert!(pool.questions < 400, "{}", pool.questions);
    pool.run_until(MINUTE);
    assert!(pool.started[&last] < 10_000);
    pool.pass();
    assert!(pool.questions < 10, "{}", pool.questions);
}

#[test]
fn windows_evict_conflicts_and_paused_queues_start_nothing() {
    let mut pool =
        Pool::new("{}", 8, vec![queue("a"), Queue { paused: true, ..queue("top") }, child("b", "top")]);
    let [conflict, paused] = ["a", "b"].map(|queue| pool.one(job(queue, 1, NEVER)));
    pool.pass();
    assert_eq!(pool.status(paused), ("QueuePaused", "An administrator has paused queue top."));
    let window =
        Window { end: HOUR, allocatable: pool.size.clone(), conflicts: vec![conflict], ..Window::default() };
    pool.changes.reservations = Some(vec![window]);
    pool.run_until(DAY);
    assert_eq!((&pool.evicted, pool.count_started(&[paused])), (&vec![conflict], 0));
}

#[test]
fn reports_do_not_change_the_steps() {
    let run = |reports| {
        let mut pool = Pool::new("{}", 16, vec![guaranteed(6, queue("a")), limited(9, queue("b"))]);
        pool.reports = reports;
        for n in 0..300 {
            let group = job(["a/ada", "b/bob", "a/eve"][n as usize % 3], 1 + n * n % 11, (1 + n % 7) * HOUR);
            let id = pool.submit(Group { priority: (n % 13 / 12) as i32, ..group }, (1 + n % 5) * HOUR / 2);
            pool.misfits.extend((n % 50 == 49).then_some(id));
            pool.run_until(pool.now + 20 * MINUTE);
        }
        (pool.started, pool.evicted)
    };
    assert_eq!(run(true), run(false));
}

#[test]
fn an_invalid_configuration_is_rejected() {
    for config in [r#"{"order": "Random"}"#, r#"{"agingMinutes": 0}"#, r#"{"halfLife": 1}"#] {
        assert!(BatchPlanner::new(config.as_bytes()).is_err(), "{config}");
    }
}
