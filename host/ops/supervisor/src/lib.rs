//! A machine beside the cluster. It lets administrators in for a while, keeps the audit log, takes the backups, and may hold the
//! key of the root CA.
//!
//! It only ever calls the masters, and they never call it: nothing of the cluster waits for it.
#![forbid(unsafe_code)]

pub mod audit;
pub mod client;
mod directory;
pub mod journal;
mod link;
mod oidc;
mod random;
mod root;
mod tickets;
pub mod users;
mod web;

pub use link::{JOIN_PATH, wish};
pub use oidc::Issuer;

use anyhow::{Context, Result};
use link::Link;
use orlop_client::ServerAddress;
use orlop_join::JoinToken;
use orlop_pki::{Pair, Serving};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The group of those who are let in, unless a user has others. It is bound to `cluster-admin` when the supervisor joins.
pub const ADMINS: &str = "orlop:admins";
/// How often the masters are asked for news.
const PERIOD: Duration = Duration::from_secs(3);

/// What the operator says.
pub struct Config {
    /// For all that it keeps.
    pub directory: PathBuf,
    /// A master and a master's token; needed once.
    pub join: Option<(ServerAddress, JoinToken)>,
    /// Of its page.
    pub listen: SocketAddr,
    /// Names and addresses under which people reach it; the first stands in links.
    pub hosts: Vec<String>,
    /// Files of its certificate and key, where that is not to be of the cluster's CA.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// How long credentials last.
    pub life: Duration,
    /// Whether the key of the cluster's root CA is to be here.
    pub holds_ca: bool,
    /// Whose logins count beside passwords.
    pub issuer: Option<Issuer>,
    /// Days for which audit logs are kept; 0 for ever.
    pub audit_days: u32,
    /// The backups.
    pub backups: Option<orlop_backup::Plan>,
}

/// What the parts share.
struct Supervisor {
    config: Config,
    /// `https://HOST:PORT`
    url: String,
    link: Link,
    audit: audit::Keeper,
    logins: web::Logins,
}

impl Supervisor {
    fn certificate(&self) -> Result<Pair> {
        let Some((certificate, key)) = &self.config.tls else {
            return self.link.serving().context("the cluster has not given a certificate yet");
        };
        let read = |file: &PathBuf| {
            std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
        };
        Ok(Pair { certificate: read(certificate)?, key: read(key)? })
    }

    /// Everything but logins and backups.
    async fn turn(&self, serving: &Serving) -> Result<()> {
        let refreshed = self.link.refresh(&self.config.hosts).await;
        serving.set(&self.certificate()?)?;
        refreshed?;
        self.audit.collect(&self.link, self.config.audit_days).await;
        Ok(())
    }
}

/// Does `work` again and again, and tells each trouble once.
async fn repeat(what: &str, period: Duration, work: impl AsyncFn() -> Result<()>) {
    let mut said = String::new();
    loop {
        let error = work().await.err().map(|error| format!("{error:#}")).unwrap_or_default();
        if !error.is_empty() && error != said {
            tracing::warn!(error, "{what}; trying again");
        }
        tokio::time::sleep(if error.is_empty() { period } else { PERIOD }).await;
        said = error;
    }
}

/// Runs a supervisor until `cancel`.
///
/// # Errors
/// Where it cannot begin.
pub async fn run(config: Config, tasks: TaskTracker, cancel: CancellationToken) -> Result<()> {
    let _alone = directory::claim(&config.directory)?;
    let listener = orlop_serving::bind(config.listen)?;
    let link = Link::open(&config.directory, config.join.as_ref(), &config.hosts).await?;
    let host = config.hosts.first().context("the supervisor has no name")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    let url = format!("https://{host}:{}", listener.local_addr()?.port());
    let (audit, logins) = (audit::Keeper::new(&config.directory), web::Logins::default());
    let own = Arc::new(Supervisor { config, url, link, audit, logins });
    let serving = Serving::new(&own.certificate()?).context("the certificate of the page cannot be used")?;
    tasks.spawn(web::serve(own.clone(), listener, serving.config()?, tasks.clone(), cancel.clone()));
    let pin = orlop_pki::public_key_hash(&own.link.authorities()).filter(|_| own.config.tls.is_none());
    let pin = pin.map(|hash| format!(" --ca-hash {hash}")).unwrap_or_default();
    tracing::info!("serving; log in by: orlop login {}{pin}", own.url);

    let work = async {
        tokio::join!(
            own.link.follow_masters(cancel.clone()),
            repeat("the cluster is not followed", PERIOD, async || own.turn(&serving).await),
            async {
                if own.config.holds_ca {
                    let lend = async || root::lend(&own.config.directory, &own.link).await;
                    repeat("the masters have no CA of this root", Duration::from_secs(3600), lend).await;
                }
            },
            async {
                if let Some(plan) = &own.config.backups {
                    plan.run(own.link.client(), own.link.client(), || true).await;
                }
            },
        )
    };
    cancel.run_until_cancelled(work).await;
    Ok(())
}
