//! Pushes, pulls, lists and signs modules in OCI registries.

use crate::module;
use anyhow::{Context, Result, ensure};
use ed25519_dalek::SigningKey;
use ed25519_dalek::pkcs8::DecodePrivateKey;
use orlop_container::Registries;
use orlop_container::image::artifact;
use orlop_plugin::{Digest, Inspection};
use orlop_plugin_set::object::{MAX_MODULE, SIGNATURE};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeMap;
use std::path::Path;

pub const KIND: &str = "dev.orlop.plugin.kind";
const TITLE: &str = "org.opencontainers.image.title";
pub const VERSION: &str = "org.opencontainers.image.version";
pub const DESCRIPTION: &str = "org.opencontainers.image.description";

/// The annotations of the modules in a registry, by reference.
pub type Modules = BTreeMap<String, BTreeMap<String, String>>;

/// Returns the argument as a registry reference if it is one.
pub fn reference(file: &Path) -> Option<&str> {
    file.to_str().filter(|text| text.starts_with("oci://"))
}

/// Returns the validated module of an `oci://` reference.
pub async fn pull(reference: &str) -> Result<(Vec<u8>, Inspection)> {
    let artifact = artifact::pull_module(reference, &Registries::from_host(), MAX_MODULE).await?;
    module::checked(Path::new(reference), artifact.module)
}

pub(crate) fn sign(file: &Path, digest: Digest) -> Result<String> {
    let pem = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let der = PrivatePkcs8KeyDer::from_pem_slice(pem.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&pem)).ok();
    let key = der.and_then(|der| SigningKey::from_pkcs8_der(der.secret_pkcs8_der()).ok());
    let key = key.with_context(|| {
        format!(
            "{} is not an unencrypted ed25519 private key; create one with `openssl genpkey -algorithm ed25519`",
            file.display()
        )
    })?;
    Ok(orlop_plugin_set::policy::signature::sign(&key, digest))
}

/// Requires an explicit host, because a name without one would refer to a public registry.
fn check_host(place: &str) -> Result<()> {
    let host = place.trim_start_matches("oci://").split('/').next().unwrap_or_default();
    ensure!(
        host.contains(['.', ':']) || host == "localhost",
        "the reference must start with the host of the registry, as in oci://registry.example.org/team/quota"
    );
    Ok(())
}

/// Pushes a module, signed with the private key in the file `key`, and returns its reference with the digest.
///
/// `load` runs only if the reference is valid, because it may build the module.
pub async fn push(
    reference: &str,
    key: Option<&Path>,
    load: impl Future<Output = Result<(Vec<u8>, Inspection)>>,
) -> Result<String> {
    check_host(reference.trim_start_matches("oci://").rsplit_once('/').unwrap_or_default().0)?;
    let (wasm, found) = load.await?;

    let manifest = &found.manifest;
    let mut annotations = BTreeMap::from([
        (KIND, manifest.kind.as_str().to_owned()),
        (TITLE, manifest.name.clone()),
        (VERSION, manifest.version.clone()),
        (DESCRIPTION, manifest.description.clone()),
    ]);
    if let Some(key) = key {
        annotations.insert(SIGNATURE, sign(key, found.digest)?);
    }
    Ok(artifact::push_module(reference, &Registries::from_host(), wasm, &annotations).await?)
}

/// Lists the modules below a registry's host and path.
pub async fn search(place: &str) -> Result<Modules> {
    check_host(place)?;
    Ok(artifact::list_modules(place, &Registries::from_host()).await?)
}
