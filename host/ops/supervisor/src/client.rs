//! The client used by `orlop login`.

use crate::random;
use orlop_pki::ServerTrust;
use reqwest::{Client, RequestBuilder, Url, header};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

/// Returns a kubeconfig for a form with `user`, `password` and `code`, or with `ticket` and `verifier`.
pub(crate) const LOGIN_PATH: &str = "/api/login";
/// The path at which a browser starts an OIDC login.
pub(crate) const OIDC_PATH: &str = "/login/oidc";
const MAX_RESPONSE_BYTES: usize = 256 << 10;
/// How long the user may take to log in with the browser.
const BROWSER_TIMEOUT: Duration = Duration::from_secs(600);

type Result<T, E = LoginError> = std::result::Result<T, E>;

/// `orlop login` failed. The user must act.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// The URL is not an HTTPS URL.
    #[error("specify the supervisor as https://HOST:PORT")]
    Url,
    /// The connection or the TLS handshake failed.
    #[error(
        "cannot connect to the supervisor; if its certificate is from the cluster's CA, pass --ca-hash as shown \
         in its log"
    )]
    Unreachable(#[source] reqwest::Error),
    /// The CA is unusable.
    #[error("cannot use the supervisor's CA")]
    Tls(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// No CA of the supervisor matches `--ca-hash`.
    #[error("the supervisor has no CA of this hash: it belongs to another cluster, or the CA was retired")]
    WrongCa,
    /// The supervisor refused the login, with this message.
    #[error("{0}")]
    Refused(String),
    /// The response is too large to come from a supervisor.
    #[error("the server is not a supervisor: its response is too large")]
    TooLarge,
    /// The response has this status and is not a supervisor's.
    #[error("the server is not a supervisor: it responded with {0}")]
    Status(reqwest::StatusCode),
    /// The browser login was not completed.
    #[error("the login was not completed within ten minutes")]
    Timeout,
    /// The HTTPS client failed.
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    /// The local listener for the browser's redirect failed.
    #[error("cannot listen for the browser")]
    Listen(#[from] std::io::Error),
}

/// How to verify the supervisor's certificate.
pub enum Trusting {
    /// With the system's CAs.
    System,
    /// With these CAs, as PEM.
    Authorities(String),
    /// With the cluster's CA, identified by this hash.
    Hash(String),
}

/// A client of a supervisor.
pub struct Remote {
    url: String,
    client: Client,
}

async fn text(request: RequestBuilder) -> Result<String> {
    let mut response = request.send().await.map_err(LoginError::Unreachable)?;
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_RESPONSE_BYTES {
            return Err(LoginError::TooLarge);
        }
    }
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let is_plain = response
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|it| it.as_bytes().starts_with(b"text/plain"));
    match response.status() {
        status if status.is_success() => Ok(text),
        _ if is_plain => {
            Err(LoginError::Refused(text.chars().filter(|c| !c.is_control()).take(300).collect()))
        }
        status => Err(LoginError::Status(status)),
    }
}

impl Remote {
    /// Connects to the supervisor and verifies its certificate.
    ///
    /// # Errors
    /// [`LoginError`]
    pub async fn connect(url: &str, trusting: Trusting) -> Result<Self> {
        let parsed = Url::parse(url).ok().filter(|url| url.scheme() == "https");
        let url = parsed.ok_or(LoginError::Url)?.origin().ascii_serialization();
        let builder =
            || Client::builder().timeout(Duration::from_secs(60)).redirect(reqwest::redirect::Policy::none());
        let only =
            |pem: &str| ServerTrust::from_pem(pem.as_bytes()).map_err(|error| LoginError::Tls(error.into()));
        let trust = match trusting {
            Trusting::System => ServerTrust::system(),
            Trusting::Authorities(pem) => only(&pem)?,
            Trusting::Hash(hash) => {
                let anybody = builder().tls_danger_accept_invalid_certs(true).build()?;
                let body = text(anybody.get(format!("{url}/ca.crt"))).await?;
                only(&orlop_pki::pinned(&body, &hash).ok_or(LoginError::WrongCa)?)?
            }
        };
        let client = builder()
            .tls_backend_preconfigured(trust.config().map_err(|error| LoginError::Tls(error.into()))?)
            .build()?;
        text(client.get(format!("{url}/healthz"))).await?;
        Ok(Self { url, client })
    }

    async fn kubeconfig(&self, fields: &[(&str, &str)]) -> Result<String> {
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let request = self.client.post(format!("{}{LOGIN_PATH}", self.url));
        text(request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(form)).await
    }

    /// Logs in with a password and a one-time code. Returns a kubeconfig.
    ///
    /// # Errors
    /// [`LoginError::Refused`] with the supervisor's message, or a connection error.
    pub async fn by_password(&self, user: &str, password: &str, code: &str) -> Result<String> {
        self.kubeconfig(&[("user", user), ("password", password), ("code", code)]).await
    }

    /// Logs in through OIDC. `show` receives a link that must be opened in a browser on this host. Returns a
    /// kubeconfig.
    ///
    /// # Errors
    /// As [`Self::by_password`], and [`LoginError::Timeout`].
    pub async fn by_browser(&self, show: impl FnOnce(&str)) -> Result<String> {
        let (listener, verifier) = (TcpListener::bind("127.0.0.1:0").await?, random::secret());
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
                let body = if kubeconfig.is_ok() {
                    "You are logged in, and can close this page."
                } else {
                    "The login has failed; see the terminal."
                };
                let answer = format!(
                    "HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
                    body.len()
                );
                let _ = stream.write_all(answer.as_bytes()).await;
                return kubeconfig;
            }
        };
        tokio::time::timeout(BROWSER_TIMEOUT, wait).await.ok().ok_or(LoginError::Timeout)?
    }
}
