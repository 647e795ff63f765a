//! `orlop supervisor`: its flags, and the commands for its users.

use super::backup::ScheduleArgs;
use super::disk::duration;
use super::prompt;
use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use orlop_client::ServerAddress;
use orlop_supervisor::{ADMINS, Config, Issuer, journal, users};
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(clap::Args, Debug)]
pub(crate) struct SupervisorArgs {
    #[command(subcommand)]
    command: Option<SupervisorCommand>,
    /// Everything that it keeps: users, logins, audit logs, keys
    #[arg(long, global = true, value_name = "DIR", default_value = "/var/lib/orlop-supervisor")]
    data_dir: PathBuf,
    /// A master, or the address that they share; it stands in the kubeconfigs that are given out. Needed once
    #[arg(long, value_name = "https://MASTER:6443")]
    server: Option<ServerAddress>,
    /// What `orlop token create --master` printed there; needed once
    #[arg(long, env = "ORLOP_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Address and port of its page
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:8443")]
    listen: SocketAddr,
    /// Names and addresses under which people reach it, separated by commas; the first stands in links [default: this machine's]
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    host: Vec<String>,
    /// A certificate that browsers trust, read again when it changes [default: one of the cluster's CA]
    #[arg(long, value_name = "FILE", requires = "tls_private_key_file")]
    tls_cert_file: Option<PathBuf>,
    /// Its key
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    tls_private_key_file: Option<PathBuf>,
    /// How long the credentials of a login last, from 10m to 24h
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    credential_ttl: Duration,
    /// Keep the key of the cluster's root CA here, and lend the masters a CA below it
    #[arg(long)]
    hold_ca: bool,
    /// Days for which the copies of the audit logs are kept [default: for ever]
    #[arg(long, value_name = "DAYS", default_value_t = 0, hide_default_value = true)]
    audit_log_maxage: u32,
    #[command(flatten)]
    backups: ScheduleArgs,
    #[command(flatten)]
    issuer: IssuerArgs,
    /// What to log
    #[arg(
        long,
        env = "ORLOP_LOG",
        default_value = "info,openraft=off,orlop_raft=warn,fjall=warn,lsm_tree=warn"
    )]
    log: String,
}

#[derive(clap::Args, Debug)]
struct IssuerArgs {
    /// An issuer of OpenID Connect; tell it to redirect to https://HOST:PORT/login/oidc/back
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// This supervisor's name there
    #[arg(long, value_name = "ID", requires = "oidc_issuer_url")]
    oidc_client_id: Option<String>,
    /// A file with its secret there, if it has one
    #[arg(long, value_name = "FILE", requires = "oidc_issuer_url")]
    oidc_client_secret_file: Option<PathBuf>,
    /// The issuer's CA [default: those of this machine]
    #[arg(long, value_name = "FILE", requires = "oidc_issuer_url")]
    oidc_ca_file: Option<PathBuf>,
    /// What is asked for beside `openid`, separated by commas; some issuers tell groups only for `groups`
    #[arg(long, value_name = "SCOPE", value_delimiter = ',', default_value = "email,profile")]
    oidc_scopes: Vec<String>,
    /// The claim that names the user; in the cluster `oidc:` stands before it
    #[arg(long, value_name = "CLAIM", default_value = "email")]
    oidc_username_claim: String,
    /// The claim with his groups
    #[arg(long, value_name = "CLAIM", default_value = "groups")]
    oidc_groups_claim: String,
    /// Users who are let in, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "oidc_issuer_url")]
    oidc_admins: Vec<String>,
    /// Groups whose members are
    #[arg(long, value_name = "GROUP", value_delimiter = ',', requires = "oidc_issuer_url")]
    oidc_admin_groups: Vec<String>,
}

#[derive(Subcommand, Debug)]
enum SupervisorCommand {
    /// Who was let in and who was not, the oldest first
    Logins {
        /// Print JSON, one login a line
        #[arg(long)]
        json: bool,
    },
    /// Users with a password and a second factor
    #[command(subcommand)]
    User(UserCommand),
}

#[derive(Subcommand, Debug)]
enum UserCommand {
    /// Add one, or give him a new password and second factor; the password is asked for, or is a line of the standard input
    Add {
        name: String,
        /// His groups in the cluster, separated by commas
        #[arg(long, value_name = "GROUP", value_delimiter = ',', default_value = ADMINS)]
        groups: Vec<String>,
    },
    /// List them
    #[command(visible_alias = "ls")]
    List,
    /// Remove one; credentials that he has count until their end, or until `orlop certs revoke`
    #[command(visible_alias = "rm")]
    Remove { name: String },
}

