//! What `orlop plugin apply` makes of a `Plugin` object.
//!
//! The object is read, changed and written as a whole, so that nothing of a value that is replaced stays. What nobody
//! asked to change does stay: limits, grants, the rollout, and the configuration where none is given. What belongs to the
//! version before (its digest, signature, source, a pinned revision) never does.

use anyhow::{Context, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use orlop_cloud::Endpoint;
use orlop_plugin::Inspection;
use orlop_plugin_manager::object::MODULE;
use serde_json::{Value, json};
use std::io::Write;
use std::path::Path;

/// What a module may have in base64: a request may have 3 MiB, and there is more in it.
const MAX_INLINE: usize = (3 << 20) - (64 << 10);
/// Of an ed25519 signature.
const SIGNATURE_BYTES: usize = 64;

/// Where the masters find the module.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// In the object.
    Inline,
    /// In this file of theirs.
    File(String),
    /// In a registry.
    Image(String),
}

/// `spec.source`, and the module where the object carries it.
#[derive(Debug)]
pub(super) struct Located {
    source: Value,
    module: Option<String>,
}

impl Place {
    /// Says in an object where the module is.
    ///
    /// # Errors
    /// Where the module does not fit into an object, or the path depends on who reads it.
    pub(super) fn locate(self, wasm: &[u8]) -> Result<Located> {
        let elsewhere = |source| Located { source, module: None };
        Ok(match self {
            // The module is in the annotation, which `kubectl describe` cuts short.
            Self::Inline => Located { source: json!({ "inline": "" }), module: Some(encode(wasm)?) },
            Self::File(path) if !Path::new(&path).is_absolute() => {
                bail!("--at {path}: it must be the whole path of the file on the masters, from / on")
            }
            Self::File(path) => elsewhere(json!({ "file": path })),
            Self::Image(reference) => elsewhere(json!({ "image": reference })),
        })
    }
}

/// What a new version brings beside its module. What is `None` or `false` stays as it is, but for the signature.
#[derive(Debug, Default)]
pub(super) struct Wish {
    pub(super) config: Option<Value>,
    pub(super) signature: Option<String>,
    pub(super) shadow: bool,
    pub(super) endpoints: Vec<Endpoint>,
    /// In addition to those that it has.
    pub(super) grants: Vec<orlop_plugin::manifest::Permission>,
}

/// Puts a module into an object, which may be new.
pub(super) fn revise(object: &mut Value, found: &Inspection, located: &Located, wish: &Wish) {
    let annotations = &mut object["metadata"]["annotations"];
    if let Some(module) = &located.module {
        annotations[MODULE] = module.as_str().into();
    } else if let Some(annotations) = annotations.as_object_mut() {
        annotations.remove(MODULE);
    }
    let spec = &mut object["spec"];
    if let Some(spec) = spec.as_object_mut() {
        for of_the_version_before in ["signature", "revision", "enabled"] {
            spec.remove(of_the_version_before);
        }
    }
    spec["kind"] = found.manifest.kind.as_str().into();
    spec["world"] = found.manifest.world.as_str().into();
    spec["digest"] = found.digest.to_string().into();
    spec["source"] = located.source.clone();
    if let Some(signature) = &wish.signature {
        spec["signature"] = signature.as_str().into();
    }
    if let Some(config) = &wish.config {
        spec["config"] = config.clone();
    }
    if !wish.grants.is_empty() {
        spec["grants"] = super::rights::joined(&spec["grants"], &wish.grants);
    }
    if !wish.endpoints.is_empty() {
        spec["endpoints"] = json!(wish.endpoints);
    }
    if wish.shadow {
        spec["rollout"] = json!({ "shadow": {}, "paused": true });
    }
}

/// The configuration that `--config` gives.
///
/// # Errors
/// Where it is no JSON object.
pub(super) fn config(given: &str) -> Result<Value> {
    match serde_json::from_str(given) {
        Ok(config @ Value::Object(_)) => Ok(config),
        Ok(Value::Null) => Ok(json!({})),
        Ok(_) => bail!("--config {given}: it must be a JSON object, such as '{{\"limit\": 3}}'"),
        Err(error) => bail!("--config {given}: it is no JSON: {error}"),
    }
}

