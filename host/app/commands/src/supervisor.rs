//! `orlop supervisor`: its flags, and the commands that manage its users.

use super::{Output, prompt};
use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use orlop_client::ServerAddress;
use orlop_roles::flags::backup::{ScheduleArgs, remember_keyless_schedule};
use orlop_roles::flags::duration::duration;
use orlop_supervisor::{ADMINS, Config, Issuer, journal, users};
use serde_json::json;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

const DEFAULT_LOG_FILTER: &str = "info,openraft=off,orlop_raft=warn,fjall=warn,lsm_tree=warn";

#[derive(clap::Args, Debug)]
pub(crate) struct SupervisorArgs {
    #[command(subcommand)]
    command: Option<SupervisorCommand>,
    /// Directory for the supervisor's users, login history, audit logs and keys
    #[arg(long, global = true, value_name = "DIR", default_value = "/var/lib/orlop-supervisor")]
    data_dir: PathBuf,
    /// URL of a master or of the virtual IP, which is also written into issued kubeconfigs; needed on the first
    /// start, and when that address changes
    #[arg(long, value_name = "URL")]
    server: Option<ServerAddress>,
    /// Join token from `orlop token create --master`; needed only on the first start
    #[arg(long, env = "ORLOP_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Address and port of the supervisor's web interface
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:8443")]
    listen: SocketAddr,
    /// Comma-separated DNS names and IP addresses of the supervisor; the first is used in links [default: this host's
    /// address and hostname]
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    host: Vec<String>,
    /// Serving certificate (PEM) that browsers trust, reloaded when it changes [default: a certificate signed by the
    /// cluster CA]
    #[arg(long, value_name = "FILE", requires = "tls_private_key_file")]
    tls_cert_file: Option<PathBuf>,
    /// Private key (PEM) of --tls-cert-file
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    tls_private_key_file: Option<PathBuf>,
    /// How long issued credentials are valid, from 10m to 24h
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration)]
    credential_ttl: Duration,
    /// Keep the key of the cluster's root CA on this host, and give the masters an intermediate CA
    #[arg(long)]
    hold_ca: bool,
    /// Number of days to keep the copies of the audit logs [default: no limit]
    #[arg(long, value_name = "DAYS", default_value_t = 0, hide_default_value = true)]
    audit_log_maxage: u32,
    #[command(flatten)]
    backups: ScheduleArgs,
    #[command(flatten)]
    issuer: IssuerArgs,
    /// Log filter, such as `info` or `debug`
    #[arg(long, value_name = "FILTER", env = "ORLOP_LOG", default_value = DEFAULT_LOG_FILTER)]
    log: String,
}

#[derive(clap::Args, Debug)]
struct IssuerArgs {
    /// URL of an OpenID Connect issuer; register `https://HOST:PORT/login/oidc/back` as the redirect URI
    #[arg(long, value_name = "URL", requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// Client ID of the supervisor at the issuer
    #[arg(long, value_name = "ID", requires = "oidc_issuer_url")]
    oidc_client_id: Option<String>,
    /// File with the client secret, if the client has one
    #[arg(long, value_name = "FILE", requires = "oidc_issuer_url")]
    oidc_client_secret_file: Option<PathBuf>,
    /// CA file (PEM) for verifying the issuer [default: the host's CAs]
    #[arg(long, value_name = "FILE", requires = "oidc_issuer_url")]
    oidc_ca_file: Option<PathBuf>,
    /// Comma-separated scopes to request in addition to `openid`; some issuers return groups only for the `groups`
    /// scope
    #[arg(long, value_name = "SCOPE", value_delimiter = ',', default_value = "email,profile")]
    oidc_scopes: Vec<String>,
    /// Token claim to use as the username, which gets the prefix `oidc:` in the cluster
    #[arg(long, value_name = "CLAIM", default_value = "email")]
    oidc_username_claim: String,
    /// Token claim that lists the user's groups
    #[arg(long, value_name = "CLAIM", default_value = "groups")]
    oidc_groups_claim: String,
    /// Comma-separated users who may log in
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "oidc_issuer_url")]
    oidc_admins: Vec<String>,
    /// Comma-separated groups whose members may log in
    #[arg(long, value_name = "GROUP", value_delimiter = ',', requires = "oidc_issuer_url")]
    oidc_admin_groups: Vec<String>,
}

#[derive(Subcommand, Debug)]
enum SupervisorCommand {
    /// List successful and failed logins, oldest first
    Logins {
        #[command(flatten)]
        output: Output,
        /// Print one JSON object per line
        #[arg(long, conflicts_with = "output")]
        json: bool,
    },
    /// Manage users who log in with a password and a one-time code
    #[command(subcommand)]
    User(UserCommand),
}

