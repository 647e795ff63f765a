//! Applies the policies of a directory, and turns them into objects.
//!
//! [`orlop_plugin_tools::policy_directory`] finds the policies, and the caller builds them.

use crate::apply::{self, Options};
use crate::cluster::{kebab, wait};
use crate::draft::Draft;
use crate::dry_run::Objects;
use crate::rbac::{self, Revisions};
use crate::spec::{Confinement, ModuleLocation};
use crate::{Session, Verdict, format_error};
use anyhow::{Context, Result, anyhow, bail, ensure};
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::DynamicApi;
use orlop_plugin::{Inspection, Kind};
use orlop_plugin_set::object::PluginSpec;
use orlop_plugin_set::program;
use orlop_plugin_tools::manifests::Document;
use orlop_plugin_tools::policy_directory::{CHUNK, EXCEPTION, PLUGIN, config_of};
use orlop_types::prelude::*;
use orlop_types::resources::{ORLOP_GROUP, PLUGIN_CHUNKS, PLUGINS, POLICY_EXCEPTIONS};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// With this manager, an object is written as by `kubectl apply --server-side`, which removes the settings of an earlier
/// `kubectl apply` or `orlop plugin apply` that the file lacks.
const FIELD_MANAGER: &str = "kubectl";

/// An object of a directory of policies.
#[derive(Clone, Debug)]
pub struct PolicyObject {
    /// The file or directory that it comes from, for messages.
    pub origin: String,
    pub name: String,
    pub value: Value,
}

/// The objects of a directory of policies, in the order in which they are applied.
#[derive(Debug, Default)]
pub struct PolicyObjects {
    /// These precede the policies, so that no excepted request is denied in between.
    pub exceptions: Vec<PolicyObject>,
    pub chunks: Vec<PolicyObject>,
    pub plugins: Vec<PolicyObject>,
}

impl PolicyObjects {
    /// Sorts the objects of a directory's files, and applies the flags to its Plugins.
    ///
    /// # Errors
    /// If a Plugin is invalid, or a flag cannot be applied to it.
    pub fn new(documents: &[Document], options: &Options) -> Result<Self> {
        let mut objects = Self::default();
        for document in documents {
            let mut object = PolicyObject {
                origin: format!("{}:{}", document.file, document.line),
                name: document.name().to_owned(),
                value: document.value.clone(),
            };

            if document.is(ORLOP_GROUP, PLUGIN) {
                object.value = revise(&object.value, options).with_context(|| document.to_string())?;
                objects.plugins.push(object);
            } else if document.is(ORLOP_GROUP, CHUNK) {
                objects.add_chunk(object);
            } else if document.is(ORLOP_GROUP, EXCEPTION) {
                objects.exceptions.push(object);
            } else {
                bail!("{document} is not a policy");
            }
        }
        Ok(objects)
    }

    /// Adds the objects of the plugin that was built from `path`.
    pub fn add(&mut self, path: &Path, Objects { chunks, plugin }: Objects) -> Result<()> {
        let object = |value: Value| -> Result<PolicyObject> {
            let name = Object::from_value(&value)?.name().to_owned();
            Ok(PolicyObject { origin: path.display().to_string(), name, value })
        };

        for chunk in chunks {
            self.add_chunk(object(chunk)?);
        }
        self.plugins.push(object(plugin)?);
        Ok(())
    }

    /// Plugins with the same dependencies share their chunks.
    fn add_chunk(&mut self, chunk: PolicyObject) {
        if self.chunks.iter().all(|other| other.name != chunk.name) {
            self.chunks.push(chunk);
        }
    }

    /// Fails if one object would replace another.
    pub fn check_names(&self, modules: &[Module]) -> Result<()> {
        let named = |object: &PolicyObject| (object.name.clone(), object.origin.clone());
        let built = modules.iter().map(|it| (kebab(&it.found.manifest.name), it.path.display().to_string()));

        check_unique(PLUGIN, self.plugins.iter().map(named).chain(built))?;
        check_unique(EXCEPTION, self.exceptions.iter().map(named))
    }
}

fn check_unique(kind: &str, objects: impl Iterator<Item = (String, String)>) -> Result<()> {
    let mut origins = BTreeMap::new();
    for (name, origin) in objects {
        if let Some(first) = origins.get(&name) {
            bail!("both {first} and {origin} define the {kind} {name}; remove or rename one of them");
        }
        origins.insert(name, origin);
    }
    Ok(())
}

