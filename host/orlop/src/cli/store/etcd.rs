//! Somebody's etcd: flags with kube-apiserver's names.

use crate::directories::Layout;
use anyhow::{Context, Result, bail};
use orlop_doctor::Code;
use orlop_etcd::{Cluster, EtcdStore};
use orlop_pki::Pair;
use rustls::ClientConfig;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// See the module.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct EtcdArgs {
    /// Keep the objects in this etcd, and not in a store of the masters' own; separated by commas
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    etcd_servers: Vec<String>,
    /// The CA of its members
    #[arg(long, value_name = "FILE", requires = "etcd_servers")]
    etcd_cafile: Option<PathBuf>,
    /// The certificate that they are shown
    #[arg(long, value_name = "FILE", requires_all = ["etcd_cafile", "etcd_keyfile"])]
    etcd_certfile: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "etcd_certfile")]
    etcd_keyfile: Option<PathBuf>,
    /// What this cluster's keys begin with there
    #[arg(long, value_name = "PREFIX", default_value = "/orlop/", value_parser = prefix)]
    pub(crate) etcd_prefix: String,
}

/// With a slash at its end, so that `/a` holds nothing of `/ab`.
fn prefix(text: &str) -> Result<String, String> {
    let name = Some(text.trim_end_matches('/')).filter(|name| !name.is_empty());
    Ok(format!("{}/", name.ok_or("it must have a name, such as /orlop")?))
}

/// TLS as a client, from files of PEM.
pub(super) fn tls(ca: &Path, own: Option<(&Path, &Path)>) -> Result<Arc<ClientConfig>> {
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

    /// Fails where the flags would put the cluster of a data folder on another store, which is empty.
    pub(crate) fn agree(&self, layout: &Layout) -> Result<()> {
        let data = layout.data().display();
        if self.is_given() && layout.store().exists() {
            bail!(Code::FlagsConflict.error(format!(
                "{data} has a store of its own; leave out --etcd-servers, or move it there: orlop store migrate --to etcd"
            )));
        }
        if !self.is_given() && layout.external_store().exists() {
            bail!(Code::FlagsConflict.error(format!(
                "the objects of {data} are in an etcd; give --etcd-servers, or move them here: orlop store migrate --to orlop"
            )));
        }
        Ok(())
    }

    pub(crate) fn cluster(&self) -> Result<Arc<Cluster>> {
        let own = self.etcd_certfile.as_deref().zip(self.etcd_keyfile.as_deref());
        let tls = self.etcd_cafile.as_deref().map(|ca| tls(ca, own)).transpose()?;
        Cluster::new(&self.etcd_servers, tls.as_ref())
            .map_err(|why| Code::FlagsConflict.error(format!("--etcd-servers: {why}")).into())
    }

    pub(crate) async fn open(
        &self,
        cluster: &Arc<Cluster>,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Result<EtcdStore> {
        EtcdStore::open(cluster.clone(), &self.etcd_prefix, tracker.clone(), cancel.clone()).await.map_err(
            |error| {
                let why = cluster.trouble().borrow().clone().unwrap_or_else(|| error.to_string());
                let advice = "check --etcd-servers, --etcd-cafile and --etcd-certfile";
                Code::EtcdUnreachable.error(format!("etcd gives no answer ({why}); {advice}")).into()
            },
        )
    }
}
