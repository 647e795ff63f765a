//! The software bill of materials, in CycloneDX 1.6.

use crate::package::{Packing, VERSION};
use crate::third_party::{Component, ORLOP};
use anyhow::Result;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{fs, iter};

pub(super) fn render(packing: &Packing, components: &[Component], commit: &str) -> Result<String> {
    let dependencies =
        iter::once(ORLOP).chain(components.iter().map(|component| component.purl.as_str())).map(|purl| {
            let direct = components.iter().filter(|component| component.dependents.contains(purl));
            json!({ "ref": purl, "dependsOn": direct.map(|component| &component.purl).collect::<Vec<_>>() })
        });

    let orlop = json!({
        "type": "application",
        "name": "orlop",
        "version": VERSION,
        "bom-ref": ORLOP,
        "purl": ORLOP,
        "licenses": [{ "expression": "Apache-2.0" }],
        "hashes": [{ "alg": "SHA-256", "content": hex::encode(Sha256::digest(fs::read(packing.binary())?)) }],
        "properties": [
            { "name": "orlop:commit", "value": commit },
            { "name": "orlop:target", "value": packing.arch.target() },
            { "name": "orlop:minimum-glibc", "value": packing.required_libc()? },
        ],
    });

    let mut bom = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": { "timestamp": packing.timestamp()?, "component": orlop },
        "components": components.iter().map(entry).collect::<Vec<_>>(),
        "dependencies": dependencies.collect::<Vec<_>>(),
    });
    bom["serialNumber"] = serial_number(&bom).into();
    Ok(format!("{bom:#}\n"))
}

fn entry(component: &Component) -> Value {
    let parts = component.parts.iter().map(|part| json!({ "name": "orlop:part", "value": part }));
    let mut entry = json!({
        "type": if component.is_data { "data" } else { "library" },
        "name": component.name,
        "bom-ref": component.purl,
        "purl": component.purl,
        "licenses": [{ "expression": component.license }],
        "properties": parts.collect::<Vec<_>>(),
    });
    if let Some(version) = &component.version {
        entry["version"] = json!(version);
    }
    entry
}

/// A version 8 UUID that is derived from the content, so that the file is reproducible.
fn serial_number(bom: &Value) -> String {
    let hex = hex::encode(Sha256::digest(bom.to_string()));
    format!("urn:uuid:{}-{}-8{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..32])
}
