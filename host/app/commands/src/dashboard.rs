//! `orlop dashboard`.

use super::server_kind::require_orlop;
use super::{ApiAccess, Effect, block_on};
use anyhow::{Context, Result, bail, ensure};
use http::Method;
use orlop_client::ApiError;
use orlop_responses::sessions::LoginCode;
use serde_json::json;
use std::time::Duration;

#[derive(clap::Args, Debug)]
pub(crate) struct DashboardArgs {
    /// How long the login is valid, at most 12h
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = orlop_roles::flags::duration::duration)]
    duration: Duration,
    /// Print the login URL without opening a browser
    #[arg(long)]
    no_browser: bool,
    #[command(flatten)]
    api: ApiAccess,
}

pub(crate) fn run(args: &DashboardArgs) -> Result<()> {
    ensure!((1..=12 * 3600).contains(&args.duration.as_secs()), "--duration must be between 1s and 12h");
    let (server, LoginCode { code, user, until }) = block_on(login(args))?;
    // The code is in the URL fragment, which browsers do not send to any server.
    let address = format!("{}/dashboard/#login={code}", server.trim_end_matches('/'));
    let until = jiff::Timestamp::from_second(until.try_into()?)?.to_zoned(jiff::tz::TimeZone::system());
    eprintln!(
        "This URL logs you in as {user} until {}. It can be used once, within five minutes:",
        until.strftime("%H:%M %Z")
    );
    println!("{address}");
    let has_screen = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    let browser = std::env::var_os("BROWSER").or_else(|| has_screen.then(|| "xdg-open".into()));
    if let Some(browser) = browser.filter(|_| !args.no_browser)
        && let Err(error) = block_on(crate::browser::open(&browser, &address))
    {
        eprintln!("note: {error:#}; open the URL yourself");
    }
    Ok(())
}

/// Requests a one-time login code, and returns it with the server's URL.
async fn login(args: &DashboardArgs) -> Result<(String, LoginCode)> {
    let config = args.api.kubeconfigs(Effect::Read).await?.config().await?;
    let server = config.cluster_url.to_string();
    let body = json!({"seconds": args.duration.as_secs()}).to_string();

    let client = orlop_kubeconfig::client_for(config)?;
    match client.raw(Method::POST, "/dashboard/api/login", body.into()).await {
        Ok(login) => {
            Ok((server, serde_json::from_slice(&login).context("invalid response from the API server")?))
        }
        Err(ApiError::Status(status))
            if status.code == 404 || status.message.contains("/dashboard/api/login") =>
        {
            require_orlop(&client, "the dashboard").await?;
            bail!(
                "{server} has no dashboard: it runs with `--disable dashboard`, or is older than this binary"
            )
        }
        Err(ApiError::Status(status)) if status.code == 401 => {
            bail!("{server} rejected the kubeconfig's credentials")
        }
        Err(ApiError::Status(status)) => bail!("{server} rejected the login request: {}", status.message),
        Err(error) => Err(error).with_context(|| format!("cannot reach {server}")),
    }
}