/// Applies the flags to a Plugin of a file. It keeps its own grants.
fn revise(plugin: &Value, options: &Options) -> Result<Value> {
    ensure!(
        !options.shadow && !options.skip_trial && options.key.is_none(),
        "--shadow, --skip-trial and --key cannot change a printed Plugin; print it again with that flag"
    );
    let spec = PluginSpec::of(&Object::from_value(plugin)?)?;
    let kind = Kind::ALL.into_iter().find(|kind| kind.as_str() == spec.kind).unwrap_or(Kind::Admission);
    ensure!(
        kind == Kind::Admission || !options.audit.enables(false),
        "only admission plugins can audit objects"
    );

    let mut draft = Draft::from_manifest(plugin)?;
    Confinement::from_flags(options.namespaces.clone(), options.all_namespaces, kind)?.apply(&mut draft.spec);
    options.policy.to_change(kind)?.apply(&mut draft.spec);
    options.audit.apply(&mut draft.spec);

    // The output of `kubectl get` has these fields, and an apply would fail with them.
    draft.metadata.resource_version = None;
    draft.metadata.uid = None;
    draft.metadata.managed_fields = None;
    Ok(draft.to_manifest())
}

/// Returns the options for one policy, with the configuration that is beside it.
#[must_use]
pub fn options_for(policy: &Path, options: &Options) -> Options {
    Options { config: config_of(policy).map(|file| file.display().to_string()), ..options.clone() }
}

/// Refuses the flags that describe one plugin.
pub fn check_options(options: &Options) -> Result<()> {
    let flags = [
        ("--name", options.name.is_some()),
        ("--config", options.config.is_some()),
        ("--at", matches!(options.location, ModuleLocation::File(_))),
        ("--image", matches!(options.location, ModuleLocation::Image(_))),
        ("--signature", options.signature.is_some()),
        ("--endpoint", !options.endpoints.endpoints.is_empty()),
        ("--registry", !options.endpoints.registries.is_empty()),
        ("--bind", !options.roles.bind.is_empty()),
        ("--bind-any-role", options.roles.bind_any_role),
        ("--finalizers", options.finalizers.is_some()),
    ];

    match flags.into_iter().find(|(_, is_set)| *is_set) {
        Some((flag, _)) => bail!(
            "{flag} is for one plugin, not for a directory of policies; put the configuration of NAME.py in \
             NAME.config.yaml, or replace the policy with the output of `orlop plugin apply --dry-run -o yaml`"
        ),
        None => Ok(()),
    }
}

/// The interpreters of [`Module`]s. Each has many megabytes, so it is kept only once.
#[derive(Default)]
pub struct SharedInterpreters(Mutex<BTreeSet<Arc<[u8]>>>);

impl SharedInterpreters {
    fn share(&self, interpreter: &[u8]) -> Arc<[u8]> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = all.get(interpreter).cloned().unwrap_or_else(|| interpreter.into());
        all.insert(shared.clone());
        shared
    }
}

/// A plugin that has been built, and waits to be applied.
pub struct Module {
    path: PathBuf,
    found: Inspection,
    is_project: bool,
    /// Empty unless the module is a program.
    interpreter: Arc<[u8]>,
    /// The bytes that follow the interpreter.
    rest: Vec<u8>,
}

impl Module {
    /// # Errors
    /// If the options do not suit the plugin.
    pub fn new(
        path: &Path,
        is_project: bool,
        (wasm, found): (&[u8], Inspection),
        options: &Options,
        interpreters: &SharedInterpreters,
    ) -> Result<Self> {
        apply::settings(&options_for(path, options), &found)?;

        let length = program::split(wasm)?.map_or(0, |parts| parts.interpreter.len());
        let (interpreter, rest) = wasm.split_at(length);
        let interpreter = interpreters.share(interpreter);
        Ok(Self { path: path.to_owned(), found, is_project, interpreter, rest: rest.to_vec() })
    }
}

