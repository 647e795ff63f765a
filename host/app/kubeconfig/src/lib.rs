//! Turns a kubeconfig into an API client, in the same way for every command.
//!
//! kube-rs loads the kubeconfig, connects and authenticates, so all commands support the same credentials: client
//! certificates, tokens, token files and `exec` plugins. Commands that call the host's libraries get an [`HttpsClient`]
//! that sends its requests through that same client.
#![forbid(unsafe_code)]

mod long_running;
mod merge;
mod renewal;

pub use merge::merged;

use anyhow::{Context, Result, anyhow, bail};
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use http::HeaderValue;
use http_body_util::BodyDataStream;
use kube::client::{AuthError, Body};
use kube::config::{KubeConfigOptions, Kubeconfig};
use orlop_client::https::{HttpsClient, ResponseBody, Transport, TransportError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const USER_AGENT: HeaderValue = HeaderValue::from_static(concat!("orlop/", env!("CARGO_PKG_VERSION")));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the server may be silent during a request that is not a stream.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a failed request is retried. It is short because a user is waiting.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// The kubeconfig files of a command, in order of precedence.
#[derive(Debug)]
pub enum Kubeconfigs {
    /// One file, which must exist.
    Explicit(PathBuf),
    /// The files in `$KUBECONFIG`, or else `~/.kube/config`. As in kubectl, they are merged and missing ones are skipped.
    Search(Vec<PathBuf>),
}

impl Kubeconfigs {
    /// Selects `explicit` if it is set, and otherwise the files that kubectl would use.
    pub fn new(explicit: Option<&Path>) -> Self {
        if let Some(file) = explicit {
            return Self::Explicit(file.to_owned());
        }
        let variable = std::env::var_os("KUBECONFIG").unwrap_or_default();
        let mut files: Vec<_> =
            std::env::split_paths(&variable).filter(|file| file != Path::new("")).collect();
        if files.is_empty() {
            files.extend(std::env::home_dir().map(|home| home.join(".kube/config")));
        }
        Self::Search(files)
    }

    /// Returns the files that will be read.
    pub fn files(&self) -> Vec<&Path> {
        match self {
            Self::Explicit(file) => vec![file],
            Self::Search(files) => files.iter().map(PathBuf::as_path).filter(|file| file.exists()).collect(),
        }
    }

    /// Loads the current context. Without any kubeconfig, a command in a pod uses the pod's service account.
    pub async fn config(&self) -> Result<kube::Config> {
        let files = self.files();
        let mut config = match self {
            Self::Search(searched) if files.is_empty() => match kube::Config::incluster() {
                Ok(config) => config,
                Err(_) => bail!(
                    "no cluster is configured: there is no {}; run `orlop kubeconfig` on a master, or set --kubeconfig or \
                     KUBECONFIG",
                    describe(searched)
                ),
            },
            _ => load(&files).await?,
        };
        config.connect_timeout = Some(CONNECT_TIMEOUT);
        Ok(config)
    }

    /// Creates a client without a read timeout, which can stream.
    pub async fn kube_client(&self) -> Result<kube::Client> {
        connect(self.config().await?)
    }

    /// Creates a client for the host's libraries.
    pub async fn https_client(&self) -> Result<HttpsClient> {
        let mut config = self.config().await?;
        config.read_timeout = Some(READ_TIMEOUT);
        config.reset_reader_on_write = true;
        let transport = KubeTransport::new(config)?;
        Ok(HttpsClient::with_transport(Arc::new(transport), USER_AGENT, RETRY_TIMEOUT, Duration::MAX))
    }
}

/// Creates a client. This runs the kubeconfig's `exec` plugin, if it has one.
pub fn connect(mut config: kube::Config) -> Result<kube::Client> {
    // kube-rs would put the final newline of a token file into the header.
    let user = &mut config.auth_info;
    if let Some(Ok(token)) = user.token_file.as_ref().map(std::fs::read_to_string)
        && token != token.trim()
    {
        user.token = Some(token.trim().into());
    }

    let context = match user.exec.as_ref().and_then(|exec| exec.command.as_ref()) {
        Some(command) => format!("cannot use the kubeconfig with the exec plugin {command}"),
        None => "cannot use the kubeconfig".to_owned(),
    };
    kube::Client::try_from(config).map_err(|error| match error {
        kube::Error::Auth(error) => anyhow!("{context}: {}", redact(&error)),
        error => anyhow!("{context}: {error}"),
    })
}

/// Omits the arguments, environment and standard output of a failed `exec` plugin, which can contain secrets.
fn redact(error: &(dyn std::error::Error + 'static)) -> String {
    match error.downcast_ref() {
        Some(AuthError::AuthExecRun { out, .. }) => {
            let stderr = String::from_utf8_lossy(&out.stderr);
            format!("the credential plugin failed ({}) {stderr}", out.status).trim().to_owned()
        }
        _ => error.to_string(),
    }
}

/// Creates a client for the host's libraries on an existing connection.
pub fn api_client(client: &kube::Client) -> HttpsClient {
    let transport = KubeTransport { server: "request failed".to_owned(), client: client.clone() };
    HttpsClient::with_transport(Arc::new(transport), USER_AGENT, RETRY_TIMEOUT, READ_TIMEOUT)
}

/// Reads one file. As in kubectl, an empty `current-context` does not hide that of a later file.
pub fn read(file: &Path) -> Result<Kubeconfig> {
    let mut kubeconfig = Kubeconfig::read_from(file)?;
    kubeconfig.current_context.take_if(|name| name.is_empty());
    Ok(kubeconfig)
}

async fn load(files: &[&Path]) -> Result<kube::Config> {
    let mut merged = Kubeconfig::default();
    for file in files {
        let next = read(file).with_context(|| format!("cannot read {}", file.display()))?;
        merged = merged.merge(next).with_context(|| format!("cannot merge {}", file.display()))?;
    }
    let has_proxy = has_proxy_url(&merged);
    let config = kube::Config::from_custom_kubeconfig(merged, &KubeConfigOptions::default()).await;
    let mut config = config.with_context(|| format!("cannot use {}", describe(files)))?;
    // kube-rs is built without proxy support, and would fail just because HTTPS_PROXY is set. Connect directly instead.
    // A `proxy-url` in the kubeconfig is meant for this cluster, so that remains an error.
    config.proxy_url = config.proxy_url.filter(|_| has_proxy);

    // kubectl accepts HOST:PORT, on which kube-rs panics.
    if config.cluster_url.scheme().is_none() {
        let url = format!("https://{}", config.cluster_url);
        config.cluster_url = url.parse().with_context(|| format!("invalid server address {url}"))?;
    }
    Ok(config)
}

/// Returns whether the cluster of the current context has a `proxy-url`.
fn has_proxy_url(kubeconfig: &Kubeconfig) -> bool {
    let proxy_url = current_cluster(kubeconfig).and_then(|cluster| cluster.proxy_url.as_ref());
    proxy_url.is_some_and(|url| !url.is_empty())
}

pub fn current_cluster(kubeconfig: &Kubeconfig) -> Option<&kube::config::Cluster> {
    let current = kubeconfig.current_context.as_ref()?;
    let context = kubeconfig.contexts.iter().find(|it| it.name == *current)?.context.as_ref()?;
    kubeconfig.clusters.iter().find(|it| it.name == context.cluster)?.cluster.as_ref()
}

fn describe(files: &[impl AsRef<Path>]) -> String {
    let names: Vec<_> = files.iter().map(|file| file.as_ref().display().to_string()).collect();
    if names.is_empty() { "kubeconfig".to_owned() } else { names.join(", ") }
}

/// Sends the requests of an [`HttpsClient`] through kube-rs.
#[derive(Clone)]
struct KubeTransport {
    server: String,
    client: kube::Client,
}

impl std::fmt::Debug for KubeTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KubeTransport").field("server", &self.server).finish_non_exhaustive()
    }
}

