//! The checks that a host makes before it joins a cluster, and the procedure by which a master joins.

use super::settings::{ClusterSettings, NodeSettings};
use super::versions::ServerVersion;
use crate::directories::{Layout, remove_file, set_aside};
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::Reason;
use orlop_client::Api;
use orlop_client::https::{HttpsClient, HttpsConfig, ServerAddress};
use orlop_doctor::Code;
use orlop_join::master::{self, Application, MasterError, Welcome};
use orlop_join::{JoinToken, trust};
use orlop_machines::version::Version;
use orlop_pki::Pki;
use orlop_raft::{Invitation, RaftStore};
use orlop_record::Record;
use orlop_types::core::v1::ConfigMap;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::Path;

const USER_AGENT: &str = concat!("orlop-server/", env!("CARGO_PKG_VERSION"));

/// Returns why two versions cannot be in one cluster, or `None` if they are at most one release apart.
pub(super) fn version_conflict(own: &str, other: &str) -> Option<String> {
    let (Some(mine), Some(theirs)) = (Version::parse(own), Version::parse(other)) else {
        return Some(format!("`{other}` is not an Orlop version"));
    };
    let conflict = || {
        format!(
            "this host has version {mine} and the cluster has {theirs}; they must be at most one release apart"
        )
    };
    (!mine.goes_with(theirs)).then(conflict)
}

/// Checks that the cluster's version is compatible with this binary. `renewal` is the command that creates a new token.
///
/// # Errors
/// If the versions are too far apart, or the request fails, for example because the token is unknown.
pub async fn check_version(client: &HttpsClient, renewal: &str) -> Result<()> {
    let answer = match client.raw(Method::GET, "/version", Bytes::new()).await {
        Err(error) if error.is(Reason::Unauthorized) => bail!(Code::JoinToken.error(format!(
            "the cluster does not know this token, or it has expired; create a new one on a master: {renewal}"
        ))),
        answer => answer.context("cannot get the cluster's version")?,
    };
    let version: ServerVersion =
        serde_json::from_slice(&answer).context("cannot parse the cluster's version")?;
    match version_conflict(env!("CARGO_PKG_VERSION"), &version.git_version) {
        Some(conflict) => {
            bail!(Code::VersionSkew.error(format!("{conflict}; install another version of orlop here")))
        }
        None => Ok(()),
    }
}

/// Fetches the cluster settings from `kube-public/cluster-info`.
///
/// # Errors
/// If they are missing or invalid.
pub(super) async fn cluster_settings(client: &HttpsClient) -> Result<ClusterSettings> {
    let info = Api::<ConfigMap>::namespaced(client, trust::NAMESPACE).get(trust::NAME).await;
    ClusterSettings::from_cluster_info(&info.context("cannot get the cluster's settings")?)
}

/// `joining.json`: the membership that a joining master was promised. It has the shape of a [`Welcome`] without keys.
#[derive(Serialize, Deserialize)]
struct Joining {
    #[serde(flatten)]
    welcome: Welcome,
}

impl Record for Joining {
    const FORMAT: u32 = 1;
}

/// A master that has received the cluster's keys but is not a member yet.
pub(super) struct Candidate {
    server: ServerAddress,
    client: HttpsClient,
    application: Application,
    /// The identity with which its store is opened; `None` with an external etcd.
    pub(super) invitation: Option<Invitation>,
    /// The settings that it received from the cluster.
    pub(super) cluster: ClusterSettings,
    /// Whether this attempt continues an earlier, interrupted join.
    resumed: bool,
}

