//! Runs the same pods on Orlop's node and on a kubelet with containerd, and compares what their processes see, their
//! status, and what they leave on the host.

mod changes;
mod combinations;
mod observe;
mod phases;
mod scenario;
mod templates;

use crate::differential::objects::{self, Object};
use crate::differential::report::Report;
use crate::differential::servers::{Both, Controllers, FEATURE_GATES, Server, Servers, both};
use anyhow::{Context, Result, anyhow};
use orlop_tests::kubernetes::{Kubelet, NODE};
use orlop_tests::{Driver, Options};
use scenario::Scenario;
use std::fs;
use std::path::PathBuf;

/// The scenarios that run at the same time.
const PARALLEL: usize = 6;

/// One of the two nodes, with its API server.
struct Node<'a> {
    server: &'a Server,
    /// Has a subdirectory for the `hostPath` volumes of each scenario.
    host_paths: PathBuf,
    pods_directory: PathBuf,
    mount_table: PathBuf,
}

fn compare(scenarios: Vec<Scenario>) -> Result<()> {
    let only = std::env::var("ORLOP_SCENARIO").unwrap_or_default();
    let scenarios: Vec<_> = scenarios.into_iter().filter(|it| it.name.contains(&only)).collect();

    let driver = match std::env::var("ORLOP_DRIVER").as_deref() {
        Err(_) | Ok("runc") => Driver::Runc,
        Ok("containerd") => Driver::Containerd,
        Ok(other) => return Err(anyhow!("ORLOP_DRIVER is {other}; set it to runc or containerd")),
    };
    let args = ["--disable=scheduler,network-policy,load-balancer,ingress,dashboard", "--resolv-conf="];
    let options = Options { driver, args: args.map(str::to_owned).into(), ..Options::default() };
    let servers = Servers::start_with(Controllers::Running, options)?;
    let kubelet = Kubelet::start(&servers.control_plane, &[FEATURE_GATES])?;

    let nodes = [
        Node {
            server: &servers.kubernetes,
            host_paths: servers.control_plane.dir().join("host"),
            pods_directory: kubelet.pods_directory(),
            mount_table: kubelet.mount_table(),
        },
        Node {
            server: &servers.orlop,
            host_paths: servers.cluster.dir().join("host"),
            pods_directory: servers.cluster.dir().join("data/node/pods"),
            mount_table: "/proc/self/mountinfo".into(),
        },
    ];
    for node in &nodes {
        fs::create_dir(&node.host_paths)?;
    }

    let mut report = Report::new()?;
    for chunk in scenarios.chunks(PARALLEL) {
        for (scenario, steps) in chunk.iter().zip(run(&nodes, chunk)) {
            let [kubernetes, orlop] = steps.with_context(|| {
                format!("{}; the kubelet's log ends with:\n{}", scenario.name, kubelet.log_tail())
            })?;
            let manifest = serde_json::json!({"kind": "Node", "metadata": {"name": scenario.name}});
            let object = Object { project: scenario.name.clone(), manifest, collection: String::new() };

            let mut is_accepted = true;
            for ((step, kubernetes), (_, orlop)) in kubernetes.into_iter().zip(orlop) {
                is_accepted &= report.compare(&object, step, &[kubernetes, orlop]);
            }
            if !is_accepted && !only.is_empty() {
                println!("the pod of {}: {}", scenario.name, scenario.pod);
            }
        }
    }
    report.finish()
}

fn run(nodes: &Both<Node<'_>>, scenarios: &[Scenario]) -> Vec<Result<Both<scenario::Observations>>> {
    std::thread::scope(|scope| {
        let start =
            |scenario| scope.spawn(move || both(nodes.each_ref(), |node| Scenario::run(scenario, node)));
        let threads: Vec<_> = scenarios.iter().map(start).collect();
        threads.into_iter().map(|it| it.join().unwrap_or_else(|_| Err(anyhow!("it panicked")))).collect()
    })
}

#[test]
fn pod_templates_run_alike() -> Result<()> {
    let projects = objects::read_projects(&crate::differential::manifests_directory())?;
    compare(templates::scenarios(&projects))
}

#[test]
fn combinations_of_volumes_and_security_contexts_run_alike() -> Result<()> {
    let first = crate::differential::number("ORLOP_SEED", 0)?;
    let seeds = first..first + crate::differential::number("ORLOP_PODS", 60)?;
    compare(seeds.map(combinations::scenario).collect())
}

#[test]
fn subresources_respond_alike_in_every_phase() -> Result<()> {
    compare(phases::scenarios())
}

#[test]
fn changes_under_a_running_pod_have_the_same_effect() -> Result<()> {
    compare(changes::scenarios())
}