#[derive(Subcommand, Debug)]
enum UserCommand {
    /// Add a user, or reset a user's password and second factor; the password is prompted for, or read from standard
    /// input
    Add {
        /// Username
        name: String,
        /// Comma-separated groups of the user in the cluster
        #[arg(long, value_name = "GROUP", value_delimiter = ',', default_value = ADMINS)]
        groups: Vec<String>,
    },
    /// List the users and their groups
    #[command(visible_alias = "ls")]
    List(Output),
    /// Remove a user; the running supervisor then revokes the user's certificates
    #[command(visible_alias = "rm")]
    Remove {
        /// Username
        name: String,
    },
}

impl IssuerArgs {
    fn read(self) -> Result<Option<Issuer>> {
        let (Some(url), Some(client_id)) = (self.oidc_issuer_url, self.oidc_client_id) else {
            return Ok(None);
        };
        ensure!(url.starts_with("https://"), "--oidc-issuer-url must begin with https://");
        ensure!(
            !self.oidc_admins.is_empty() || !self.oidc_admin_groups.is_empty(),
            "no OIDC user could log in; pass --oidc-admins or --oidc-admin-groups"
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

/// Runs the supervisor, or one of its subcommands.
pub(crate) fn run(args: SupervisorArgs) -> Result<()> {
    let data = &args.data_dir;
    match &args.command {
        None => serve(args),
        Some(SupervisorCommand::Logins { json, output }) if output.is_text() => logins(data, *json),
        Some(SupervisorCommand::Logins { output, .. }) => {
            output.print(&json!({"items": Vec::from_iter(journal::read(data, u64::MAX)?)}), || Ok(()))
        }
        Some(SupervisorCommand::User(UserCommand::Add { name, groups })) => {
            users::check(name, groups)?;
            let link = users::set(data, name, &prompt::new_secret("Password")?, groups)?;
            eprintln!(
                "{name} can now log in. Add this URI, or its secret, to an authenticator app; it is shown only once:"
            );
            println!("{link}");
            Ok(())
        }
        Some(SupervisorCommand::User(UserCommand::List(output))) => {
            let all = users::list(data)?;
            let items = all.iter().map(|(name, groups)| json!({"name": name, "groups": groups}));

            output.print(&json!({"items": Vec::from_iter(items)}), || {
                println!("{:<24} GROUPS", "NAME");
                all.iter().for_each(|(name, groups)| println!("{name:<24} {}", groups.join(",")));
                Ok(())
            })
        }
        Some(SupervisorCommand::User(UserCommand::Remove { name })) => Ok(users::remove(data, name)?),
    }
}

fn logins(data: &Path, json: bool) -> Result<()> {
    let line = |[time, user, by, from, outcome]: [String; 5]| {
        format!("{time:<20}  {user:<24}  {by:<8}  {from:<15}  {outcome}")
    };
    let head = (!json).then(|| line(journal::Entry::COLUMNS.map(str::to_uppercase)));
    let all =
        journal::read(data, u64::MAX)?.map(|it| if json { json!(it).to_string() } else { line(it.cells()) });
    // The reader may have closed the pipe.
    let _ = head.into_iter().chain(all).try_for_each(|line| writeln!(std::io::stdout(), "{line}"));
    Ok(())
}

fn serve(args: SupervisorArgs) -> Result<()> {
    orlop_roles::log::init(&args.log)?;
    ensure!(args.server.is_some() || args.token.is_none(), "--token requires --server https://MASTER:6443");
    ensure!(
        (600..=86_400).contains(&args.credential_ttl.as_secs()),
        "--credential-ttl must be between 10m and 24h"
    );
    let mut hosts = args.host;
    if hosts.is_empty() {
        let ip = Some(args.listen.ip())
            .filter(|ip| !ip.is_unspecified())
            .unwrap_or_else(|| orlop_roles::address::Addresses::read(None).best().ip);
        hosts = vec![ip.to_string(), nix::unistd::gethostname()?.to_string_lossy().to_lowercase()];
    }

    let backups = args.backups.plan(&args.data_dir)?;
    orlop_durable::create_dir_all(&args.data_dir, 0o700)
        .with_context(|| format!("cannot use the data directory {}", args.data_dir.display()))?;
    remember_keyless_schedule(&args.data_dir, backups.as_ref());

    orlop_roles::supervise(Config {
        server: args.server,
        token: args.token.as_deref().map(str::parse).transpose()?,
        listen: args.listen,
        hosts,
        tls: args.tls_cert_file.zip(args.tls_private_key_file),
        life: args.credential_ttl,
        holds_ca: args.hold_ca,
        issuer: args.issuer.read()?,
        audit_days: args.audit_log_maxage,
        backups,
        directory: args.data_dir,
    })
}