/// Requests the cluster's keys from a master and saves them in the data directory. `address` is the peer address of
/// this host's store, if it has one. Returns `None` if the data directory already holds a member.
///
/// # Errors
/// If the cluster rejects the request. The data directory is then unchanged.
pub(super) async fn apply(
    settings: &NodeSettings,
    server: &ServerAddress,
    token: &str,
    address: Option<SocketAddr>,
) -> Result<Option<Candidate>> {
    let layout = &settings.layout;
    let token: JoinToken = token.parse()?;
    if orlop_pki::authorities_ever(&layout.pki()).is_some_and(|ca| !token.trusts(&ca)) {
        bail!(Code::JoinToken.error(format!(
            "{} belongs to another cluster than the token; to change clusters and keep the volumes, run `orlop rejoin`",
            layout.data().display()
        )));
    }
    if layout.has_store() && !layout.joining().exists() {
        return Ok(None);
    }
    let ca = trust::authority(server, &token, USER_AGENT).await?;
    let client = trust::client(server, &ca, &token, USER_AGENT)?;
    let application = Application {
        name: settings.name.clone(),
        address: address.map(|address| address.to_string()).unwrap_or_default(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        time: jiff::Timestamp::now().as_second(),
    };
    // `cluster.json` is written last: if it exists, all keys are there.
    let promised = Joining::read_file_if_intact(&layout.joining())?.filter(|_| layout.cluster().exists());
    let resumed = promised.is_some();
    // The token of an interrupted join may have expired.
    let (mut welcome, published) = match promised {
        Some(Joining { welcome }) => {
            (welcome, ClusterSettings::load(layout)?.context("the cluster's settings have disappeared")?)
        }
        None => {
            check_version(&client, "orlop token create --master").await?;
            let published = cluster_settings(&client).await?;
            (master::apply(&client, &application).await?, published)
        }
    };
    let keys = std::mem::take(&mut welcome.keys);
    let Welcome { cluster: id, member, service_cidr, cluster_cidr, network, .. } = welcome.clone();
    let invitation = address.map(|_| id.parse()).transpose()?.map(|cluster| Invitation { cluster, member });
    let cluster = ClusterSettings {
        service_cidr: service_cidr.parse()?,
        cluster_cidr: cluster_cidr.parse()?,
        network: network.parse()?,
        ..published
    };
    if !resumed {
        if layout.joining().exists() && orlop_raft::has_data(&layout.store()) {
            // It belongs to an earlier attempt, whose member the cluster does not have.
            set_aside(&layout.store())?;
        }
        remove_file(&layout.cluster())?;
        Joining { welcome }.write_file(&layout.joining())?;
        orlop_pki::take_over(&layout.pki(), &keys)?;
    }
    cluster.store(layout)?;
    Ok(Some(Candidate { server: server.clone(), client, application, invitation, cluster, resumed }))
}

impl Candidate {
    /// Adds the opened store to the cluster, and returns once it is a voting member.
    ///
    /// # Errors
    /// If the cluster rejects the member.
    pub(super) async fn admit(&self, layout: &Layout, store: &RaftStore, pki: &Pki) -> Result<()> {
        tracing::info!(member = store.member(), "catching up with the other masters");
        match master::admit(&self.client, store.member(), &self.application).await {
            // The token has expired since this host got the cluster's keys, which make it an administrator.
            Err(MasterError::Token) => {
                let tls = orlop_pki::mutual(&pki.clients().ca(), &pki.leaves.admin)?;
                let config = HttpsConfig::new(vec![self.server.clone()], tls, USER_AGENT);
                let _ends = config.cancel.clone().drop_guard();
                master::admit(&HttpsClient::new(config)?, store.member(), &self.application).await?;
            }
            admitted => admitted?,
        }
        self.joined(layout)
    }

    /// Records that the join is complete.
    ///
    /// # Errors
    /// If the data directory cannot be written.
    pub(super) fn joined(&self, layout: &Layout) -> Result<()> {
        remove_file(&layout.joining()).context("cannot record that this host has joined")?;
        tracing::info!(
            member = self.invitation.map(|invitation| invitation.member),
            "joined the cluster as a master"
        );
        Ok(())
    }

    /// Removes everything that a failed join has written.
    pub(super) fn give_up(&self, layout: &Layout) {
        if self.resumed {
            return;
        }
        let gone = |done: std::io::Result<()>, path: &Path| match done {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                tracing::warn!(%error, path = %path.display(), "cannot remove a file of the failed join; remove it manually");
            }
            _ => {}
        };
        for directory in [layout.store(), layout.pki()] {
            gone(std::fs::remove_dir_all(&directory), &directory);
        }
        // `joining.json` is removed last, so that a restart in between is not mistaken for a master that has lost its
        // store.
        for file in [layout.cluster(), layout.external_store(), layout.joining()] {
            gone(std::fs::remove_file(&file), &file);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_json_keeps_format_1() {
        let fixture = include_bytes!("../testdata/format-1/joining.json");
        let joining = Joining::decode(fixture, Path::new("joining.json")).unwrap();
        assert_eq!(serde_json::from_slice::<Welcome>(&joining.encode().unwrap()).unwrap().member, 2);
    }

    #[test]
    fn versions_may_be_one_release_apart() {
        assert_eq!(version_conflict("0.5.0", "v1.36.0+orlop.0.6.3"), None);
        assert!(version_conflict("0.5.0", "v1.36.0+orlop-0.7.0").unwrap().contains("0.7"));
        assert!(version_conflict("0.5.0", "v1.36.0").is_some());
    }
}
