//! The supervisor as a client of the masters: joining the cluster and renewing its certificates.

use crate::error::{Result, SupervisorError};
use crate::{ADMINS, directory};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{ErrorChain, Reason};
use orlop_client::https::former_masters;
use orlop_client::{Api, ApiError, HttpsClient, HttpsConfig, ServerAddress};
use orlop_join::follow::TRUST_PATH;
use orlop_join::master::MasterError;
use orlop_join::{JoinToken, trust};
use orlop_keys::wire::{self, CREDENTIALS_PATH, Change, CredentialsRequest};
use orlop_pki::{Pair, Revoked, Trust, describe, mutual};
use orlop_record::Record;
use orlop_types::rbac::v1::ClusterRoleBinding;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;

/// The path at which a master token is exchanged for a supervisor's [`Pair`].
pub const JOIN_PATH: &str = "/orlop/v1/masters/supervisor";
const AGENT: &str = concat!("orlop-supervisor/", env!("CARGO_PKG_VERSION"));
const YEAR: u64 = 365 * 86_400;

/// Returns the request for the client certificate with which a supervisor calls the masters.
#[must_use]
pub fn credentials_request() -> CredentialsRequest {
    CredentialsRequest {
        name: "system:supervisor".to_owned(),
        groups: vec!["system:masters".to_owned()],
        hosts: Vec::new(),
        seconds: YEAR,
    }
}

/// The stored format of `cluster.json`.
#[derive(Clone, Serialize, Deserialize)]
struct ClusterState {
    /// The server address that the operator gave. It is written into kubeconfigs.
    server: String,
    /// The masters that the cluster last reported.
    masters: Vec<String>,
    /// Masters that it reported earlier, most recent first.
    #[serde(default)]
    former_masters: Vec<String>,
    /// The trust settings under which the certificates were issued.
    trust: Trust,
    client: Pair,
    serving: Option<Pair>,
    hosts: Vec<String>,
}

impl Record for ClusterState {
    const FORMAT: u32 = 1;
}

pub(crate) struct Link {
    file: PathBuf,
    state: Mutex<ClusterState>,
    client: HttpsClient,
}

/// Separates the rejection of the supervisor's certificate from other API errors.
fn classify(error: ApiError) -> SupervisorError {
    if error.is(Reason::Unauthorized) { SupervisorError::Unauthorized(error) } else { error.into() }
}

impl Link {
    /// Joins the cluster if the data directory has none, or if the cluster no longer accepts this supervisor. Otherwise
    /// no master needs to be reachable.
    pub(crate) async fn open(
        data: &Path,
        server: Option<&ServerAddress>,
        token: Option<&JoinToken>,
        hosts: &[String],
    ) -> Result<Self> {
        let file = data.join("cluster.json");
        let join = server.zip(token);

        // A token can replace a damaged file.
        let state =
            if join.is_some() { ClusterState::read_file_if_intact(&file)? } else { directory::read(&file)? };
        if let Some(mut state) = state {
            state.server = server.map_or(state.server, ToString::to_string);
            let link = Self::of(file.clone(), state)?;
            match link.refresh(hosts).await {
                Err(SupervisorError::Unauthorized(_)) if join.is_some() => {}
                _ => return Ok(link),
            }
        }
        let Some((server, token)) = join else {
            return Err(SupervisorError::NoCluster);
        };
        let ca = trust::authority(server, token, AGENT).await?;
        let answer =
            trust::client(server, &ca, token, AGENT)?.raw(Method::POST, JOIN_PATH, Bytes::new()).await;
        let client = serde_json::from_slice(&answer.map_err(MasterError::from)?)
            .ok()
            .ok_or(SupervisorError::Response)?;
        let trust = Trust { authorities: ca, ..Trust::default() };
        let state = ClusterState {
            server: server.to_string(),
            masters: Vec::new(),
            former_masters: Vec::new(),
            trust,
            client,
            serving: None,
            hosts: Vec::new(),
        };
        let link = Self::of(file, state)?;
        link.bind_admins().await?;
        link.refresh(hosts).await?;
        tracing::info!(%server, "joined the cluster");
        Ok(link)
    }

    fn of(file: PathBuf, state: ClusterState) -> Result<Self> {
        let servers = [&state.server]
            .into_iter()
            .chain(&state.masters)
            .chain(&state.former_masters)
            .filter_map(|it| it.parse().ok())
            .collect();
        let client = HttpsClient::new(
            HttpsConfig::new(servers, mutual(&state.trust.authorities, &state.client)?, AGENT).masters_only(),
        )?;
        Ok(Self { file, state: Mutex::new(state), client })
    }

