//! Measures how long a new cluster takes to run its first workload. Run by `cargo xtask bench start`.
//!
//! The clock starts before the keys are generated and the first process is started.

mod kubelet;

use crate::client::{Client, Request};
use crate::cluster::Cluster;
use crate::host::{self, Host};
use crate::kubernetes::API_PORT;
use crate::options::{StartOptions, System};
use crate::report::{Report, Sample};
use crate::{kubernetes, objects, orlop, process, wait, workloads};
use anyhow::{Context, Result, ensure};
use futures::TryStreamExt;
use std::fs::File;
use std::path::{Path, PathBuf, absolute};
use std::pin::pin;
use std::time::{Duration, Instant};

const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICE_ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

const SIZES: [Size; 2] = [Size { nodes: 3, pods: 3 }, Size { nodes: 50, pods: 200 }];

#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    options: StartOptions,
    /// The Orlop binary
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
    /// The busybox image that xtask builds
    #[arg(long, value_name = "FILE")]
    image: PathBuf,
    /// Directory for the logs of each system's latest cluster
    #[arg(long, value_name = "DIR")]
    logs: PathBuf,
}

#[derive(Clone, Copy)]
struct Size {
    nodes: usize,
    pods: usize,
}

/// A cluster that has just started its workload, and the times since its own start.
struct Started {
    cluster: Cluster,
    api_ready: Duration,
    pods_ready: Duration,
}

pub(crate) async fn run(args: &Args) -> Result<()> {
    let options = &args.options;
    let binaries = options.kubernetes.as_deref().context("--kubernetes is required")?;
    let binary = absolute(&args.binary)?;
    let versions = format!("{}; {}", orlop::version(&binary)?, kubernetes::version(binaries)?);

    for file in [&binary, &args.image] {
        read_into_page_cache(file)?;
    }
    for program in crate::options::KUBERNETES_PROGRAMS {
        read_into_page_cache(&binaries.join(program))?;
    }

    let mut simulated = Report::default();
    let mut real = Report::default();
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        for size in SIZES {
            let title = format!("{} nodes, {} pods", size.nodes, size.pods);
            let started = orlop_dev(args, &binary, size).await?;
            started.record(&mut simulated, System::Orlop, &title, "Deployment available").await?;

            let started = control_plane(args, binaries, size).await?;
            started.record(&mut simulated, System::Kubernetes, &title, "Deployment available").await?;
        }

        let started = orlop_server(args, &binary).await?;
        started.record(&mut real, System::Orlop, "`orlop server`", "first pod running").await?;
    }

    println!("- Machine: {}", host::describe()?);
    println!("- Versions: {versions}");
    println!("- Plugin cache: {}", if options.plugin_cache.is_some() { "reused" } else { "empty" });
    println!("- Rounds: {}", options.rounds);
    println!("\n{}\n\n{}", simulated.table_with_ranges(), real.table_with_ranges());
    Ok(())
}

/// Otherwise, the first round would measure the disk.
fn read_into_page_cache(path: &Path) -> Result<()> {
    let mut file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    std::io::copy(&mut file, &mut std::io::sink())?;
    Ok(())
}

fn plugin_cache(args: &Args, host: &Host) -> Result<PathBuf> {
    match &args.options.plugin_cache {
        Some(directory) => Ok(absolute(directory)?),
        None => Ok(host.directory().join("plugin-cache")),
    }
}

async fn orlop_dev(args: &Args, binary: &Path, size: Size) -> Result<Started> {
    let mut host = Host::new(&args.logs)?;
    let data = host.directory().join("data");
    let flags = [
        "dev",
        &format!("--data-dir={}", data.display()),
        &format!("--plugin-cache={}", plugin_cache(args, &host)?.display()),
        &format!("--port={API_PORT}"),
        &format!("--nodes={}", size.nodes),
    ];

    let start = Instant::now();
    host.spawn("orlop-dev", binary, &flags)?;
    let client = host.supervise(Client::when_ready(&data.join("pki"), API_PORT, "/readyz")).await?;
    let api_ready = start.elapsed();

    // A user cannot send a request before this file appears.
    let kubeconfig = data.join("admin.kubeconfig");
    host.supervise(wait::retry("the kubeconfig", async || Ok(kubeconfig.metadata()?))).await?;
    host.supervise(deploy(&client, size)).await?;
    Ok(Started { cluster: Cluster { host, client }, api_ready, pods_ready: start.elapsed() })
}

