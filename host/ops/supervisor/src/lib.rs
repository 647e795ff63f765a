//! The supervisor: a management host outside the cluster. It issues short-lived credentials to administrators, collects
//! the audit logs, takes backups, and can hold the key of the root CA.
//!
//! It calls the masters, but they never call it, so the cluster does not depend on it.
#![forbid(unsafe_code)]

pub mod audit;
pub mod client;
mod directory;
mod error;
pub mod journal;
mod link;
mod oidc;
mod random;
mod revocations;
mod root;
mod tickets;
pub mod users;
mod web;

pub use error::SupervisorError;
pub use link::{JOIN_PATH, credentials_request};
pub use oidc::Issuer;

use error::Result;
use link::Link;
use orlop_apimachinery::ErrorChain;
use orlop_client::ServerAddress;
use orlop_join::JoinToken;
use orlop_pki::{Pair, Serving};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The default group of users. It is bound to `cluster-admin` when the supervisor joins.
pub const ADMINS: &str = "orlop:admins";
/// How often the masters are polled.
const PERIOD: Duration = Duration::from_secs(3);

/// The supervisor's configuration.
pub struct Config {
    /// The data directory.
    pub directory: PathBuf,
    /// The cluster's address, which replaces the recorded one.
    pub server: Option<ServerAddress>,
    /// A master token. Only needed to join.
    pub token: Option<JoinToken>,
    /// The address of the web server.
    pub listen: SocketAddr,
    /// The names and addresses under which users reach it. The first is used in links.
    pub hosts: Vec<String>,
    /// The files of its serving certificate and key. If unset, the cluster's CA issues the certificate.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// The lifetime of issued credentials.
    pub life: Duration,
    /// Whether to hold the key of the cluster's root CA.
    pub holds_ca: bool,
    /// An OIDC provider to accept logins from, in addition to passwords.
    pub issuer: Option<Issuer>,
    /// How many days to keep audit logs, or 0 to keep them forever.
    pub audit_days: u32,
    /// The backup schedule, if any.
    pub backups: Option<orlop_backup::Plan>,
}

/// The state shared by the supervisor's tasks.
struct Supervisor {
    config: Config,
    /// `https://HOST:PORT`
    url: String,
    link: Link,
    audit: audit::Collector,
    logins: web::Logins,
}

impl Supervisor {
    fn certificate(&self) -> Result<Pair> {
        let Some((certificate, key)) = &self.config.tls else {
            return self.link.serving().ok_or(SupervisorError::NoCertificate);
        };
        let read =
            |file: &PathBuf| std::fs::read_to_string(file).map_err(SupervisorError::file("read", file));
        Ok(Pair { certificate: read(certificate)?, key: read(key)? })
    }

    /// Refreshes the certificates, revokes those of removed users, and collects the audit logs.
    async fn reconcile(&self, serving: &Serving) -> Result<()> {
        let refreshed = self.link.refresh(&self.config.hosts).await;
        serving.set(&self.certificate()?)?;
        refreshed?;
        let revoked = revocations::carry_out(&self.config.directory, &self.link).await;
        self.audit.collect(&self.link, self.config.audit_days).await;
        revoked
    }
}

/// Runs `work` periodically, and logs an error only when it changes.
async fn repeat(what: &str, period: Duration, work: impl AsyncFn() -> Result<()>) {
    let mut last_error = String::new();
    loop {
        let error = work().await.err().map(|error| ErrorChain(&error).to_string()).unwrap_or_default();
        if !error.is_empty() && error != last_error {
            tracing::warn!(error, "{what}; retrying");
        }
        tokio::time::sleep(if error.is_empty() { period } else { PERIOD }).await;
        last_error = error;
    }
}

/// Runs a supervisor until `cancel` fires.
///
/// # Errors
/// Fails if it cannot start.
pub async fn run(config: Config, tasks: TaskTracker, cancel: CancellationToken) -> Result<()> {
    let _alone = directory::claim(&config.directory)?;
    let listener =
        orlop_serving::bind(config.listen).map_err(|error| SupervisorError::Listen(error.into()))?;
    let link =
        Link::open(&config.directory, config.server.as_ref(), config.token.as_ref(), &config.hosts).await?;
    let host = config.hosts.first().ok_or(SupervisorError::NoHost)?;
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    let url = format!(
        "https://{host}:{}",
        listener.local_addr().map_err(|error| SupervisorError::Listen(error.into()))?.port()
    );
    let (audit, logins) = (audit::Collector::new(&config.directory), web::Logins::default());
    let own = Arc::new(Supervisor { config, url, link, audit, logins });
    let serving = Serving::new(&own.certificate()?).map_err(SupervisorError::Serving)?;
    tasks.spawn(web::serve(own.clone(), listener, serving.config()?, tasks.clone(), cancel.clone()));
    let pin = orlop_pki::public_key_hash(&own.link.authorities()).filter(|_| own.config.tls.is_none());
    let pin = pin.map(|hash| format!(" --ca-hash {hash}")).unwrap_or_default();
    tracing::info!("serving; log in with: orlop login {}{pin}", own.url);

    let work = async {
        tokio::join!(
            own.link.follow_masters(cancel.clone()),
            repeat("could not synchronize with the cluster", PERIOD, async || own.reconcile(&serving).await),
            async {
                if own.config.holds_ca {
                    let issue_ca = async || root::issue_intermediate(&own.config.directory, &own.link).await;
                    repeat(
                        "could not issue an intermediate CA to the masters",
                        Duration::from_secs(3600),
                        issue_ca,
                    )
                    .await;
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
