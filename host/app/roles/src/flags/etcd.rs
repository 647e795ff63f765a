//! The flags for an external etcd. They have kube-apiserver's names.

use crate::directories::Layout;
use anyhow::{Context, Result, bail};
use orlop_apimachinery::ErrorChain;
use orlop_doctor::Code;
use orlop_etcd::{Cluster, EtcdStore};
use orlop_pki::Pair;
use rustls::ClientConfig;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The flags for an external etcd.
#[derive(clap::Args, Clone, Debug)]
pub struct EtcdArgs {
    /// Comma-separated URLs of an external etcd to use instead of the built-in store
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    etcd_servers: Vec<String>,
    /// CA file (PEM) for verifying the etcd servers
    #[arg(long, value_name = "FILE", requires = "etcd_servers")]
    etcd_cafile: Option<PathBuf>,
    /// Client certificate (PEM) for etcd
    #[arg(long, value_name = "FILE", requires_all = ["etcd_cafile", "etcd_keyfile"])]
    etcd_certfile: Option<PathBuf>,
    /// Private key (PEM) of --etcd-certfile
    #[arg(long, value_name = "FILE", requires = "etcd_certfile")]
    etcd_keyfile: Option<PathBuf>,
    /// Prefix of this cluster's keys in etcd
    #[arg(long, value_name = "PREFIX", default_value = "/orlop/", value_parser = prefix)]
    pub etcd_prefix: String,
}

/// Adds a trailing slash, so that the prefix `/a` does not match the keys of `/ab`.
fn prefix(text: &str) -> Result<String, String> {
    let name = Some(text.trim_end_matches('/')).filter(|name| !name.is_empty());
    Ok(format!("{}/", name.ok_or("the prefix must not be empty; use a value such as /orlop")?))
}

/// Builds a client TLS configuration from PEM files.
pub fn tls(ca: &Path, own: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>> {
    let read = |file: &Path| {
        std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
    };
    let Some((certificate, key)) = own else { return Ok(orlop_pki::trusting(&read(ca)?)?) };
    orlop_pki::mutual(&read(ca)?, &Pair { certificate: read(certificate)?, key: read(key)? }).with_context(
        || format!("cannot use {}, {} and {}", ca.display(), certificate.display(), key.display()),
    )
}

impl EtcdArgs {
    pub(crate) const fn is_given(&self) -> bool {
        !self.etcd_servers.is_empty()
    }

    /// Fails if the flags would start an existing cluster on a different, empty store.
    pub(crate) fn agree(&self, layout: &Layout) -> Result<()> {
        let data = layout.data().display();
        if self.is_given() && layout.store().exists() {
            bail!(Code::FlagsConflict.error(format!(
                "{data} uses the built-in store; remove --etcd-servers, or migrate with `orlop store migrate --to etcd`"
            )));
        }
        if !self.is_given() && layout.external_store().exists() {
            bail!(Code::FlagsConflict.error(format!(
                "{data} uses an external etcd; pass --etcd-servers, or migrate with `orlop store migrate --to orlop`"
            )));
        }
        Ok(())
    }

    pub fn cluster(&self) -> Result<Arc<Cluster>> {
        let own = self.etcd_certfile.as_deref().zip(self.etcd_keyfile.as_deref());
        let tls = self.etcd_cafile.as_deref().map(|ca| tls(ca, own)).transpose()?;
        Cluster::new(&self.etcd_servers, tls.as_ref())
            .map_err(|why| Code::FlagsConflict.error(format!("--etcd-servers: {}", ErrorChain(&why))).into())
    }

    pub async fn open(
        &self,
        cluster: &Arc<Cluster>,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Result<EtcdStore> {
        EtcdStore::open(cluster.clone(), &self.etcd_prefix, tracker.clone(), cancel.clone()).await.map_err(
            |error| {
                let why =
                    cluster.last_error().borrow().clone().unwrap_or_else(|| ErrorChain(&error).to_string());
                let advice = "check --etcd-servers, --etcd-cafile and --etcd-certfile";
                Code::EtcdUnreachable.error(format!("cannot reach etcd ({why}); {advice}")).into()
            },
        )
    }
}
