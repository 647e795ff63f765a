//! The page: plain HTML, without a script.

use super::logins::Person;
use crate::client::OIDC_PATH;
use crate::journal::{self, Entry};
use crate::{ADMINS, Supervisor};
use orlop_keys::wire::{Listing, PATH};
use std::time::Duration;

pub(super) const HTML: &str = "text/html; charset=utf-8";
pub(super) const STYLE: &str = include_str!("style.css");
/// How long the page waits for masters and shelves.
const TIMEOUT: Duration = Duration::from_secs(3);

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
    rows: anyhow::Result<Vec<[String; N]>>,
) -> String {
    let body = match rows {
        Err(error) => format!("<p>{}</p>", escaped(&format!("{error:#}"))),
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

pub(super) fn login(own: &Supervisor, trouble: &str) -> String {
    let issuer = own
        .config
        .issuer
        .as_ref()
        .map(|it| format!(r#"<p><a href="{OIDC_PATH}">Log in at {}</a></p>"#, escaped(&it.url)));
    frame(&format!(
        r#"<p role="alert">{}</p><form method="post" action="/login">
<label>Name<input name="user" autocomplete="username" required autofocus></label>
<label>Password<input name="password" type="password" autocomplete="current-password" required></label>
<label>Code of your authenticator<input name="code" inputmode="numeric" autocomplete="one-time-code" required></label>
<button>Log in</button></form>{}"#,
        escaped(trouble),
        issuer.unwrap_or_default()
    ))
}

async fn soon<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(TIMEOUT, work).await.unwrap_or_else(|_| Err(anyhow::anyhow!("No answer.")))
}

pub(super) async fn overview(own: &Supervisor, person: &Person) -> String {
    let is_admin = person.groups.iter().any(|group| group == ADMINS);
    let logins = journal::read(&own.config.directory, 1 << 20).map(|all| {
        let all: Vec<Entry> = all.filter(|entry| is_admin || entry.user == person.name).collect();
        all.iter().rev().take(100).map(Entry::cells).collect()
    });
    let mut body = format!(
        r#"<form method="post" action="/kubeconfig"><p>You are {}.</p><button>Download a kubeconfig for {:#}</button>
<button formaction="/logout">Log out</button></form>{}"#,
        escaped(&person.name),
        jiff::SignedDuration::try_from(own.config.life).unwrap_or_default(),
        section(if is_admin { "Who was let in" } else { "Your logins" }, Entry::COLUMNS, logins)
    );
    if !is_admin {
        return frame(&body);
    }
    let backups = async {
        let plan = own
            .config
            .backups
            .as_ref()
            .ok_or_else(|| anyhow::anyhow!("This supervisor takes none; see --backup-to."))?;
        let row = |it: &orlop_backup::Entry| {
            [journal::time(it.time), format!("{}/{}", plan.shelf, it.name), it.bytes.to_string()]
        };
        Ok(plan.shelf.list().await?.iter().rev().take(10).map(row).collect())
    };
    let keys = async {
        let listing: Listing = own.link.get(PATH).await?;
        let row = |key: &orlop_keys::wire::Shared| {
            let root = key.root.as_ref().map(|root| format!(", below the root {root}")).unwrap_or_default();
            let end = journal::time(jiff::Timestamp::from_second(key.until).unwrap_or_default());
            [key.kind.name().to_owned(), key.id.clone(), format!("{:?}{root}", key.state).to_lowercase(), end]
        };
        Ok(listing.shared.iter().map(row).collect())
    };
    let (backups, keys) = tokio::join!(soon(backups), soon(keys));
    body += &section("Backups", ["Time", "File", "Bytes"], backups);
    body += &section(
        "Audit logs",
        ["Master", "State"],
        Ok(own.audit.states().into_iter().map(Into::into).collect()),
    );
    body += &section("Keys of the cluster", ["Key", "Id", "State", "Ends"], keys);
    frame(&body)
}
