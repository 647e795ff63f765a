//! Reads a blob over as many connections as it takes, with `Range` requests.

use backon::{BackoffBuilder, ExponentialBuilder};
use bytes::Bytes;
use reqwest::header::{CONTENT_RANGE, HeaderValue, RANGE};
use reqwest::{Response, StatusCode};

use super::{Client, RegistryError, Result, header, log_retry, without_query};
use crate::image::manifest::Descriptor;

/// The bytes of a blob. The caller verifies their digest.
pub(in crate::image) struct BlobStream<'a> {
    client: &'a Client,
    repository: &'a str,
    blob: &'a Descriptor,
    /// The position of the next byte to return.
    offset: u64,
    /// The open response, and the position of its next byte.
    response: Option<(Response, u64)>,
    /// The position at which the last connection failed.
    failed_at: u64,
    /// The pauses that are left, until there is progress again.
    pauses: <ExponentialBuilder as BackoffBuilder>::Backoff,
}

impl<'a> BlobStream<'a> {
    pub(in crate::image) fn new(
        client: &'a Client,
        repository: &'a str,
        blob: &'a Descriptor,
        offset: u64,
    ) -> Self {
        Self {
            client,
            repository,
            blob,
            offset,
            response: None,
            failed_at: offset,
            pauses: client.policy.retries.build(),
        }
    }

    /// The next bytes, or `None` at the end.
    pub(in crate::image) async fn next(&mut self) -> Result<Option<Bytes>> {
        loop {
            match self.read().await {
                Ok(chunk) => return Ok(chunk),
                // The offset is at or beyond the end.
                Err(error) if error.status() == Some(416) => return Ok(None),
                Err(error) if self.offset > self.failed_at && error.is_transient() => {
                    self.failed_at = self.offset;
                    self.pauses = self.client.policy.retries.build();
                }
                Err(error) => {
                    let Some(pause) = self.pauses.next().filter(|_| error.is_transient()) else {
                        return Err(error);
                    };
                    log_retry(&error, pause);
                    tokio::time::sleep(pause).await;
                }
            }
        }
    }

    async fn read(&mut self) -> Result<Option<Bytes>> {
        let (mut response, mut position) = match self.response.take() {
            Some(open) => open,
            None if self.offset > 0 && self.offset == self.blob.size => return Ok(None),
            None => self.open().await?,
        };
        while let Some(chunk) =
            response.chunk().await.map_err(|e| RegistryError::network(response.url(), e))?
        {
            // A server that ignores `Range` repeats what has already arrived.
            let known = usize::try_from(self.offset - position).unwrap_or(usize::MAX);
            position += chunk.len() as u64;
            if known < chunk.len() {
                self.offset = position;
                self.response = Some((response, position));
                return Ok(Some(chunk.slice(known..)));
            }
        }
        if self.offset < self.blob.size {
            let message = format!("the response ended after {position} of {} bytes", self.blob.size);
            return Err(RegistryError::Network { url: without_query(response.url()), message });
        }
        Ok(None)
    }

    async fn open(&self) -> Result<(Response, u64)> {
        let mut request = self.client.blob_request(self.repository, &self.blob.digest);
        if self.offset > 0
            && let Ok(range) = HeaderValue::try_from(format!("bytes={}-", self.offset))
        {
            request.headers.push((RANGE, range));
        }
        let response = self.client.send(&request).await?;
        let start = match header(&response, CONTENT_RANGE.as_str()) {
            Some(range) => range.strip_prefix("bytes ").and_then(|r| r.split('-').next()?.parse().ok()),
            None if response.status() == StatusCode::PARTIAL_CONTENT => Some(self.offset),
            None => Some(0),
        };
        match start {
            Some(start) if start <= self.offset => Ok((response, start)),
            _ => Err(RegistryError::ContentRange { url: without_query(response.url()) }),
        }
    }
}
