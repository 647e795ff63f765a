//! Properties of random workloads with node failures and changes of leader.

use super::claims::Gpus;
use super::lab::{GPU, HOUR, Lab, MINUTE, SECOND, Spec, job};
use crate::cluster::cases;
use orlop_batch::Topology;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use std::collections::BTreeMap;

const NODES: usize = 4;
/// The limits of the queue `lab`, and of its child `a`, in GPUs.
const LIMITS: [(&[&str], i64); 2] = [(&["a", "b"], 24), (&["a"], 16)];
/// The budget of each user of the queue `b`, in GPU hours.
const BUDGET: i64 = 8;

#[derive(Clone, Debug)]
enum Event {
    Submit(Spec),
    Wait(i64),
    /// With the outage.
    ChangeLeader(i64),
    CrashAfterBindings(u32),
    RejectBinding,
    /// Takes a node down, or brings it back.
    ToggleNode(usize),
    /// Makes a DRA driver provide the GPUs. Every second job then uses claims. It must be the first event.
    UseDriver,
}

fn spec(has_priorities: bool) -> impl Strategy<Value = Spec> {
    let owner = (prop::sample::select(vec!["a", "b", "main"]), prop::sample::select(vec!["ada", "bob"]));
    let size = prop::sample::select(vec![
        (1, 1),
        (1, 2),
        (1, 3),
        (1, 8),
        (2, 2),
        (2, 5),
        (2, 8),
        (3, 4),
        (4, 3),
        (3, 8),
    ]);
    let times = (1..40_i64, prop::option::weighted(0.85, 1..60_i64));
    let topology = prop::option::weighted(0.2, prop::bool::ANY);
    (owner, size, times, 0..=i32::from(has_priorities), topology).prop_map(
        |(owner, size, times, priority, topology)| Spec {
            queue: owner.0.to_owned(),
            user: owner.1.to_owned(),
            pods: size.0,
            gpus: size.1,
            run_time: times.0 * MINUTE,
            time_limit: times.1.map(|minutes| minutes * MINUTE),
            priority,
            source: Gpus::Resource,
            topology: topology.map(|required| Topology {
                key: "rack".into(),
                required: required && size.0 * size.1 as u32 <= 16,
            }),
        },
    )
}

fn events(has_faults: bool) -> impl Strategy<Value = Vec<Event>> {
    let faults = u32::from(has_faults);
    let kinds = [
        (12, spec(has_faults).prop_map(Event::Submit).boxed()),
        (6, (0..600_i64).prop_map(|seconds| Event::Wait(seconds * SECOND)).boxed()),
        (1, (0..=90 * i64::from(faults)).prop_map(|seconds| Event::ChangeLeader(seconds * SECOND)).boxed()),
        (faults, (0..4_u32).prop_map(Event::CrashAfterBindings).boxed()),
        (faults, Just(Event::RejectBinding).boxed()),
        (2 * faults, (0..NODES).prop_map(Event::ToggleNode).boxed()),
    ];
    let kinds = kinds.into_iter().filter(|(weight, _)| *weight > 0).collect();
    let events = prop::collection::vec(prop::strategy::Union::new_weighted(kinds), 20..70);
    (prop::option::of(Just(Event::UseDriver)), events)
        .prop_map(|(first, rest)| first.into_iter().chain(rest).collect())
}