async fn control_plane(args: &Args, binaries: &Path, size: Size) -> Result<Started> {
    let mut host = Host::new(&args.logs)?;
    let nodes: Vec<_> = (0..size.nodes).map(|index| Request::create(NODES, &objects::node(index))).collect();

    // By default, a new etcd waits for up to a second before it elects itself.
    let etcd_flags = ["--heartbeat-interval=10", "--election-timeout=50"];
    let start = Instant::now();
    let client = kubernetes::start_api(&mut host, binaries, &etcd_flags, &[]).await?;
    let api_ready = start.elapsed();

    kubernetes::spawn_controllers(&mut host, binaries)?;
    host.supervise(async {
        client.send_all(&nodes, kubelet::CONNECTIONS).await?;
        tokio::select! {
            result = deploy(&client, size) => result,
            result = kubelet::run(&client) => result,
        }
    })
    .await?;
    Ok(Started { cluster: Cluster { host, client }, api_ready, pods_ready: start.elapsed() })
}

async fn orlop_server(args: &Args, binary: &Path) -> Result<Started> {
    let mut host = Host::new(&args.logs)?;
    let plugin_cache = plugin_cache(args, &host)?;

    let start = Instant::now();
    let data = orlop::spawn(&mut host, binary, &plugin_cache)?;
    let client = host.supervise(Client::when_ready(&data.join("pki"), API_PORT, "/readyz")).await?;
    let api_ready = start.elapsed();

    let import = async || {
        let mut command = process::command(binary);
        command.env("ORLOP_CONFIG", host.directory().join(orlop::CONFIG));
        process::output(command.args(["image", "import", "--data-dir"]).arg(&data).arg(&args.image))
    };
    host.supervise(async {
        wait::retry("the image to be imported", import).await?;
        wait_for_service_account(&client).await?;
        client.send(&Request::create(PODS, &objects::busybox_pod())).await?;
        client.watch(PODS, "status.phase%3DRunning", 1).await
    })
    .await?;
    Ok(Started { cluster: Cluster { host, client }, api_ready, pods_ready: start.elapsed() })
}

async fn wait_for_service_account(client: &Client) -> Result<()> {
    client.watch(SERVICE_ACCOUNTS, "metadata.name%3Ddefault", 1).await
}

/// Creates a Deployment, and waits until all of its replicas are available.
async fn deploy(client: &Client, size: Size) -> Result<()> {
    // A pod that comes too early is rejected or unschedulable, and the benchmark would measure a backoff.
    wait_for_service_account(client).await?;
    wait::retry("the nodes", async || {
        let nodes = client.list(&format!("{NODES}?resourceVersion=0")).await?;
        let count = nodes.iter().filter(|node| workloads::is_untainted(node)).count();
        ensure!(count == size.nodes, "{count} of {} nodes are schedulable", size.nodes);
        Ok(())
    })
    .await?;

    client.send(&Request::create(DEPLOYMENTS, &objects::web_deployment(size.pods))).await?;
    wait::within("the Deployment to become available", async {
        // The server closes a watch that falls behind.
        loop {
            let mut events = pin!(client.events(DEPLOYMENTS, "").await?);
            while let Some(event) = events.try_next().await? {
                if event["object"]["status"]["availableReplicas"] == size.pods {
                    return Ok(());
                }
            }
        }
    })
    .await
}

impl Started {
    /// Adds the results to `report`, and removes the cluster.
    async fn record(self, report: &mut Report, system: System, title: &str, goal: &str) -> Result<()> {
        let host = &self.cluster.host;
        let cpu_time = host.cpu_time()?;
        host.supervise(self.cluster.settle()).await?;

        for (label, value) in [
            ("API ready, s", self.api_ready.as_secs_f64()),
            (&format!("{goal}, s"), self.pods_ready.as_secs_f64()),
            ("CPU time until then, s", cpu_time.as_secs_f64()),
            ("CPU time until idle, s", host.cpu_time()?.as_secs_f64()),
            ("resident memory when idle, MiB", host.resident_mib()?),
            ("peak resident memory, MiB", host.peak_resident_mib()?),
        ] {
            let sample = Sample::amount(&format!("{title}: {label}"), value);
            eprintln!("    {system:?}, {sample}");
            report.add(system, sample);
        }
        Ok(())
    }
}
