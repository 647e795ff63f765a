//! Fetches the documents of token issuers over HTTPS, through the proxy of `HTTPS_PROXY` unless `NO_PROXY` excludes them.

use crate::trust::{Trust, TrustError};
use reqwest::header::ACCEPT;
use reqwest::{Client, StatusCode, Url};
use serde::de::DeserializeOwned;
use std::net::IpAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_BYTES: usize = 1 << 20;

/// A document that could not be fetched.
#[derive(Debug, thiserror::Error)]
#[error("cannot fetch {url}")]
pub(super) struct FetchError {
    url: String,
    source: DownloadError,
}

#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error("the server responded with {0}")]
    Status(StatusCode),
    #[error("the response exceeds {} bytes", MAX_BYTES)]
    TooLarge,
    #[error("invalid response")]
    Json(#[from] serde_json::Error),
}

/// Fetches a JSON document.
///
/// # Errors
/// The request failed, or the response is too large or invalid.
pub(super) async fn get<T: DeserializeOwned>(url: &str, trust: &Trust) -> Result<T, FetchError> {
    let document = download(url, trust).await.and_then(|body| Ok(serde_json::from_slice(&body)?));
    document.map_err(|source| FetchError { url: url.to_owned(), source })
}

async fn download(url: &str, trust: &Trust) -> Result<Vec<u8>, DownloadError> {
    let client = Client::builder()
        .tls_backend_preconfigured(rustls::ClientConfig::clone(&*trust.config()?))
        .https_only(true)
        .timeout(TIMEOUT)
        .user_agent(concat!("orlop/", env!("CARGO_PKG_VERSION")));
    let client = if Url::parse(url).is_ok_and(|url| is_loopback(&url)) { client.no_proxy() } else { client }
        .build()?;
    let request = client.get(url).header(ACCEPT, "application/json");
    let mut response = request.send().await.map_err(reqwest::Error::without_url)?;
    if response.status() != StatusCode::OK {
        return Err(DownloadError::Status(response.status()));
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_BYTES {
            return Err(DownloadError::TooLarge);
        }
    }
    Ok(body)
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncBufReadExt, BufReader};

    /// Runs itself again in a child process, to give it an environment.
    #[tokio::test]
    async fn the_proxy_is_used_except_for_loopback() {
        const DIRECT: &str = "ORLOP_TEST_ISSUER";
        if let Ok(direct) = std::env::var(DIRECT) {
            for url in [direct.as_str(), "https://issuer.invalid/keys"] {
                get::<()>(url, &Trust::read(b"").unwrap()).await.unwrap_err();
            }
            return;
        }
        let listen = || tokio::net::TcpListener::bind("127.0.0.1:0");
        let (issuer, proxy) = (listen().await.unwrap(), listen().await.unwrap());
        let url = format!("https://{}", issuer.local_addr().unwrap());
        tokio::spawn(async move { issuer.accept().await.map(drop) });
        let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
        child.arg("the_proxy_is_used_except_for_loopback").env_clear().env(DIRECT, url).kill_on_drop(true);
        child.env("HTTPS_PROXY", format!("http://{}", proxy.local_addr().unwrap()));
        let first_line = async { BufReader::new(proxy.accept().await?.0).lines().next_line().await };
        let request = tokio::select! {
            line = first_line => line.unwrap(),
            output = child.output() => panic!("the proxy was not used: {output:?}"),
        };
        assert_eq!(request.as_deref(), Some("CONNECT issuer.invalid:443 HTTP/1.1"));
    }
}