/// Runs the events, and then all jobs to their end. `check` is called whenever the scheduler is idle.
fn run(events: &[Event], has_guarantees: bool, mut check: impl FnMut(&Lab)) -> Lab {
    let mut lab = Lab::new(NODES);
    // Reclaim can evict a gang while its claims are being written.
    lab.dra.is_lenient = has_guarantees;
    let guaranteed = if has_guarantees { json!({GPU: 8}) } else { json!({}) };
    let budgets = json!([{"resource": GPU, "hours": BUDGET, "period": "Month", "perUser": true}]);
    lab.queue("lab", json!({"limit": {GPU: LIMITS[0].1}, "guaranteed": guaranteed}));
    lab.queue("a", json!({"parent": "lab", "limit": {GPU: LIMITS[1].1}, "guaranteed": guaranteed}));
    lab.queue("b", json!({"parent": "lab", "weight": 2, "defaultTimeLimit": "30m", "budgets": budgets}));
    for (number, event) in events.iter().enumerate() {
        match event {
            Event::UseDriver => lab = lab.with_driver(&json!({})),
            Event::Submit(spec) => {
                let source = if lab.dra.is_on() && number % 2 == 0 {
                    Gpus::Template(json!({}))
                } else {
                    Gpus::Resource
                };
                lab.submit(&format!("job{number}"), Spec { source, ..spec.clone() });
            }
            Event::Wait(time) => lab.pass_checking(*time, &mut check),
            Event::ChangeLeader(outage) => lab.change_leader(*outage),
            Event::CrashAfterBindings(count) => lab.crashes_after = Some(*count),
            Event::RejectBinding => lab.rejects_bindings += 1,
            Event::ToggleNode(node) if lab.nodes.contains_key(&format!("n{node}")) => {
                lab.lose_node(&format!("n{node}"))
            }
            Event::ToggleNode(node) => lab.add_node(*node),
        }
        lab.pass_checking(0, &mut check);
    }
    (0..NODES).for_each(|node| lab.add_node(node));
    lab.pass_checking(100 * HOUR, &mut check);
    lab
}

fn check_capacity_and_limits(lab: &Lab) {
    let bound =
        || lab.pods.values().filter_map(|pod| Some((&pod.bound.as_ref()?.0, &lab.jobs[&pod.job].spec)));
    for node in lab.nodes.keys() {
        assert!(
            bound().filter(|(on, _)| *on == node).map(|(_, spec)| spec.gpus).sum::<i64>() <= 8,
            "{node} is overfull"
        );
    }
    if lab.dra.is_on() {
        let gpus: i64 = bound().map(|(_, spec)| spec.gpus).sum();
        assert_eq!(lab.dra.used("").len() as i64, gpus, "exactly the bound pods must hold devices");
    }
    for (queues, limit) in LIMITS {
        let used: i64 =
            bound().filter(|(_, spec)| queues.contains(&&*spec.queue)).map(|(_, spec)| spec.gpus).sum();
        assert!(used <= limit, "{queues:?} use {used} GPUs");
    }
}

/// Every job has ended, unless it is above a limit or its user's remaining budget. The usage is within the budgets, and is
/// what the records say.
fn check_outcome(lab: &Lab) {
    let usage = |is_counted: &dyn Fn(&Spec) -> bool| -> i64 {
        let runs = lab.runs.iter().map(|run| (run, &lab.jobs[&run.job].spec));
        runs.filter(|(_, spec)| is_counted(spec)).map(|(run, spec)| spec.gpus * (run.to - run.from)).sum()
    };
    for (name, job) in &lab.jobs {
        let (spec, gpus) = (&job.spec, i64::from(job.spec.pods) * job.spec.gpus);
        let used = usage(&|other| other.queue == "b" && other.user == spec.user);
        assert!(used <= BUDGET * HOUR + lab.unrecoverable, "{} exceeds the budget", spec.user);
        let lacks_budget =
            spec.queue == "b" && used + gpus * spec.time_limit.unwrap_or(30 * MINUTE) >= BUDGET * HOUR;
        let is_too_large = spec.queue == "a" && gpus > LIMITS[1].1;
        assert!(
            job.result.is_some() || lacks_budget || is_too_large,
            "{name} never ended: {:?}",
            lab.status(name)
        );
    }
    let expected = (usage(&|_| true) - lab.unrecoverable) as f64 / HOUR as f64;
    assert!((lab.gpu_hours() - expected).abs() < 1e-6, "{} GPU hours instead of {expected}", lab.gpu_hours());
}

/// Every job starts by the earliest time that its status has promised.
fn check_reservations(events: &[Event]) {
    let mut promised: BTreeMap<String, i64> = BTreeMap::new();
    let lab = run(events, false, |lab| {
        check_capacity_and_limits(lab);
        for (name, job) in &lab.jobs {
            assert!([0, job.spec.pods as usize].contains(&lab.nodes_of(name).len()), "{name} is partial");
            if let Some(time) = lab.status(name).and_then(|status| status.reservation_time) {
                let earliest = promised.entry(name.clone()).or_insert(i64::MAX);
                *earliest = time.as_millisecond().min(*earliest);
            }
        }
    });
    for (name, time) in promised {
        // A status has whole seconds.
        assert!(lab.jobs[&name].starts[0] < time + 2 * SECOND, "{name} started after its reservation");
    }
    assert!(lab.jobs.values().all(|job| job.evicted_pods == 0));
    check_outcome(&lab);
}

