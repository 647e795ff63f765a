//! How `orlop plugin apply` updates a `Plugin` object.
//!
//! The object is read, changed and written as a whole, so a replaced value leaves nothing behind. Settings that the
//! user did not specify are kept: limits, grants, the rollout and the configuration. Fields that belong to the previous
//! version (its digest, signature, source, pause, promotion and pinned revision) are never kept.

use crate::audit_settings::AuditChange;
use crate::draft::{Draft, DraftSpec};
use crate::policy_settings::PolicyChange;
use crate::{Environment, promotion};
use anyhow::{Context, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use orlop_plugin::{Digest, Inspection, Kind};
use orlop_plugin_api::Unchecked;
use orlop_plugin_api::annotations::{MODULE, PROMOTED, ROLLBACK, SKIP_TRIAL};
use orlop_plugin_set::chunks::{self, Chunk};
use orlop_plugin_set::object::{FinalizerPolicy, PluginSpec, Program, Source, check_namespaces, controls};
use orlop_plugin_set::program::{self, Parts};
use orlop_plugin_tools::interpreters::Packed;
use orlop_plugin_tools::json_file;
use orlop_plugin_tools::languages::language_of;
use orlop_types::prelude::*;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::path::Path;

/// The maximum size of an embedded module in base64. The store accepts 2 MiB, including the rest of the object.
const MAX_INLINE: usize = (2 << 20) - (128 << 10);
/// The same on Kubernetes, which limits all annotations of an object to 256 KiB.
const MAX_INLINE_ON_KUBERNETES: usize = 192 << 10;
/// The maximum size of a configuration file, which is that of a request.
const MAX_CONFIG: usize = 3 << 20;
/// The length of an ed25519 signature.
const SIGNATURE_BYTES: usize = 64;

/// The annotation with which `orlop dev` records the project that a Plugin was built from.
pub(crate) const DEV_PROJECT: &str = "orlop.dev/dev-project";

/// Where the masters find the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ModuleLocation {
    /// In the object: as source files if the module is a program that fits there, and otherwise embedded. A module that
    /// is too large for that is in PluginChunks.
    #[default]
    Cluster,
    /// In this file on each master.
    File(String),
    /// In a registry.
    Image(String),
}

/// The value of `spec.source`, and the encoded module if it is embedded.
#[derive(Debug)]
pub(crate) struct ResolvedSource {
    pub(crate) source: Source,
    module: Option<String>,
    /// The chunks that must be uploaded.
    pub(crate) chunks: Vec<Chunk>,
    /// Set for a program.
    pub(crate) interpreter: Option<Packed>,
    /// Set if the interpreter is this host's build of the current one.
    pub(crate) interpreter_name: Option<String>,
}

impl ResolvedSource {
    /// Returns the source of a program with the name of its interpreter, which is the same on every host.
    pub(crate) fn portable(&self) -> Option<Source> {
        let mut source = self.source.clone();
        source.program.as_mut()?.interpreter = self.interpreter_name.clone()?;
        Some(source)
    }

    /// Returns the `shadowDigest` of [`Self::portable`]. That of the module would depend on the build.
    pub(crate) fn portable_digest(&self) -> Option<String> {
        Some(Digest::of(json!(self.portable()?).to_string().as_bytes()).to_string())
    }

    /// Moves an embedded module to chunks if kube-apiserver would reject it.
    pub(crate) fn fit_kubernetes(&mut self, wasm: &[u8]) -> Result<()> {
        if self.module.as_ref().is_some_and(|text| text.len() > MAX_INLINE_ON_KUBERNETES) {
            *self = Self::from_chunks(chunks::split(wasm)?);
        }
        Ok(())
    }

    fn from_chunks(chunks: Vec<Chunk>) -> Self {
        let names: Vec<_> = chunks.iter().map(|chunk| chunk.name.clone()).collect();
        Self {
            source: Source { chunks: Some(names), ..Source::default() },
            module: None,
            chunks,
            interpreter: None,
            interpreter_name: None,
        }
    }

