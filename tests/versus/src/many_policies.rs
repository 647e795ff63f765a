//! Measures the CPU time and the memory of creating distinct pods under many small policies.
//!
//! Orlop runs the policies as plugins, and Kubernetes runs the same checks as ValidatingAdmissionPolicies.

mod policies;

use crate::client::{Client, Request};
use crate::cluster::Cluster;
use crate::host::{self, Host};
use crate::options::{ManyPoliciesOptions, System, Variant};
use crate::workloads::{self, CONNECTIONS};
use crate::{kubernetes, objects, orlop, wait};
use anyhow::{Context, Result, ensure};
use policies::Policies;
use serde_json::json;
use std::fs;
use std::path::{PathBuf, absolute};

const NAMESPACE: &str = "work";
const PODS: &str = "/api/v1/namespaces/work/pods";

#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    options: ManyPoliciesOptions,
    /// The Orlop binary
    #[arg(long, value_name = "FILE")]
    binary: PathBuf,
    /// Cache directory for Orlop's compiled plugins
    #[arg(long, value_name = "DIR")]
    plugin_cache: PathBuf,
    /// Directory for the servers' logs
    #[arg(long, value_name = "DIR")]
    logs: PathBuf,
}

pub(crate) async fn run(args: &Args) -> Result<()> {
    let options = &args.options;
    let binary = absolute(&args.binary)?;
    let mut versions = vec![orlop::version(&binary)?];
    versions.extend(options.kubernetes.as_deref().map(kubernetes::version).transpose()?);

    // The first build needs the network, which the first cluster takes away.
    let prepare = |variant: &Variant| Policies::build(*variant, options.policies.into(), &binary);
    let all = options.variants.iter().map(prepare).collect::<Result<Vec<_>>>()?;

    let mut rows = Vec::new();
    for policies in &all {
        rows.push(measure(args, policies, System::Orlop).await?);
        if options.measures_kubernetes(policies.variant) {
            rows.push(measure(args, policies, System::Kubernetes).await?);
        }
    }

    println!("- Machine: {}", host::describe()?);
    println!("- Versions: {}", versions.join("; "));
    println!("- Pods: {}\n", options.pods);
    println!("| Variant | Policies | System | CPU time per pod (ms) | Memory (PSS, MiB) |");
    println!("|---|---:|---|---:|---:|\n{}", rows.join("\n"));
    Ok(())
}

/// Starts a cluster, and returns its row of the table.
async fn measure(args: &Args, policies: &Policies, system: System) -> Result<String> {
    let variant = policies.variant;
    eprintln!("{variant:?} on {system:?}");
    let cluster = start(args, system).await?;
    let Cluster { host, client } = &cluster;

    let pod = match variant {
        Variant::OwnImage => objects::own_image_pod,
        Variant::LargePod | Variant::LargePodNone => objects::large_pod,
        _ => objects::distinct_pod,
    };
    let pods = workloads::requests(PODS, objects::NO_SCHEDULER, args.options.pods.into(), pod);

    let steps = async {
        workloads::create_namespace(client, NAMESPACE).await?;
        policies.install(&cluster, system).await?;
        for number in 0..policies.count {
            wait::retry("a policy to take effect", async || probe(client, variant, number).await).await?;
        }

        if system == System::Orlop {
            wait::until("the first backup", async || Ok(has_backup(host))).await?;
        }

        client.open_connections(CONNECTIONS).await?;
        cluster.measure(client.send_all(&pods, CONNECTIONS)).await
    };
    let cost = host.supervise(steps).await?;

    let cpu = cost.server_cpu.as_secs_f64() * 1000.0 / pods.len() as f64;
    let memory = host.proportional_mib()?;
    let row = format!("| {variant:?} | {} | {system:?} | {cpu:.2} | {memory:.0} |", policies.count);
    eprintln!("    {row}");
    Ok(row)
}

async fn start(args: &Args, system: System) -> Result<Cluster> {
    let host = Host::new(&args.logs)?;
    match system {
        System::Orlop => orlop::start(host, &absolute(&args.binary)?, &absolute(&args.plugin_cache)?).await,
        System::Kubernetes => {
            let binaries = args.options.kubernetes.as_deref().context("--kubernetes is required")?;
            kubernetes::start(host, binaries).await
        }
    }
}

/// A master backs itself up soon after its start, and then only twice a day. That must not count as the cost of pods.
fn has_backup(host: &Host) -> bool {
    let mut files = fs::read_dir(host.directory().join("data/backups")).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|extension| extension == "zst"))
}

/// Fails unless one policy denies or changes a pod.
async fn probe(client: &Client, variant: Variant, number: usize) -> Result<()> {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "probe", "labels": {format!("banned-{number}"): "true"}},
        "spec": {"containers": [{"name": "main", "image": "example.com/web:1"}]},
    });
    let response = client.exchange(&Request::create(&format!("{PODS}?dryRun=All"), &pod)).await?;

    let body = String::from_utf8(response.body().concat())?;
    let expected = match variant {
        Variant::Mutate => format!("\"checked-{number}\""),
        _ => format!("banned-{number} is not allowed"),
    };
    ensure!(body.contains(&expected), "expected {expected}, got {body}");
    Ok(())
}
