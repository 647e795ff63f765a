//! The flags of a master's store.

use super::etcd;
use orlop_apimachinery::quantity::Quantity;
use std::path::PathBuf;

/// etcd's standard client port.
pub const PORT: u16 = 2379;

/// The store flags of `orlop server`.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct StoreArgs {
    /// Port on which the store serves the etcd API
    #[arg(long, value_name = "PORT", default_value_t = PORT)]
    pub(crate) store_port: u16,
    /// Store size, such as `8Gi`, above which writes are rejected; 0 for no limit other than the disk
    #[arg(long, value_name = "QUANTITY", default_value = "0", value_parser = quota)]
    pub(crate) store_quota: u64,
    /// EncryptionConfiguration file for encrypting objects at rest, reloaded when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) encryption_provider_config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) etcd: etcd::EtcdArgs,
}

fn quota(text: &str) -> Result<u64, String> {
    let bytes = u64::try_from(Quantity::parse(text).map_err(|e| e.to_string())?.value()).ok();
    bytes
        .filter(|bytes| *bytes == 0 || *bytes >= 16 << 20)
        .ok_or_else(|| "the quota must be 0 or at least 16Mi".to_owned())
}