/// What `--endpoint` gives.
///
/// # Errors
/// Where a cluster would refuse it.
pub(super) fn endpoint(given: &str) -> Result<Endpoint> {
    let mut parts = given.split(',');
    let mut endpoint = Endpoint { url: parts.next().unwrap_or_default().to_owned(), ..Endpoint::default() };
    for part in parts {
        match part.split_once('=') {
            Some(("secret", name)) => name.clone_into(&mut endpoint.secret_name),
            Some(("fingerprint", digest)) => digest.clone_into(&mut endpoint.fingerprint),
            Some(("ca", file)) => {
                let pem = std::fs::read_to_string(file);
                endpoint.certificate_authority =
                    pem.with_context(|| format!("--endpoint: cannot read {file}"))?;
            }
            _ => bail!("--endpoint: after the URL there may be secret=NAME, ca=FILE and fingerprint=SHA256"),
        }
    }
    endpoint.check().map_err(|why| anyhow::anyhow!("--endpoint: {why}"))?;
    Ok(endpoint)
}

/// The signature that a text is, or that the file of this name holds.
///
/// # Errors
/// Where it is neither.
pub(super) fn signature(given: &str) -> Result<String> {
    let text = if Path::new(given).is_file() {
        std::fs::read_to_string(given).with_context(|| format!("cannot read {given}"))?
    } else {
        given.to_owned()
    };
    let text: String = text.split_ascii_whitespace().collect();
    match STANDARD.decode(&text) {
        Ok(bytes) if bytes.len() == SIGNATURE_BYTES => Ok(text),
        _ => bail!(
            "--signature {given}: it is neither a file that holds an ed25519 signature in base64, nor one: that is the \
             base64 of {SIGNATURE_BYTES} bytes"
        ),
    }
}

