//! The documents of one repository, as a look-up needs them.

use super::ImageError;
use super::transport::GrantedTransport;
use http::StatusCode;
use orlop_container::image::client::Client;
use orlop_container::image::manifest::Manifest;
use orlop_container::image::store::digest_of;

/// The requests of one look-up. They share a token.
pub(super) struct Repository<'a> {
    client: Client,
    path: &'a str,
}

/// A manifest or an index.
pub(super) struct Document {
    /// Computed from the content.
    pub(super) digest: String,
    pub(super) content: Manifest,
    /// Whether this is only the first page of a list.
    pub(super) is_partial: bool,
}

impl<'a> Repository<'a> {
    pub(super) fn new(transport: GrantedTransport, path: &'a str) -> Result<Self, ImageError> {
        let pod_auth = transport.pod_auth.clone();
        let mut client = Client::guarded(transport.client.base.clone(), transport);
        if let Some(auth) = pod_auth {
            client = client.with_credentials(auth).map_err(|_| ImageError::UnusableToken)?;
        }
        Ok(Self { client, path })
    }

    /// Returns the digest that the registry claims for a manifest, if it does.
    pub(super) async fn announced_digest(&self, reference: &str) -> Result<Option<String>, ImageError> {
        match self.client.announced_digest(self.path, reference).await.map_err(ImageError::from) {
            Err(ImageError::Status(StatusCode::METHOD_NOT_ALLOWED)) => Ok(None),
            result => result,
        }
    }

    /// Downloads a manifest by its tag or digest.
    pub(super) async fn manifest(&self, reference: &str) -> Result<Document, ImageError> {
        Document::parse(&self.client.manifest(self.path, reference).await?)
    }

    pub(super) async fn blob(&self, digest: &str) -> Result<Vec<u8>, ImageError> {
        Ok(self.client.small_blob(self.path, digest).await?)
    }

    /// Lists the artifacts that refer to a digest.
    pub(super) async fn referrers(&self, digest: &str) -> Result<Document, ImageError> {
        let referrers = self.client.referrers(self.path, digest).await?;
        Ok(Document { is_partial: referrers.is_partial, ..Document::parse(&referrers.index)? })
    }
}

impl Document {
    fn parse(bytes: &[u8]) -> Result<Self, ImageError> {
        let content = serde_json::from_slice::<Manifest>(bytes).ok();
        let content = content
            .filter(|content| content.schema_version == Some(2))
            .ok_or(ImageError::Invalid("manifest"))?;
        Ok(Self { digest: digest_of(bytes), content, is_partial: false })
    }
}
