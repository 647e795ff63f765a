//! Searches a repository for a valid signature of a digest.

use super::ImageError;
use super::cosign::{PublicKeys, SIGNATURE_PREDICATE};
use super::repository::{Document, Repository};
use orlop_container::image::manifest::Descriptor;
use orlop_container::image::reference::is_digest;

/// The maximum number of manifests and blobs that are downloaded for each of the two formats.
const MAX_DOWNLOADS: usize = 64;

const SIGNATURE_ANNOTATION: &str = "dev.cosignproject.cosign/signature";
const PREDICATE_ANNOTATION: &str = "dev.sigstore.bundle.predicateType";
const BUNDLE_MEDIA_TYPE: &str = "application/vnd.dev.sigstore.bundle";

/// One valid signature suffices, even if others cannot be read.
pub(super) async fn verify(
    repository: &Repository<'_>,
    digest: &str,
    keys: &PublicKeys,
) -> Result<bool, ImageError> {
    let mut search = Search { repository, digest, keys, downloads: 0, error: None };
    if search.in_signature_tag().await || search.in_referrers().await {
        return Ok(true);
    }
    search.error.map_or(Ok(false), Err)
}

struct Search<'a> {
    repository: &'a Repository<'a>,
    digest: &'a str,
    keys: &'a PublicKeys,
    downloads: usize,
    /// The first reason why the search is incomplete.
    error: Option<ImageError>,
}

impl Search<'_> {
    async fn in_signature_tag(&mut self) -> bool {
        let result = self.repository.manifest(&format!("{}.sig", self.digest.replace(':', "-"))).await;
        let Some(list) = self.begin_list(result) else { return false };

        // The newest signature is last.
        for layer in list.content.layers.iter().rev() {
            if let Some(signature) = layer.annotations.get(SIGNATURE_ANNOTATION)
                && let Some(payload) = self.blob(layer).await
                && self.keys.verify_simple_signing(&payload, signature, self.digest)
            {
                return true;
            }
        }
        false
    }

    async fn in_referrers(&mut self) -> bool {
        let result = self.repository.referrers(self.digest).await;
        let Some(list) = self.begin_list(result) else { return false };
        if list.is_partial {
            self.error.get_or_insert(ImageError::TooManySignatures);
        }

        // Under the fallback tag, cosign lists bundles without their artifact type and annotations.
        for referrer in list.content.manifests.iter().rev() {
            if may_be_signature(referrer) && self.may_download(referrer) && self.in_artifact(referrer).await {
                return true;
            }
        }
        false
    }

    async fn in_artifact(&mut self, referrer: &Descriptor) -> bool {
        let result = self.repository.manifest(&referrer.digest).await;
        let Some(artifact) = self.keep_error(result) else { return false };

        for layer in &artifact.content.layers {
            if layer.media_type.starts_with(BUNDLE_MEDIA_TYPE)
                && let Some(bundle) = self.blob(layer).await
                && self.keys.verify_bundle(&bundle, self.digest)
            {
                return true;
            }
        }
        false
    }

    async fn blob(&mut self, layer: &Descriptor) -> Option<Vec<u8>> {
        // Larger ones are attestations, such as SBOMs.
        if layer.size > PublicKeys::MAX_SIGNATURE_BYTES as u64 || !self.may_download(layer) {
            return None;
        }
        let result = self.repository.blob(&layer.digest).await;
        self.keep_error(result)
    }

    /// A missing list means that there is no signature in its format.
    fn begin_list(&mut self, result: Result<Document, ImageError>) -> Option<Document> {
        self.downloads = 0;
        match result {
            Err(ImageError::NotFound) => None,
            result => self.keep_error(result),
        }
    }

    fn may_download(&mut self, descriptor: &Descriptor) -> bool {
        self.downloads += 1;
        let error = if self.downloads > MAX_DOWNLOADS {
            ImageError::TooManySignatures
        } else if !is_digest(&descriptor.digest) {
            ImageError::Invalid("digest")
        } else {
            return true;
        };

        self.error.get_or_insert(error);
        false
    }

    fn keep_error<T>(&mut self, result: Result<T, ImageError>) -> Option<T> {
        result.map_err(|error| self.error.get_or_insert(error)).ok()
    }
}

fn may_be_signature(referrer: &Descriptor) -> bool {
    referrer.annotations.get(PREDICATE_ANNOTATION).is_none_or(|predicate| predicate == SIGNATURE_PREDICATE)
}
