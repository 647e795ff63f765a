//! Tells an Orlop cluster from one that `orlop attach` serves, and whether that is running.

use crate::{Session, discovery};
use anyhow::{Context, Result, bail};
use orlop_attach::{Installation, replicas};
use orlop_client::{ApiError, HttpsClient};
use orlop_types::resources::PLUGINS;
use std::time::{Duration, Instant};

pub(crate) const NOT_ATTACHED: &str = "Orlop is not attached to this cluster, or is still starting; check the kubeconfig's context, or install the Helm \
     chart or start `orlop attach run`";
/// How long a command waits for a replica that is starting.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// What runs a cluster's plugins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PluginHost {
    Orlop,
    Attached,
    Absent,
}

/// Uses only discovery, which every user may read.
pub async fn plugin_host(client: &HttpsClient) -> Result<PluginHost> {
    let resources = match discovery::of_version(client, &PLUGINS.api_version()).await {
        Err(error) if error.downcast_ref().is_some_and(ApiError::is_not_found) => {
            return Ok(PluginHost::Absent);
        }
        list => list.context("cannot discover the cluster's plugin API")?,
    };

    let serves = |name: &str| resources.iter().any(|resource| resource.name == name);
    Ok(match (serves("plugins"), serves("plugins/log")) {
        (true, true) => PluginHost::Orlop,
        (true, false) => PluginHost::Attached,
        (false, _) => PluginHost::Absent,
    })
}

/// Fails if the cluster has no Plugins at all.
pub(crate) async fn is_attached(client: &HttpsClient) -> Result<bool> {
    match plugin_host(client).await? {
        PluginHost::Absent => bail!(NOT_ATTACHED),
        host => Ok(host == PluginHost::Attached),
    }
}

/// Fails if the cluster has no Plugins, and warns if nothing runs them. The command's own request reports other errors.
pub async fn check(session: &Session) -> Result<()> {
    match plugin_host(&session.client).await {
        Ok(PluginHost::Absent) => bail!(NOT_ATTACHED),
        Ok(PluginHost::Attached) => {
            if let Some(outage) = outage(session).await {
                session.progress().warning(&format!("the status of plugins is outdated: {outage}"));
            }
        }
        _ => {}
    }
    Ok(())
}

/// Returns a message if `orlop attach` is known to have no replica. A delegated user may be unable to tell.
pub(crate) async fn outage(session: &Session) -> Option<String> {
    let client = &session.client;
    let Installation { namespace, .. } = Installation::discover(client).await.ok()??;

    let replicas = replicas::list(client, &namespace).await.ok()?;
    replicas.is_empty().then(|| {
        format!("no replica of `orlop attach` is running; see `kubectl get pods --namespace {namespace}`")
    })
}

/// Ends a wait for a status that no replica is going to write.
pub(crate) struct Liveness<'a> {
    session: &'a Session,
    checked: Instant,
}

impl<'a> Liveness<'a> {
    pub(crate) fn new(session: &'a Session) -> Self {
        Self { session, checked: Instant::now() }
    }

    pub(crate) async fn check(&mut self) -> Result<()> {
        if self.checked.elapsed() < START_TIMEOUT {
            return Ok(());
        }

        self.checked = Instant::now();
        match outage(self.session).await {
            Some(outage) => bail!("the change was written, but {outage}"),
            None => Ok(()),
        }
    }
}
