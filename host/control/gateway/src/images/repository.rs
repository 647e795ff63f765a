//! Reads from one repository with the OCI distribution protocol.
//!
//! Token services and redirects must be on the registry's own host or on one of the endpoint's `allowedHosts`.

use super::ImageError;
use super::challenge::Bearer;
use crate::client::{EndpointClient, Incoming, Outgoing};
use crate::{address, endpoint};
use http::header::{ACCEPT, AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderValue, Method, StatusCode};
use orlop_container::image::manifest::Manifest;
use orlop_container::image::reference::is_digest;
use reqwest::Url;
use serde::Deserialize;
use sha2::{Digest, Sha256};

const MAX_REDIRECTS: usize = 5;
const MEDIA_TYPES: &str = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.docker.distribution.manifest.v2+json, */*";

/// The requests of one look-up.
pub(super) struct Repository<'a> {
    client: &'a EndpointClient,
    path: &'a str,
    namespace: &'a str,
    authorization: Authorization,
}

enum Authorization {
    Anonymous,
    Secret,
    Token(HeaderValue),
}

/// A manifest or an index.
pub(super) struct Document {
    /// Computed from the content.
    pub(super) digest: String,
    pub(super) content: Manifest,
    /// Whether this is only the first page of a list.
    pub(super) is_partial: bool,
}

#[derive(Deserialize)]
struct TokenResponse {
    token: Option<String>,
    access_token: Option<String>,
}

impl<'a> Repository<'a> {
    pub(super) const fn new(client: &'a EndpointClient, path: &'a str, namespace: &'a str) -> Self {
        Self { client, path, namespace, authorization: Authorization::Anonymous }
    }

    /// Returns the digest that the registry claims for a manifest, if it does.
    pub(super) async fn announced_digest(&mut self, reference: &str) -> Result<Option<String>, ImageError> {
        match self.request(Method::HEAD, "manifests", reference).await {
            Ok(response) => {
                Ok(response.header("docker-content-digest").filter(|text| is_digest(text)).map(str::to_owned))
            }
            Err(ImageError::Status(StatusCode::METHOD_NOT_ALLOWED)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Downloads a manifest by its tag or digest.
    pub(super) async fn manifest(&mut self, reference: &str) -> Result<Document, ImageError> {
        let document = Document::parse(&self.request(Method::GET, "manifests", reference).await?)?;
        if is_digest(reference) && document.digest != reference {
            return Err(ImageError::DigestMismatch);
        }
        Ok(document)
    }

    pub(super) async fn blob(&mut self, digest: &str) -> Result<Vec<u8>, ImageError> {
        let body = self.request(Method::GET, "blobs", digest).await?.body;
        if sha256(&body) != digest {
            return Err(ImageError::DigestMismatch);
        }
        Ok(body)
    }

    /// Lists the artifacts that refer to a digest. A registry without the referrers API has the list under a tag.
    pub(super) async fn referrers(&mut self, digest: &str) -> Result<Document, ImageError> {
        match self.request(Method::GET, "referrers", digest).await {
            Ok(response) if is_index(&response) => return Document::parse(&response),
            // Some registries and proxies answer an unknown path with a page of their own.
            Ok(_) => {}
            Err(ImageError::NotFound) => {}
            Err(ImageError::Status(status)) if matches!(status.as_u16(), 400 | 405 | 406) => {}
            Err(error) => return Err(error),
        }
        self.manifest(&digest.replace(':', "-")).await
    }

    async fn request(&mut self, method: Method, kind: &str, reference: &str) -> Result<Incoming, ImageError> {
        let mut url = self.client.base.clone();
        url.set_path(&format!("/v2/{}/{kind}/{reference}", self.path));

        let mut response = self.follow(&method, &url, &self.authorization).await?;
        if response.status == StatusCode::UNAUTHORIZED {
            self.authorization = self.authenticate(&url, &response).await?;
            response = self.follow(&method, &url, &self.authorization).await?;
        }

        match response.status {
            StatusCode::NOT_FOUND => Err(ImageError::NotFound),
            _ => successful(response),
        }
    }

    async fn authenticate(&self, url: &Url, response: &Incoming) -> Result<Authorization, ImageError> {
        let challenges = response.headers.get_all(WWW_AUTHENTICATE);
        let Some(bearer) = challenges.iter().find_map(|value| Bearer::parse(value.to_str().ok()?)) else {
            return Ok(Authorization::Secret);
        };

        let mut realm = self.granted(url, bearer.realm)?;
        realm
            .query_pairs_mut()
            .extend_pairs(bearer.service.map(|service| ("service", service)))
            .append_pair("scope", &format!("repository:{}:pull", self.path));
        let response = successful(self.follow(&Method::GET, &realm, &Authorization::Secret).await?)?;

        let parsed = serde_json::from_slice::<TokenResponse>(&response.body).ok();
        let token =
            parsed.and_then(|body| body.token.filter(|token| !token.is_empty()).or(body.access_token));
        let header = token.and_then(|token| HeaderValue::try_from(format!("Bearer {token}")).ok());
        let mut header = header.ok_or(ImageError::Invalid("token"))?;
        header.set_sensitive(true);
        Ok(Authorization::Token(header))
    }

    /// Follows redirects. Only the first URL's origin receives the authorization.
    async fn follow(
        &self,
        method: &Method,
        first: &Url,
        authorization: &Authorization,
    ) -> Result<Incoming, ImageError> {
        let mut url = first.clone();
        for _ in 0..=MAX_REDIRECTS {
            let authorization =
                if url.origin() == first.origin() { authorization } else { &Authorization::Anonymous };
            let mut request = reqwest::Request::new(method.clone(), url.clone());
            request.headers_mut().insert(ACCEPT, HeaderValue::from_static(MEDIA_TYPES));
            if let Authorization::Token(header) = authorization {
                request.headers_mut().insert(AUTHORIZATION, header.clone());
            }

            let uses_secret = matches!(authorization, Authorization::Secret);
            let response =
                self.client.send(Outgoing { uses_secret, ..Outgoing::new(request, self.namespace) }).await?;
            match response.header("location").filter(|_| response.status.is_redirection()) {
                Some(location) => url = self.granted(&url, location)?,
                None => return Ok(response),
            }
        }
        Err(ImageError::Invalid("chain of redirects"))
    }

    /// Resolves a URL from a response, and checks it against the grant.
    fn granted(&self, from: &Url, location: &str) -> Result<Url, ImageError> {
        let url = from.join(location).ok().and_then(|url| endpoint::parse(url.as_str()).ok());
        let url = url
            .filter(|url| url.scheme() == "https" && address::is_grantable(url))
            .ok_or(ImageError::Invalid("HTTPS URL"))?;

        let is_listed =
            self.client.endpoint.allowed_hosts.iter().any(|pattern| endpoint::host_matches(pattern, &url));
        if url.origin() != self.client.base.origin() && !is_listed {
            return Err(ImageError::HostNotAllowed(url.authority().to_owned()));
        }
        Ok(url)
    }
}

impl Document {
    fn parse(response: &Incoming) -> Result<Self, ImageError> {
        let content = serde_json::from_slice::<Manifest>(&response.body).ok();
        let content = content
            .filter(|content| content.schema_version == Some(2))
            .ok_or(ImageError::Invalid("manifest"))?;
        Ok(Self {
            digest: sha256(&response.body),
            content,
            is_partial: response.headers.contains_key("link"),
        })
    }
}

fn is_index(response: &Incoming) -> bool {
    serde_json::from_slice::<serde_json::Value>(&response.body).is_ok_and(|document| {
        document["schemaVersion"] == 2
            && (document["mediaType"] == "application/vnd.oci.image.index.v1+json"
                || document["manifests"].is_array())
    })
}

fn successful(response: Incoming) -> Result<Incoming, ImageError> {
    match response.status {
        StatusCode::OK => Ok(response),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(ImageError::Denied),
        status => Err(ImageError::Status(status)),
    }
}

pub(super) fn sha256(content: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(content)))
}
