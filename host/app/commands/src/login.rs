//! `orlop login`: credentials from a supervisor.

use super::kubeconfig::Destination;
use super::{block_on, prompt};
use anyhow::{Context, Result};
use orlop_kubeconfig::document::Document;
use orlop_supervisor::client::{Remote, Trusting};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::{Command, Stdio};

#[derive(clap::Args, Debug)]
pub(crate) struct LoginArgs {
    /// URL of the supervisor, such as https://supervisor.example.org:8443
    #[arg(value_name = "URL")]
    supervisor: String,
    /// Username; the password and one-time code are prompted for, or read as two lines from standard input
    #[arg(long, short, value_name = "NAME")]
    user: Option<String>,
    /// Log in through the supervisor's OpenID Connect issuer, in a browser on this host
    #[arg(long, conflicts_with = "user")]
    oidc: bool,
    /// Hash of the cluster CA, as printed in the supervisor's log [default: trust the host's CAs]
    #[arg(long, value_name = "HASH")]
    ca_hash: Option<String>,
    /// CA file (PEM) for verifying the supervisor's certificate
    #[arg(long, value_name = "FILE", conflicts_with = "ca_hash")]
    certificate_authority: Option<PathBuf>,
    #[command(flatten)]
    to: Destination,
}

pub(crate) fn run(args: &LoginArgs) -> Result<()> {
    let trusting = match (&args.ca_hash, &args.certificate_authority) {
        (Some(hash), _) => Trusting::Hash(hash.clone()),
        (_, Some(file)) => Trusting::Authorities(
            std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?,
        ),
        _ => Trusting::System,
    };
    block_on(async {
        let supervisor = Remote::connect(&args.supervisor, trusting).await?;
        let kubeconfig = if args.oidc {
            let show = |link: &str| {
                eprintln!("log in at {link}");
                let _ = Command::new("xdg-open")
                    .arg(link)
                    .stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(Stdio::null())
                    .spawn();
            };
            supervisor.by_browser(show).await?
        } else {
            let user = args.user.clone().map_or_else(|| prompt::line("Name"), Ok)?;
            supervisor.by_password(&user, &prompt::secret("Password")?, &prompt::line("Code")?).await?
        };
        args.to.add(&known_fields(&kubeconfig).context("the supervisor returned an invalid kubeconfig")?)
    })
}

/// Copies only the address and the certificates, because a kubeconfig can also specify commands for kubectl to run. A
/// parser's error is not returned, because it could quote the key.
fn known_fields(kubeconfig: &str) -> Option<Value> {
    let issued: Document = orlop_yaml::from_str(kubeconfig).ok()?;
    let cluster = issued.clusters.into_iter().next()?.cluster;
    let user = issued.users.into_iter().next()?.user;

    let cluster =
        json!({"server": cluster.server?, "certificate-authority-data": cluster.certificate_authority_data?});
    let user = json!({"client-certificate-data": user.client_certificate_data?, "client-key-data": user.client_key_data?});
    Some(json!({"clusters": [{"cluster": cluster}], "users": [{"user": user}]}))
}
