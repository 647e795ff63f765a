//! Installs the policies of a check, and waits until they decide.

use crate::Environment;
use crate::cluster::state_name;
use crate::directory::{PolicyObject, PolicyObjects};
use crate::draft::Draft;
use crate::error::format_error;
use crate::module;
use crate::waiting::until;
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::{Api, ApiClient, ApiError, DynamicApi, WriteOptions};
use orlop_plugin::manifest::policy::{Mode, Workloads};
use orlop_plugin::{Kind, Manifest};
use orlop_plugin_api::{Plugin, PluginState};
use orlop_plugin_set::interpreter::name;
use orlop_plugin_set::object::{PluginSpec, unpack, unpack_text};
use orlop_plugin_set::settings::PolicySettings;
use orlop_types::prelude::*;
use orlop_types::resources::{PLUGIN_CHUNKS, PLUGINS, POLICY_EXCEPTIONS};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// An interpreter may have to be compiled first.
const LOAD_TIMEOUT: Duration = Duration::from_mins(10);

/// A plugin of the directory.
pub(super) struct Policy<'a> {
    object: &'a PolicyObject,
    spec: PluginSpec,
    pub(super) manifest: Manifest,
}

/// Stores the exceptions and the chunks, and reads the manifest of each plugin.
pub(super) async fn prepare<'a>(
    environment: &Environment,
    client: &dyn ApiClient,
    objects: &'a PolicyObjects,
) -> Result<Vec<Policy<'a>>> {
    for (resource, objects) in [(&POLICY_EXCEPTIONS, &objects.exceptions), (&PLUGIN_CHUNKS, &objects.chunks)]
    {
        for object in objects {
            write(client, resource, &object.name, &object.value)
                .await
                .with_context(|| object.origin.clone())?;
        }
    }

    let mut policies = Vec::new();
    for object in &objects.plugins {
        let policy = Policy::read(environment, client, object).await;
        policies.push(policy.with_context(|| object.origin.clone())?);
    }
    Ok(policies)
}

