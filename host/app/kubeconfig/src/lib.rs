//! Turns a kubeconfig into an API client, in the same way for every command.
//!
//! [`ClusterFlags`] choose the [`Kubeconfigs`]. kube-rs loads them, connects and authenticates, so all commands support
//! the same credentials: client certificates, tokens, token files and `exec` plugins. It is only the transport of the
//! [`HttpsClient`] through which commands make their requests. They use it directly only to run a command in a pod, and
//! to read the headers of a response.
//!
//! [`merged`] adds a cluster to a user's file, and [`document`] reads single fields of one.
#![forbid(unsafe_code)]

mod context;
pub mod dev_cluster;
pub mod document;
mod flags;
mod long_running;
mod merge;
mod proxy;
mod renewal;

pub use flags::ClusterFlags;
pub use merge::{NameInUse, check_name, merged};

use anyhow::{Context, Result, anyhow, bail, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use dev_cluster::HINT;
use futures::{StreamExt, TryStreamExt};
use http::HeaderValue;
use http_body_util::BodyDataStream;
use kube::client::{AuthError, Body};
use kube::config::Kubeconfig;
use orlop_client::https::{HttpsClient, ResponseBody, Transport, TransportError};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const USER_AGENT: HeaderValue = HeaderValue::from_static(concat!("orlop/", env!("CARGO_PKG_VERSION")));
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the server may be silent during a request that is not a stream.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long an upload and the start of its response may take. An API server gives up after a minute.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(70);
/// How long a failed request is retried. It is short because a user is waiting.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// The kubeconfig files of a command, and the context to use.
#[derive(Clone, Debug)]
pub struct Kubeconfigs {
    source: Source,
    /// In order of precedence.
    files: Vec<PathBuf>,
    /// `None` is the current context.
    context: Option<String>,
}

/// Where the files come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// `--kubeconfig`. The file must exist.
    Flag,
    /// `$KUBECONFIG`. As in kubectl, the files are merged and missing ones are skipped.
    Variable,
    /// `~/.kube/config`, or else the pod's service account.
    Default,
    /// The `admin.kubeconfig` of a data directory. The file must exist, and its server is never behind a proxy.
    DataDirectory,
}

impl Kubeconfigs {
    #[must_use]
    pub const fn source(&self) -> Source {
        self.source
    }

    /// Returns the files that are named, whether or not they exist.
    #[must_use]
    pub fn named_files(&self) -> &[PathBuf] {
        &self.files
    }

    /// Returns the files that will be read.
    pub fn files(&self) -> Vec<&Path> {
        let must_exist = matches!(self.source, Source::Flag | Source::DataDirectory);
        self.files.iter().map(PathBuf::as_path).filter(|file| must_exist || file.exists()).collect()
    }

    /// Loads the context. Without any kubeconfig, a command in a pod uses the pod's service account.
    pub async fn config(&self) -> Result<kube::Config> {
        // A cluster of Orlop's that has stopped must not make the next file's context the current one.
        let is_stopped = |file: &PathBuf| !file.exists() && dev_cluster::directory_of(file).is_some();
        if let Some(first) = self.files.first().filter(|file| self.context.is_none() && is_stopped(file)) {
            bail!("{} does not exist; start that cluster, or choose another kubeconfig", first.display());
        }

        let mut config = if self.files().is_empty() { self.service_account()? } else { self.load()? };
        config.connect_timeout = Some(CONNECT_TIMEOUT);
        Ok(config)
    }

    fn service_account(&self) -> Result<kube::Config> {
        let missing = describe(&self.files);
        ensure!(
            self.source == Source::Default,
            "KUBECONFIG names no existing file ({missing}); correct or unset the variable. {HINT}"
        );

        match kube::Config::incluster() {
            Ok(config) if self.context.is_none() => Ok(config),
            _ => bail!(
                "no cluster is configured: there is no {missing}; run `orlop kubeconfig` on a master, or set \
                 --kubeconfig or KUBECONFIG. {HINT}"
            ),
        }
    }

    /// Merges the files, and makes the chosen context the current one.
    pub fn read(&self) -> Result<Kubeconfig> {
        let mut merged = Kubeconfig::default();
        for file in self.files() {
            let mut next =
                Kubeconfig::read_from(file).with_context(|| format!("cannot read {}", file.display()))?;
            // As in kubectl, an empty `current-context` does not hide that of a later file.
            next.current_context.take_if(|name| name.is_empty());
            merged = merged.merge(next).with_context(|| format!("cannot merge {}", file.display()))?;
        }

        if let Some(name) = &self.context {
            ensure!(
                merged.contexts.iter().any(|context| context.name == *name),
                "there is no context {name:?} in {}; `kubectl config get-contexts` lists them",
                describe(&self.files)
            );
            merged.current_context = Some(name.clone());
        }
        Ok(merged)
    }

    fn load(&self) -> Result<kube::Config> {
        let merged = self.read()?;
        let mut config =
            context::config(&merged).with_context(|| format!("cannot use {}", describe(&self.files())))?;

        let configured = current_cluster(&merged).and_then(|cluster| cluster.proxy_url.clone());
        let variable = |name: &str| std::env::var(name).ok().filter(|_| self.source != Source::DataDirectory);
        config.proxy_url = proxy::choose(&config.cluster_url, configured, variable)?;
        Ok(config)
    }

    /// Creates a client that can run a command in a pod. It has no read timeout.
    pub async fn kube_client(&self) -> Result<kube::Client> {
        connect(self.config().await?)
    }

    /// Creates a client for commands that upload modules or follow a log. See [`client_for`].
    pub async fn streaming_client(&self) -> Result<HttpsClient> {
        client_for(self.config().await?)
    }

    /// Creates a client whose requests fail if the server is silent for a while.
    pub async fn https_client(&self) -> Result<HttpsClient> {
        let mut config = self.config().await?;
        config.read_timeout = Some(READ_TIMEOUT);
        config.reset_reader_on_write = true;
        let transport = KubeTransport::new(config)?;
        Ok(HttpsClient::with_transport(Arc::new(transport), USER_AGENT, RETRY_TIMEOUT, Duration::MAX))
    }
}

/// Creates a client. This runs the kubeconfig's `exec` plugin, if it has one.
fn connect(mut config: kube::Config) -> Result<kube::Client> {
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

/// Creates a client whose requests fail if they get no response, but whose streams may be silent for any time. Its
/// errors do not name the server.
pub fn client_for(config: kube::Config) -> Result<HttpsClient> {
    let transport = KubeTransport { prefix: String::new(), client: connect(config)? };
    Ok(HttpsClient::with_transport(Arc::new(transport), USER_AGENT, RETRY_TIMEOUT, RESPONSE_TIMEOUT))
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
    /// Starts the message of each error.
    prefix: String,
    client: kube::Client,
}

impl std::fmt::Debug for KubeTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KubeTransport").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

impl KubeTransport {
    fn new(mut config: kube::Config) -> Result<Self> {
        // HttpsClient retries by itself, and knows which requests are safe to repeat.
        config.default_retry = false;
        let prefix = format!("{}: ", config.cluster_url.to_string().trim_end_matches('/'));
        Ok(Self { prefix, client: connect(config)? })
    }

    fn classify(&self, error: &kube::Error) -> TransportError {
        let first: &(dyn std::error::Error + 'static) = error;
        let chain = || std::iter::successors(Some(first), |error| error.source());
        // The outer errors only name the layers of the client.
        let message = format!("{}{}", self.prefix, redact(chain().last().unwrap_or(first)));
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
