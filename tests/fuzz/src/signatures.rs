//! The public keys, signatures and authentication challenges of image look-ups.

use anyhow::{Result, ensure};
use orlop_container::image::client::parse_challenges;
use orlop_gateway::cosign::PublicKeys;
use std::collections::BTreeMap;

const RECORDED: &str = include_str!("../../../host/control/gateway/testdata/registry.json");

/// The `keys` and `paths` of a registry with signed images.
fn recorded() -> Result<BTreeMap<String, BTreeMap<String, String>>> {
    Ok(serde_json::from_str(RECORDED)?)
}

pub(crate) fn seeds() -> Result<Vec<Vec<u8>>> {
    let documents = recorded()?.into_values().flatten().filter(|(name, _)| !name.starts_with("manifests/"));
    let challenge = r#"Bearer realm="https://a.example/token",service="a",scope="repository:a:pull,push""#;
    Ok(documents.map(|(_, text)| text.into_bytes()).chain([challenge.into()]).collect())
}

/// No input is a signature of a digest that was never signed.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    let text = String::from_utf8_lossy(input);
    let _ = parse_challenges(&text);
    let _ = PublicKeys::parse(&[text.to_string()]);

    let keys = PublicKeys::parse(&Vec::from_iter(recorded()?["keys"].values().cloned()))?;
    let digest = format!("sha256:{}", "0".repeat(64));
    ensure!(!keys.verify_bundle(input, &digest), "an invalid bundle was accepted");
    ensure!(!keys.verify_simple_signing(input, &text, &digest), "an invalid payload was accepted");
    Ok(())
}
