//! A bucket of S3, or of what speaks its API.

mod listing;

use crate::archive::MAX_BYTES;
use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use orlop_pki::ServerTrust;
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url, header};
use rusty_s3::{Credentials, S3Action, UrlStyle};
use std::io::Read;
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a signature is good.
const SIGNED: Duration = Duration::from_secs(900);
const CONNECT: Duration = Duration::from_secs(10);
/// How long a server may say nothing.
const SILENCE: Duration = Duration::from_secs(60);
/// Bytes a second below which an upload is given up.
const SLOWEST: u64 = 32 << 10;
/// Of one upload, as S3 has it.
const LARGEST: u64 = 5 << 30;
/// Of an answer that is no backup.
const MAX_ANSWER: usize = 8 << 20;
const MAX_PAGES: usize = 100;
/// S3 expects clients to repeat a request after a server error.
const MAX_ATTEMPTS: u32 = 5;

pub(super) struct Bucket {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    /// Empty, or with a slash at its end.
    prefix: String,
    client: Client,
}

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Network(reqwest::Error),
    #[error("the server did not respond in time")]
    Timeout,
    #[error("{}{}", format!("{status} {code}").trim_end(), hint(*status, code))]
    Status { status: StatusCode, code: String },
}

impl RequestError {
    /// Drops the URL, which holds a signature.
    fn network(error: reqwest::Error) -> Self {
        Self::Network(error.without_url())
    }

    fn is_transient(&self) -> bool {
        let Self::Status { status, code } = self else { return true };
        matches!(status.as_u16(), 408 | 429 | 500 | 502..)
            || matches!(code.as_str(), "RequestTimeout" | "BadDigest" | "OperationAborted")
    }
}

fn hint(status: StatusCode, code: &str) -> &'static str {
    match (status.as_u16(), code) {
        (_, "NoSuchBucket") => "; make the bucket first",
        (_, "RequestTimeTooSkewed") => "; set this machine's clock",
        (301 | 307, _) | (_, "AuthorizationQueryParametersError") => "; see AWS_REGION",
        (400 | 401 | 403, _) => "; see AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and their permissions",
        _ => "",
    }
}

/// Repeats an operation after transient errors, with exponential back-off.
async fn retry<T, F: Future<Output = Result<T>>>(operation: impl Fn() -> F) -> Result<T> {
    for attempt in 1..MAX_ATTEMPTS {
        match operation().await {
            Err(error) if error.downcast_ref().is_some_and(RequestError::is_transient) => {
                tracing::debug!(attempt, %error, "an S3 request failed and will be retried");
            }
            result => return result,
        }
        tokio::time::sleep(Duration::from_millis(rand::random_range(100..200u64) << attempt)).await;
    }
    operation().await
}

async fn next_chunk(response: &mut Response) -> Result<Option<impl AsRef<[u8]> + use<>>, RequestError> {
    let chunk = tokio::time::timeout(SILENCE, response.chunk()).await;
    chunk.map_err(|_| RequestError::Timeout)?.map_err(RequestError::network)
}

/// The value of `Content-MD5`, which buckets with Object Lock require. Blocks.
fn content_md5(path: &Path) -> std::io::Result<String> {
    let (mut file, mut hash, mut buffer) = (std::fs::File::open(path)?, Md5::new(), vec![0; 1 << 16]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(STANDARD.encode(hash.finalize())),
            count => hash.update(&buffer[..count]),
        }
    }
}

