//! `orlop attach uninstall`.

use crate::block_on;
use crate::plugin::finalizers::{FinalizerAction, summarize};
use crate::plugin::{Verdict, exit_code};
use anyhow::{Context, Result, ensure};
use orlop_apimachinery::Object;
use orlop_attach::installation::SCHEDULER_NAME;
use orlop_attach::uninstall::Uninstaller;
use orlop_attach::{Installation, replicas};
use orlop_client::{Api, HttpsClient, ListOptions};
use orlop_kubeconfig::ClusterFlags;
use orlop_plugin_admin::attached::{PluginHost, plugin_host};
use orlop_plugin_admin::finalizers::all_holders;
use orlop_plugin_api::SchedulerProfile;
use orlop_types::core::v1::Pod;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// `helm uninstall` returns before the garbage collector has deleted the pods.
const DELETION_TIMEOUT: Duration = Duration::from_secs(5);
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// What to do with the finalizers of plugins: `remove` them without the plugins' cleanup, or `keep` them
    /// [default: list the objects, keep the finalizers, and do not purge]
    #[arg(long, value_name = "ACTION")]
    finalizers: Option<FinalizerAction>,
    /// Also delete the orlop.dev CRDs with all Plugins, and then the admission policy that guards them
    #[arg(long)]
    purge: bool,
    /// Print the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Namespace of the installation [default: the one that the CRD of Plugins records, or orlop-system]
    #[arg(long, short)]
    namespace: Option<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Args {
    const fn suffix(&self) -> &'static str {
        if self.dry_run { " (dry run)" } else { "" }
    }
}

pub(crate) fn run(args: Args) -> ExitCode {
    exit_code(block_on(uninstall(args)))
}

async fn uninstall(args: Args) -> Result<Verdict> {
    let client = args.cluster.kubeconfigs().streaming_client().await?;
    ensure!(
        plugin_host(&client).await? != PluginHost::Orlop,
        "this is an Orlop cluster, to which nothing is attached"
    );

    let recorded = Installation::discover(&client).await?.map(|installation| installation.namespace);
    let namespace = recorded.as_deref().or(args.namespace.as_deref()).unwrap_or(super::DEFAULT_NAMESPACE);
    ensure!(
        args.namespace.as_deref().is_none_or(|given| given == namespace),
        "Orlop is installed in the namespace {namespace}"
    );

    if let Some(replica) = running_replica(&client, namespace).await.context("cannot list the replicas")? {
        eprintln!(
            "{}: the replica {} is running; first run `helm uninstall` or stop `orlop attach run`. A replica that was \
             killed counts until its Lease expires",
            if args.dry_run { "warning" } else { "error" },
            replica.name
        );
        if !args.dry_run {
            return Ok(Verdict::Failure);
        }
    }

    let report = |object: &str| println!("{object} deleted{}", args.suffix());
    let uninstaller = Uninstaller { client: &client, dry_run: args.dry_run, report: &report };
    uninstaller.detach(namespace).await?;

    report_pods(&client).await.context("cannot check for pods of the scheduler")?;
    let has_finalizers = recorded.is_some() && handle_finalizers(&client, &args).await?;

    if args.purge && has_finalizers && args.finalizers.is_none() {
        eprintln!(
            "error: the Plugins were not purged, because only they record these finalizers; pass --finalizers=remove or --finalizers=keep"
        );
        return Ok(Verdict::Failure);
    }
    if args.purge {
        uninstaller.purge().await?;
    } else if recorded.is_some() {
        println!("The Plugins and the admission policy that guards them are kept; --purge deletes them.");
    }

    println!("Orlop is uninstalled{}. Workloads and the plugins' own CRDs are kept.", args.suffix());
    Ok(Verdict::Success)
}

/// Waits for terminating pods. Their Leases outlive them, because Helm has already removed their permissions.
async fn running_replica(client: &HttpsClient, namespace: &str) -> Result<Option<replicas::Replica>> {
    let pods = Api::<Pod>::namespaced(client, namespace).undecoded();
    let start = Instant::now();

    // Returns whether the pod is gone, once that is decided.
    let is_gone = |pod: Option<Arc<Object>>| {
        let Some(pod) = pod else { return Some(true) };
        let timeout = if pod.is_being_deleted() { TERMINATION_TIMEOUT } else { DELETION_TIMEOUT };
        (start.elapsed() > timeout).then_some(false)
    };

    for replica in replicas::list(client, namespace).await? {
        let Some(name) = &replica.pod else { return Ok(Some(replica)) };
        if pods.wait_until(name, TERMINATION_TIMEOUT, is_gone).await? != Some(true) {
            return Ok(Some(replica));
        }
    }
    Ok(None)
}

/// Returns whether objects keep a finalizer.
async fn handle_finalizers(client: &HttpsClient, args: &Args) -> Result<bool> {
    let holders = match all_holders(client).await {
        Err(error) if args.finalizers == Some(FinalizerAction::Keep) => {
            eprintln!("warning: cannot check for finalizers: {error}");
            return Ok(true);
        }
        holders => holders.context("cannot check for finalizers; --finalizers=keep skips that")?,
    };
    if holders.is_empty() {
        return Ok(false);
    }

    if args.finalizers != Some(FinalizerAction::Remove) {
        println!("These objects keep the finalizer of a plugin:\n{}", summarize(&holders));
        println!(
            "Their deletion waits until the plugin runs again. --finalizers=remove releases them without its cleanup."
        );
        return Ok(true);
    }

    for holder in holders.iter().filter(|_| !args.dry_run) {
        holder.release(client).await.with_context(|| format!("cannot release {holder}"))?;
    }
    println!("Released without their plugin's cleanup{}:\n{}", args.suffix(), summarize(&holders));
    Ok(false)
}

async fn report_pods(client: &HttpsClient) -> Result<()> {
    let mut profiles = BTreeSet::from([SCHEDULER_NAME.to_owned()]);
    match Api::<SchedulerProfile>::all(client).undecoded().list().await {
        Err(error) if error.is_not_found() => {}
        list => profiles.extend(
            list?.iter().map(|it| it.name().to_owned()).filter(|name| name.starts_with(SCHEDULER_NAME)),
        ),
    }

    let metadata = client.metadata_only();
    let pods = Api::<Pod>::all(&metadata).undecoded();
    for profile in profiles {
        let selector = format!("spec.schedulerName={profile},status.phase!=Succeeded,status.phase!=Failed");
        let found = pods.list_matching(&ListOptions::fields(selector)).await?;
        let names: Vec<_> = found.iter().map(|pod| format!("{}/{}", pod.namespace(), pod.name())).collect();

        if !names.is_empty() {
            println!("These pods name the scheduler {profile}:\n{}", summarize(&names));
            println!(
                "Those on a node keep running. Others stay Pending until you remove schedulerName from their workloads."
            );
        }
    }
    Ok(())
}
