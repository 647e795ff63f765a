//! Limits for each user, and protection from evictions.

use super::*;

fn per_user(gpus: i64, queue: Queue) -> Queue {
    Queue { user_limit: vec![(0, gpus)], ..queue }
}

#[test]
fn a_user_at_the_limit_reserves_nothing_and_delays_nobody() {
    let mut pool = Pool::new("{}", 8, vec![per_user(4, queue("a"))]);
    let flood = pool.add(100, &job("a/ann", 2, HOUR));
    pool.run_until(MINUTE);
    assert_eq!(pool.count_started(&flood), 2);
    assert_eq!(pool.reserved(), []);
    let message = "The job needs 2 nvidia.com/gpu, and user ann in queue a has 0 nvidia.com/gpu left of its limit of 4 \
                   nvidia.com/gpu.";
    assert_eq!(pool.status(flood[2]), ("UserLimit", message));
    assert_eq!(pool.statuses[&flood[4]].expected_start, Some(2 * HOUR));

    let long = pool.one(job("a/bob", 3, DAY));
    let next = pool.one(job("a/eve", 4, DAY));
    pool.pass();
    assert_eq!(pool.count_started(&[long, next]), 1);
    assert!(matches!(pool.reserved()[..], [(group, Some(HOUR))] if !flood.contains(&group)));
}

#[test]
fn a_large_job_does_not_starve_behind_the_small_ones_of_its_user() {
    for others in [0, 200] {
        let mut pool = Pool::new("{}", 8, vec![per_user(4, queue("a"))]);
        pool.stream(&job("a", 1, HOUR), HOUR);
        let large = pool.one(job("a", 4, HOUR));
        for user in 0..others {
            pool.one(job(&format!("a/{}", user % 3), 2, 70 * MINUTE));
        }

        pool.pass();
        pool.stream(&job("a", 1, HOUR), DAY);
        assert!(pool.started[&large] <= if others == 0 { 3 * HOUR } else { 12 * HOUR }, "{others}");
    }
}

#[test]
fn a_user_limit_covers_the_descendants_and_blocks_a_larger_job() {
    let queues = vec![per_user(4, queue("top")), child("a", "top"), per_user(1, child("b", "top"))];
    let mut pool = Pool::new("{}", 16, queues);
    let first = [pool.one(job("a", 3, HOUR)), pool.one(job("b", 1, HOUR))];
    pool.pass();

    let more = pool.one(job("a", 1, HOUR));
    let other = pool.add(2, &job("b/bob", 1, HOUR));
    let huge = pool.one(job("a", 5, HOUR));
    pool.pass();
    assert_eq!([&first[..], &[more], &other].map(|ids| pool.count_started(ids)), [2, 0, 1]);
    let message =
        "The job requests 5 nvidia.com/gpu, but the limit of user ada in queue top is 4 nvidia.com/gpu.";
    assert_eq!(pool.status(huge), (CANNOT_FIT, message));
}

#[test]
fn a_user_at_the_limit_evicts_only_the_users_own_jobs() {
    let mut pool = Pool::new("{}", 8, vec![per_user(4, queue("a"))]);
    let own = pool.one(job("a", 4, DAY));
    pool.run_until(MINUTE);
    pool.one(job("a/bob", 4, DAY));
    pool.run_until(2 * MINUTE);

    let urgent = pool.one(Group { priority: 1, ..job("a", 4, HOUR) });
    pool.run_until(HOUR);
    assert_eq!(pool.evicted, [own]);
    assert_eq!(pool.started[&urgent], 2 * MINUTE + GRACE);
}

#[test]
fn a_job_is_evicted_only_after_its_minimum_run_time() {
    for claimant in [Group { priority: 1, ..job("a", 8, HOUR) }, job("owner", 8, HOUR)] {
        let queues = vec![Queue { min_run_time: HOUR, ..queue("a") }, guaranteed(8, queue("owner"))];
        let mut pool = Pool::new("{}", 8, queues);
        pool.one(job("a", 8, DAY));
        pool.run_until(MINUTE);

        let claimant = pool.one(claimant);
        pool.run_until(DAY);
        assert_eq!(pool.started[&claimant], HOUR + GRACE);
    }
}
