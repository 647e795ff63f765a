//! The supervisor as a client of the masters: how it joins, and how it keeps its certificates.

use crate::{ADMINS, directory};
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::https::former_masters;
use orlop_client::{ApiClient, ApiError, HttpsClient, HttpsConfig, ResourceRef, ServerAddress, WriteOptions};
use orlop_join::follow::TRUST_PATH;
use orlop_join::master::MasterError;
use orlop_join::{JoinToken, trust};
use orlop_keys::wire::{CREDENTIALS_PATH, Wish};
use orlop_pki::{Pair, Trust, describe, mutual};
use orlop_record::Record;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::{Path, PathBuf};
use tokio_util::sync::CancellationToken;

/// Where a master's token gets the [`Pair`] of a supervisor.
pub const JOIN_PATH: &str = "/orlop/v1/masters/supervisor";
const AGENT: &str = concat!("orlop-supervisor/", env!("CARGO_PKG_VERSION"));
const YEAR: u64 = 365 * 86_400;

/// The certificate with which a supervisor calls the masters.
#[must_use]
pub fn wish() -> Wish {
    Wish {
        name: "system:supervisor".to_owned(),
        groups: vec!["system:masters".to_owned()],
        hosts: Vec::new(),
        seconds: YEAR,
    }
}

/// A format on disk.
#[derive(Clone, Serialize, Deserialize)]
struct Kept {
    /// What the operator named; it stands in kubeconfigs.
    server: String,
    /// As the cluster named them last.
    masters: Vec<String>,
    /// Those that it named earlier, the most recent first.
    #[serde(default)]
    former_masters: Vec<String>,
    /// Under which the certificates were given.
    trust: Trust,
    client: Pair,
    serving: Option<Pair>,
    hosts: Vec<String>,
}

impl Record for Kept {
    const FORMAT: u32 = 1;
}

pub(crate) struct Link {
    file: PathBuf,
    kept: Mutex<Kept>,
    client: HttpsClient,
}

fn is_refusal(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|error| error.is(Reason::Unauthorized))
}

impl Link {
    /// Joins where the folder knows no cluster, or the cluster knows this supervisor no more. Else it needs no master.
    pub(crate) async fn open(
        data: &Path,
        join: Option<&(ServerAddress, JoinToken)>,
        hosts: &[String],
    ) -> Result<Self> {
        let file = data.join("cluster.json");
        // A token can replace a damaged file.
        let kept = if join.is_some() { Kept::read_file_if_intact(&file)? } else { directory::read(&file)? };
        if let Some(mut kept) = kept {
            kept.server = join.map_or(kept.server, |(server, _)| server.to_string());
            let link = Self::of(file.clone(), kept)?;
            match link.refresh(hosts).await {
                Err(error) if join.is_some() && is_refusal(&error) => {}
                _ => return Ok(link),
            }
        }
        let Some((server, token)) = join else {
            bail!(
                "this supervisor has no cluster yet; make a token on a master (orlop token create --master), then run: \
                 orlop supervisor --server https://MASTER:6443 --token TOKEN"
            );
        };
        let ca = trust::authority(server, token, AGENT).await?;
        let answer =
            trust::client(server, &ca, token, AGENT)?.raw(Method::POST, JOIN_PATH, Bytes::new()).await;
        let client = serde_json::from_slice(&answer.map_err(MasterError::from)?)
            .ok()
            .context("the answer cannot be read")?;
        let trust = Trust { authorities: ca, ..Trust::default() };
        let kept = Kept {
            server: server.to_string(),
            masters: Vec::new(),
            former_masters: Vec::new(),
            trust,
            client,
            serving: None,
            hosts: Vec::new(),
        };
        let link = Self::of(file, kept)?;
        link.bind_admins().await?;
        link.refresh(hosts).await?;
        tracing::info!(%server, "joined the cluster");
        Ok(link)
    }

    fn of(file: PathBuf, kept: Kept) -> Result<Self> {
        let servers = [&kept.server]
            .into_iter()
            .chain(&kept.masters)
            .chain(&kept.former_masters)
            .filter_map(|it| it.parse().ok())
            .collect();
        let client = HttpsClient::new(
            HttpsConfig::new(servers, mutual(&kept.trust.authorities, &kept.client)?, AGENT).masters_only(),
        )?;
        Ok(Self { file, kept: Mutex::new(kept), client })
    }

