//! `orlop certs`: the certificates and keys of a cluster.

use super::{ApiAccess, Effect, Output, terminal};
use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use bytes::Bytes;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use http::Method;
use orlop_client::https::HttpsClient;
use orlop_keys::wire::{Change, Listing, PATH, State, names};
use orlop_kubeconfig::document::{Document, User};
use orlop_pki::{ID_LENGTH, Key, Kind, Revoked, describe};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long a command waits for the nodes. The change continues after the command exits.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DAY: i64 = 86_400;

#[derive(clap::Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct CertsArgs {
    #[command(subcommand)]
    command: Option<CertsCommand>,
    #[command(flatten)]
    list: ListArgs,
}

#[derive(clap::Args, Debug)]
struct ListArgs {
    #[command(flatten)]
    output: Output,
    /// Same as `-o json`
    #[arg(long, conflicts_with = "output")]
    json: bool,
    #[command(flatten)]
    api: ApiAccess,
}

#[derive(clap::Subcommand, Debug)]
enum CertsCommand {
    /// List all CAs, token signing keys and node certificates with their expiry dates (the default)
    List(ListArgs),
    /// Make every node replace its certificates and their keys now; the old certificates stay valid until they expire
    Renew(ApiAccess),
    /// Replace a CA or the token signing key; the previous one stays trusted until you retire it
    Rotate {
        /// Kind of key
        #[arg(value_parser = kind())]
        kind: Kind,
        /// Use your own CA certificate (PEM) instead of generating one; append the root that signed it, if there is one
        #[arg(long, value_name = "FILE", requires = "key")]
        certificate: Option<PathBuf>,
        /// Private key (PKCS#8) of --certificate
        #[arg(long, value_name = "FILE", requires = "certificate")]
        key: Option<PathBuf>,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// Stop trusting previous CAs or token signing keys, and everything that they signed
    Retire {
        /// Kind of key
        #[arg(value_parser = kind())]
        kind: Kind,
        /// Retire them even if nodes or pods may still depend on them
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        api: ApiAccess,
    },
    /// Permanently revoke a certificate in the whole cluster
    Revoke {
        /// A certificate file, a kubeconfig that contains one, or an ID from `orlop certs` or `orlop supervisor logins`
        #[arg(value_name = "FILE|ID", required_unless_present = "user")]
        what: Option<String>,
        /// Revoke every client certificate that the cluster has issued to this user so far; a worker is system:node:NAME
        #[arg(long, value_name = "NAME", conflicts_with = "what")]
        user: Option<String>,
        #[command(flatten)]
        api: ApiAccess,
    },
}

fn kind() -> impl TypedValueParser<Value = Kind> {
    let parse =
        |name: String| Kind::ALL.into_iter().find(|kind| kind.name() == name).ok_or("unknown kind of key");
    PossibleValuesParser::new(Kind::ALL.map(Kind::name)).try_map(parse)
}

/// Runs the command.
pub(crate) fn run(args: CertsArgs) -> Result<()> {
    match args.command.unwrap_or(CertsCommand::List(args.list)) {
        CertsCommand::List(ListArgs { output, json, api }) => api.run(Effect::Read, async |client| {
            let listing = request(&client, None).await?;
            output.or_json(json).print(&listing, || terminal::print(&table(&listing)))
        }),
        CertsCommand::Renew(api) => api.run(Effect::Change, async |client| {
            wait_for_generation(&client, request(&client, Some(Change::Renew)).await?.generation, true)
                .await?;
            println!("all nodes have new certificates");
            Ok(())
        }),
        CertsCommand::Rotate { kind, certificate, key, api } => {
            let key = certificate.zip(key).map(|(certificate, key)| given(&certificate, &key)).transpose()?;
            api.run(Effect::Change, async |client| rotate(&client, kind, key).await)
        }
        CertsCommand::Retire { kind, force, api } => api.run(Effect::Change, async |client| {
            request(&client, Some(Change::Retire { kind, force })).await?;
            println!("the previous {} is no longer trusted", kind.name());
            Ok(())
        }),
        CertsCommand::Revoke { user: Some(user), api, .. } => api.run(Effect::Change, async |client| {
            anyhow::ensure!(
                !user.starts_with(orlop_apimachinery::user::SERVICE_ACCOUNT_PREFIX),
                "{user} is a ServiceAccount, which has tokens instead of certificates; to end them, delete the ServiceAccount"
            );

            request(&client, Some(Change::RevokeUser(user.clone()))).await?;
            println!("all certificates that were issued to the name {user:?} so far are revoked");
            eprintln!("note: the cluster keeps no list of its users, so check the spelling of that name");
            Ok(())
        }),
        CertsCommand::Revoke { what, user: None, api } => {
            let revoked = find_certificate(&what.context("name a certificate, or pass --user")?)?;
            api.run(Effect::Change, async |client| {
                let (id, subject) = (revoked.id.clone(), revoked.subject.clone());
                request(&client, Some(Change::Revoke(revoked))).await?;
                println!("{} is revoked", format!("{id} {subject}").trim_end());
                if subject == "kubernetes-admin" {
                    println!(
                        "the master that used it has a new admin certificate; get it with `orlop kubeconfig`"
                    );
                }
                Ok(())
            })
        }
    }
}

pub(super) async fn request(client: &HttpsClient, change: Option<Change>) -> Result<Listing> {
    let answer = match change {
        Some(change) => client.raw(Method::POST, PATH, serde_json::to_vec(&change)?.into()).await,
        None => client.raw(Method::GET, PATH, Bytes::new()).await,
    };
    if answer.as_ref().is_err_and(orlop_client::ApiError::is_not_found) {
        bail!("this master's version does not support this command; upgrade it");
    }
    serde_json::from_slice(&answer?).context("invalid response from the API server")
}

async fn rotate(client: &HttpsClient, kind: Kind, key: Option<Key>) -> Result<()> {
    let name = kind.name();
    let mut listing = request(client, Some(Change::Rotate { kind, key })).await?;
    let is_waiting =
        |listing: &Listing| listing.shared.iter().any(|it| it.kind == kind && it.state == State::Next);
    while is_waiting(&listing) {
        listing = wait_for_generation(client, listing.generation, false).await?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    println!("the new {name} is now used for signing");
    wait_for_generation(client, listing.generation, kind == Kind::Ca).await?;
    match kind {
        Kind::Ca => println!(
            "all nodes have certificates from the new CA. Kubeconfigs from the previous CA work for a year, \
             or until you run: orlop certs retire ca"
        ),
        Kind::TokenKey => {
            println!(
                "tokens signed with the previous key stay valid for a year, or until you run: orlop certs retire {name}"
            )
        }
        Kind::FrontProxyCa | Kind::MastersCa => println!("all masters have certificates from the new CA"),
    }
    Ok(())
}

/// Waits until all masters have reached a keyring generation. With `nodes`, also waits for the workers that report one.
async fn wait_for_generation(client: &HttpsClient, generation: u64, nodes: bool) -> Result<Listing> {
    let (began, mut last_reported) = (Instant::now(), String::new());
    loop {
        let listing = request(client, None).await?;
        let behind = names(listing.behind(generation).filter(|it| it.master || nodes && it.report.is_some()));
        if behind.is_empty() {
            return Ok(listing);
        }
        ensure!(
            began.elapsed() < TIMEOUT,
            "timed out waiting for {behind}; the change continues once they are back or removed, and `orlop certs` shows its progress"
        );
        if behind != last_reported && began.elapsed() > 4 * POLL_INTERVAL {
            eprintln!("waiting for {behind}");
            last_reported = behind;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn read(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(1 << 20).read_to_end(&mut bytes));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
}

fn given(certificate: &Path, key: &Path) -> Result<Key> {
    let all = read(certificate)?;
    let root = all.match_indices("-----BEGIN CERTIFICATE").nth(1).and_then(|(at, _)| all.get(at..));
    let root = root.map(str::to_owned);
    Ok(Key { certificate: all, secret: read(key)?, root, bridges: Vec::new(), until: 0 })
}

/// Identifies the certificate that the argument of `revoke` refers to.
fn find_certificate(what: &str) -> Result<Revoked> {
    let path = Path::new(what);
    if what.len() == ID_LENGTH && what.bytes().all(|b| b.is_ascii_hexdigit()) && !path.exists() {
        // The expiry date is unknown here, and may be as late as that of the CA.
        let until = jiff::Timestamp::now().as_second() + 3650 * DAY;
        return Ok(Revoked { id: what.to_ascii_lowercase(), subject: String::new(), until });
    }
    let text = read(path)?;

    // The file can also be a certificate.
    let config: Document = orlop_yaml::from_str(&text).unwrap_or_default();
    let users = config.users.iter().map(|entry| &entry.user);
    let certificate = |user: &User| match &user.client_certificate {
        Some(file) => read(&path.parent()?.join(file)).ok(),
        None => {
            let data =
                base64::engine::general_purpose::STANDARD.decode(user.client_certificate_data.as_ref()?);
            String::from_utf8(data.ok()?).ok()
        }
    };
    let found: Vec<_> =
        users.filter_map(certificate).chain([text]).filter_map(|pem| describe(&pem)).collect();
    match <[_; 1]>::try_from(found) {
        Ok([one]) => Ok(one.into()),
        Err(none) if none.is_empty() => {
            Err(anyhow!("{what} is neither a certificate (PEM) nor a kubeconfig that contains one"))
        }
        Err(all) => {
            let all: Vec<String> = all.iter().map(|it| format!("{} ({})", it.id, it.subject)).collect();
            Err(anyhow!("{what} contains several certificates; specify one by its ID: {}", all.join(", ")))
        }
    }
}

fn table(listing: &Listing) -> String {
    let now = jiff::Timestamp::now().as_second();
    let end = |until: i64| {
        let day = jiff::Timestamp::from_second(until).map(|it| it.strftime("%Y-%m-%d").to_string());
        format!("{} {:>5}", day.unwrap_or_default(), until.saturating_sub(now).div_euclid(DAY))
    };
    let mut rows = vec![["MACHINE", "NAME", "ID", "EXPIRES     DAYS", "STATE"].map(str::to_owned)];
    for key in &listing.shared {
        let state = match key.state {
            State::Next => "signs once all masters have it",
            State::Signing => "signs",
            State::Former => "trusted until it is retired",
        };
        let root = key.root.as_ref().map(|root| format!("; below the root {root}")).unwrap_or_default();
        rows.push([
            "(all)".into(),
            key.kind.name().into(),
            key.id.clone(),
            end(key.until),
            format!("{state}{root}"),
        ]);
    }
    for machine in &listing.machines {
        let name = &machine.name;
        let Some(report) = &machine.report else {
            rows.push([name, "-", "-", "-", "not reported yet, or not an Orlop node"].map(str::to_owned));
            continue;
        };
        let lags =
            if report.generation < listing.generation { "; has not applied the latest change" } else { "" };
        for (file, it) in &report.certificates {
            rows.push([
                name.clone(),
                file.clone(),
                it.id.clone(),
                end(it.until),
                format!("signed by {}{lags}", it.issuer),
            ]);
        }
    }
    for it in &listing.revoked {
        let subject = if it.subject.is_empty() { "-" } else { &it.subject };
        let id = if it.is_of_user() { "all earlier" } else { &it.id };
        rows.push(["-".into(), subject.into(), id.into(), end(it.until), "revoked".into()]);
    }
    let [a, b, c, d] = [0, 1, 2, 3].map(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0));
    let line = |[machine, name, id, end, state]: &[String; 5]| {
        format!("{machine:a$}  {name:b$}  {id:c$}  {end:d$}  {state}")
    };
    // Some of this text comes from nodes, so control characters are removed.
    rows.iter().map(|row| line(row).replace(char::is_control, "?") + "\n").collect()
}
