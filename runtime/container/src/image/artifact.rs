//! Pulls WebAssembly modules that are stored in registries as single-layer OCI artifacts.

mod publish;

pub use publish::{list_modules, push_module};

use super::client::{BlobStream, Client};
use super::download::Source;
use super::manifest::Descriptor;
use super::pull::fetch_manifest;
use super::reference::ImageName;
use super::registries::Registries;
use super::store::digest_of;
use crate::error::RuntimeError;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The media types of a module layer.
const MODULE_MEDIA_TYPES: [&str; 2] = ["application/wasm", "application/vnd.wasm.content.layer.v1+wasm"];

/// A pulled module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Artifact {
    /// Digest of the manifest.
    pub digest: String,
    /// The bytes of the layer.
    pub module: Vec<u8>,
    /// The annotations of the manifest and the layer. The manifest's take precedence.
    pub annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Manifest {
    #[serde(default)]
    layers: Vec<Descriptor>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
}

/// A reference in a registry, with a client for that registry.
struct Remote {
    name: ImageName,
    client: Client,
}

impl Remote {
    fn new(reference: &str, registries: &Registries) -> Result<Self, RuntimeError> {
        let name = ImageName::parse(reference.strip_prefix("oci://").unwrap_or(reference))?;
        let client = Client::new(&registries.origin(&name)?).map_err(|e| e.for_image(&name))?;
        Ok(Self { name, client })
    }
}

/// Pulls the module at `reference`, which may start with `oci://`. Rejects a layer of more than `max_bytes` bytes.
///
/// # Errors
/// `InvalidImageName`, `ImagePull`, `RegistryUnavailable`, or `InvalidImage` if the manifest does not have exactly one
/// module layer or the content does not match its digest.
pub async fn pull_module(
    reference: &str,
    registries: &Registries,
    max_bytes: u64,
) -> Result<Artifact, RuntimeError> {
    let Remote { name, client } = Remote::new(reference, registries)?;
    let source = Source { client: &client, repository: &name.path, image: &name };
    let bytes = fetch_manifest(source, name.reference()).await?;
    let digest = digest_of(&bytes);
    let (layer, annotations) = choose(&name, &bytes)?;
    let too_large = || {
        let message = format!("the module {} of {name} has more than {max_bytes} bytes", layer.digest);
        RuntimeError::InvalidImage(message)
    };
    if layer.size > max_bytes {
        return Err(too_large());
    }
    let (mut stream, mut module) = (BlobStream::new(&client, &name.path, &layer, 0), Vec::new());
    while let Some(chunk) = stream.next().await.map_err(|e| e.for_image(&name))? {
        module.extend_from_slice(&chunk);
        if module.len() as u64 > max_bytes {
            return Err(too_large());
        }
    }
    let found = digest_of(&module);
    if found != layer.digest {
        let message = format!("the module {} of {name} does not match its digest: got {found}", layer.digest);
        return Err(RuntimeError::InvalidImage(message));
    }
    Ok(Artifact { digest, module, annotations })
}

/// Returns the single module layer and the annotations.
fn choose(name: &ImageName, manifest: &[u8]) -> Result<(Descriptor, BTreeMap<String, String>), RuntimeError> {
    let invalid = |message: String| RuntimeError::InvalidImage(message);
    let manifest: Manifest = serde_json::from_slice(manifest)
        .map_err(|e| invalid(format!("cannot read the manifest of {name}: {e}")))?;
    let mut modules =
        manifest.layers.into_iter().filter(|l| MODULE_MEDIA_TYPES.contains(&l.media_type.as_str()));
    let (Some(layer), None) = (modules.next(), modules.next()) else {
        return Err(invalid(format!(
            "{name} is not a WebAssembly artifact: its manifest must have one layer of type {}",
            MODULE_MEDIA_TYPES.join(" or ")
        )));
    };
    if !super::reference::is_digest(&layer.digest) {
        return Err(invalid(format!("\"{}\" is not a sha256 digest", layer.digest)));
    }
    let mut annotations = layer.annotations.clone();
    annotations.extend(manifest.annotations);
    Ok((layer, annotations))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn exactly_one_layer_is_the_module() {
        let name = ImageName::parse("localhost:5000/p:1").unwrap();
        let digest = format!("sha256:{}", "a".repeat(64));
        let layer = |kind: &str| json!({ "mediaType": kind, "digest": digest, "size": 3, "annotations": { "a": "layer", "b": "layer" } });
        let of = |layers: Vec<serde_json::Value>| {
            let manifest =
                json!({ "schemaVersion": 2, "layers": layers, "annotations": { "a": "manifest" } });
            choose(&name, manifest.to_string().as_bytes())
        };
        let (found, annotations) = of(vec![layer("text/plain"), layer("application/wasm")]).unwrap();
        assert_eq!((found.digest.as_str(), found.size), (digest.as_str(), 3));
        assert_eq!(annotations["a"], "manifest");
        assert_eq!(annotations["b"], "layer");
        for layers in [
            vec![],
            vec![layer("text/plain")],
            vec![layer(MODULE_MEDIA_TYPES[0]), layer(MODULE_MEDIA_TYPES[1])],
        ] {
            assert!(of(layers).unwrap_err().to_string().contains("one layer of type application/wasm"));
        }
        assert!(choose(&name, b"{").is_err());
    }
}
