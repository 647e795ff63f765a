//! Pushes modules to a registry and lists the modules in it.

use super::{MODULE_MEDIA_TYPES, Remote, choose};
use crate::error::RuntimeError;
use crate::image::client::{OCI_MANIFEST, RegistryError};
use crate::image::registries::Registries;
use crate::image::store::digest_of;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The number of names to request per page.
const PAGE_SIZE: usize = 100;
const MAX_NAMES: usize = 10_000;

/// Uploads a module and returns its reference by digest.
///
/// # Errors
/// `InvalidImageName`, or `Unavailable` with the registry's response.
pub async fn push_module(
    reference: &str,
    registries: &Registries,
    module: Vec<u8>,
    annotations: &BTreeMap<&str, String>,
) -> Result<String, RuntimeError> {
    let remote = Remote::new(reference, registries)?;
    let Remote { name, client } = &remote;
    let blob = async |media_type: &str, bytes: Vec<u8>| {
        let size = bytes.len();
        let digest = client.push_blob(&name.path, bytes.into()).await;
        digest.map(|digest| json!({ "mediaType": media_type, "digest": digest, "size": size }))
    };
    let push = async {
        let config = blob("application/vnd.wasm.config.v1+json", b"{}".to_vec()).await?;
        let layer = blob(MODULE_MEDIA_TYPES[0], module).await?;
        let manifest = json!({
            "schemaVersion": 2, "mediaType": OCI_MANIFEST,
            "config": config, "layers": [layer], "annotations": annotations,
        })
        .to_string();
        let digest = digest_of(manifest.as_bytes());
        client.push_manifest(&name.path, name.reference(), manifest.into()).await?;
        Ok(format!("oci://{}/{}@{digest}", name.domain, name.path))
    };
    push.await.map_err(|error| remote.to_runtime_error(&error))
}

/// Lists the modules at and below `REGISTRY[/PATH]` by reference, with their annotations. If the registry does not
/// expose its catalog, the path must be a complete repository name.
///
/// # Errors
/// `InvalidImageName`, or `Unavailable` with the registry's response.
pub async fn list_modules(
    place: &str,
    registries: &Registries,
) -> Result<BTreeMap<String, BTreeMap<String, String>>, RuntimeError> {
    let place = place.strip_prefix("oci://").unwrap_or(place).trim_end_matches('/');
    let (domain, path) = place.split_once('/').unwrap_or((place, ""));
    let remote =
        Remote::new(&format!("{domain}/{}", if path.is_empty() { "any" } else { path }), registries)?;
    let failed = |error| remote.to_runtime_error(&error);
    let mut repositories = match remote.names(None, "repositories").await {
        Err(_) if !path.is_empty() => BTreeSet::from([path.to_owned()]),
        listed => listed.map_err(failed)?,
    };
    repositories.retain(|repository| std::path::Path::new(repository).starts_with(path));
    let mut found = BTreeMap::new();
    for repository in repositories {
        for tag in remote.names(Some(&repository), "tags").await.map_err(failed)? {
            let manifest = remote.client.manifest(&repository, &tag).await.map_err(failed)?;
            // The repository may also hold container images.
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
        repository: Option<&str>,
        field: &'static str,
    ) -> Result<BTreeSet<String>, RegistryError> {
        let (mut all, mut last, size) = (BTreeSet::new(), String::new(), PAGE_SIZE.to_string());
        while all.len() <= MAX_NAMES {
            let query = [("n", size.as_str()), ("last", &last)];
            let page = self.client.list(repository, &query[..if last.is_empty() { 1 } else { 2 }]).await?;
            let before = all.len();
            for name in page[field].as_array().into_iter().flatten().filter_map(Value::as_str) {
                name.clone_into(&mut last);
                all.insert(name.to_owned());
            }
            if all.len() < before + PAGE_SIZE {
                return Ok(all);
            }
        }
        Err(RegistryError::TooManyNames { kind: field, limit: MAX_NAMES })
    }

    fn to_runtime_error(&self, error: &RegistryError) -> RuntimeError {
        let domain = &self.name.domain;
        match error.for_image(&self.name) {
            RuntimeError::ImagePull { message, .. } => RuntimeError::Unavailable(format!(
                "{domain} rejected the request: {message}; check the name, or run `docker login {domain}`"
            )),
            RuntimeError::RegistryUnavailable { message, .. } => {
                RuntimeError::Unavailable(format!("{domain} is unavailable: {message}"))
            }
            other => other,
        }
    }
}
