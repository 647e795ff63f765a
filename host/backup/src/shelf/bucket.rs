//! A bucket of S3, or of what speaks its API.

use crate::archive::MOST_BYTES;
use anyhow::{Context, Result, anyhow, bail, ensure};
use reqwest::{Client, RequestBuilder, Response, Url, header};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Credentials, S3Action, UrlStyle};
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
const LONGEST_ANSWER: usize = 8 << 20;
const MOST_PAGES: usize = 100;

pub(super) struct Bucket {
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    /// Empty, or with a slash at its end.
    prefix: String,
    client: Client,
}

/// Without its URL, which is a signed one.
fn failed(error: reqwest::Error) -> anyhow::Error {
    error.without_url().into()
}

async fn text(mut response: Response) -> Result<String> {
    let mut bytes = Vec::new();
    while let Some(chunk) = tokio::time::timeout(SILENCE, response.chunk()).await?.map_err(failed)? {
        bytes.extend_from_slice(&chunk);
        ensure!(bytes.len() <= LONGEST_ANSWER, "the answer is longer than one of S3");
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

async fn send(request: RequestBuilder, patience: Duration) -> Result<Response> {
    let answer = tokio::time::timeout(patience, request.send()).await;
    let response = answer.map_err(|_| anyhow!("the server gives no answer"))?.map_err(failed)?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    // The rest of the answer may quote the request.
    let body = text(response).await.unwrap_or_default();
    let code = body.split_once("<Code>").map_or("", |(_, rest)| rest);
    let code: String = code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect();
    let hint = match (status.as_u16(), code.as_str()) {
        (_, "NoSuchBucket") => "; make the bucket first",
        (_, "RequestTimeTooSkewed") => "; set this machine's clock",
        (301 | 307, _) | (_, "AuthorizationQueryParametersError") => "; see AWS_REGION",
        (400 | 401 | 403, _) => "; see AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and their rights",
        _ => "",
    };
    bail!("{}{hint}", format!("{status} {code}").trim_end())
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
        let mut client =
            Client::builder().connect_timeout(CONNECT).redirect(reqwest::redirect::Policy::none());
        if let Some(file) = variable("AWS_CA_BUNDLE") {
            let pem = std::fs::read(&file).with_context(|| format!("cannot read AWS_CA_BUNDLE, {file}"))?;
            let all = reqwest::Certificate::from_pem_bundle(&pem).ok().filter(|all| !all.is_empty());
            client = client
                .tls_certs_only(all.with_context(|| format!("AWS_CA_BUNDLE, {file}, has no certificate"))?);
        } else if endpoint.scheme() == "http" {
            client = client.tls_certs_only([]);
        }
        Ok(Self {
            bucket: rusty_s3::Bucket::new(endpoint, style, name.to_owned(), region).map_err(|_| no_url())?,
            credentials,
            prefix: prefix.split('/').filter(|part| !part.is_empty()).flat_map(|part| [part, "/"]).collect(),
            client: client
                .build()
                .context("no CA is known; install ca-certificates, or set AWS_CA_BUNDLE")?,
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Names and sizes.
    pub(super) async fn list(&self) -> Result<Vec<(String, u64)>> {
        let (mut all, mut after) = (Vec::new(), None::<String>);
        for _ in 0..MOST_PAGES {
            let mut list = self.bucket.list_objects_v2(Some(&self.credentials));
            list.with_prefix(self.key("orlop-"));
            list.with_delimiter("/");
            after.take().into_iter().for_each(|token| list.with_continuation_token(token));
            let answer = text(send(self.client.get(list.sign(SIGNED)), SILENCE).await?).await?;
            let page = ListObjectsV2::parse_response(&answer).ok().context("the answer is not one of S3")?;
            let name = |key: &str| key.rsplit('/').next().unwrap_or_default().to_owned();
            all.extend(page.contents.iter().map(|object| (name(&object.key), object.size.unwrap_or(0))));
            after = page.next_continuation_token.filter(|token| !token.is_empty());
            if after.is_none() {
                return Ok(all);
            }
        }
        bail!("its listing has more than {MOST_PAGES} pages")
    }

    pub(super) async fn put(&self, name: &str, file: &Path) -> Result<()> {
        let (file, key) = (tokio::fs::File::open(file).await?, self.key(name));
        let bytes = file.metadata().await?.len();
        ensure!(
            bytes <= LARGEST,
            "a backup of more than 5 GiB is not supported in a bucket; choose a folder"
        );
        let url = self.bucket.put_object(Some(&self.credentials), &key).sign(SIGNED);
        let request = self.client.put(url).header(header::CONTENT_LENGTH, bytes).body(file);
        send(request, SILENCE + Duration::from_secs(bytes / SLOWEST)).await.map(drop)
    }

    pub(super) async fn get(&self, name: &str, to: &Path) -> Result<()> {
        let url = self.bucket.get_object(Some(&self.credentials), &self.key(name)).sign(SIGNED);
        let mut response = send(self.client.get(url), SILENCE).await?;
        let (mut out, mut bytes) = (tokio::fs::File::create(to).await?, 0);
        while let Some(chunk) = tokio::time::timeout(SILENCE, response.chunk()).await?.map_err(failed)? {
            bytes += chunk.len() as u64;
            ensure!(bytes <= MOST_BYTES, "it is larger than a backup");
            out.write_all(&chunk).await?;
        }
        Ok(out.flush().await?)
    }

    pub(super) async fn remove(&self, name: &str) -> Result<()> {
        let url = self.bucket.delete_object(Some(&self.credentials), &self.key(name)).sign(SIGNED);
        send(self.client.delete(url), SILENCE).await.map(drop)
    }
}
