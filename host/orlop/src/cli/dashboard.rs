//! `orlop dashboard`.

use super::ApiAccess;
use anyhow::{Context, Result, bail, ensure};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::json;
use std::process::{Command, Stdio};
use std::time::Duration;

#[derive(clap::Args, Debug)]
pub(crate) struct DashboardArgs {
    /// How long the login lasts, at most 12h
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = super::disk::duration)]
    duration: Duration,
    /// Only print the address
    #[arg(long)]
    no_browser: bool,
    #[command(flatten)]
    api: ApiAccess,
}

#[derive(serde::Deserialize)]
struct Login {
    code: String,
    user: String,
    until: i64,
}

pub(crate) fn run(args: &DashboardArgs) -> Result<()> {
    ensure!((1..=12 * 3600).contains(&args.duration.as_secs()), "--duration: a login lasts from 1s to 12h");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (server, Login { code, user, until }) = runtime.block_on(login(args))?;
    // A browser sends the fragment to nobody.
    let address = format!("{}/dashboard/#login={code}", server.trim_end_matches('/'));
    let until = jiff::Timestamp::from_second(until)?.to_zoned(jiff::tz::TimeZone::system());
    eprintln!(
        "This address logs in as {user} until {}. It works once, within five minutes:",
        until.strftime("%H:%M %Z")
    );
    println!("{address}");
    let has_screen = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    let browser = std::env::var_os("BROWSER").or_else(|| has_screen.then(|| "xdg-open".into()));
    if let Some(browser) = browser.filter(|_| !args.no_browser) {
        let mut command = Command::new(&browser);
        command.arg(&address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if let Err(error) = command.spawn() {
            eprintln!("note: {} does not start ({error}); open the address yourself", browser.display());
        }
    }
    Ok(())
}

/// By kube's client, which also runs the programs that kubeconfigs name for OpenID Connect.
async fn login(args: &DashboardArgs) -> Result<(String, Login)> {
    let Some(file) = args.api.file().filter(|file| file.exists()) else {
        bail!("there is no kubeconfig; run `orlop kubeconfig` on a master, or name one by --kubeconfig");
    };
    let kubeconfig =
        Kubeconfig::read_from(&file).with_context(|| format!("cannot read {}", file.display()))?;
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    (config.connect_timeout, config.read_timeout) =
        (Some(Duration::from_secs(10)), Some(Duration::from_secs(70)));
    let server = config.cluster_url.to_string();
    let wish = json!({"seconds": args.duration.as_secs()}).to_string();
    let request = http::Request::post("/dashboard/api/login").body(wish.into_bytes())?;
    match kube::Client::try_from(config)?.request(request).await {
        Ok(login) => Ok((server, login)),
        Err(kube::Error::Api(status))
            if status.code == 404 || status.message.contains("/dashboard/api/login") =>
        {
            bail!(
                "{server} serves no dashboard: it runs with `--disable dashboard`, or is older than this program"
            )
        }
        Err(kube::Error::Api(status)) if status.code == 401 => {
            bail!("{server} does not take the credentials of {}", file.display())
        }
        Err(kube::Error::Api(status)) => bail!("{server} gives no login: {}", status.message),
        Err(error) => Err(error).with_context(|| format!("cannot reach {server}")),
    }
}
