//! Puts modules into a registry, and finds those that are there.

use super::{MODULES, Remote, choose};
use crate::error::RuntimeError;
use crate::image::pull;
use crate::image::registries::Registries;
use crate::image::store::digest_of;
use oci_client::errors::OciDistributionError;
use oci_client::manifest::OCI_IMAGE_MEDIA_TYPE;
use oci_client::{Reference, RegistryOperation};
use reqwest::header::HeaderValue;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Names that are asked for at once, and that one list may have.
const PAGE: usize = 100;
const MOST: usize = 10_000;

/// Uploads a module and returns its reference by digest.
///
/// # Errors
/// `InvalidImageName`; `Unavailable` with what the registry said.
pub async fn push_module(
    reference: &str,
    registries: &Registries,
    module: Vec<u8>,
    annotations: &BTreeMap<&str, String>,
) -> Result<String, RuntimeError> {
    let remote = Remote::new(reference, registries)?;
    let Remote { name, at, auth, client, .. } = &remote;
    let blob = async |media_type: &str, bytes: Vec<u8>| {
        let (digest, size) = (digest_of(&bytes), bytes.len());
        client
            .push_blob(at, bytes, &digest)
            .await
            .map(|_| json!({ "mediaType": media_type, "digest": digest, "size": size }))
    };
    let push = async {
        client.auth(at, auth, RegistryOperation::Push).await?;
        let config = blob("application/vnd.wasm.config.v1+json", b"{}".to_vec()).await?;
        let layer = blob(MODULES[0], module).await?;
        let manifest = json!({
            "schemaVersion": 2, "mediaType": OCI_IMAGE_MEDIA_TYPE,
            "config": config, "layers": [layer], "annotations": annotations,
        })
        .to_string();
        let digest = digest_of(manifest.as_bytes());
        client.push_manifest_raw(at, manifest, HeaderValue::from_static(OCI_IMAGE_MEDIA_TYPE)).await?;
        Ok(format!("oci://{}/{}@{digest}", name.domain, name.path))
    };
    push.await.map_err(|error| remote.refusal(&error))
}

/// The modules at and below `REGISTRY[/PATH]` by reference, with their annotations. Where a registry keeps its catalogue to
/// itself, the path must be a whole repository.
///
/// # Errors
/// `InvalidImageName`; `Unavailable` with what the registry said.
pub async fn list_modules(
    place: &str,
    registries: &Registries,
) -> Result<BTreeMap<String, BTreeMap<String, String>>, RuntimeError> {
    let place = place.strip_prefix("oci://").unwrap_or(place).trim_end_matches('/');
    let (domain, path) = place.split_once('/').unwrap_or((place, ""));
    let remote =
        Remote::new(&format!("{domain}/{}", if path.is_empty() { "any" } else { path }), registries)?;
    let failed = |error| remote.refusal(&error);
    let mut repositories = match remote.names(&remote.at, "_catalog", "repositories").await {
        Err(_) if !path.is_empty() => BTreeSet::from([path.to_owned()]),
        listed => listed.map_err(failed)?,
    };
    repositories.retain(|repository| std::path::Path::new(repository).starts_with(path));
    let mut found = BTreeMap::new();
    for repository in repositories {
        let at = |tag: &str| Reference::with_tag(domain.to_owned(), repository.clone(), tag.to_owned());
        for tag in
            remote.names(&at("latest"), &format!("{repository}/tags/list"), "tags").await.map_err(failed)?
        {
            let manifest = pull::manifest(&remote.manifests, &remote.client, &at(&tag), &remote.auth)
                .await
                .map_err(failed)?;
            // Images lie there, too.
            if let Ok((_, annotations)) = choose(&remote.name, &manifest) {
                found.insert(format!("oci://{domain}/{repository}:{tag}"), annotations);
            }
        }
    }
    Ok(found)
}

impl Remote {
    /// All pages of a list.
    async fn names(
        &self,
        at: &Reference,
        path: &str,
        field: &str,
    ) -> Result<BTreeSet<String>, OciDistributionError> {
        let (mut all, mut after) = (BTreeSet::new(), String::new());
        while all.len() <= MOST {
            let path = format!("{path}?n={PAGE}{after}");
            let page =
                self.manifests.document(&self.client, at, &self.auth, &["application/json"], &path).await?;
            let (page, before) = (serde_json::from_slice::<Value>(&page)?, all.len());
            for name in page[field].as_array().into_iter().flatten().filter_map(Value::as_str) {
                after = format!("&last={name}");
                all.insert(name.to_owned());
            }
            if all.len() < before + PAGE {
                return Ok(all);
            }
        }
        Err(OciDistributionError::SpecViolationError(format!("there are more than {MOST} {field}")))
    }

    fn refusal(&self, error: &OciDistributionError) -> RuntimeError {
        let domain = &self.name.domain;
        match pull::classify(&self.name, error) {
            RuntimeError::ImagePull { message, .. } => RuntimeError::Unavailable(format!(
                "{domain} refuses: {message}; check the name, or run `docker login {domain}`"
            )),
            RuntimeError::RegistryUnavailable { message, .. } => {
                RuntimeError::Unavailable(format!("{domain} does not answer: {message}"))
            }
            other => other,
        }
    }
}
