//! A gang that fits starts, and only one that cannot fit is told so.

mod model;

use super::claims::{Gpus, claim};
use super::lab::{HOUR, Lab, MINUTE, SECOND, Spec, job};
use crate::scripted::object;
use model::{Case, Node, Pod, Term};
use orlop_apimachinery::patch::merge_patch;
use orlop_batch::Topology;
use orlop_scheduler::surroundings::Surrounding::ResourceClaim;
use serde_json::{Value, json};

impl Lab {
    pub(super) fn patch_pod(&mut self, name: &str, patch: &Value) {
        let now = self.instant();
        let pod = &mut self.pods.get_mut(name).unwrap().value;
        merge_patch(pod, patch);
        self.engine.pod("ns", name, Some(&object(pod)), now);
    }
}

fn manifest(pod: &Pod, index: usize) -> Value {
    let term = |term: Term| {
        let key = if term.by_rack { "rack" } else { "kubernetes.io/hostname" };
        json!({"topologyKey": key, "labelSelector": {"matchLabels": {"role": term.role.to_string()}}})
    };
    let required = |it| json!({"requiredDuringSchedulingIgnoredDuringExecution": [term(it)]});
    let spread = |it| {
        let mut constraint = term(it);
        merge_patch(&mut constraint, &json!({"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}));
        [constraint]
    };

    let ports = Vec::from_iter(pod.has_port.then(|| json!({"containerPort": 80, "hostPort": 80})));
    json!({
        "metadata": {"labels": {"role": pod.role.to_string(), "batch.kubernetes.io/job-completion-index": index.to_string()}},
        "spec": {
            "containers": [{"resources": {"requests": {"cpu": pod.cpu.to_string()}}, "ports": ports}],
            "nodeSelector": pod.needs_fast.then(|| json!({"fast": "true"})),
            "tolerations": pod.tolerates.then(|| json!([{"operator": "Exists"}])),
            "affinity": {"podAffinity": pod.affinity.map(required), "podAntiAffinity": pod.anti_affinity.map(required)},
            "topologySpreadConstraints": pod.spread.map(spread),
        },
    })
}

fn cluster(case: &Case) -> Lab {
    let mut lab = Lab::new(case.nodes.len());
    if case.pods[0].devices > 0 {
        lab = lab.with_driver(&json!({}));
    }

    for (number, node) in case.nodes.iter().enumerate() {
        let patch = json!({
            "metadata": {"labels": {"rack": node.rack.to_string(), "fast": node.is_fast.to_string()}},
            "spec": {"taints": node.is_tainted.then(|| json!([{"key": "t", "effect": "NoSchedule"}]))},
            "status": {"allocatable": {"cpu": node.cpu.to_string()}},
        });
        let name = format!("n{number}");
        merge_patch(lab.nodes.get_mut(&name).unwrap(), &patch);
        lab.engine.node(&name, Some(&object(&lab.nodes[&name])));
    }
    lab
}

fn submit(lab: &mut Lab, name: &str, case: &Case) {
    let source = if lab.dra.is_on() { Gpus::Template(json!({})) } else { Gpus::Resource };
    let topology = case.in_one_rack.then(|| Topology { key: "rack".into(), required: true });
    lab.submit(name, Spec { source, topology, ..job(case.pods.len() as u32, 0, HOUR) });

    for (index, (name, pod)) in lab.pods_of(name).iter().zip(&case.pods).enumerate() {
        lab.patch_pod(name, &manifest(pod, index));
        if pod.devices > 0 {
            let selector = json!([{"cel": {"expression": "device.attributes['gpu.example.com'].index < 4"}}]);
            let request = json!({"selectors": pod.is_selective.then_some(selector)});
            lab.store(ResourceClaim, name, claim(pod.devices, &request));
        }
    }
}

fn run(case: &Case) -> Lab {
    let mut lab = cluster(case);
    submit(&mut lab, "gang", case);
    lab.pass(3 * SECOND);
    lab
}

/// Returns `Running`, or why the gang waits.
fn verdict(lab: &Lab) -> String {
    if lab.starts("gang") == [0] { "Running".to_owned() } else { lab.status("gang").unwrap().reason }
}

/// Equal nodes in racks of 4, of which the first 4 are fast, and so many copies of each pod.
fn uniform(nodes: usize, cpu: i64, pods: &[(usize, Pod)]) -> Case {
    Case {
        nodes: (0..nodes).map(|at| Node { cpu, rack: at / 4, is_fast: at < 4, is_tainted: false }).collect(),
        pods: pods.iter().flat_map(|(count, pod)| vec![*pod; *count]).collect(),
        in_one_rack: false,
    }
}

fn sized(cpu: i64) -> Pod {
    Pod { cpu, ..Pod::default() }
}

/// `ORLOP_GANG_SEEDS` sets the number of cases.
#[test]
fn the_search_agrees_with_brute_force() {
    for seed in 0..std::env::var("ORLOP_GANG_SEEDS").map_or(200, |count| count.parse().unwrap()) {
        let case = Case::random(seed);
        let lab = run(&case);

        let names = lab.pods_of("gang");
        let is_bound_to = |pod: usize, node: usize| {
            lab.pods[&names[pod]].bound.as_ref().is_some_and(|(name, _)| *name == format!("n{node}"))
        };
        let is_right = match verdict(&lab).as_str() {
            "Running" => case.fits(is_bound_to),
            "CannotFit" => !case.fits(|_, _| true),
            _ => false,
        };
        assert!(is_right, "seed {seed}: {:?} for {case:?}", lab.status("gang"));
    }
}

#[test]
fn larger_gangs_are_decided_within_the_limit() {
    let same_node = Some(Term { role: 0, by_rack: false });
    let same_rack = Some(Term { role: 0, by_rack: true });
    let launcher = Pod { role: 1, ..sized(1) };
    let follower = Pod { affinity: Some(Term { role: 1, by_rack: true }), ..sized(3) };
    let devices = |devices| Pod { devices, ..sized(1) };

    for (pods, expected) in [
        (vec![(20, sized(5)), (10, sized(4)), (20, sized(3))], "Running"),
        (vec![(16, sized(10)), (4, Pod { needs_fast: true, ..sized(9) })], "Running"),
        (vec![(12, follower), (1, launcher)], "Running"),
        (vec![(20, devices(4)), (20, devices(3)), (10, devices(2))], "Running"),
        (vec![(13, follower), (1, launcher)], "CannotFit"),
        (vec![(11, sized(6)), (10, sized(7))], "CannotFit"),
        (vec![(21, devices(5)), (1, devices(1))], "CannotFit"),
        (vec![(13, Pod { affinity: same_rack, ..sized(3) })], "CannotFit"),
        (vec![(21, Pod { anti_affinity: same_node, ..sized(1) }), (1, launcher)], "CannotFit"),
        (vec![(6, Pod { anti_affinity: same_rack, ..sized(1) }), (1, launcher)], "CannotFit"),
    ] {
        assert_eq!(verdict(&run(&uniform(20, 10, &pods))), expected, "{pods:?}");
    }
}

#[test]
fn a_gang_that_needs_the_search_keeps_a_reservation() {
    let case = uniform(2, 10, &[(2, sized(5)), (1, sized(4)), (2, sized(3))]);
    let mut lab = cluster(&case);
    lab.submit("first", job(1, 1, HOUR));
    lab.pass(MINUTE);
    submit(&mut lab, "gang", &case);
    lab.pass(MINUTE);

    lab.submit("late", job(1, 1, 2 * HOUR));
    lab.pass(HOUR);
    assert_eq!(lab.starts("gang"), [3600]);
}

#[test]
fn a_gang_can_wait_for_the_pod_of_another_job() {
    let case = uniform(2, 10, &[(2, Pod { affinity: Some(Term { role: 1, by_rack: false }), ..sized(1) })]);
    let mut lab = run(&case);
    submit(&mut lab, "server", &uniform(0, 0, &[(1, Pod { role: 1, ..sized(1) })]));
    lab.pass(MINUTE);
    assert_eq!(lab.nodes_of("gang"), [lab.nodes_of("server")[0]; 2]);
}

#[test]
fn a_search_that_gives_up_says_so_and_delays_no_other_gang() {
    // Even sizes leave one CPU of each node unused, which no bound of the search detects.
    let hard = uniform(12, 21, &[(11, sized(10)), (11, sized(6)), (17, sized(4))]);
    let mut lab = cluster(&hard);
    submit(&mut lab, "gang", &hard);
    lab.pass(3 * SECOND);
    let status = lab.status("gang").unwrap();
    assert!(status.reason != "CannotFit" && status.message.contains("the job may fit"), "{status:?}");

    submit(&mut lab, "easy", &uniform(0, 0, &[(8, sized(21)), (4, Pod { needs_fast: true, ..sized(20) })]));
    lab.pass(0);
    assert_eq!(lab.starts("easy"), [3]);
}
