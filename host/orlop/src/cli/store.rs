//! `orlop store`, and the flags of a master's store.

mod access;
mod etcd;
mod migrate;
pub(crate) mod snapshot;

use super::{ApiAccess, Directories, block_on};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::Subcommand;
use http::Method;
use orlop_apimachinery::quantity::Quantity;
use orlop_encryption::Usage;
use orlop_join::master::ENCRYPTION_PATH;
use std::path::PathBuf;

/// etcd's port for clients.
const PORT: u16 = 2379;

/// Of `orlop server`.
#[derive(clap::Args, Clone, Debug)]
pub(crate) struct StoreArgs {
    /// Port at which the store speaks etcd's API
    #[arg(long, value_name = "PORT", default_value_t = PORT)]
    pub(crate) store_port: u16,
    /// Size of the store's tables, such as `8Gi`, above which writes are refused; 0 leaves it to the disk
    #[arg(long, value_name = "QUANTITY", default_value = "0", value_parser = quota)]
    pub(crate) store_quota: u64,
    /// An EncryptionConfiguration: which objects are encrypted in the store, with which keys; reloaded when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) encryption_provider_config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) etcd: etcd::EtcdArgs,
}

fn quota(text: &str) -> Result<u64, String> {
    let bytes = u64::try_from(Quantity::parse(text).map_err(|e| e.to_string())?.value()).ok();
    bytes
        .filter(|bytes| *bytes == 0 || *bytes >= 16 << 20)
        .ok_or_else(|| "a cluster needs at least 16Mi".to_owned())
}

#[derive(Subcommand, Debug)]
pub(crate) enum StoreCommand {
    /// All objects of the cluster in one file
    #[command(subcommand)]
    Snapshot(snapshot::SnapshotCommand),
    /// After the loss of a majority: make this stopped master the only one, with all that it has
    Recover(Directories),
    /// Print the variables with which etcdctl is this master's administrator: eval "$(orlop store env)"
    Env(access::Place),
    /// Make a certificate for a client of etcd's API that may use some keys only
    Credentials(access::CredentialsArgs),
    /// Objects that are encrypted at rest
    #[command(subcommand)]
    Encryption(EncryptionCommand),
    /// Move the objects of a cluster whose masters are stopped to an etcd, or back
    Migrate(migrate::MigrateArgs),
}

#[derive(Subcommand, Debug)]
pub(crate) enum EncryptionCommand {
    /// Count the objects of each key
    Status(ApiAccess),
    /// Write all objects again that are not stored as the configuration says now
    Rewrite(ApiAccess),
}

/// Runs the command.
///
/// # Errors
/// With what to do.
pub(crate) fn run(command: StoreCommand) -> Result<()> {
    match command {
        StoreCommand::Snapshot(command) => snapshot::run(command),
        StoreCommand::Recover(directories) => snapshot::recover(&directories),
        StoreCommand::Env(place) => access::env(&place),
        StoreCommand::Credentials(args) => access::credentials(&args),
        StoreCommand::Encryption(EncryptionCommand::Status(api)) => encryption(&api, &Method::GET),
        StoreCommand::Encryption(EncryptionCommand::Rewrite(api)) => encryption(&api, &Method::POST),
        StoreCommand::Migrate(args) => block_on(migrate::run(&args)),
    }
}

fn encryption(api: &ApiAccess, method: &Method) -> Result<()> {
    api.run(async |client| {
        let mut before = usize::MAX;
        let usage = loop {
            let answer = client.raw(method.clone(), ENCRYPTION_PATH, Bytes::new()).await?;
            let usage: Usage = serde_json::from_slice(&answer).context("the answer cannot be read")?;
            if usage.stale == 0 || method == Method::GET {
                break usage;
            }
            ensure!(
                usage.stale < before,
                "{} objects stay as they were; give all masters the same configuration",
                usage.stale
            );
            before = usage.stale;
            eprintln!("{before} objects are left");
        };
        println!("{:<24} OBJECTS", "KEY");
        usage.keys.iter().for_each(|(key, objects)| println!("{key:<24} {objects}"));
        if usage.stale > 0 {
            println!(
                "{} objects are not stored as the configuration says: orlop store encryption rewrite",
                usage.stale
            );
        }
        Ok(())
    })
}
