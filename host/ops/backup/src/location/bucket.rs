//! A bucket on Amazon S3 or a compatible server.

mod listing;

use crate::archive::MAX_BYTES;
use backon::{ExponentialBuilder, Retryable};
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

/// How long a signed URL is valid.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(900);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server may be silent.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// An upload is abandoned if it averages fewer bytes per second than this.
const MIN_UPLOAD_RATE: u64 = 32 << 10;
/// S3's limit for a single upload.
const MAX_UPLOAD_BYTES: u64 = 5 << 30;
/// Maximum size of a response other than a backup.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
const MAX_PAGES: usize = 1000;
/// S3 expects clients to repeat a request after a server error.
const MAX_RETRIES: usize = 4;

pub(super) struct Bucket {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    /// Empty, or with a slash at its end.
    prefix: String,
    client: Client,
}

type Result<T, E = S3Error> = std::result::Result<T, E>;

/// A bucket is misconfigured, or a request to it failed.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    /// The connection failed. Retried.
    #[error(transparent)]
    Network(reqwest::Error),
    /// The server did not respond. Retried.
    #[error("the server did not respond in time")]
    Timeout,
    /// The server returned an error. Retried if it is transient.
    #[error("{}{}", format!("{status} {code}").trim_end(), hint(*status, code))]
    Status {
        /// The HTTP status.
        status: StatusCode,
        /// The S3 error code.
        code: String,
    },
    /// The response is not one that S3 would send, for this reason.
    #[error("{0}")]
    InvalidResponse(&'static str),
    /// The listing is too long.
    #[error("the listing has more than {MAX_PAGES} pages")]
    TooManyPages,
    /// The backup exceeds the limit of a single upload.
    #[error("a backup of more than 5 GiB is not supported in a bucket; choose a directory")]
    TooLarge,
    /// The bucket name is invalid.
    #[error(
        "use s3://BUCKET/PREFIX; set the server in AWS_ENDPOINT_URL, and the credentials in AWS_ACCESS_KEY_ID \
         and AWS_SECRET_ACCESS_KEY"
    )]
    BucketName,
    /// The credentials are missing.
    #[error("a bucket needs the variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")]
    NoCredentials,
    /// The endpoint is not a URL.
    #[error("AWS_ENDPOINT_URL must have the form https://HOST:PORT")]
    Endpoint,
    /// The CA bundle cannot be read.
    #[error("cannot read AWS_CA_BUNDLE, {file}")]
    ReadCaBundle {
        /// The bundle's path.
        file: String,
        /// The cause.
        source: std::io::Error,
    },
    /// The CA bundle at this path has no certificate.
    #[error("AWS_CA_BUNDLE, {0}, has no certificate")]
    EmptyCaBundle(String),
    /// The HTTPS client cannot be created.
    #[error("cannot create the HTTPS client")]
    Client(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The local copy cannot be read or written.
    #[error("cannot use the local copy of the backup")]
    Io(#[from] std::io::Error),
}

impl S3Error {
    /// Drops the URL, which holds a signature.
    fn network(error: reqwest::Error) -> Self {
        Self::Network(error.without_url())
    }

    fn is_transient(&self) -> bool {
        let Self::Status { status, code } = self else {
            return matches!(self, Self::Network(_) | Self::Timeout);
        };
        matches!(status.as_u16(), 408 | 429 | 500 | 502..)
            || matches!(code.as_str(), "RequestTimeout" | "BadDigest" | "OperationAborted")
    }
}

fn hint(status: StatusCode, code: &str) -> &'static str {
    match (status.as_u16(), code) {
        (_, "NoSuchBucket") => "; create the bucket first",
        (_, "RequestTimeTooSkewed") => "; correct this host's clock",
        (301 | 307, _) | (_, "AuthorizationQueryParametersError") => "; see AWS_REGION",
        (400 | 401 | 403, _) => "; see AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and their permissions",
        _ => "",
    }
}

/// Repeats an operation after transient errors, with exponential back-off.
async fn retry<T, F: Future<Output = Result<T>>>(operation: impl Fn() -> F) -> Result<T> {
    let pauses = ExponentialBuilder::new().with_min_delay(Duration::from_millis(200)).with_jitter();
    operation
        .retry(pauses.with_max_times(MAX_RETRIES))
        .when(S3Error::is_transient)
        .notify(|error, _| tracing::debug!(%error, "an S3 request failed and will be retried"))
        .await
}

