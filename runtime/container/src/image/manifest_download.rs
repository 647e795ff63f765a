//! Manifests as a registry serves them, but none that is too large: the client library reads all that comes.

use oci_client::errors::{OciDistributionError, OciEnvelope};
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, Reference, RegistryOperation};
use reqwest::StatusCode;
use reqwest::header::ACCEPT;

/// Largest manifest, in bytes. Registries take no larger ones: it is what the distribution specification asks of them.
pub(super) const MOST: usize = 4 << 20;
/// How much of an error is read.
const MOST_OF_ERROR: usize = 64 << 10;

/// Manifests of registries that are spoken to in one way.
#[derive(Clone)]
pub(super) struct Manifests {
    http: reqwest::Client,
    scheme: &'static str,
}

impl Manifests {
    pub(super) const fn new(http: reqwest::Client, plain: bool) -> Self {
        Self { http, scheme: if plain { "http" } else { "https" } }
    }

    /// Asks for one manifest. `client` knows how to log in, and remembers it.
    pub(super) async fn get(
        &self,
        client: &Client,
        at: &Reference,
        auth: &RegistryAuth,
        accepted: &[&str],
    ) -> Result<Vec<u8>, OciDistributionError> {
        let wanted = at.digest().or_else(|| at.tag()).unwrap_or("latest");
        self.document(client, at, auth, accepted, &format!("{}/manifests/{wanted}", at.repository())).await
    }

    /// Asks for any `path` below `/v2/`, within the same bounds.
    pub(super) async fn document(
        &self,
        client: &Client,
        at: &Reference,
        auth: &RegistryAuth,
        accepted: &[&str],
        path: &str,
    ) -> Result<Vec<u8>, OciDistributionError> {
        let token = client.auth(at, auth, RegistryOperation::Pull).await?;
        let registry = at.resolve_registry();
        let url = format!("{}://{registry}/v2/{path}", self.scheme);
        let request = self.http.get(&url).header(ACCEPT, accepted.join(", "));
        let request = match (token, auth) {
            (Some(token), _) => request.bearer_auth(token),
            (None, RegistryAuth::Basic(user, password)) => request.basic_auth(user, Some(password)),
            (None, _) => request,
        };
        let answer = request.send().await?;
        let status = answer.status();
        if status == StatusCode::OK {
            return read(answer, MOST).await?.ok_or_else(|| {
                OciDistributionError::SpecViolationError(format!(
                    "the manifest {url} has more than {MOST} bytes"
                ))
            });
        }
        if status == StatusCode::UNAUTHORIZED {
            return Err(OciDistributionError::UnauthorizedError { url });
        }
        let body = read(answer, MOST_OF_ERROR).await?.unwrap_or_default();
        Err(match serde_json::from_slice::<OciEnvelope>(&body) {
            Ok(envelope) if status.is_client_error() => OciDistributionError::RegistryError { envelope, url },
            _ => {
                let message = String::from_utf8_lossy(&body).into_owned();
                OciDistributionError::ServerError { code: status.as_u16(), url, message }
            }
        })
    }
}

/// A body; `None` where it has more than `most` bytes, of which no more are read.
async fn read(mut answer: reqwest::Response, most: usize) -> Result<Option<Vec<u8>>, OciDistributionError> {
    if answer.content_length().is_some_and(|length| length > most as u64) {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    while let Some(chunk) = answer.chunk().await? {
        if bytes.len() + chunk.len() > most {
            return Ok(None);
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::super::artifact::pull_module;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// A registry that answers every request for a manifest with `head`, then bytes for as long as somebody reads.
    async fn endless(head: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = vec![0; 4096];
                let read = stream.read(&mut request).await.unwrap_or(0);
                if !String::from_utf8_lossy(&request[..read]).contains("/manifests/") {
                    let _ = stream
                        .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                        .await;
                    continue;
                }
                let _ = stream.write_all(head.as_bytes()).await;
                while stream.write_all(&[b' '; 65_536]).await.is_ok() {}
            }
        });
        address
    }

    #[tokio::test]
    async fn a_manifest_that_does_not_end_is_given_up() {
        let sized = "HTTP/1.1 200 OK\r\ncontent-length: 9000000000\r\n\r\n";
        for head in ["HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n", sized] {
            let address = endless(head).await;
            let reference = format!("oci://{address}/p:1");
            let registries = crate::Registries::default();
            let pulled = pull_module(&reference, &registries, 1000);
            let error = tokio::time::timeout(Duration::from_secs(30), pulled).await.unwrap().unwrap_err();
            assert!(error.to_string().contains("has more than 4194304 bytes"), "{error}");
        }
    }
}