async fn text(mut response: Response) -> Result<String> {
    let mut bytes = Vec::new();
    while let Some(chunk) = next_chunk(&mut response).await? {
        bytes.extend_from_slice(chunk.as_ref());
        ensure!(bytes.len() <= MAX_ANSWER, "the answer is longer than one of S3");
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

async fn send(request: RequestBuilder, timeout: Duration) -> Result<Response> {
    let answer = tokio::time::timeout(timeout, request.send()).await;
    let response = answer.map_err(|_| RequestError::Timeout)?.map_err(RequestError::network)?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    // The rest of the answer may quote the request.
    let body = text(response).await.unwrap_or_default();
    let code = body.split_once("<Code>").map_or("", |(_, rest)| rest);
    let code: String = code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect();
    Err(RequestError::Status { status, code }.into())
}

impl Bucket {
    /// `said` is `BUCKET/PREFIX`.
    pub(super) fn open(said: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let (name, prefix) = said.split_once('/').unwrap_or((said, ""));
        let is_name =
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
        ensure!(
            is_name,
            "say s3://BUCKET/PREFIX; the server goes into AWS_ENDPOINT_URL, the keys into AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        );
        let (Some(id), Some(secret)) = (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"))
        else {
            bail!("a bucket needs the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
        };
        let credentials = match variable("AWS_SESSION_TOKEN") {
            Some(token) => Credentials::new_with_token(id, secret, token),
            None => Credentials::new(id, secret),
        };
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
        let style =
            if endpoint.is_some() || name.contains('.') { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let no_url = || anyhow!("AWS_ENDPOINT_URL must be such as https://HOST:PORT");
        let endpoint = Url::parse(&endpoint).map_err(|_| no_url())?;
        let trust = match variable("AWS_CA_BUNDLE") {
            Some(file) => {
                let pem =
                    std::fs::read(&file).with_context(|| format!("cannot read AWS_CA_BUNDLE, {file}"))?;
                ServerTrust::from_pem(&pem)
                    .map_err(|_| anyhow!("AWS_CA_BUNDLE, {file}, has no certificate"))?
            }
            None => ServerTrust::system(),
        };
        let client = Client::builder()
            .tls_backend_preconfigured(trust.config()?)
            .connect_timeout(CONNECT)
            .redirect(reqwest::redirect::Policy::none());
        Ok(Self {
            bucket: rusty_s3::Bucket::new(endpoint, style, name.to_owned(), region).map_err(|_| no_url())?,
            credentials,
            prefix: prefix.split('/').filter(|part| !part.is_empty()).flat_map(|part| [part, "/"]).collect(),
            client: client.build()?,
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Names and sizes.
    pub(super) async fn list(&self) -> Result<Vec<(String, u64)>> {
        let (mut all, mut position) = (Vec::new(), Vec::<(&str, String)>::new());
        for _ in 0..MAX_PAGES {
            let mut list = self.bucket.list_objects_v2(Some(&self.credentials));
            list.with_prefix(self.key("orlop-"));
            list.with_delimiter("/");
            position.into_iter().for_each(|(name, value)| list.query_mut().insert(name, value));
            let xml =
                retry(|| async { text(send(self.client.get(list.sign(SIGNED)), SILENCE).await?).await });
            let page = listing::parse(&xml.await?).context("the response is not an S3 listing")?;
            let name = |key: &str| key.rsplit('/').next().unwrap_or_default().to_owned();
            all.extend(page.objects.iter().map(|(key, size)| (name(key), *size)));
            position = match (page.continuation_token, page.objects.last()) {
                _ if !page.is_truncated => return Ok(all),
                (token, _) if !token.is_empty() => vec![("continuation-token", token)],
                (_, Some((key, _))) => vec![("marker", key.clone()), ("start-after", key.clone())],
                (_, None) => bail!("the listing is truncated and does not say where it continues"),
            };
        }
        bail!("its listing has more than {MAX_PAGES} pages")
    }

    pub(super) async fn put(&self, name: &str, file: &Path) -> Result<()> {
        let (bytes, key) = (tokio::fs::metadata(file).await?.len(), self.key(name));
        ensure!(
            bytes <= LARGEST,
            "a backup of more than 5 GiB is not supported in a bucket; choose a directory"
        );
        let path = file.to_owned();
        let checksum = tokio::task::spawn_blocking(move || content_md5(&path)).await??;
        let mut put = self.bucket.put_object(Some(&self.credentials), &key);
        put.headers_mut().insert("content-md5", checksum.clone());
        retry(|| async {
            let request = self.client.put(put.sign(SIGNED)).header("content-md5", &checksum);
            let request =
                request.header(header::CONTENT_LENGTH, bytes).body(tokio::fs::File::open(file).await?);
            send(request, SILENCE + Duration::from_secs(bytes / SLOWEST)).await.map(drop)
        })
        .await
    }

    pub(super) async fn get(&self, name: &str, to: &Path) -> Result<()> {
        retry(|| async {
            let url = self.bucket.get_object(Some(&self.credentials), &self.key(name)).sign(SIGNED);
            let mut response = send(self.client.get(url), SILENCE).await?;
            let (mut out, mut bytes) = (tokio::fs::File::create(to).await?, 0);
            while let Some(chunk) = next_chunk(&mut response).await? {
                bytes += chunk.as_ref().len() as u64;
                ensure!(bytes <= MAX_BYTES, "it is larger than a backup");
                out.write_all(chunk.as_ref()).await?;
                // A write that is still pending after a failure would land in the next attempt's file.
                out.flush().await?;
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn remove(&self, name: &str) -> Result<()> {
        let key = self.key(name);
        let delete = self.bucket.delete_object(Some(&self.credentials), &key);
        match retry(|| send(self.client.delete(delete.sign(SIGNED)), SILENCE)).await {
            // Unlike Amazon, Google reports an object that an earlier attempt has deleted.
            Err(error)
                if matches!(
                    error.downcast_ref(),
                    Some(RequestError::Status { status: StatusCode::NOT_FOUND, .. })
                ) =>
            {
                Ok(())
            }
            result => result.map(drop),
        }
    }
}

#[cfg(test)]
mod tests;
