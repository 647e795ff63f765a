use super::*;
use crate::config::cpu_set::CpuSet;
use serde_json::json;

/// Two NUMA nodes with two cores each. The threads of a core are n and n + 4.
fn machine() -> Topology {
    Topology { places: (0..8).map(|cpu| (cpu, (cpu % 4 / 2, cpu % 4))).collect(), reserved: [].into() }
}

fn set(cpus: &str) -> BTreeSet<u16> {
    cpus.parse::<CpuSet>().unwrap().0
}

fn pool<'a>(machine: &'a Topology, cpus: &str) -> Pool<'a> {
    Pool::new(machine, &set(cpus), &BTreeSet::new())
}

fn whole(count: usize) -> Demand {
    Demand { count, request_millis: count as u64 * 1000 }
}

#[test]
fn the_limit_is_rounded_up_and_may_be_the_pods() {
    let pod = |spec| serde_json::from_value::<PodSpec>(spec).unwrap();
    let resources = json!({"requests": {"cpu": "200m"}, "limits": {"cpu": "1100m"}});

    let own = pod(json!({"containers": [{"name": "a", "resources": resources}, {"name": "b"}]}));
    assert_eq!(Demand::of(&own, "a"), Some(Demand { count: 2, request_millis: 200 }));
    assert_eq!(Demand::of(&own, "b"), None);

    let shared = pod(json!({"resources": resources, "containers": [{"name": "a"}, {"name": "b"}]}));
    assert_eq!(Demand::of(&shared, "a"), Some(Demand { count: 2, request_millis: 100 }));
    assert_eq!(Demand::of(&shared, "debugger"), None);
}

#[test]
fn an_init_container_runs_only_with_earlier_sidecars() {
    let init = json!([{"name": "first"}, {"name": "sidecar", "restartPolicy": "Always"}, {"name": "second"}]);
    let pod =
        serde_json::from_value(json!({"initContainers": init, "containers": [{"name": "main"}]})).unwrap();

    for (name, expected) in [
        ("first", "sidecar second main"),
        ("sidecar", "first"),
        ("second", "first main"),
        ("main", "first second"),
        ("debugger", ""),
    ] {
        let stopped: Vec<_> = not_running_with(&pod, name).iter().map(|it| it.name.as_str()).collect();
        assert_eq!(stopped.join(" "), expected);
    }
}

#[test]
fn containers_get_idle_cores_of_one_node() {
    let machine = machine();
    let mut pool = pool(&machine, "0-7");

    let chosen = [2, 4, 2].map(|count| pool.place(whole(count), None).cpus);
    assert_eq!(chosen, ["0,4", "2,3,6,7", "1,5"].map(set));
}

#[test]
fn a_container_gets_only_cpus_of_the_pool_and_reserved_ones_last() {
    let machine = machine();
    assert_eq!(pool(&machine, "2,5,9").place(whole(4), None).cpus, set("2,5"));

    let mut pool = Pool::new(&machine, &set("0,1"), &set("0"));
    assert_eq!([1, 1].map(|count| pool.place(whole(count), None).cpus), ["1", "0"].map(set));
}

#[test]
fn tiny_requests_do_not_push_jobs_together() {
    let machine = machine();
    let mut pool = pool(&machine, "0-7");
    // Their owner has deleted those on the other CPUs.
    for _ in 0..100 {
        pool.add(&Confinement { demand: Demand { count: 6, request_millis: 1 }, cpus: set("0-5") });
    }

    let used: BTreeSet<u16> = (0..7).flat_map(|_| pool.place(whole(1), None).cpus).collect();
    assert_eq!(used.len(), 7);
}

#[test]
fn a_tiny_request_does_not_move_a_running_job() {
    let machine = machine();
    let mut pool = pool(&machine, "0-7");
    let job = pool.place(whole(1), None);
    pool.add(&Confinement { demand: Demand { count: 1, request_millis: 1 }, cpus: job.cpus.clone() });

    assert_eq!(pool.place(job.demand, Some(&job)), job);
}

#[test]
fn a_container_leaves_an_overloaded_cpu_once_another_is_idle() {
    let machine = machine();
    let mut pool = pool(&machine, "0,1");
    let half = Demand { count: 1, request_millis: 500 };
    let [first, second, job] = [half, half, whole(1)].map(|demand| pool.place(demand, None));
    assert_eq!(first.cpus, job.cpus);

    pool.remove(&second);
    assert_eq!(pool.place(half, Some(&first)).cpus, second.cpus);
    assert_eq!(pool.place(job.demand, Some(&job)), job);
}

#[test]
fn only_lost_cpus_are_replaced_and_a_resize_keeps_the_rest() {
    let machine = machine();
    let before = Confinement { demand: whole(2), cpus: set("3,7") };
    let mut pool = pool(&machine, "0,1,3");
    pool.add(&before);

    let moved = pool.place(whole(2), Some(&before));
    assert_eq!(moved.cpus, set("0,3"));

    let grown = pool.place(whole(3), Some(&moved));
    assert_eq!(grown.cpus, set("0,1,3"));
    assert_eq!(pool.place(whole(1), Some(&grown)).cpus.len(), 1);
}
