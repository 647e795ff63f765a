use super::*;
use crate::config::numa::TopologyPolicy::{self, BestEffort, Restricted, SingleNumaNode};
use futures::FutureExt;
use serde_json::{Value, json};

/// Two NUMA nodes with four CPUs and 100 bytes each. Node 0 has GPU `a`, and node 1 has `b` and `c`.
struct Host(Planner, Vec<PodAllocation>);

impl Host {
    fn new(policy: TopologyPolicy, scope: TopologyScope) -> Self {
        let planner = Planner {
            numa: Numa { policy, scope, static_memory: None },
            sets: numa::subsets(&[0, 1].into()),
            cpus: Some(Topology {
                places: (0..8).map(|cpu| (cpu, (cpu / 4, cpu))).collect(),
                reserved: [].into(),
            }),
            memory: [0, 1].map(|node| (node, [("memory".to_owned(), 100)].into())).into(),
            devices: Devices::for_tests("x.io/gpu", &[("a", 0), ("b", 1), ("c", 1)]),
        };
        Self(planner, Vec::new())
    }

    /// Takes each container's name, CPUs, memory and GPUs. Returns its CPUs, memory nodes and GPUs, or the pod's error.
    fn start(&mut self, containers: &[(&str, u32, u32, u32)]) -> String {
        let mut pod = json!({"initContainers": [], "containers": []});
        for (name, cpu, memory, gpus) in containers {
            let all =
                json!({"cpu": cpu.to_string(), "memory": memory.to_string(), "x.io/gpu": gpus.to_string()});
            let policy: Value = (*name == "sidecar").then_some("Always").into();
            let list = if matches!(*name, "init" | "sidecar") { "initContainers" } else { "containers" };
            let container =
                json!({"name": name, "restartPolicy": policy, "resources": {"limits": all, "requests": all}});
            pod[list].as_array_mut().unwrap().push(container);
        }
        let members = self.0.members(&serde_json::from_value(pod).unwrap(), &PodAllocation::default());
        let pod = match self.0.plan(&members, PodAllocation::default(), &self.1).now_or_never().unwrap() {
            Ok(pod) => pod,
            Err(error) => return format!("{error:?}"),
        };
        self.1.push(pod.clone());
        let digits = |set: &NumaSet| set.iter().map(u16::to_string).collect::<String>();
        let each = containers.iter().map(|(name, ..)| &pod.containers[*name]).map(|c| {
            let gpus: String = c.devices.values().flatten().cloned().collect();
            format!("{}/{}/{gpus}", digits(&c.cpus), digits(&c.memory_nodes))
        });
        each.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn policies_differ_in_the_misalignment_that_they_admit() {
    const REJECTED: &str = "TopologyAffinity";
    for (policy, wanted) in [
        (TopologyPolicy::None, ["01/0/ab", "012345/01/abc", "0/0/abc"]),
        (BestEffort, ["45/1/bc", "012345/01/abc", "0/01/abc"]),
        (Restricted, ["45/1/bc", "012345/01/abc", REJECTED]),
        (SingleNumaNode, ["45/1/bc", REJECTED, REJECTED]),
    ] {
        let pods = [("c", 2, 10, 2), ("c", 6, 150, 3), ("c", 1, 10, 3)];
        assert_eq!(
            pods.map(|c| Host::new(policy, TopologyScope::Container).start(&[c])),
            wanted,
            "{policy:?}"
        );
    }
}

#[test]
fn the_pod_scope_keeps_containers_together() {
    let start = |scope| Host::new(SingleNumaNode, scope).start(&[("x", 1, 10, 1), ("y", 1, 10, 1)]);
    assert_eq!(start(TopologyScope::Container), "0/0/a 4/1/b");
    assert_eq!(start(TopologyScope::Pod), "4/1/b 5/1/c");
}

#[test]
fn the_resources_of_an_init_container_are_reused_but_not_those_of_a_sidecar() {
    let mut host = Host::new(SingleNumaNode, TopologyScope::Container);
    assert_eq!(
        host.start(&[("init", 2, 80, 2), ("sidecar", 1, 40, 1), ("c", 2, 40, 1)]),
        "45/1/bc 4/1/b 56/1/c"
    );
    assert_eq!(host.start(&[("c", 1, 100, 1)]), "0/0/a");
    assert_eq!(host.start(&[("c", 1, 21, 0)]), "TopologyAffinity");
    assert_eq!(host.start(&[("c", 1, 20, 0)]), "7/1/");
}

#[test]
fn memory_does_not_span_a_node_to_which_another_container_is_pinned() {
    let mut host = Host::new(BestEffort, TopologyScope::Container);
    assert_eq!(host.start(&[("c", 1, 10, 0)]), "0/0/");
    assert_eq!(host.start(&[("c", 1, 110, 0)]), "MemoryUnavailable");
}