    async fn bind_admins(&self) -> Result<()> {
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": ADMINS},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": ADMINS}],
        });

        match Api::<ClusterRoleBinding>::all(&self.client).create(&binding).await {
            Err(error) if !error.is(Reason::AlreadyExists) => Err(SupervisorError::BindAdmins(error)),
            _ => Ok(()),
        }
    }

    pub(crate) const fn client(&self) -> &HttpsClient {
        &self.client
    }

    pub(crate) fn masters(&self) -> Vec<String> {
        self.state.lock().masters.clone()
    }

    /// Creates a client for one specific master.
    pub(crate) fn client_of(&self, master: &str) -> Result<(HttpsClient, tokio_util::sync::DropGuard)> {
        let state = self.state.lock();
        let mut config = HttpsConfig::new(
            vec![master.parse().map_err(|_| SupervisorError::Address(master.to_owned()))?],
            mutual(&state.trust.authorities, &state.client)?,
            AGENT,
        );
        config.retry_timeout = crate::PERIOD;
        let ends = config.cancel.clone().drop_guard();
        Ok((HttpsClient::new(config)?, ends))
    }

    pub(crate) fn authorities(&self) -> String {
        self.state.lock().trust.authorities.clone()
    }

    pub(crate) fn serving(&self) -> Option<Pair> {
        self.state.lock().serving.clone()
    }

    pub(crate) fn kubeconfig(&self, user: &str, pair: &Pair) -> String {
        let state = self.state.lock();
        // A user name from the issuer may not be safe in YAML.
        let user = user.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        orlop_pki::kubeconfig(&state.server, &state.trust.authorities, &format!("orlop-{user}"), pair)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_slice(&self.client.raw(Method::GET, path, Bytes::new()).await.map_err(classify)?)
            .map_err(|_| SupervisorError::Response)
    }

    pub(crate) async fn issue(&self, request: &CredentialsRequest) -> Result<Pair> {
        let answer = self
            .client
            .raw(Method::POST, CREDENTIALS_PATH, serde_json::to_vec(request)?.into())
            .await
            .map_err(classify)?;
        serde_json::from_slice(&answer).ok().ok_or(SupervisorError::Response)
    }

    pub(crate) async fn revoke(&self, certificate: Revoked) -> Result<()> {
        let change = serde_json::to_vec(&Change::Revoke(certificate))?;
        self.client.raw(Method::POST, wire::PATH, change.into()).await.map(drop).map_err(classify)
    }

    /// Updates the trusted CAs, and renews the supervisor's certificates after half of their lifetime.
    pub(crate) async fn refresh(&self, hosts: &[String]) -> Result<()> {
        let trust: Trust = self.get(TRUST_PATH).await?;
        let mut new = self.state.lock().clone();
        let half = jiff::Timestamp::now().as_second().saturating_add_unsigned(YEAR / 2);
        let serves = |pair: &Pair| {
            describe(&pair.certificate).is_some_and(|it| it.until > half && !trust.revoked.contains(&it.id))
        };
        let stay = (&trust.signing, trust.renewals, hosts)
            == (&new.trust.signing, new.trust.renewals, &new.hosts)
            && serves(&new.client)
            && new.serving.as_ref().is_some_and(serves);
        if stay && trust == new.trust {
            return Ok(());
        }
        if !stay {
            // Right after joining, the client certificate is still new.
            if new.serving.is_some() {
                new.client = self.issue(&credentials_request()).await?;
            }
            let serving = CredentialsRequest {
                name: "orlop-supervisor".to_owned(),
                groups: Vec::new(),
                hosts: hosts.to_vec(),
                seconds: YEAR,
            };
            new.serving = Some(self.issue(&serving).await?);
        }
        self.client.set_tls(&*mutual(&trust.authorities, &new.client)?);
        let mut state = self.state.lock();
        let new = ClusterState {
            trust,
            hosts: hosts.to_vec(),
            masters: state.masters.clone(),
            former_masters: state.former_masters.clone(),
            ..new
        };
        directory::write(&self.file, &new)?;
        *state = new;
        Ok(())
    }

    pub(crate) async fn follow_masters(&self, cancel: CancellationToken) {
        let (publish, mut updates) = tokio::sync::watch::channel(Vec::new());
        let publish = move |masters: &[ServerAddress]| {
            drop(publish.send_replace(masters.iter().map(ToString::to_string).collect()))
        };
        let keep = async {
            while updates.changed().await.is_ok() {
                let mut state = self.state.lock();
                let current: Vec<String> = updates.borrow_and_update().clone();
                state.former_masters =
                    former_masters(state.masters.iter().chain(&state.former_masters), &current);
                state.masters = current;
                if let Err(error) = directory::write(&self.file, &*state) {
                    tracing::warn!(
                        error = ErrorChain(&error).to_string(),
                        "could not save the list of masters for the next start"
                    );
                }
            }
        };
        tokio::join!(self.client.follow_masters(publish, cancel), keep);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_format_1_are_read() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/format-1");
        let state = ClusterState::read_file(&data.join("cluster.json")).unwrap().unwrap();
        assert!(!state.masters.is_empty() && describe(&state.client.certificate).is_some());
        assert!(crate::users::list(&data).unwrap().iter().any(|(name, _)| name == "ada"));
    }
}
