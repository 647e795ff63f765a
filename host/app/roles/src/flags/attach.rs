//! The flags of `orlop attach run`.

use anyhow::{Result, ensure};
use orlop_attach::installation::DEFAULT_NAMESPACE;
use orlop_attach::{Endpoint, Features};
use orlop_client::HttpsClient;
use orlop_kubeconfig::ClusterFlags;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    pub(crate) cluster: ClusterFlags,
    /// Namespace for Orlop's Leases and Secrets
    #[arg(long, short, value_name = "NAME", default_value = DEFAULT_NAMESPACE, value_parser = namespace)]
    pub(crate) namespace: String,
    /// Comma-separated features to run; admission needs --webhook-service or --webhook-url
    #[arg(long, value_name = "FEATURE", value_delimiter = ',', default_value = "controllers,admission")]
    enable: Vec<Feature>,
    /// Service in that namespace whose port 443 forwards to --listen
    #[arg(long, value_name = "NAME", group = "webhook", value_parser = dns_label)]
    webhook_service: Option<String>,
    /// Address at which the API server reaches --listen, as `https://HOST:PORT`
    #[arg(long, value_name = "URL", group = "webhook", value_parser = webhook_url)]
    webhook_url: Option<String>,
    /// CA file (PEM) for verifying the API server's client certificate [default: API servers are recognized by their addresses]
    #[arg(long, value_name = "FILE", requires = "webhook")]
    pub(crate) webhook_client_ca: Option<PathBuf>,
    /// Address for webhooks and diagnostics over HTTPS [default: port 9443 of all addresses; without a webhook address
    /// or --pod-name, a free port of 127.0.0.1]
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) listen: Option<SocketAddr>,
    /// Address for /healthz, /livez, /readyz and /metrics over plain HTTP, without authentication
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub(crate) health_listen: Option<SocketAddr>,
    /// Name of the pod in that namespace that runs this process
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) pod_name: Option<String>,
    /// Directory with scheduler.yaml and plugins.yaml, which are reloaded when they change [default: the built-in
    /// policies]
    #[arg(long, value_name = "DIR")]
    pub(crate) policies: Option<PathBuf>,
    /// Directory for this replica's compiled plugins, fetched modules and last valid policies [default: a temporary
    /// directory that is removed on exit]
    #[arg(long, value_name = "DIR")]
    pub(crate) cache_dir: Option<PathBuf>,
    /// Log filter, such as `info` or `info,orlop_scheduler=debug`
    #[arg(
        long,
        value_name = "FILTER",
        env = "ORLOP_LOG",
        default_value = "info,kube_client::client::builder=off"
    )]
    pub(crate) log: String,
}

/// A value of `--enable`.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Controllers,
    Admission,
    Scheduler,
}

impl Args {
    pub fn features(&self) -> Features {
        features(&self.enable)
    }

    pub fn endpoint(&self) -> Option<Endpoint> {
        let service = self.webhook_service.clone().map(Endpoint::Service);
        service.or_else(|| self.webhook_url.clone().map(Endpoint::Url))
    }

    pub async fn connect(&self) -> Result<HttpsClient> {
        let kubeconfigs = self.cluster.kubeconfigs();

        // A request has one impersonated identity, so plugins would act with the kubeconfig's user or groups.
        let user = kubeconfigs.config().await?.auth_info;
        ensure!(
            user.impersonate.is_none() && user.impersonate_groups.is_none(),
            "the kubeconfig impersonates a user (`as` or `as-groups`), but Orlop must impersonate its plugins; use \
             that user's own credentials, such as a token from `kubectl create token`"
        );
        kubeconfigs.long_running_client().await
    }
}

fn webhook_url(text: &str) -> Result<String> {
    let url = text.trim_end_matches('/');
    let authority = url.strip_prefix("https://").and_then(|rest| rest.parse::<http::uri::Authority>().ok());

    let is_valid = authority.is_some_and(|authority| {
        let has_valid_port = authority.port_u16().is_some() || authority.host() == authority.as_str();
        has_valid_port && !authority.host().is_empty() && !url.contains('@')
    });
    ensure!(is_valid, "expected https://HOST:PORT, without a path");
    Ok(url.to_owned())
}

pub fn features(enabled: &[Feature]) -> Features {
    Features {
        controllers: enabled.contains(&Feature::Controllers),
        admission: enabled.contains(&Feature::Admission),
        scheduler: enabled.contains(&Feature::Scheduler),
    }
}

fn dns_label(text: &str) -> Result<String> {
    let is_valid = orlop_apimachinery::names::dns1123_label(text).is_empty();
    ensure!(is_valid, "expected up to 63 lowercase letters, digits and hyphens");
    Ok(text.to_owned())
}

pub fn namespace(text: &str) -> Result<String> {
    ensure!(
        !text.starts_with("kube-"),
        "Orlop needs its own namespace, because it may write all Leases there"
    );
    dns_label(text)
}