    async fn bind_admins(&self) -> Result<()> {
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": ADMINS},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": ADMINS}],
        });
        let bindings = Gvr::new("rbac.authorization.k8s.io", "v1", "clusterrolebindings");
        match self
            .client
            .create(ResourceRef::new(&bindings, "", ""), binding.to_string().into(), &WriteOptions::default())
            .await
        {
            Err(error) if !error.is(Reason::AlreadyExists) => {
                Err(error).context("the administrators get no role")
            }
            _ => Ok(()),
        }
    }

    pub(crate) const fn client(&self) -> &HttpsClient {
        &self.client
    }

    pub(crate) fn masters(&self) -> Vec<String> {
        self.kept.lock().masters.clone()
    }

    /// A client of one master alone.
    pub(crate) fn client_of(&self, master: &str) -> Result<(HttpsClient, tokio_util::sync::DropGuard)> {
        let kept = self.kept.lock();
        let mut config =
            HttpsConfig::new(vec![master.parse()?], mutual(&kept.trust.authorities, &kept.client)?, AGENT);
        config.patience = crate::PERIOD;
        let ends = config.cancel.clone().drop_guard();
        Ok((HttpsClient::new(config)?, ends))
    }

    pub(crate) fn authorities(&self) -> String {
        self.kept.lock().trust.authorities.clone()
    }

    pub(crate) fn serving(&self) -> Option<Pair> {
        self.kept.lock().serving.clone()
    }

    pub(crate) fn kubeconfig(&self, user: &str, pair: &Pair) -> String {
        let kept = self.kept.lock();
        // A name of the issuer's might not be one of YAML.
        let user = user.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        orlop_pki::kubeconfig(&kept.server, &kept.trust.authorities, &format!("orlop-{user}"), pair)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_slice(&self.client.raw(Method::GET, path, Bytes::new()).await?)
            .context("the answer cannot be read")
    }

    pub(crate) async fn issue(&self, wish: &Wish) -> Result<Pair> {
        let answer =
            self.client.raw(Method::POST, CREDENTIALS_PATH, serde_json::to_vec(wish)?.into()).await?;
        serde_json::from_slice(&answer).ok().context("the answer cannot be read")
    }

    /// Follows the cluster's keys, and renews its own certificates after half of their life.
    pub(crate) async fn refresh(&self, hosts: &[String]) -> Result<()> {
        let trust: Trust = self.get(TRUST_PATH).await.map_err(|error| match is_refusal(&error) {
            true => error.context(
                "the cluster knows this supervisor no more; start it with --server and a new --token",
            ),
            false => error,
        })?;
        let mut new = self.kept.lock().clone();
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
            // The first one was given a moment ago.
            if new.serving.is_some() {
                new.client = self.issue(&wish()).await?;
            }
            let serving = Wish {
                name: "orlop-supervisor".to_owned(),
                groups: Vec::new(),
                hosts: hosts.to_vec(),
                seconds: YEAR,
            };
            new.serving = Some(self.issue(&serving).await?);
        }
        self.client.set_tls(&*mutual(&trust.authorities, &new.client)?);
        let mut kept = self.kept.lock();
        let new = Kept {
            trust,
            hosts: hosts.to_vec(),
            masters: kept.masters.clone(),
            former_masters: kept.former_masters.clone(),
            ..new
        };
        directory::write(&self.file, &new)?;
        *kept = new;
        Ok(())
    }

    pub(crate) async fn follow_masters(&self, cancel: CancellationToken) {
        let (tell, mut told) = tokio::sync::watch::channel(Vec::new());
        let tell = move |masters: &[ServerAddress]| {
            drop(tell.send_replace(masters.iter().map(ToString::to_string).collect()))
        };
        let keep = async {
            while told.changed().await.is_ok() {
                let mut kept = self.kept.lock();
                let current: Vec<String> = told.borrow_and_update().clone();
                kept.former_masters =
                    former_masters(kept.masters.iter().chain(&kept.former_masters), &current);
                kept.masters = current;
                if let Err(error) = directory::write(&self.file, &*kept) {
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "the masters cannot be written down for the next start"
                    );
                }
            }
        };
        tokio::join!(self.client.follow_masters(tell, cancel), keep);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_format_1_are_read() {
        let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/format-1");
        let kept = Kept::read_file(&data.join("cluster.json")).unwrap().unwrap();
        assert!(!kept.masters.is_empty() && describe(&kept.client.certificate).is_some());
        assert!(crate::users::list(&data).unwrap().iter().any(|(name, _)| name == "ada"));
    }
}