/// Applies all objects and modules. One that fails is reported, and does not stop the others.
pub async fn install(
    session: &Session,
    options: Options,
    directory: &Path,
    objects: &PolicyObjects,
    modules: &[Module],
) -> Result<Verdict> {
    // Without this, a cluster that cannot be reached would be reported for each policy.
    crate::attached::is_attached(&session.client).await?;

    let progress = session.progress();
    let mut failed = Vec::new();
    let mut record = |origin: &str, result: Result<Verdict>| {
        if let Err(error) = &result {
            progress.error(&format!("{origin}: {}", progress.printable(&format_error(error))));
        }
        if !matches!(result, Ok(Verdict::Success)) {
            failed.push(origin.to_owned());
        }
    };

    for exception in &objects.exceptions {
        record(&exception.origin, install_exception(session, exception).await);
    }
    for chunk in &objects.chunks {
        record(&chunk.origin, install_chunk(session, chunk).await);
    }
    for plugin in &objects.plugins {
        record(&plugin.origin, install_plugin(session, &options, plugin).await);
    }
    for module in modules {
        let options = Options { is_project: module.is_project, ..options_for(&module.path, &options) };
        let wasm = [&*module.interpreter, &module.rest].concat();
        let connect = async { Ok(session.clone()) };
        let result = apply::install(&session.environment, &options, &wasm, &module.found, connect).await;
        record(&module.path.display().to_string(), result);
    }

    warn_about_predecessor(session, directory, objects, modules).await?;
    if failed.is_empty() {
        return Ok(Verdict::Success);
    }
    progress.error(&format!("these have failed: {}; all others were applied", failed.join(", ")));
    Ok(Verdict::Failure)
}

/// A directory with one source file is one plugin, which has the directory's name. It outlives the addition of a file.
async fn warn_about_predecessor(
    session: &Session,
    directory: &Path,
    objects: &PolicyObjects,
    modules: &[Module],
) -> Result<()> {
    let directory = std::path::absolute(directory)?;
    let name = kebab(&directory.file_name().unwrap_or_default().to_string_lossy());
    let is_current = objects.plugins.iter().any(|plugin| plugin.name == name)
        || modules.iter().any(|module| kebab(&module.found.manifest.name) == name);

    if !is_current && !name.is_empty() && session.plugins().get_opt(&name).await.is_ok_and(|it| it.is_some())
    {
        session.progress().warning(&format!(
            "the cluster also has the plugin {name}; if that is this directory from when it had one policy, change \
             the exceptions that name it, and run `orlop plugin delete {name}`"
        ));
    }
    Ok(())
}

async fn install_exception(session: &Session, exception: &PolicyObject) -> Result<Verdict> {
    write(session, &POLICY_EXCEPTIONS, exception).await?;
    session.progress().result(&format!("policyexception.orlop.dev/{} is applied", exception.name));
    Ok(Verdict::Success)
}

/// A chunk's name is its digest, so an existing one is the same.
async fn install_chunk(session: &Session, chunk: &PolicyObject) -> Result<Verdict> {
    match DynamicApi::dynamic(&session.client, &PLUGIN_CHUNKS, "").create(&chunk.value).await {
        Err(error) if !error.is(Reason::AlreadyExists) => Err(anyhow!(error)),
        _ => Ok(Verdict::Success),
    }
}

async fn install_plugin(session: &Session, options: &Options, plugin: &PolicyObject) -> Result<Verdict> {
    let name = &plugin.name;
    let written = write(session, &PLUGINS, plugin).await?;
    if !PluginSpec::of(&written)?.is_enabled() {
        session.progress().result(&format!("plugin.orlop.dev/{name} is applied, and disabled"));
        return Ok(Verdict::Success);
    }

    let generation = written.meta().generation;
    if rbac::write_or_note(session, name, Revisions::Requested).await {
        rbac::wait_until_noticed(session, name, generation, options.timeout).await?;
    }
    wait(session, name, generation, options.timeout, |_| true).await
}

async fn write(session: &Session, resource: &Gvr, object: &PolicyObject) -> Result<Arc<Object>> {
    let api = DynamicApi::dynamic(&session.client, resource, "").with_field_manager(FIELD_MANAGER);
    let written = api.apply(&object.name, &object.value).await;
    written.with_context(|| format!("cannot write {}/{}", resource.group_resource(), object.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_objects_cannot_have_one_name() {
        let object = |name: &str, origin: &str| PolicyObject {
            origin: origin.to_owned(),
            name: name.to_owned(),
            value: Value::Null,
        };
        let mut objects = PolicyObjects {
            exceptions: vec![object("a", "e.yaml:1")],
            plugins: vec![object("a", "a.py"), object("b", "b.py")],
            ..PolicyObjects::default()
        };
        objects.check_names(&[]).unwrap();

        objects.plugins.push(object("a", "a.yaml:1"));
        let error = objects.check_names(&[]).unwrap_err().to_string();
        assert!(error.contains("both a.py and a.yaml:1 define the Plugin a"), "{error}");
    }

    #[test]
    fn an_interpreter_is_kept_once() {
        let interpreters = SharedInterpreters::default();
        let first = interpreters.share(b"python");

        assert!(Arc::ptr_eq(&first, &interpreters.share(b"python")));
        assert_eq!(&*interpreters.share(b"rego"), b"rego");
    }
}