impl KubeTransport {
    fn new(mut config: kube::Config) -> Result<Self> {
        // HttpsClient retries by itself, and knows which requests are safe to repeat.
        config.default_retry = false;
        let server = config.cluster_url.to_string().trim_end_matches('/').to_owned();
        Ok(Self { server, client: connect(config)? })
    }

    fn classify(&self, error: &kube::Error) -> TransportError {
        let first: &(dyn std::error::Error + 'static) = error;
        let chain = || std::iter::successors(Some(first), |error| error.source());
        // The outer errors only name the layers of the client.
        let message = format!("{}: {}", self.server, redact(chain().last().unwrap_or(first)));
        let is_unsent = chain()
            .any(|error| error.downcast_ref().is_some_and(hyper_util::client::legacy::Error::is_connect));
        if is_unsent { TransportError::NotSent(message) } else { TransportError::Interrupted(message) }
    }
}

#[async_trait]
impl Transport for KubeTransport {
    async fn send(
        &self,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<ResponseBody>, TransportError> {
        let response =
            self.client.send(request.map(Body::from)).await.map_err(|error| self.classify(&error))?;
        let this = self.clone();
        Ok(response.map(|body| BodyDataStream::new(body).map_err(move |error| this.classify(&error)).boxed()))
    }
}

#[cfg(test)]
mod tests;
