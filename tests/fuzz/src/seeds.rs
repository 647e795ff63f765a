//! Valid inputs: manifests of the built-in plugins, small plugins of every kind, frozen ones, documents.

use anyhow::{Context, Result};
use flate2::read::GzDecoder;
use orlop_plugin_fixtures::{admission, command, scheduler};
use serde_json::{Value, json};
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Manifests of all built-in plugins.
///
/// # Errors
/// If they cannot be read.
pub fn manifests() -> Result<Vec<Vec<u8>>> {
    let mut manifests = Vec::new();
    add_manifests(&repository().join("plugins/builtin"), &mut manifests)?;
    manifests.sort();
    Ok(manifests)
}

/// A plugin of a bundle has its manifest in `src/NAME`, and any other plugin beside its `Cargo.toml`.
fn add_manifests(directory: &Path, manifests: &mut Vec<Vec<u8>>) -> Result<()> {
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            add_manifests(&path, manifests)?;
        } else if path.ends_with("manifest.json") {
            manifests.push(fs::read(&path).with_context(|| path.display().to_string())?);
        }
    }
    Ok(())
}

/// Pairs of a `configSchema` and a configuration.
///
/// # Errors
/// If the manifests cannot be read.
pub fn schemas() -> Result<Vec<Vec<u8>>> {
    let mut pairs = vec![json!({
        "schema": {
            "type": "object", "required": ["limit"], "additionalProperties": false,
            "properties": {
                "limit": { "type": "integer", "minimum": 1, "multipleOf": 2 },
                "mode": { "oneOf": [{ "enum": ["a", "b"] }, { "const": null }] },
                "names": { "type": "array", "uniqueItems": true, "contains": { "pattern": "^[a-z]+$" } },
                "deep": { "if": { "required": ["a"] }, "then": { "properties": { "a": { "not": {} } } } },
            },
            "patternProperties": { "^x-": { "format": "date-time" } }, "dependentRequired": { "mode": ["limit"] },
        },
        "config": { "limit": 4, "mode": "a", "names": ["a", "b"], "deep": {}, "x-at": "2026-01-01T00:00:00Z" },
    })];
    for manifest in manifests()? {
        let manifest: Value = serde_json::from_slice(&manifest)?;
        let schema = manifest.get("configSchema");
        pairs.extend(schema.map(|schema| json!({ "schema": schema, "config": { "rootCA": "x" } })));
    }
    Ok(pairs.iter().map(|pair| pair.to_string().into_bytes()).collect())
}