fn encode(wasm: &[u8]) -> Result<String> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
    gzip.write_all(wasm)?;
    let text = STANDARD.encode(gzip.finish()?);
    if text.len() > MAX_INLINE {
        bail!(
            "packed, the module has {} bytes, and no more than {MAX_INLINE} fit into an object: put the file where every \
             master can read it and name that path by --at, or put it into a registry and name it by --image",
            text.len()
        );
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::Object;
    use orlop_plugin_manager::object::{PluginSpec, unpack_text};
    use orlop_plugin_tools::sections::with_manifest;

    fn module() -> Vec<u8> {
        let manifest = json!({
            "manifestVersion": 1, "name": "Quota", "kind": "admission", "world": "orlop:admission/admission@1.0.0",
            "admission": {
                "phases": ["validate"],
                "rules": [{ "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"] }],
            },
        });
        with_manifest(b"\0asm\x01\0\0\0".to_vec(), manifest.to_string().as_bytes())
    }

    /// An object as the host reads it, after this module came into it.
    fn applied(object: &mut Value, place: Place, wish: &Wish) -> PluginSpec {
        let wasm = module();
        let found = orlop_plugin::inspect(&wasm).unwrap();
        revise(object, &found, &place.locate(&wasm).unwrap(), wish);
        let spec = PluginSpec::of(&Object::from_value(object).unwrap()).unwrap();
        assert_eq!(spec.digest, found.digest.to_string());
        spec
    }

    fn new() -> Value {
        json!({ "metadata": { "name": "quota" } })
    }

    #[test]
    fn the_object_says_where_the_module_is_and_which_it_is() {
        let mut object = new();
        let inline = applied(&mut object, Place::Inline, &Wish::default());
        assert_eq!(unpack_text(&inline.source.inline.unwrap()).unwrap(), module());
        // What `kubectl describe` prints in full holds no module.
        assert!(object["spec"].to_string().len() < 300, "{object}");
        let file = applied(&mut object, Place::File("/srv/quota.wasm".into()), &Wish::default());
        assert_eq!((file.source.file.as_deref(), file.source.inline), (Some("/srv/quota.wasm"), None));
        assert_eq!(object["metadata"]["annotations"], json!({}));
        let image = Place::Image("oci://registry.example.org/quota:1".into());
        let image = applied(&mut object, image, &Wish::default());
        assert_eq!(image.source.image.as_deref(), Some("oci://registry.example.org/quota:1"));
        let error = Place::File("quota.wasm".into()).locate(&module()).unwrap_err().to_string();
        assert!(error.contains("the whole path"), "{error}");
    }

    #[test]
    fn nothing_of_what_is_replaced_stays_and_the_rest_does() {
        let old = json!({
            "metadata": { "name": "quota", "annotations": { "team": "a", MODULE: "old" } },
            "spec": {
                "source": { "image": "oci://a/b:1" }, "digest": "sha256:old", "signature": "old", "revision": 3,
                "enabled": false, "limits": { "deadlineMilliseconds": 9 }, "failurePolicy": "Ignore",
                "config": { "old": { "a": 1 }, "both": { "a": 1 } },
                "rollout": { "shadow": { "minimumRequests": 9 }, "canary": { "percent": 5 } },
            },
        });
        let mut object = old.clone();
        let spec = applied(&mut object, Place::Inline, &Wish::default());
        assert_eq!(object["metadata"]["annotations"]["team"], "a");
        for stays in ["config", "rollout", "limits", "failurePolicy"] {
            assert_eq!(object["spec"][stays], old["spec"][stays], "{stays}");
        }
        assert_eq!((spec.signature.as_str(), spec.revision, spec.enabled), ("", None, None));
        assert_eq!(object["spec"]["source"], json!({ "inline": "" }));

        let config = json!({ "both": { "b": null } });
        let signature = Some("c2lnbmF0dXJl".to_owned());
        let mut object = old.clone();
        let wish = Wish { config: Some(config.clone()), signature, shadow: true, ..Wish::default() };
        let spec = applied(&mut object, Place::File("/a".into()), &wish);
        assert_eq!((spec.config, spec.signature.as_str()), (Some(config), "c2lnbmF0dXJl"));
        assert_eq!(object["spec"]["rollout"], json!({ "shadow": {}, "paused": true }));
        assert_eq!(object["spec"]["source"], json!({ "file": "/a" }));
    }

    #[test]
    fn a_configuration_is_an_object() {
        assert_eq!(config(r#"{"limit": 3}"#).unwrap(), json!({ "limit": 3 }));
        assert_eq!(config("null").unwrap(), json!({}));
        for (wrong, words) in [("3", "must be a JSON object"), ("{limit: 3}", "is no JSON")] {
            let error = config(wrong).unwrap_err().to_string();
            assert!(error.contains(words) && error.contains(wrong), "{error}");
        }
    }

    #[test]
    fn a_signature_is_a_text_or_a_file() {
        let text = STANDARD.encode([7; SIGNATURE_BYTES]);
        assert_eq!(signature(&text).unwrap(), text);
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("quota.sig");
        std::fs::write(&file, format!("{text}\n")).unwrap();
        assert_eq!(signature(file.to_str().unwrap()).unwrap(), text);
        for wrong in ["/does/not/exist", "c2hvcnQ=", ""] {
            assert!(signature(wrong).unwrap_err().to_string().contains("64 bytes"), "{wrong}");
        }
    }

    #[test]
    fn what_is_too_large_for_an_object_is_told_where_to_put_it() {
        // Bytes that gzip cannot make fewer.
        let mut state = 7_u64;
        let noise: Vec<u8> = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            state.to_be_bytes()[0]
        })
        .take(MAX_INLINE)
        .collect();
        let error = Place::Inline.locate(&noise).unwrap_err().to_string();
        assert!(error.contains("--at") && error.contains("--image"), "{error}");
        assert!(Place::File("/a".into()).locate(&noise).is_ok());
    }
}
