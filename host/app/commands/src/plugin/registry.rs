//! Pushes, pulls, lists and signs modules in OCI registries.

use super::{Output, Verdict, inspect, module, show};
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
use std::path::{Path, PathBuf};

const KIND: &str = "dev.orlop.plugin.kind";
const TITLE: &str = "org.opencontainers.image.title";
const VERSION: &str = "org.opencontainers.image.version";
const DESCRIPTION: &str = "org.opencontainers.image.description";

#[derive(clap::Args, Debug)]
pub(crate) struct PushArgs {
    /// Source file, directory or module to push
    file: PathBuf,
    /// Destination, such as oci://registry.example.org/team/quota:1.2
    reference: String,
    /// Sign the module with this ed25519 private key (PEM), from `openssl genpkey -algorithm ed25519`
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

/// Returns the argument as a registry reference if it is one.
pub(super) fn reference(file: &Path) -> Option<&str> {
    file.to_str().filter(|text| text.starts_with("oci://"))
}

/// Returns the module of a path or of a registry reference.
pub(super) async fn load(file: &Path) -> Result<(Vec<u8>, Inspection)> {
    let Some(reference) = reference(file) else { return load_local(file).await };
    inspect::checked(
        file,
        artifact::pull_module(reference, &Registries::from_host(), MAX_MODULE).await?.module,
    )
}

async fn load_local(path: &Path) -> Result<(Vec<u8>, Inspection)> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || module::load(&path)).await?
}

pub(super) fn sign(file: &Path, digest: Digest) -> Result<String> {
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

pub(super) async fn push(args: PushArgs) -> Result<Verdict> {
    check_host(args.reference.trim_start_matches("oci://").rsplit_once('/').unwrap_or_default().0)?;
    let (wasm, found) = load_local(&args.file).await?;
    let manifest = &found.manifest;
    let mut annotations = BTreeMap::from([
        (KIND, manifest.kind.as_str().to_owned()),
        (TITLE, manifest.name.clone()),
        (VERSION, manifest.version.clone()),
        (DESCRIPTION, manifest.description.clone()),
    ]);
    if let Some(key) = &args.key {
        annotations.insert(SIGNATURE, sign(key, found.digest)?);
    }
    println!(
        "{}",
        artifact::push_module(&args.reference, &Registries::from_host(), wasm, &annotations).await?
    );
    Ok(Verdict::Success)
}

pub(super) async fn search(place: &str, output: Output) -> Result<Verdict> {
    check_host(place)?;
    let found = artifact::list_modules(place, &Registries::from_host()).await?;
    if found.is_empty() {
        eprintln!("there are no plugins at {place}");
        return Ok(Verdict::Failure);
    }
    let row = |(reference, annotations): (&String, &BTreeMap<String, String>)| {
        let annotation = |key| annotations.get(key).map_or("", String::as_str);
        let signed = if annotation(SIGNATURE).is_empty() { "no" } else { "yes" };
        [reference, annotation(KIND), annotation(VERSION), signed, annotation(DESCRIPTION)]
            .map(|cell| cell.replace(char::is_control, " "))
    };
    let items = found.iter().map(
        |(reference, annotations)| serde_json::json!({"reference": reference, "annotations": annotations}),
    );
    output.print(&serde_json::json!({"items": Vec::from_iter(items)}), || {
        show::table(
            ["REFERENCE", "KIND", "VERSION", "SIGNED", "DESCRIPTION"],
            &Vec::from_iter(found.iter().map(row)),
        )
    })?;
    Ok(Verdict::Success)
}
