//! The web page: plain HTML, without scripts.

use super::logins::Identity;
use crate::client::OIDC_PATH;
use crate::journal::{self, Entry};
use crate::{ADMINS, Supervisor};
use orlop_apimachinery::ErrorChain;
use orlop_keys::wire::{Listing, PATH};
use std::time::Duration;

pub(super) const HTML: &str = "text/html; charset=utf-8";
pub(super) const STYLE: &str = include_str!("style.css");
/// How long the page waits for the masters and the backup location.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Why a section of the page has no table. The text is shown in its place.
#[derive(Debug, thiserror::Error)]
enum SectionError {
    #[error("The request timed out.")]
    Timeout,
    #[error("This supervisor does not take backups; see --backup-to.")]
    NoBackups,
    #[error(transparent)]
    Location(#[from] orlop_backup::LocationError),
    #[error(transparent)]
    Supervisor(#[from] crate::SupervisorError),
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn frame(body: &str) -> String {
    format!(
        r#"<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width, initial-scale=1">
<title>Orlop supervisor</title><link rel="stylesheet" href="/style.css"><main><h1>Orlop supervisor</h1>{body}</main></html>"#
    )
}

fn section<const N: usize>(
    title: &str,
    columns: [&str; N],
    rows: Result<Vec<[String; N]>, SectionError>,
) -> String {
    let body = match rows {
        Err(error) => format!("<p>{}</p>", escaped(&ErrorChain(&error).to_string())),
        Ok(rows) if rows.is_empty() => "<p>None yet.</p>".to_owned(),
        Ok(rows) => {
            let head = columns.map(|column| format!("<th>{column}</th>")).concat();
            let row = |row: &[String; N]| {
                format!("<tr>{}</tr>", row.each_ref().map(|it| format!("<td>{}</td>", escaped(it))).concat())
            };
            format!(
                r#"<div class="table"><table><tr>{head}</tr>{}</table></div>"#,
                rows.iter().map(row).collect::<String>()
            )
        }
    };
    format!("<h2>{title}</h2>{body}")
}

pub(super) fn login(own: &Supervisor, message: &str) -> String {
    let issuer = own
        .config
        .issuer
        .as_ref()
        .map(|it| format!(r#"<p><a href="{OIDC_PATH}">Log in at {}</a></p>"#, escaped(&it.url)));
    frame(&format!(
        r#"<p role="alert">{}</p><form method="post" action="/login">
<label>User name<input name="user" autocomplete="username" required autofocus></label>
<label>Password<input name="password" type="password" autocomplete="current-password" required></label>
<label>Authenticator code<input name="code" inputmode="numeric" autocomplete="one-time-code" required></label>
<button>Log in</button></form>{}"#,
        escaped(message),
        issuer.unwrap_or_default()
    ))
}

async fn with_timeout<T>(work: impl Future<Output = Result<T, SectionError>>) -> Result<T, SectionError> {
    tokio::time::timeout(TIMEOUT, work).await.unwrap_or(Err(SectionError::Timeout))
}

pub(super) async fn overview(own: &Supervisor, identity: &Identity) -> String {
    let is_admin = identity.groups.iter().any(|group| group == ADMINS);
    let logins = journal::read(&own.config.directory, 1 << 20).map_err(SectionError::from).map(|all| {
        let all: Vec<Entry> = all.filter(|entry| is_admin || entry.user == identity.name).collect();
        all.iter().rev().take(100).map(Entry::cells).collect()
    });
    let mut body = format!(
        r#"<form method="post" action="/kubeconfig"><p>Logged in as {}.</p><button>Download a kubeconfig for {:#}</button>
<button formaction="/logout">Log out</button></form>{}"#,
        escaped(&identity.name),
        jiff::SignedDuration::try_from(own.config.life).unwrap_or_default(),
        section(if is_admin { "Recent logins" } else { "Your logins" }, Entry::COLUMNS, logins)
    );
    if !is_admin {
        return frame(&body);
    }
    let backups = async {
        let plan = own.config.backups.as_ref().ok_or(SectionError::NoBackups)?;
        let row = |it: &orlop_backup::Entry| {
            [journal::time(it.time), format!("{}/{}", plan.location, it.name), it.bytes.to_string()]
        };
        Ok(plan.location.list().await?.iter().rev().take(10).map(row).collect())
    };
    let keys = async {
        let listing: Listing = own.link.get(PATH).await?;
        let row = |key: &orlop_keys::wire::Shared| {
            let root =
                key.root.as_ref().map(|root| format!(", issued by the root {root}")).unwrap_or_default();
            let end = journal::time(jiff::Timestamp::from_second(key.until).unwrap_or_default());
            [key.kind.name().to_owned(), key.id.clone(), format!("{:?}{root}", key.state).to_lowercase(), end]
        };
        Ok(listing.shared.iter().map(row).collect())
    };
    let (backups, keys) = tokio::join!(with_timeout(backups), with_timeout(keys));
    body += &section("Backups", ["Time", "File", "Bytes"], backups);
    body += &section(
        "Audit logs",
        ["Master", "State"],
        Ok(own.audit.states().into_iter().map(Into::into).collect()),
    );
    body += &section("Cluster keys", ["Key", "ID", "State", "Expires"], keys);
    frame(&body)
}