/// In this workload, a reservation for an unknown time gets a known one while a second reservation exists.
#[test]
fn a_reservation_that_moves_does_not_displace_another() {
    // Seconds since the last job, queue, user, pods and GPUs, minutes of run time and limit, and whether a rack is required.
    let jobs = [
        (0, "a", "ada", (1, 1), 1, None, None),
        (60, "a", "ada", (2, 8), 35, None, None),
        (0, "a", "ada", (3, 8), 1, None, None),
        (0, "a", "bob", (1, 2), 7, Some(10), Some(true)),
        (308, "main", "ada", (2, 5), 22, Some(6), None),
        (0, "a", "bob", (2, 8), 38, Some(5), None),
        (0, "main", "ada", (3, 4), 24, None, None),
        (0, "a", "ada", (1, 2), 9, Some(59), None),
        (522, "a", "bob", (3, 4), 25, Some(28), None),
        (408, "main", "bob", (4, 3), 7, Some(50), Some(false)),
        (0, "main", "ada", (3, 4), 19, Some(18), Some(true)),
        (0, "a", "bob", (3, 4), 5, Some(28), None),
        (0, "b", "bob", (2, 8), 34, Some(6), None),
        (0, "b", "ada", (3, 4), 17, Some(48), None),
        (0, "b", "bob", (2, 2), 23, Some(13), None),
        (0, "b", "ada", (1, 2), 5, Some(22), None),
        (543, "main", "ada", (3, 8), 1, Some(24), None),
        (78, "main", "bob", (3, 4), 7, None, None),
        (0, "main", "ada", (1, 1), 30, Some(44), Some(true)),
        (0, "b", "bob", (1, 2), 23, Some(59), None),
        (375, "a", "ada", (1, 8), 7, Some(47), None),
        (0, "b", "ada", (2, 2), 35, Some(46), None),
    ];
    let events = jobs.map(|(seconds, queue, user, (pods, gpus), minutes, limit, rack)| {
        let spec = Spec {
            queue: queue.to_owned(),
            user: user.to_owned(),
            time_limit: limit.map(|minutes: i64| minutes * MINUTE),
            topology: rack.map(|required| Topology { key: "rack".into(), required }),
            ..job(pods, gpus, minutes * MINUTE)
        };
        [Event::Wait(seconds * SECOND), Event::Submit(spec)]
    });
    check_reservations(events.as_flattened());
}

fn config() -> ProptestConfig {
    let seed = std::env::var("PROPTEST_RNG_SEED").ok().and_then(|seed| seed.parse().ok());
    ProptestConfig { rng_seed: RngSeed::Fixed(seed.unwrap_or(1)), failure_persistence: None, ..cases(16) }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn gangs_limits_budgets_and_usage_hold_despite_faults(events in events(true)) {
        let mut partial: BTreeMap<String, i64> = BTreeMap::new();
        let outages: i64 = events.iter().map(|it| if let Event::ChangeLeader(outage) = it { outage + MINUTE } else { 0 }).sum();
        let lab = run(&events, true, |lab| {
            check_capacity_and_limits(lab);
            for (name, job) in &lab.jobs {
                if !(1..job.spec.pods as usize).contains(&lab.nodes_of(name).len()) {
                    partial.remove(name);
                    continue;
                }
                // Only a fault makes a gang partial, and only until its replacements have had their minute.
                let since = *partial.entry(name.clone()).or_insert(lab.now);
                assert!(job.disturbed >= since, "{name} is partial without a fault");
                assert!(lab.now - job.disturbed <= 2 * MINUTE + outages, "{name} stays partial");
            }
        });
        check_outcome(&lab);
    }

    #[test]
    fn no_reservation_is_delayed(events in events(false)) {
        check_reservations(&events);
    }
}