    /// Returns `None` unless the module is a program that an object can hold.
    pub(crate) fn from_program(environment: &Environment, wasm: &[u8]) -> Result<Option<Self>> {
        let Some(Parts { interpreter, files, manifest }) = program::split(wasm)? else { return Ok(None) };
        if let Err(error) = files.check() {
            environment.progress.note(&format!("the object holds a module instead of source files: {error}"));
            return Ok(None);
        }

        let interpreter_name = match language_of(Path::new(&files.main)) {
            Some(language) => environment.interpreters.name_of(language, interpreter)?,
            None => None,
        };
        let interpreter = environment.interpreters.pack(interpreter)?;
        let chunks = chunks::split(&files.dependencies)?;
        let program = Program {
            interpreter: interpreter.digest.clone(),
            main: files.main,
            files: files.files,
            dependencies: chunks.iter().map(|chunk| chunk.name.clone()).collect(),
            manifest: manifest.to_owned(),
        };
        Ok(Some(Self {
            source: Source { program: Some(program), ..Source::default() },
            module: None,
            chunks,
            interpreter: Some(interpreter),
            interpreter_name,
        }))
    }
}

impl ModuleLocation {
    /// Builds the source of a Plugin object.
    ///
    /// # Errors
    /// If the path is relative.
    pub(crate) fn locate(self, environment: &Environment, wasm: &[u8]) -> Result<ResolvedSource> {
        let elsewhere = |source| ResolvedSource {
            source,
            module: None,
            chunks: Vec::new(),
            interpreter: None,
            interpreter_name: None,
        };
        Ok(match self {
            Self::Cluster => {
                ResolvedSource::from_program(environment, wasm)?.map_or_else(|| in_cluster(wasm), Ok)?
            }
            Self::File(path) if !Path::new(&path).is_absolute() => {
                bail!("--at {path}: expected the absolute path of the file on the masters")
            }
            Self::File(path) => elsewhere(Source { file: Some(path), ..Source::default() }),
            Self::Image(reference) => elsewhere(Source { image: Some(reference), ..Source::default() }),
        })
    }
}

/// The change of `spec.namespaces`.
#[derive(Debug, Default)]
pub(crate) enum Confinement {
    #[default]
    Keep,
    Remove,
    Set(BTreeSet<String>),
}

impl Confinement {
    pub(crate) fn from_flags(
        namespaces: Option<Vec<String>>,
        all_namespaces: bool,
        kind: Kind,
    ) -> Result<Self> {
        let Some(namespaces) = namespaces.map(BTreeSet::from_iter) else {
            return Ok(if all_namespaces { Self::Remove } else { Self::Keep });
        };

        ensure!(
            matches!(kind, Kind::Controller | Kind::Admission),
            "--namespaces is not supported for {kind} plugins"
        );
        check_namespaces(Some(&namespaces)).context("--namespaces")?;
        Ok(Self::Set(namespaces))
    }

    pub(crate) fn apply(&self, spec: &mut DraftSpec) {
        match self {
            Self::Keep => {}
            Self::Remove => spec.namespaces = None,
            Self::Set(names) => spec.namespaces = Some(Unchecked::Valid(names.iter().cloned().collect())),
        }
    }
}

/// The settings to apply with a new module. A field that is `None`, `false` or empty keeps its current value, except
/// for the signature.
#[derive(Debug, Default)]
pub(crate) struct ApplySettings {
    pub(crate) confinement: Confinement,
    pub(crate) policy: PolicyChange,
    pub(crate) config: Option<Value>,
    pub(crate) signature: Option<String>,
    /// Whether the module stays in shadow until it is promoted.
    pub(crate) shadow: bool,
    /// Whether this revision decides without a trial.
    pub(crate) skip_trial: bool,
    pub(crate) finalizers: Option<FinalizerPolicy>,
    pub(crate) audit: AuditChange,
    pub(crate) endpoints: crate::endpoints::Change,
    /// Replaces the existing grants.
    pub(crate) narrowed_grants: Option<Vec<orlop_plugin::manifest::Permission>>,
    /// Added to the existing grants.
    pub(crate) grants: Vec<orlop_plugin::manifest::Permission>,
    /// The value of [`DEV_PROJECT`], which is never kept.
    pub(crate) dev_project: Option<String>,
    /// Whether a later `kubectl apply` removes these settings. It must not for a module, because a script may follow
    /// that with a partial object.
    pub(crate) records_last_applied: bool,
}

