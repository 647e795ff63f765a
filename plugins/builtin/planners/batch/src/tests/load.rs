//! The default policy with long queues.

use super::*;

fn quiet_pool(config: &str, gpus: i64, queues: Vec<Queue>) -> Pool {
    let mut pool = Pool::new(config, gpus, queues);
    pool.reports = false;
    pool
}

struct Waits {
    total_slowdown: f64,
    longest: Time,
}

/// One user submits a series of jobs for the whole cluster, and twelve others keep submitting smaller ones.
fn mixed_workload(config: &str) -> Waits {
    let mut pool = quiet_pool(config, 16, vec![queue("a")]);
    let mut jobs = Vec::new();
    for n in 0..400 {
        let run_time = [2, 200, 10, 5, 90, 30, 3][n as usize % 7] * MINUTE;
        let group = job(&format!("a/{}", n % 12), 1 + n * n % 11, 2 * run_time);
        jobs.push((pool.submit(group, run_time), pool.now, run_time));
        if n == 20 {
            let series = pool.add(15, &job("a/wide", 16, HOUR));
            jobs.extend(series.into_iter().map(|id| (id, pool.now, HOUR)));
        }
        pool.run_until(pool.now + 20 * MINUTE);
    }
    pool.run_until(30 * DAY);

    let mut waits = Waits { total_slowdown: 0.0, longest: 0 };
    for (id, submitted, run_time) in jobs {
        let wait = pool.started[&id] - submitted;
        waits.total_slowdown += (wait + run_time) as f64 / run_time as f64;
        waits.longest = waits.longest.max(wait);
    }
    waits
}

#[test]
fn the_default_has_a_lower_slowdown_than_easy_and_a_similar_longest_wait() {
    let [default, easy] = ["{}", EASY].map(mixed_workload);
    assert!(
        default.total_slowdown < easy.total_slowdown,
        "{} and {}",
        default.total_slowdown,
        easy.total_slowdown
    );
    assert!(default.longest <= 3 * easy.longest, "{} and {}", default.longest, easy.longest);
}

#[test]
fn a_light_user_goes_before_an_old_flood() {
    for (flooders, gpus) in [(1, 1), (5, 1), (1, 4), (3, 4), (1, 8), (2, 8), (20, 1), (20, 4)] {
        let mut pool = quiet_pool("{}", 8, vec![queue("a")]);
        for user in 0..flooders {
            pool.add((600 / flooders / gpus) as usize, &job(&format!("a/{user}"), gpus, HOUR));
        }
        pool.run_until(2 * DAY + MINUTE);

        let light = [1, 8].map(|gpus| pool.one(job(&format!("a/light{gpus}"), gpus, HOUR)));
        pool.run_until(2 * DAY + 4 * HOUR);
        assert_eq!(pool.count_started(&light), 2, "{flooders} users flood with {gpus} GPUs");
    }
}

#[test]
fn a_new_user_goes_before_a_class_that_floods_the_cluster_or_a_limit() {
    for (gpus, course) in [(2, queue("a")), (8, queue("a")), (64, limited(8, queue("a")))] {
        let mut pool = quiet_pool("{}", gpus, vec![course]);
        for student in 0..20 {
            pool.add(30, &job(&format!("a/{student}"), 2, HOUR));
        }
        pool.run_until(2 * DAY + MINUTE);

        pool.reports = true;
        let new = pool.one(job("a/new", gpus.min(4), 4 * HOUR));
        pool.pass();
        assert!(pool.statuses[&new].position.is_some_and(|position| position <= 3));

        pool.reports = false;
        pool.run_until(2 * DAY + 3 * HOUR);
        assert_eq!(pool.count_started(&[new]), 1, "{gpus} GPUs");
    }
}

#[test]
fn weights_hold_while_large_jobs_keep_draining_the_cluster() {
    for (weights, expected) in [([1, 4], 20), ([1, 1], 50), ([4, 1], 80)] {
        let queues = [0, 1].map(|n| Queue { weight: weights[n], ..queue(["large", "small"][n]) });
        let mut pool = quiet_pool("{}", 8, queues.into());
        let large = pool.add(400, &job("large", 8, HOUR));
        let small: Vec<GroupId> = (0..800).map(|n| pool.one(job("small", 2, (1 + n % 3) * HOUR))).collect();
        pool.run_until(400 * HOUR);

        let hours = |ids: &[GroupId], of: fn(usize) -> usize| -> usize {
            (0..ids.len()).filter(|&n| pool.started.contains_key(&ids[n])).map(of).sum()
        };
        let used = [hours(&large, |_| 8), hours(&small, |n| 2 * (1 + n % 3))];
        let percent = 100 * used[0] / (used[0] + used[1]);
        assert!(percent.abs_diff(expected) <= 5, "{weights:?}: {percent} %");
    }
}

#[test]
fn a_flood_that_had_to_wait_gets_only_every_other_turn() {
    let mut pool = quiet_pool("{}", 8, vec![queue("a")]);
    pool.one(job("a/long", 8, 5 * DAY));
    pool.pass();
    pool.add(200, &job("a/flood", 1, HOUR));
    pool.run_until(5 * DAY + MINUTE);

    let light = pool.one(job("a/light", 1, HOUR));
    pool.run_until(6 * DAY);
    assert_eq!(pool.started[&light], 5 * DAY + 2 * HOUR);
}

