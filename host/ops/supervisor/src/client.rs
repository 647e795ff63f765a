//! The side of `orlop login`.

use crate::random;
use anyhow::{Context, Result, bail, ensure};
use orlop_pki::ServerTrust;
use reqwest::{Client, RequestBuilder, Url, header};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

/// A form with `user`, `password` and `code`, or with `ticket` and `verifier`, gets a kubeconfig.
pub(crate) const LOGIN_PATH: &str = "/api/login";
/// A browser begins its login at the issuer here.
pub(crate) const OIDC_PATH: &str = "/login/oidc";
const MAX_ANSWER: usize = 256 << 10;
/// How long somebody may take in the browser.
const BROWSER: Duration = Duration::from_secs(600);

/// By what the supervisor is known.
pub enum Trusting {
    /// The CAs of this machine.
    System,
    /// These, as PEM.
    Authorities(String),
    /// The hash of the cluster's CA.
    Hash(String),
}

/// A supervisor.
pub struct Remote {
    url: String,
    client: Client,
}

async fn text(request: RequestBuilder) -> Result<String> {
    let mut response = request.send().await.context(
        "the supervisor gives no answer; where its certificate is the cluster's, say --ca-hash as its log shows it",
    )?;
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        bytes.extend_from_slice(&chunk);
        ensure!(bytes.len() <= MAX_ANSWER, "this is no supervisor: its answer is too long");
    }
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let is_plain = response
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|it| it.as_bytes().starts_with(b"text/plain"));
    match response.status() {
        status if status.is_success() => Ok(text),
        _ if is_plain => bail!("{}", text.chars().filter(|c| !c.is_control()).take(300).collect::<String>()),
        status => bail!("this is no supervisor: it answers {status}"),
    }
}

impl Remote {
    /// Makes sure that it is who it should be.
    ///
    /// # Errors
    /// With what to do.
    pub async fn connect(url: &str, trusting: Trusting) -> Result<Self> {
        let parsed = Url::parse(url).ok().filter(|url| url.scheme() == "https");
        let url = parsed.context("name the supervisor as https://HOST:PORT")?.origin().ascii_serialization();
        let builder =
            || Client::builder().timeout(Duration::from_secs(60)).redirect(reqwest::redirect::Policy::none());
        let only =
            |pem: &str| ServerTrust::from_pem(pem.as_bytes()).context("cannot use the supervisor's CA");
        let trust = match trusting {
            Trusting::System => ServerTrust::system(),
            Trusting::Authorities(pem) => only(&pem)?,
            Trusting::Hash(hash) => {
                let anybody = builder().tls_danger_accept_invalid_certs(true).build()?;
                let said = text(anybody.get(format!("{url}/ca.crt"))).await?;
                only(&orlop_pki::pinned(&said, &hash).context(
                    "the supervisor has no CA of this hash: it is of another cluster, or the CA was retired",
                )?)?
            }
        };
        let client = builder().tls_backend_preconfigured(trust.config()?).build()?;
        text(client.get(format!("{url}/healthz"))).await?;
        Ok(Self { url, client })
    }

    async fn kubeconfig(&self, fields: &[(&str, &str)]) -> Result<String> {
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let request = self.client.post(format!("{}{LOGIN_PATH}", self.url));
        text(request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(form)).await
    }

    /// A kubeconfig.
    ///
    /// # Errors
    /// What the supervisor said.
    pub async fn by_password(&self, user: &str, password: &str, code: &str) -> Result<String> {
        self.kubeconfig(&[("user", user), ("password", password), ("code", code)]).await
    }

    /// The same for whoever opens the link that `show` gets, in a browser of this machine.
    ///
    /// # Errors
    /// Where nobody does in time.
    pub async fn by_browser(&self, show: impl FnOnce(&str)) -> Result<String> {
        let (listener, verifier) = (TcpListener::bind("127.0.0.1:0").await?, random::word());
        let (port, challenge) = (listener.local_addr()?.port(), random::challenge(&verifier));
        show(&format!("{}{OIDC_PATH}?port={port}&challenge={challenge}", self.url));
        let wait = async {
            loop {
                let (mut stream, _) = listener.accept().await?;
                let mut head = Vec::new();
                let read = async {
                    let mut lines = BufReader::new((&mut stream).take(64 << 10)).lines();
                    while let Some(line) =
                        lines.next_line().await.ok().flatten().filter(|line| !line.is_empty())
                    {
                        head.push(line);
                    }
                };
                // Browsers open connections that they do not use.
                let _ = tokio::time::timeout(Duration::from_secs(2), read).await;
                let Some(ticket) =
                    head.first().and_then(|line| line.strip_prefix("GET /?ticket=")?.split(' ').next())
                else {
                    continue;
                };
                let kubeconfig = self.kubeconfig(&[("ticket", ticket), ("verifier", &verifier)]).await;
                let said = if kubeconfig.is_ok() {
                    "You are logged in, and can close this page."
                } else {
                    "The login has failed; see the terminal."
                };
                let answer = format!(
                    "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{said}",
                    said.len()
                );
                let _ = stream.write_all(answer.as_bytes()).await;
                return kubeconfig;
            }
        };
        tokio::time::timeout(BROWSER, wait).await.ok().context("nobody has logged in within ten minutes")?
    }
}
