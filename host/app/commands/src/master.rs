//! `orlop master`: manages the members of the control plane.

use super::{ApiAccess, Effect, Output};
use anyhow::{Context, Result};
use bytes::Bytes;
use clap::Subcommand;
use http::Method;
use orlop_join::master::{LEADER_PATH, Masters, PATH};
use serde_json::json;

#[derive(Subcommand, Debug)]
pub(crate) enum MasterCommand {
    /// List the masters with their Raft role and replication lag
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// Remove a running or failed master from the control plane; remove its Node separately with `kubectl delete node`
    #[command(visible_alias = "rm")]
    Remove {
        /// Name or ID of the master
        master: String,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// Transfer Raft leadership to a master, for example before maintenance on the current leader
    Lead {
        /// Name or ID of the new leader
        master: String,
        #[command(flatten)]
        api: ApiAccess,
    },
}

/// Strips the characters that cannot appear in a URL path segment.
fn segment(name: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    name.chars().filter(|c| plain(*c)).collect()
}

/// Runs the command.
pub(crate) fn run(command: MasterCommand) -> Result<()> {
    match command {
        MasterCommand::List { output, api } => api.run(Effect::Read, async |client| {
            let answer = client.raw(Method::GET, PATH, Bytes::new()).await?;
            let masters: Masters =
                serde_json::from_slice(&answer).context("invalid response from the API server")?;
            output.print(&masters, || {
                println!("{:<4} {:<24} {:<9} {:<22} BEHIND BY", "ID", "NAME", "ROLE", "ADDRESS");
                for master in &masters.items {
                    let lag = master.lag.map(|lag| lag.to_string()).unwrap_or_default();
                    println!(
                        "{:<4} {:<24} {:<9} {:<22} {lag}",
                        master.id, master.name, master.role, master.address
                    );
                }
                Ok(())
            })
        }),
        MasterCommand::Remove { master, api } => api.run(Effect::Change, async |client| {
            client.raw(Method::DELETE, &format!("{PATH}/{}", segment(&master)), Bytes::new()).await?;
            println!("{master} is no longer a master");
            eprintln!(
                "note: its disk still has the cluster's keys; unless you rejoin or erase that host, replace them \
                 with `orlop certs rotate` and `orlop certs retire`"
            );
            Ok(())
        }),
        MasterCommand::Lead { master, api } => api.run(Effect::Change, async |client| {
            let body = Bytes::from(json!({"name": master}).to_string());
            client.raw(Method::PUT, LEADER_PATH, body).await?;
            println!("{master} is now the leader");
            Ok(())
        }),
    }
}