#[test]
fn weights_hold_for_jobs_that_need_the_whole_cluster() {
    let queues = vec![Queue { weight: 6, ..queue("a") }, Queue { weight: 3, ..queue("b") }, queue("c")];
    let mut pool = quiet_pool("{}", 8, queues);
    let hours = [1, 4, 2];
    let jobs = [0, 1, 2].map(|n| pool.add(400, &job(["a", "b", "c"][n], 8, hours[n] as Time * HOUR)));
    pool.run_until(500 * HOUR);

    let used = [0, 1, 2].map(|n| pool.count_started(&jobs[n]) * hours[n]);
    assert!(used.iter().zip([300, 150, 50]).all(|(used, share)| used.abs_diff(share) <= 10), "{used:?}");
}

#[test]
fn short_jobs_delay_a_job_that_could_start_early_by_a_tenth_of_its_wait() {
    for (config, time_limit, start) in
        [("{}", DAY, 11 * HOUR), ("{}", 10 * HOUR, 10 * HOUR), (EASY, DAY, 10 * HOUR)]
    {
        let mut pool = quiet_pool(config, 8, vec![queue("a")]);
        pool.submit(job("a", 8, time_limit), 10 * HOUR);
        let large = pool.one(job("a", 8, DAY));
        pool.run_until(HOUR);

        pool.add(30, &job("a/bob", 8, 10 * MINUTE));
        pool.run_until(DAY);
        assert_eq!(pool.started[&large], start);
    }
}

#[test]
fn a_waiting_cpu_job_does_not_delay_a_gpu_job() {
    for time_limit in [HOUR, 9 * DAY, NEVER] {
        let mut pool = Pool::new("{}", 8, vec![queue("a")]);
        let cpu_job = Group { requests: Amounts(vec![0, 60_000]), ..job("a", 0, 9 * DAY) };
        let cpu_jobs = [0; 2].map(|_| pool.submit(cpu_job.clone(), 110 * MINUTE));
        pool.stream(&job("a", 1, time_limit), HOUR);

        let large = pool.one(job("a", 8, 20 * DAY));
        pool.pass();
        pool.stream(&job("a", 1, time_limit), 3 * HOUR);
        assert_eq!([large, cpu_jobs[1]].map(|id| pool.started[&id]), [110 * MINUTE; 2]);
    }
}

#[test]
fn passes_stop_while_nothing_changes() {
    let mut pool = quiet_pool(EASY, 8, vec![queue("a")]);
    pool.one(job("a", 4, DAY));
    pool.one(job("a", 8, HOUR));
    pool.misfits = pool.add(300, &job("a", 1, HOUR));
    pool.run_until(MINUTE);

    // The host sends the windows in every pass.
    pool.changes.reservations = Some(Vec::new());
    pool.pass();
    assert_eq!(pool.wake_at, None);
}

#[test]
fn slack_is_at_most_an_hour() {
    let mut pool = quiet_pool("{}", 8, vec![queue("a")]);
    pool.submit(job("a", 8, 9 * DAY), 5 * DAY);
    let large = pool.one(job("a", 8, DAY));
    pool.run_until(HOUR);

    pool.add(30, &job("a/bob", 8, 10 * MINUTE));
    pool.run_until(6 * DAY);
    assert_eq!(pool.started[&large], 5 * DAY + HOUR);
}

#[test]
fn turns_go_by_age_for_a_limited_time_after_a_drain() {
    // Half of the cluster is idle during the drain. The job that has the reservation when the recovery ends runs too.
    for (drain, recovery) in [(6 * HOUR, 15 * HOUR), (4 * DAY, DAY)] {
        let mut pool = quiet_pool("{}", 8, vec![queue("a")]);
        pool.one(job("a/bob", 4, drain));
        pool.pass();
        pool.add(40, &job("a", 8, HOUR));
        pool.run_until(drain - HOUR);

        let small = pool.one(job("a/eve", 1, 9 * HOUR));
        pool.run_until(7 * DAY);
        assert_eq!(pool.started[&small], drain + recovery + HOUR);
    }
}

#[test]
fn a_queue_that_floods_late_gets_its_weight() {
    let names = ["a", "b", "c", "d"];
    let mut queues = names.map(queue).to_vec();
    queues.push(Queue { weight: 4, ..queue("late") });
    let mut pool = quiet_pool("{}", 8, queues);
    for name in names {
        pool.add(300, &job(name, 1, HOUR));
    }
    pool.run_until(4 * DAY + MINUTE);

    let late = pool.add(300, &job("late", 1, HOUR));
    pool.run_until(5 * DAY);
    let started = pool.count_started(&late);
    assert!((88..=120).contains(&started), "{started} of 192");
}

#[test]
fn a_backfilled_job_does_not_reset_the_age_of_its_queue() {
    let mut pool = quiet_pool("{}", 8, vec![queue("a"), queue("b"), queue("c")]);
    pool.one(job("b", 7, DAY));
    pool.pass();
    pool.one(job("b", 8, HOUR));
    pool.pass();
    let old = pool.one(job("a", 8, HOUR));
    pool.run_until(12 * HOUR);

    pool.one(job("c", 8, HOUR));
    pool.run_until(20 * HOUR);
    pool.one(job("a/bob", 1, HOUR));
    pool.run_until(2 * DAY);
    assert_eq!(pool.started[&old], DAY + HOUR);
}
