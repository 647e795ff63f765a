//! `orlop token`: manages the tokens with which hosts join the cluster.

use super::{ApiAccess, Effect, Output};
use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use orlop_client::{Api, ListOptions};
use orlop_join::token::{JoinToken, NAMESPACE, Role, SECRET_PREFIX, from_secret};
use orlop_join::trust;
use orlop_roles::flags::duration::duration;
use orlop_types::core::v1::Secret;
use serde_json::json;
use std::time::Duration;

#[derive(Subcommand, Debug)]
pub(crate) enum TokenCommand {
    /// Create and print a join token for workers, or with --master for masters
    Create {
        /// Create a token for joining as a master, which gives access to all keys of the cluster
        #[arg(long)]
        master: bool,
        /// How long the token is valid; a master token expires at the latest 15 minutes after its first use
        #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration)]
        ttl: Duration,
        /// Note on what the token is for
        #[arg(long, value_name = "TEXT", default_value = "")]
        description: String,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// List the tokens without their secrets
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// Delete a token; nodes that have already joined are not affected
    #[command(visible_alias = "rm")]
    Delete {
        /// The token, or its ID: the part before the first dot
        id: String,
        #[command(flatten)]
        api: ApiAccess,
    },
}

/// Runs the command.
pub(crate) fn run(command: TokenCommand) -> Result<()> {
    match command {
        TokenCommand::Create { master, ttl, description, api } => api.run(Effect::Change, async |client| {
            let ca = trust::published_ca(&client).await.context("cannot get the cluster's CA")?;
            let ca = ca.context("the cluster does not publish its CA")?;
            let token = JoinToken::new(&ca).context("the cluster's CA is invalid")?;
            let role = if master { Role::Master } else { Role::Worker };
            let secret = token.secret(role, ttl, &description, jiff::Timestamp::now());
            Api::<Secret>::namespaced(&client, NAMESPACE).create(&secret).await?;
            println!("{token}");
            Ok(())
        }),
        TokenCommand::List { output, api } => api.run(Effect::Read, async |client| {
            let options = ListOptions::fields("type=bootstrap.kubernetes.io/token");
            let mut tokens = Vec::new();
            for secret in Api::<Secret>::namespaced(&client, NAMESPACE).list_each(&options).await? {
                match secret {
                    Ok(secret) => tokens.extend(from_secret(&secret)),
                    // The cause could quote the token.
                    Err(error) => eprintln!("warning: {error}"),
                }
            }
            let role = |role: Role| if role == Role::Master { "master" } else { "worker" };

            let items = tokens.iter().map(|token| {
                json!({"id": token.id, "role": role(token.role), "until": token.until, "description": token.description})
            });
            output.print(&json!({"items": Vec::from_iter(items)}), || {
                println!("{:<8} {:<8} {:<21} DESCRIPTION", "ID", "FOR", "UNTIL");
                for token in &tokens {
                    println!("{:<8} {:<8} {:<21} {}", token.id, role(token.role), token.until, token.description);
                }
                Ok(())
            })
        }),
        TokenCommand::Delete { id, api } => api.run(Effect::Change, async |client| {
            let id = id.split('.').next().unwrap_or_default();
            let name = format!("{SECRET_PREFIX}{id}");
            let existed = Api::<Secret>::namespaced(&client, NAMESPACE).delete(&name).await?;
            ensure!(existed, "there is no token `{id}`; see `orlop token list`");
            Ok(())
        }),
    }
}
