//! `orlop attach run`: the plugin host, with an existing Kubernetes cluster as its API server.

mod settings;

use super::{Tasks, block_on, log, plugin_host, signalled, telemetry};
use crate::flags::attach::Args;
use anyhow::{Context, Result};
use orlop_attach::certificate::Certificate;
use orlop_attach::health::Health;
use orlop_attach::identity::Identities;
use orlop_attach::replicas::Membership;
use orlop_attach::{Installation, crds, diagnostics, guard, preflight, server, webhook};
use orlop_client::{ApiClient, ApiError, HttpsClient};
use settings::Settings;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a stopping replica keeps serving webhooks, while it is removed from the endpoints of its Service.
const DRAIN_TIME: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A starting kube-apiserver forbids all requests until it has loaded the RBAC objects.
const MAX_FORBIDDEN_RETRIES: u32 = 3;

/// The groups of tasks, in the order in which they stop.
#[derive(Default)]
struct Parts {
    listener: Tasks,
    plugins: Tasks,
    process: Tasks,
    health: Arc<Health>,
    /// Cancelled when the replica begins to stop.
    draining: CancellationToken,
}

/// Runs a replica until it receives a signal.
pub fn run(args: &Args) -> Result<()> {
    log::init(&args.log)?;
    let settings = Settings::new(args)?;

    block_on(async {
        let parts = Parts::default();
        let result = tokio::select! {
            biased;
            why = signalled() => why.map(|why| tracing::info!(why, "shutting down")),
            Err(error) = start(&settings, &parts) => Err(error),
        };

        let is_called = parts.health.is_ready() && args.endpoint().is_some();
        parts.health.set_ready(false);
        parts.draining.cancel();
        if is_called {
            // A second signal skips the wait.
            let _ = tokio::time::timeout(DRAIN_TIME, signalled()).await;
        }

        parts.listener.end("the HTTPS listener").await;
        parts.plugins.end("the plugin host").await;
        parts.process.end("the replica").await;
        result
    })
}

async fn start(settings: &Settings<'_>, parts: &Parts) -> Result<()> {
    let args = settings.args;
    telemetry::measure_process();
    if let Some(address) = args.health_listen {
        let listener = settings::listen(address)?;
        parts.process.spawn(parts.health.clone().serve(listener, parts.process.tracker.clone()));
    }
    let listener = settings.bind()?;
    let address = listener.local_addr()?;
    let replica = settings.replica(address)?;

    let https = retry(|| args.connect()).await?;
    let user = retry(|| preflight::identify(&https)).await?;
    let installation = Installation {
        namespace: args.namespace.clone(),
        user,
        features: args.features(),
        endpoint: args.endpoint(),
    };
    let client: Arc<dyn ApiClient> = Arc::new(https.clone());

    // The plugin host is created first, so that an unusable cache leaves the cluster unchanged.
    let identities = Identities::new(https.clone());
    let clients = identities.clone();
    let options = settings.plugin_host(client.clone(), &installation, &replica.name);
    let plugins = plugin_host::create(options, Arc::new(move |user| clients.client(user)), &parts.plugins)?;
    identities.set_authorizer(plugins.authorizer());
    parts.health.set_plugin_metrics(plugins.metrics());
    parts.plugins.spawn(settings.policies.clone().log_problems());

    retry(|| install(&https, &installation, args.pod_name.is_some())).await?;
    let (certificate, renewal) =
        retry(|| Certificate::start(client.clone(), &installation, settings.client_ca.as_deref())).await?;
    parts.listener.spawn(renewal);

    let membership = Membership {
        client: client.clone(),
        namespace: args.namespace.clone(),
        replica: replica.clone(),
        address: address.ip(),
        has_scheduler: installation.features.scheduler,
    };
    retry(|| membership.renew()).await.context("cannot create the replica's Lease")?;
    parts.process.track(membership.run(parts.process.cancel.clone()));

    let routes =
        start_handlers(&client, connector(args), &installation, &certificate, &plugins, &parts.listener);
    let cancel = parts.listener.cancel.clone();
    parts.listener.track(server::serve(listener, certificate, routes, parts.draining.clone(), cancel));

    let ready = plugins.ready();
    plugins.run();
    ready.await;

    parts.health.set_ready(true);
    tracing::info!(name = replica.name, namespace = args.namespace, user = installation.user, %address, "attached to the cluster");
    Ok(())
}

/// The guard precedes the CRDs, so that nobody can create an unchecked Plugin.
async fn install(client: &HttpsClient, installation: &Installation, is_pod: bool) -> Result<()> {
    preflight::prepare(client, installation, is_pod).await?;
    guard::install(client, installation).await?;
    crds::install(client, installation).await?;
    Ok(webhook::install(client, installation).await?)
}

fn connector(args: &Args) -> webhook::Connect {
    let kubeconfigs = args.cluster.kubeconfigs();
    Arc::new(move || {
        let kubeconfigs = kubeconfigs.clone();
        Box::pin(async move {
            let client: Arc<dyn ApiClient> = Arc::new(kubeconfigs.long_running_client().await.ok()?);
            Some(client)
        })
    })
}

/// Starts the webhooks and the diagnostics.
fn start_handlers(
    client: &Arc<dyn ApiClient>,
    connect: webhook::Connect,
    installation: &Installation,
    certificate: &Certificate,
    plugins: &orlop_plugin_manager::PluginSystem,
    tasks: &Tasks,
) -> server::Routes {
    let decisions =
        installation.features.scheduler.then(|| orlop_dashboard::decision_source(plugins.decisions()));
    let (diagnostics, tokens) = diagnostics::start(
        client.clone(),
        installation,
        certificate,
        plugins.streams(),
        decisions,
        tasks.cancel.clone(),
    );
    tasks.spawn(tokens);
    let mut routes = vec![(diagnostics::PREFIX, diagnostics)];

    if installation.endpoint.is_some() {
        let (webhooks, configurations) = webhook::start(
            client.clone(),
            connect,
            installation.clone(),
            certificate.clone(),
            plugins.admission_hooks(),
        );
        tasks.spawn(configurations);
        tasks.spawn(guard::maintain(client.clone(), installation.clone()));
        routes.push(("/", webhooks));
    }
    routes
}

/// Repeats a step while the API server is unavailable. Exiting would add the kubelet's restart backoff to the outage.
async fn retry<T, E: Into<anyhow::Error>, F: Future<Output = Result<T, E>>>(
    step: impl Fn() -> F,
) -> Result<T> {
    let mut forbidden = 0;
    loop {
        let error: anyhow::Error = match step().await {
            Ok(value) => return Ok(value),
            Err(error) => error.into(),
        };

        let is_temporary = error.chain().filter_map(|cause| cause.downcast_ref()).any(|cause| match cause {
            ApiError::Status(status) if status.code == 403 => {
                forbidden += 1;
                forbidden <= MAX_FORBIDDEN_RETRIES
            }
            ApiError::Status(status) => matches!(status.code, 409 | 429 | 500..),
            ApiError::Transport { .. } => true,
            ApiError::Decode(_) => false,
        });
        if !is_temporary {
            return Err(error);
        }

        tracing::warn!(error = format!("{error:#}"), "cannot start yet, retrying");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