/// Writes a module and its settings into a new or existing object.
pub(crate) fn revise(
    draft: &mut Draft,
    found: &Inspection,
    located: &ResolvedSource,
    settings: &ApplySettings,
) {
    let digest = found.digest.to_string();
    let previous_namespaces = crate::stranded::namespaces(&draft.spec);
    let is_paused = settings.shadow
        || promotion::is_paused(draft, &digest)
        || located.portable_digest().is_some_and(|printed| promotion::is_paused(draft, &printed));

    for key in [MODULE, PROMOTED, ROLLBACK, DEV_PROJECT] {
        draft.remove_annotation(key);
    }
    if let Some(module) = &located.module {
        draft.annotate(MODULE, module);
    }
    if let Some(project) = &settings.dev_project {
        draft.annotate(DEV_PROJECT, project);
    }

    let spec = &mut draft.spec;
    spec.kind = Some(found.manifest.kind.as_str().to_owned());
    spec.world = Some(found.manifest.world.as_str().to_owned());
    spec.source = Some(json!(located.source));
    // Without a digest, a program can be edited in the object.
    spec.digest = located.interpreter.is_none().then(|| digest.clone());
    spec.signature.clone_from(&settings.signature);
    spec.shadow_digest = is_paused.then_some(digest);
    spec.revision = None;
    spec.enabled = None;

    settings.confinement.apply(spec);
    settings.policy.apply(spec);
    if let Some(config) = &settings.config {
        spec.config = Some(config.clone());
    }
    if let Some(narrowed) = &settings.narrowed_grants {
        spec.grants = Some(json!(narrowed));
    }
    // A printed program states even empty grants, and syncing it must not create another revision.
    if !settings.grants.is_empty() || located.source.program.is_some() {
        spec.grants = Some(crate::permissions::joined(spec.grants.as_ref(), &settings.grants));
    }
    settings.endpoints.apply(spec);
    settings.audit.apply(spec);

    crate::stranded::revise(draft, &found.manifest, settings.finalizers, &previous_namespaces);
    revise_waiver(draft, found, settings.skip_trial);
}

/// Sets the annotation that skips the trial of this revision, or removes that of another revision.
fn revise_waiver(draft: &mut Draft, found: &Inspection, skip_trial: bool) {
    // The cluster refuses an invalid spec before its trial.
    let Ok(spec) = PluginSpec::deserialize(&draft.spec.to_value()) else { return };
    let waiver = controls::waiver(found.digest, &spec);

    if skip_trial {
        draft.annotate(SKIP_TRIAL, &waiver);
    } else if draft.annotation(SKIP_TRIAL) != Some(&waiver) {
        draft.remove_annotation(SKIP_TRIAL);
    }
}

/// Parses `--config`, which is a JSON object, a JSON or YAML file, or `-` for standard input.
///
/// # Errors
/// If it is none of these, or does not hold an object.
pub fn config(given: &str) -> Result<Value> {
    let config = match serde_json::from_str(given) {
        Ok(config) => config,
        Err(error) if given.trim_start().starts_with('{') => bail!("--config {given}: invalid JSON: {error}"),
        Err(_) => config_file(given).with_context(|| format!("--config {given}"))?,
    };
    match config {
        Value::Object(_) => Ok(config),
        Value::Null => Ok(json!({})),
        _ => bail!("--config {given}: the value must be a JSON object, such as '{{\"limit\": 3}}'"),
    }
}

pub(crate) fn config_file(path: &str) -> Result<Value> {
    let source: Box<dyn Read> = match path {
        "-" => Box::new(std::io::stdin()),
        path => Box::new(std::fs::File::open(path).context("expected a JSON object or a readable file")?),
    };
    let mut bytes = Vec::new();
    source.take(MAX_CONFIG as u64 + 1).read_to_end(&mut bytes).context("cannot read the file")?;
    ensure!(bytes.len() <= MAX_CONFIG, "the file is larger than {} MiB", MAX_CONFIG >> 20);
    let config: Value = match json_file::parse(&bytes) {
        Ok(config) => config,
        Err(error) if Path::new(path).extension().is_some_and(|end| end == "json") => {
            bail!("invalid JSON: {error}")
        }
        Err(_) => orlop_yaml::from_slice(&bytes)?,
    };
    // An empty file is more likely the output of a failed command than a request to remove the configuration.
    ensure!(!config.is_null(), "the file is empty; use '{{}}' for an empty configuration");
    Ok(config)
}