/// Small admission and scheduler plugins as core modules, one of them with WASI.
///
/// # Errors
/// Never; the signature matches the other seed functions.
pub fn plugins() -> Result<Vec<Vec<u8>>> {
    let section = r#"{"hooks": ["filter", "score", "permit"], "columns": ["node.labels"]}"#;
    let bodies = [("plugin.filter", "(i32.const 64)"), ("plugin.score", "unreachable")];
    Ok(vec![
        admission::plugin("Seed", admission::ALLOW),
        admission::plugin("Seed", admission::DENY),
        admission::refusing("Seed"),
        command::command(
            &admission::manifest("Seed"),
            "(call $print (i32.const 1) (i32.const 128) (i32.const 11))",
        ),
        scheduler::build(&scheduler::manifest(section), &scheduler::OPTIONAL, &bodies),
        scheduler::build(&scheduler::manifest(r#"{"hooks": []}"#), &[], &[]),
    ])
}

/// Plugins built by real toolchains, as core modules of about 200 KB.
///
/// # Errors
/// If they cannot be read.
pub fn frozen() -> Result<Vec<Vec<u8>>> {
    let directory = repository().join("tests/fixtures/frozen");
    let mut plugins = plugins()?;
    for name in ["0.4.0/node-name", "0.4.0/namespace-lifecycle", "namespace-lifecycle"] {
        let mut wasm = Vec::new();
        GzDecoder::new(fs::File::open(directory.join(format!("{name}.wasm.gz")))?).read_to_end(&mut wasm)?;
        plugins.push(wasm);
    }
    Ok(plugins)
}

/// Controller responses: every kind of write, and the other fields of a plan.
///
/// # Errors
/// Never.
pub fn answers() -> Result<Vec<Vec<u8>>> {
    let at = json!({"apiVersion": "v1", "resource": "pods", "namespace": "shop", "name": "web"});
    let write = |op: &str, more: Value| {
        let mut write = at.clone();
        write["op"] = json!(op);
        for (key, value) in more.as_object().into_iter().flatten() {
            write[key.as_str()] = value.clone();
        }
        write
    };
    let event = json!({"type": "Normal", "reason": "Made", "message": "made {name}",
        "about": {"apiVersion": "v1", "kind": "Pod", "name": "web", "namespace": "shop", "uid": "u"}});
    let plans = [
        json!([{}]),
        json!([{"writes": [
            write("create", json!({"count": 3, "body": {"metadata": {"generateName": "web-"}}, "event": event})),
            write("update", json!({"body": {"metadata": {"name": "web", "resourceVersion": "7"}}})),
            write("patch", json!({"subresource": "status", "body": {"status": {"phase": "Failed"}}, "uid": "u"})),
        ]}, {"afterMilliseconds": 5000, "memo": {"seen": 1, "want": ["pods"]}}]),
        json!([{"writes": [
            write("patch", json!({"jsonPatch": true, "body": [{"op": "remove", "path": "/spec"}]})),
            write("delete", json!({"parallel": true, "gracePeriodSeconds": 0, "propagation": "Orphan",
                "resourceVersion": "7", "ignore": ["NotFound"], "failureEvent": event})),
            write("deleteCollection", json!({"parallel": true})),
            {"op": "event", "event": event},
        ], "error": "no decision", "memo": [null, true, -1.5e3, "\u{e4}"]}]),
    ];
    Ok(plans.iter().map(|plans| json!({"plans": plans}).to_string().into_bytes()).collect())
}

/// Pairs of an object and a patch.
///
/// # Errors
/// Never.
pub fn patches() -> Result<Vec<Vec<u8>>> {
    let pod =
        json!({"metadata": {"name": "web", "labels": {"a": "b"}}, "spec": {"containers": [{"name": "c"}]}});
    let patches = [
        json!([{"op": "add", "path": "/spec/containers/-", "value": {"name": "d"}},
               {"op": "remove", "path": "/metadata/labels/a"}]),
        json!([{"op": "test", "path": "/metadata/name", "value": "web"},
               {"op": "move", "from": "/metadata/labels", "path": "/metadata/annotations"},
               {"op": "copy", "from": "/spec", "path": "/spec2"}, {"op": "replace", "path": "", "value": {}}]),
        json!({"metadata": {"labels": {"a": null, "c": "d~1/"}}, "spec": {"containers": []}}),
    ];
    let pair = |patch: &Value| json!({"target": pod, "patch": patch}).to_string().into_bytes();
    Ok(patches.iter().map(pair).collect())
}

/// Documents that cover all YAML features, and JSON.
///
/// # Errors
/// If the shipped policies cannot be read.
pub fn yaml() -> Result<Vec<Vec<u8>>> {
    let texts = [
        "%YAML 1.1\n---\nbase: &base {mode: 0400, on: yes, at: 2001-12-14, ratio: 1_0.5e+3}\n\
         pod:\n  <<: *base\n  list:\n  - a\n  - !!str 5\n  - {b: [c, ~]}\n  text: |-\n    x\n     y\n\
         more: >+\n  folded\n  text\n\n...\n---\n? key\n: value\n\"a\\tb\": 'it''s'\n",
        "\u{feff}a: 1\r\nb:\r\n- .5\r\n- 0x1F\r\n---\r\n# nothing\r\n",
        "a0: &a0 [x, x]\na1: &a1 [*a0, *a0]\na2: {<<: [{a: 1}, {b: 2}], k: *a1}\n",
        r#"{"a": ["yes", "0400", "1:30", "x\ny\n", " ", "", 1.5, -7, null, true, {"~": {}}], "b\u0000": "\u2028"}"#,
    ];
    let mut seeds: Vec<Vec<u8>> = texts.iter().map(|text| text.as_bytes().to_vec()).collect();
    let utf_16 = texts.concat().encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    seeds.push([&[0xff, 0xfe][..], &utf_16].concat());
    seeds.push(fs::read(repository().join("policies/plugins.yaml"))?);
    seeds.push(fs::read(repository().join("docs/examples/web.yaml"))?);
    Ok(seeds)
}

/// Selectors and quantities.
///
/// # Errors
/// Never.
pub fn texts() -> Result<Vec<Vec<u8>>> {
    let texts = [
        "a=b,c!=d,e in (f,g),!h, i notin (j), k==l, m gt 1, n, example.com/o in ()",
        "metadata.name=web,spec.nodeName!=n,status.phase==Running",
        "100m",
        "1.5Gi",
        "-12e3",
        "0.000000000000000001Ki",
        "999999999999999999999999E",
    ];
    Ok(texts.iter().map(|t| t.as_bytes().to_vec()).collect())
}

/// Scheduler configurations.
///
/// # Errors
/// If the shipped configuration cannot be read.
pub fn configurations() -> Result<Vec<Vec<u8>>> {
    let shipped = fs::read(repository().join("policies/scheduler.yaml"))?;
    let profiles = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "percentageOfNodesToScore": 50,
        "profiles": [{
            "schedulerName": "other",
            "plugins": {"multiPoint": {"enabled": [{"name": "NodeName"}], "disabled": [{"name": "*"}]},
                        "score": {"enabled": [{"name": "NodeResourcesFit", "weight": 3}]}},
            "pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "LeastAllocated"}}}],
        }],
    });
    Ok(vec![shipped, profiles.to_string().into_bytes()])
}