impl IssuerArgs {
    fn read(self) -> Result<Option<Issuer>> {
        let (Some(url), Some(client_id)) = (self.oidc_issuer_url, self.oidc_client_id) else {
            return Ok(None);
        };
        ensure!(url.starts_with("https://"), "--oidc-issuer-url must begin with https://");
        ensure!(
            !self.oidc_admins.is_empty() || !self.oidc_admin_groups.is_empty(),
            "nobody of the issuer would be let in; say --oidc-admins or --oidc-admin-groups"
        );
        let read = |file: PathBuf| {
            std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
        };
        Ok(Some(Issuer {
            url,
            client_id,
            client_secret: self
                .oidc_client_secret_file
                .map(read)
                .transpose()?
                .unwrap_or_default()
                .trim()
                .to_owned(),
            ca: self.oidc_ca_file.map(read).transpose()?.map(String::into_bytes),
            scopes: self.oidc_scopes,
            username_claim: self.oidc_username_claim,
            groups_claim: self.oidc_groups_claim,
            admins: self.oidc_admins,
            admin_groups: self.oidc_admin_groups,
        }))
    }
}

/// Runs the supervisor, or one of its commands.
///
/// # Errors
/// With what to do.
pub(crate) fn run(args: SupervisorArgs) -> Result<()> {
    let data = &args.data_dir;
    match &args.command {
        None => serve(args),
        Some(SupervisorCommand::Logins { json }) => logins(data, *json),
        Some(SupervisorCommand::User(UserCommand::Add { name, groups })) => {
            users::check(name, groups)?;
            let link = users::set(data, name, &prompt::new_secret("Password")?, groups)?;
            eprintln!(
                "{name} can log in. Give this to an authenticator app, or type its secret there; it is shown once:"
            );
            println!("{link}");
            Ok(())
        }
        Some(SupervisorCommand::User(UserCommand::List)) => {
            let all = users::list(data)?;
            println!("{:<24} GROUPS", "NAME");
            all.iter().for_each(|(name, groups)| println!("{name:<24} {}", groups.join(",")));
            Ok(())
        }
        Some(SupervisorCommand::User(UserCommand::Remove { name })) => users::remove(data, name),
    }
}

fn logins(data: &Path, json: bool) -> Result<()> {
    let line = |[time, user, by, from, outcome]: [String; 5]| {
        format!("{time:<20}  {user:<24}  {by:<8}  {from:<15}  {outcome}")
    };
    let head = (!json).then(|| line(journal::Entry::COLUMNS.map(str::to_uppercase)));
    let all = journal::read(data, u64::MAX)?
        .map(|it| if json { serde_json::json!(it).to_string() } else { line(it.cells()) });
    // Whoever reads may have had enough.
    let _ = head.into_iter().chain(all).try_for_each(|line| writeln!(std::io::stdout(), "{line}"));
    Ok(())
}

fn serve(args: SupervisorArgs) -> Result<()> {
    crate::roles::log::init(&args.log)?;
    ensure!(args.server.is_some() || args.token.is_none(), "--token needs --server https://MASTER:6443");
    ensure!(
        (600..=86_400).contains(&args.credential_ttl.as_secs()),
        "--credential-ttl must be from 10m to 24h"
    );
    let mut hosts = args.host;
    if hosts.is_empty() {
        let ip = Some(args.listen.ip())
            .filter(|ip| !ip.is_unspecified())
            .unwrap_or_else(|| crate::address::Addresses::read(None).best().ip);
        hosts = vec![ip.to_string(), nix::unistd::gethostname()?.to_string_lossy().to_lowercase()];
    }
    crate::roles::supervise(Config {
        join: args.server.zip(args.token.as_deref().map(str::parse).transpose()?),
        listen: args.listen,
        hosts,
        tls: args.tls_cert_file.zip(args.tls_private_key_file),
        life: args.credential_ttl,
        holds_ca: args.hold_ca,
        issuer: args.issuer.read()?,
        audit_days: args.audit_log_maxage,
        backups: args.backups.plan(&args.data_dir)?,
        directory: args.data_dir,
    })
}