/// Parses `--signature`, which is a base64 signature or a file that contains one.
///
/// # Errors
/// If it is neither.
pub(crate) fn signature(given: &str) -> Result<String> {
    let text = if Path::new(given).is_file() {
        std::fs::read_to_string(given).with_context(|| format!("cannot read {given}"))?
    } else {
        given.to_owned()
    };
    let text: String = text.trim_start_matches('\u{feff}').split_ascii_whitespace().collect();
    match STANDARD.decode(&text) {
        Ok(bytes) if bytes.len() == SIGNATURE_BYTES => Ok(text),
        _ => bail!(
            "--signature {given}: expected an ed25519 signature ({SIGNATURE_BYTES} bytes in base64), or a file that contains one"
        ),
    }
}

/// Embeds the module in the object if it fits, and otherwise cuts it into chunks.
fn in_cluster(wasm: &[u8]) -> Result<ResolvedSource> {
    let chunks = chunks::split(wasm)?;

    // The best compression is slow, so it is tried only if the chunks come close to fitting.
    if chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>() <= MAX_INLINE {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::best());
        gzip.write_all(wasm)?;
        let text = STANDARD.encode(gzip.finish()?);
        if text.len() <= MAX_INLINE {
            // The module goes into an annotation, which `kubectl describe` truncates.
            return Ok(ResolvedSource {
                source: Source { inline: Some(String::new()), ..Source::default() },
                module: Some(text),
                chunks: Vec::new(),
                interpreter: None,
                interpreter_name: None,
            });
        }
    }

    Ok(ResolvedSource::from_chunks(chunks))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::progress::Silent;
    use orlop_apimachinery::Object;
    use orlop_plugin_set::object::{PluginSpec, unpack_text};
    use orlop_plugin_tools::interpreters::InterpreterStore;
    use orlop_plugin_tools::sections::with_manifest;

    fn environment() -> Environment {
        Environment { builtins: &[], interpreters: InterpreterStore::new(&[], None), progress: &Silent }
    }

    fn module() -> Vec<u8> {
        let manifest = json!({
            "manifestVersion": 1, "name": "Quota", "kind": "admission", "world": "orlop:admission/admission@2.0.0",
            "admission": {
                "phases": ["validate"],
                "rules": [{ "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"] }],
            },
        });
        with_manifest(b"\0asm\x01\0\0\0".to_vec(), manifest.to_string().as_bytes())
    }

    /// Applies the module to an object, and returns the spec as the host parses it.
    fn applied(object: &mut Value, place: ModuleLocation, settings: &ApplySettings) -> PluginSpec {
        let wasm = module();
        let found = orlop_plugin::inspect(&wasm).unwrap();
        let mut draft = Draft::from_manifest(object).unwrap();
        revise(&mut draft, &found, &place.locate(&environment(), &wasm).unwrap(), settings);
        *object = draft.to_manifest();
        let spec = PluginSpec::of(&Object::from_value(object).unwrap()).unwrap();
        assert_eq!(spec.digest, found.digest.to_string());
        spec
    }

    fn new() -> Value {
        json!({ "metadata": { "name": "quota" } })
    }

    #[test]
    fn the_object_has_the_source_and_digest_of_the_module() {
        let mut object = new();
        let inline = applied(&mut object, ModuleLocation::Cluster, &ApplySettings::default());
        assert_eq!(unpack_text(&inline.source.inline.unwrap()).unwrap(), module());
        // `kubectl describe` prints the spec in full, so the module must not be in it.
        assert!(object["spec"].to_string().len() < 300, "{object}");
        let file =
            applied(&mut object, ModuleLocation::File("/srv/quota.wasm".into()), &ApplySettings::default());
        assert_eq!((file.source.file.as_deref(), file.source.inline), (Some("/srv/quota.wasm"), None));
        assert_eq!(object["metadata"]["annotations"], json!({}));
        let image = ModuleLocation::Image("oci://registry.example.org/quota:1".into());
        let image = applied(&mut object, image, &ApplySettings::default());
        assert_eq!(image.source.image.as_deref(), Some("oci://registry.example.org/quota:1"));
        let error = ModuleLocation::File("quota.wasm".into())
            .locate(&environment(), &module())
            .unwrap_err()
            .to_string();
        assert!(error.contains("the absolute path"), "{error}");
    }

    #[test]
    fn replaced_values_leave_nothing_behind_and_other_settings_are_kept() {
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
        let spec = applied(&mut object, ModuleLocation::Cluster, &ApplySettings::default());
        assert_eq!(object["metadata"]["annotations"]["team"], "a");
        for stays in ["config", "rollout", "limits", "failurePolicy"] {
            assert_eq!(object["spec"][stays], old["spec"][stays], "{stays}");
        }
        assert_eq!((spec.signature.as_str(), spec.revision, spec.enabled), ("", None, None));
        assert_eq!(object["spec"]["source"], json!({ "inline": "" }));

        let config = json!({ "both": { "b": null } });
        let signature = Some("c2lnbmF0dXJl".to_owned());
        let mut object = old.clone();
        let settings = ApplySettings {
            config: Some(config.clone()),
            signature,
            shadow: true,
            ..ApplySettings::default()
        };
        let spec = applied(&mut object, ModuleLocation::File("/a".into()), &settings);
        assert_eq!((spec.config, spec.signature.as_str()), (Some(config), "c2lnbmF0dXJl"));
        assert_eq!(object["spec"]["rollout"], old["spec"]["rollout"]);
        assert_eq!(json!(spec.rollout.map(|rollout| json!(rollout)["paused"].take())), true);
        assert_eq!(object["spec"]["source"], json!({ "file": "/a" }));
    }

    #[test]
    fn a_configuration_is_an_object() {
        assert_eq!(config(r#"{"limit": 3}"#).unwrap(), json!({ "limit": 3 }));
        assert_eq!(config("null").unwrap(), json!({}));
        for (wrong, expected) in [("3", "must be a JSON object"), ("{limit: 3}", "invalid JSON")] {
            let error = config(wrong).unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains(wrong), "{error}");
        }
    }

    #[test]
    fn a_configuration_can_be_a_json_or_yaml_file() {
        let directory = tempfile::tempdir().unwrap();
        let read = |name: &str, text: &str| {
            let path = directory.path().join(name);
            std::fs::write(&path, text).unwrap();
            config(path.to_str().unwrap()).map_err(|error| format!("{error:#}"))
        };
        for (name, text) in
            [("a.json", "\u{feff}{\"limit\": 3}\r\n"), ("a.yaml", "# why\nlimit: 3\n"), ("a", "limit: 3")]
        {
            assert_eq!(read(name, text), Ok(json!({ "limit": 3 })), "{name}");
        }
        for (name, text, expected) in [
            ("b.json", "{\n\"limit\": }", "invalid JSON: expected value at line 2"),
            ("b.yaml", "a: 1\n b: 2", "line 2"),
            ("list.yaml", "- 1", "must be a JSON object"),
            ("empty.yaml", "", "the file is empty"),
        ] {
            let error = read(name, text).unwrap_err();
            assert!(error.contains(name) && error.contains(expected), "{error}");
        }
        assert!(format!("{:#}", config("missing.yaml").unwrap_err()).contains("a readable file"));
    }

    #[test]
    fn a_signature_is_base64_or_a_file() {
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
    fn a_large_module_is_cut_into_chunks() {
        // Incompressible bytes.
        let mut state = 7_u64;
        let noise: Vec<u8> = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            state.to_be_bytes()[0]
        })
        .take(MAX_INLINE)
        .collect();
        let located = in_cluster(&noise).unwrap();
        assert_eq!((located.chunks.len(), located.module), (2, None));
        assert_eq!(located.source.chunks.unwrap()[1], located.chunks[1].name);
        assert!(ModuleLocation::File("/a".into()).locate(&environment(), &noise).is_ok());
    }
}