async fn next_chunk(response: &mut Response) -> Result<Option<impl AsRef<[u8]> + use<>>, S3Error> {
    let chunk = tokio::time::timeout(READ_TIMEOUT, response.chunk()).await;
    chunk.map_err(|_| S3Error::Timeout)?.map_err(S3Error::network)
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
        if bytes.len() > MAX_RESPONSE_BYTES {
            return Err(S3Error::InvalidResponse("the response is too large for S3"));
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

async fn send(request: RequestBuilder, timeout: Duration) -> Result<Response> {
    let sent = tokio::time::timeout(timeout, request.send()).await;
    let response = sent.map_err(|_| S3Error::Timeout)?.map_err(S3Error::network)?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    // Keep only the error code. The rest of the response may quote the signed request.
    let body = text(response).await.unwrap_or_default();
    let code = body.split_once("<Code>").map_or("", |(_, rest)| rest);
    let code: String = code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect();
    Err(S3Error::Status { status, code })
}

impl Bucket {
    /// `path` is `BUCKET/PREFIX`.
    pub(super) fn open(path: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let is_name =
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
        if !is_name {
            return Err(S3Error::BucketName);
        }
        let (Some(id), Some(secret)) = (variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"))
        else {
            return Err(S3Error::NoCredentials);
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
        let endpoint = Url::parse(&endpoint).map_err(|_| S3Error::Endpoint)?;
        let trust = match variable("AWS_CA_BUNDLE") {
            Some(file) => {
                let pem = std::fs::read(&file)
                    .map_err(|source| S3Error::ReadCaBundle { file: file.clone(), source })?;
                ServerTrust::from_pem(&pem).map_err(|_| S3Error::EmptyCaBundle(file))?
            }
            None => ServerTrust::system(),
        };
        let client = Client::builder()
            .tls_backend_preconfigured(trust.config().map_err(|error| S3Error::Client(error.into()))?)
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none());
        Ok(Self {
            bucket: rusty_s3::Bucket::new(endpoint, style, name.to_owned(), region)
                .map_err(|_| S3Error::Endpoint)?,
            credentials,
            prefix: prefix.split('/').filter(|part| !part.is_empty()).flat_map(|part| [part, "/"]).collect(),
            client: client.build().map_err(|error| S3Error::Client(error.into()))?,
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Lists the names and sizes of the objects.
    pub(super) async fn list(&self) -> Result<Vec<(String, u64)>> {
        let (mut all, mut position) = (Vec::new(), Vec::<(&str, String)>::new());
        for _ in 0..MAX_PAGES {
            let mut list = self.bucket.list_objects_v2(Some(&self.credentials));
            list.with_prefix(self.key("orlop-"));
            list.with_delimiter("/");
            position.into_iter().for_each(|(name, value)| list.query_mut().insert(name, value));
            let xml = retry(|| async {
                text(send(self.client.get(list.sign(SIGNATURE_LIFETIME)), READ_TIMEOUT).await?).await
            });
            let page = listing::parse(&xml.await?)
                .ok_or(S3Error::InvalidResponse("the response is not an S3 listing"))?;
            let name = |key: &str| key.rsplit('/').next().unwrap_or_default().to_owned();
            all.extend(page.objects.iter().map(|(key, size)| (name(key), *size)));
            position = match (page.continuation_token, page.objects.last()) {
                _ if !page.is_truncated => return Ok(all),
                (token, _) if !token.is_empty() => vec![("continuation-token", token)],
                (_, Some((key, _))) => vec![("marker", key.clone()), ("start-after", key.clone())],
                (_, None) => {
                    return Err(S3Error::InvalidResponse(
                        "the listing is truncated and does not say where it continues",
                    ));
                }
            };
        }
        Err(S3Error::TooManyPages)
    }

    pub(super) async fn put(&self, name: &str, file: &Path) -> Result<()> {
        let (bytes, key) = (tokio::fs::metadata(file).await?.len(), self.key(name));
        if bytes > MAX_UPLOAD_BYTES {
            return Err(S3Error::TooLarge);
        }
        let path = file.to_owned();
        let checksum =
            tokio::task::spawn_blocking(move || content_md5(&path)).await.map_err(std::io::Error::from)??;
        let mut put = self.bucket.put_object(Some(&self.credentials), &key);
        put.headers_mut().insert("content-md5", checksum.clone());
        retry(|| async {
            let request = self.client.put(put.sign(SIGNATURE_LIFETIME)).header("content-md5", &checksum);
            let request =
                request.header(header::CONTENT_LENGTH, bytes).body(tokio::fs::File::open(file).await?);
            send(request, READ_TIMEOUT + Duration::from_secs(bytes / MIN_UPLOAD_RATE)).await.map(drop)
        })
        .await
    }

    pub(super) async fn get(&self, name: &str, to: &Path) -> Result<()> {
        retry(|| async {
            let url =
                self.bucket.get_object(Some(&self.credentials), &self.key(name)).sign(SIGNATURE_LIFETIME);
            let mut response = send(self.client.get(url), READ_TIMEOUT).await?;
            let (mut out, mut bytes) = (tokio::fs::File::create(to).await?, 0);
            while let Some(chunk) = next_chunk(&mut response).await? {
                bytes += chunk.as_ref().len() as u64;
                if bytes > MAX_BYTES {
                    return Err(S3Error::InvalidResponse("the object exceeds the size limit of a backup"));
                }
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
        match retry(|| send(self.client.delete(delete.sign(SIGNATURE_LIFETIME)), READ_TIMEOUT)).await {
            // Unlike Amazon, Google reports an object that an earlier attempt has deleted.
            Err(S3Error::Status { status: StatusCode::NOT_FOUND, .. }) => Ok(()),
            result => result.map(drop),
        }
    }
}

#[cfg(test)]
mod tests;