/// Installs the plugins that decide on requests.
pub(super) async fn install(
    environment: &Environment,
    client: &dyn ApiClient,
    policies: &[Policy<'_>],
) -> Result<()> {
    let mut builds = BTreeMap::new();
    let mut installed = Vec::new();
    for policy in policies {
        let origin = &policy.object.origin;
        if let Some(reason) = policy.why_unused() {
            environment.progress.note(&format!("{origin} takes no part in the check, because {reason}"));
            continue;
        }

        let generation = policy.install(environment, client, &mut builds).await;
        installed.push((policy, generation.with_context(|| origin.clone())?));
    }
    ensure!(
        !installed.is_empty(),
        "no policy checks requests; pass the directory of your policies to --policies"
    );

    let mut errors = Vec::new();
    for (policy, generation) in installed {
        if let Err(error) = policy.wait(client, generation).await {
            errors.push(format!(
                "{}: {}",
                policy.object.origin,
                environment.progress.printable(&format_error(&error))
            ));
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

impl<'a> Policy<'a> {
    async fn read(
        environment: &Environment,
        client: &dyn ApiClient,
        object: &'a PolicyObject,
    ) -> Result<Self> {
        let spec = PluginSpec::of(&Object::from_value(&object.value)?)?;
        let source = &spec.source;
        let builtin = environment.builtins.iter().find(|(name, _)| source.builtin.as_deref() == Some(name));

        let manifest = if let Some(program) = &source.program {
            Manifest::parse(program.manifest.as_bytes())?
        } else if let Some(text) = &source.inline {
            orlop_plugin::manifest_of(&unpack_text(text)?)?
        } else if source.has_chunks() {
            orlop_plugin::manifest_of(&unpack(source.assemble(client).await?)?)?
        } else if let Some(file) = &source.file {
            module::load(Path::new(file))?.1.manifest
        } else if let Some((_, wasm)) = builtin {
            orlop_plugin::manifest_of(&wasm.unpack()?)?
        } else {
            bail!(
                "the module of {} is not in the directory, and the check does not pull from a registry; replace the \
                 object with the plugin's source or its .wasm file",
                object.name
            );
        };
        Ok(Self { object, spec, manifest })
    }

    fn why_unused(&self) -> Option<String> {
        if self.manifest.kind != Kind::Admission {
            Some(format!("it is a {} plugin", self.manifest.kind))
        } else if !self.spec.is_enabled() {
            Some("it is disabled".to_owned())
        } else if self.spec.audit.as_ref().is_some_and(|audit| audit.only) {
            Some("it only audits".to_owned())
        } else {
            None
        }
    }

    /// Returns the generation of the object. `builds` has the digest of each interpreter that the cluster has.
    async fn install(
        &self,
        environment: &Environment,
        client: &dyn ApiClient,
        builds: &mut BTreeMap<String, String>,
    ) -> Result<i64> {
        let queries = self.manifest.queries.as_ref();
        ensure!(
            queries.is_none_or(|queries| queries.endpoints.is_empty() && !queries.images),
            "the policy {} calls endpoints or registries, which the check cannot do without a network; move it to \
             another directory, and test it with `orlop plugin test`",
            self.object.name
        );

        let mut draft = self.for_check()?;
        if let Some(program) = &self.spec.source.program {
            let interpreter = &program.interpreter;
            if !builds.contains_key(interpreter) {
                builds
                    .insert(interpreter.clone(), store_interpreter(environment, client, interpreter).await?);
            }
            if let Some(digest) = builds.get(interpreter).filter(|digest| *digest != interpreter) {
                draft.annotate(&name::annotation(interpreter), digest);
            }
        }
        Ok(write(client, &PLUGINS, &self.object.name, &draft.to_manifest()).await?)
    }

    /// Returns the object of a policy that decides immediately, and denies the workloads whose pods it would deny.
    fn for_check(&self) -> Result<Draft> {
        let mut draft = Draft::from_manifest(&self.object.value)?;
        let spec = &mut draft.spec;
        spec.shadow_digest = None;
        spec.revision = None;
        spec.audit = None;
        spec.endpoints = None;
        spec.other.remove("rollout");

        let config = self.spec.config.as_ref().map_or_else(|| "{}".to_owned(), Value::to_string);
        let settings = PolicySettings::new(&self.spec, &self.manifest, config.as_bytes());
        let is_custom = self.spec.source.builtin.is_none();
        if is_custom && settings.mode == Mode::Deny && settings.workloads == Workloads::Warn {
            spec.other.insert("workloads".to_owned(), json!(Workloads::Deny));
        }
        Ok(draft)
    }

    async fn wait(&self, client: &dyn ApiClient, generation: i64) -> Result<()> {
        let name = &self.object.name;
        let has_result = |plugin: &Plugin| {
            plugin.status.observed_generation >= generation
                && !matches!(plugin.status.state, None | Some(PluginState::Loading))
        };

        let plugin = until(Api::all(client), name, LOAD_TIMEOUT, has_result).await?;
        let plugin =
            plugin.with_context(|| format!("the policy {name} was not loaded in {LOAD_TIMEOUT:?}"))?;
        ensure!(
            plugin.status.is(&PluginState::Active),
            "the policy {name} cannot be loaded: {}: {}",
            state_name(&plugin),
            plugin.status.message
        );
        Ok(())
    }
}

/// Stores an interpreter from the user's cache, which is faster than a build by the cluster. Returns its digest.
async fn store_interpreter(
    environment: &Environment,
    client: &dyn ApiClient,
    wanted: &str,
) -> Result<String> {
    let interpreters = &environment.interpreters;
    let packed = if name::language(wanted).is_some() {
        let module =
            interpreters.get_named(wanted).with_context(|| format!("cannot use the interpreter {wanted}"))?;
        Some(interpreters.pack(&module)?)
    } else {
        interpreters.find(wanted)?
    };

    // Otherwise the directory has its chunks, or the plugin's status reports it.
    let Some(packed) = packed else { return Ok(wanted.to_owned()) };
    packed.store(client).await?;
    Ok(packed.digest)
}

/// Creates an object, or changes that of a built-in plugin. Returns its generation.
async fn write(client: &dyn ApiClient, resource: &Gvr, name: &str, object: &Value) -> Result<i64, ApiError> {
    let options = WriteOptions {
        field_manager: super::FIELD_MANAGER.to_owned(),
        strict: true,
        ..WriteOptions::default()
    };
    let api = DynamicApi::dynamic(client, resource, "").with_options(&options);

    let written = match api.create(object).await {
        Err(error) if error.is(Reason::AlreadyExists) => api.apply(name, object).await,
        created => created,
    };
    Ok(written?.meta().generation)
}
