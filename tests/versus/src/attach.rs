//! Runs kube-scheduler and `orlop attach` in turns on one kube-apiserver, and measures only the scheduler's process.
//! Run by `cargo xtask bench attach`.

use crate::client::{Client, Request};
use crate::cluster::{Cluster, Cost};
use crate::host::{self, Host};
use crate::options::{AttachOptions, System};
use crate::process::Process;
use crate::report::{Report, Sample, grouped};
use crate::workloads::{CONNECTIONS, Size};
use crate::{kubernetes, objects, orlop};
use anyhow::{Context, Result};
use futures::future::try_join;
use serde_json::json;
use std::path::{PathBuf, absolute};

/// No controller manager runs, so nothing would remove the taint of a new node.
const API_SERVER_FLAGS: &[&str] = &["--disable-admission-plugins=TaintNodesByCondition"];
const ORLOP_ARGS: &[&str] =
    &["attach", "run", "--kubeconfig=kubeconfig", "--enable=scheduler", "--cache-dir=orlop-cache"];
const IS_BOUND: &str = "spec.nodeName!%3D";

#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    options: AttachOptions,
    /// The Orlop binary
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
    /// Directory for the logs of the API server and of each scheduler's latest turn
    #[arg(long, value_name = "DIR")]
    logs: PathBuf,
}

pub(crate) async fn run(args: &Args) -> Result<()> {
    let options = &args.options;
    let binaries = options.kubernetes.as_deref().context("--kubernetes is required")?;
    let binary = absolute(&args.binary)?;
    let versions = format!("{}; {}", orlop::version(&binary)?, kubernetes::version(binaries)?);
    let size = Size::scaled(options.scale);

    eprintln!("starting kube-apiserver with {} nodes", grouped(size.nodes));
    let mut host = Host::new(&args.logs)?;
    let client = kubernetes::start_api(&mut host, binaries, &[], API_SERVER_FLAGS).await?;
    let nodes: Vec<_> =
        (0..size.nodes).map(|index| Request::create("/api/v1/nodes", &objects::node(index))).collect();
    host.supervise(client.send_all(&nodes, CONNECTIONS)).await?;
    let mut cluster = Cluster { host, client };

    let mut report = Report::default();
    let mut systems = [System::Orlop, System::Kubernetes];
    for round in 1..=options.rounds {
        for system in systems {
            eprintln!("round {round} of {}: {system:?}", options.rounds);
            let scheduler = match system {
                System::Orlop => {
                    cluster.host.spawn("orlop-attach", &binary, ORLOP_ARGS)?;
                    "orlop"
                }
                System::Kubernetes => {
                    kubernetes::spawn_elected_scheduler(&mut cluster.host, binaries)?;
                    "default-scheduler"
                }
            };

            let turn = Turn { scheduler, namespace: format!("{scheduler}-{round}"), pods: size.pods };
            for sample in cluster.host.supervise(turn.measure(&cluster, cluster.host.newest()?)).await? {
                eprintln!("    {sample}");
                report.add(system, sample);
            }

            cluster.host.kill_newest();
            cluster.host.supervise(turn.delete_pods(&cluster.client)).await?;
        }
        // The API server's heap and etcd grow with each turn.
        systems.reverse();
    }

    println!("- Machine: {}", host::describe()?);
    println!("- Versions: {versions}");
    println!("- Size: {} nodes, {} distinct pods", grouped(size.nodes), grouped(size.pods));
    println!("- Rounds: {}", options.rounds);
    println!("\n{}", report.table_with_ranges());
    Ok(())
}

/// One run of a scheduler, on empty nodes. Pod 0 shows that it is ready, and the following `pods` are measured.
struct Turn {
    scheduler: &'static str,
    namespace: String,
    pods: usize,
}

impl Turn {
    async fn measure(&self, cluster: &Cluster, process: &Process) -> Result<Vec<Sample>> {
        let client = &cluster.client;
        let pods = self.collection("pods");
        let account = json!({"metadata": {"name": "default"}});
        client.send(&Request::create("/api/v1/namespaces", &objects::namespace(&self.namespace))).await?;
        client.send(&Request::create(&self.collection("serviceaccounts"), &account)).await?;

        client.send(&self.create_pod(0)).await?;
        client.watch(&pods, IS_BOUND, 1).await?;
        let requests: Vec<_> = (1..=self.pods).map(|index| self.create_pod(index)).collect();
        client.open_connections(CONNECTIONS).await?;
        cluster.settle().await?;
        let events_before = client.list(&self.collection("events")).await?.len();
        let startup = process.cpu_time()?;

        let all_bound = client.watch(&pods, IS_BOUND, self.pods + 1);
        let total = cluster.measure(try_join(all_bound, client.send_all(&requests, CONNECTIONS))).await?;
        let own = Cost { server_cpu: process.cpu_time()? - startup, ..total };
        let api = Cost { server_cpu: total.server_cpu.saturating_sub(own.server_cpu), ..total };
        let events = client.list(&self.collection("events")).await?.len() - events_before;

        Ok(vec![
            Sample::cpu("Scheduler: CPU time per pod, ms", &own, self.pods),
            Sample::amount("Scheduler: CPU time to start, ms", startup.as_secs_f64() * 1000.0),
            Sample::amount("Scheduler: peak resident memory, MiB", process.peak_resident_mib()?),
            Sample::amount("Scheduler: resident memory at the end, MiB", process.resident_mib()?),
            Sample::rate("Pods created and bound per second", &total, self.pods),
            Sample::amount("Events written", events as f64),
            Sample::cpu("kube-apiserver and etcd: CPU time per pod, ms", &api, self.pods),
        ])
    }

    async fn delete_pods(&self, client: &Client) -> Result<()> {
        let pods = self.collection("pods");
        let requests: Vec<_> =
            (0..=self.pods).map(|index| Request::delete(&format!("{pods}/job-{index}"))).collect();
        client.send_all(&requests, CONNECTIONS).await
    }

    fn create_pod(&self, index: usize) -> Request {
        let mut pod = objects::distinct_pod(index);
        pod["spec"]["schedulerName"] = self.scheduler.into();
        Request::create(&self.collection("pods"), &pod)
    }

    fn collection(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.namespace)
    }
}
