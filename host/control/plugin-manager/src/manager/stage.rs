//! The stages that a revision passes before activation: fetch, verify, compile, link, self-test and warm.

use super::builds::{self, Builds};
use super::programs::{self, LoadedInterpreters};
use super::replacement::Replaceable;
use super::{Builtins, confinement, declarations};
use crate::endpoints::{self, Endpoints};
use crate::environment::{Environment, Revision};
use crate::modules::ModuleStore;
use orlop_client::ApiClient;
use orlop_plugin::{Compiled, Kind, Manifest, PluginError, PluginOptions, Runtime, World};
use orlop_plugin_api::Stage;
use orlop_plugin_set::access::{Access, Reader};
use orlop_plugin_set::custom_metrics::CustomMetrics;
use orlop_plugin_set::declarations::resolve_grants;
use orlop_plugin_set::discovery::Discovery;
use orlop_plugin_set::health::Health;
use orlop_plugin_set::names::{NameRegistry, Names};
use orlop_plugin_set::object::{
    FetchError, Fetched, Module, PluginSpec, Program, SpecError, StageError, pack,
};
use orlop_plugin_set::policy::{PluginName, PluginPolicy};
use orlop_plugin_set::{ActivePlugin, Facts, interpreter, manifest_names, sections, settings};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

/// The largest module, gzipped and base64-encoded, that a `PluginRevision` holds if it could also be fetched again.
const MAX_PACKED: usize = 1 << 20;
/// The same limit for an inline module.
const MAX_INLINE: usize = 4 << 20;
/// No attempt is made to compress a larger module to [`MAX_PACKED`].
const MAX_PACKABLE: usize = 16 << 20;

/// Describes what happens in a stage before activation.
pub(super) const fn activity(stage: &Stage) -> &'static str {
    match stage {
        Stage::Interpreter => {
            "this revision has no effect until its interpreter is ready, which takes a few minutes on a master \
             that was built from source"
        }
        Stage::Fetch => "fetching the module",
        Stage::Verify => "verifying the module",
        Stage::Compile => "compiling the module",
        Stage::Trial => "trying the revision on existing objects",
        _ => "starting the plugin",
    }
}

/// The progress of a staging, which is readable during and after it.
#[derive(Default)]
pub(super) struct Progress(Mutex<ProgressState>);

#[derive(Default)]
struct ProgressState {
    stage: Stage,
    since: Option<Instant>,
    passed: Vec<(Stage, Duration)>,
    is_superseded: bool,
}

impl Progress {
    /// Has the staging stop before its next expensive stage, so that it does not delay its successor.
    pub(super) fn supersede(&self) {
        self.0.lock().is_superseded = true;
    }

    fn check_needed(&self) -> Result<(), FetchError> {
        if self.0.lock().is_superseded { Err(FetchError::Superseded) } else { Ok(()) }
    }

    fn enter(&self, stage: Stage) {
        let mut state = self.0.lock();
        let now = Instant::now();
        let before = std::mem::replace(&mut state.stage, stage);
        if let Some(since) = state.since.replace(now) {
            state.passed.push((before, now - since));
        }
    }

    pub(super) fn stage(&self) -> Stage {
        self.0.lock().stage.clone()
    }

    /// Returns the stages that were passed, with their durations.
    pub(super) fn passed(&self) -> Vec<(Stage, Duration)> {
        self.0.lock().passed.clone()
    }
}

/// Where a staging takes its spec and its module from.
pub(super) enum Source {
    /// `record` is a `PluginRevision` with the same content, whose module may be available locally.
    Spec {
        spec: Box<PluginSpec>,
        record: Option<u64>,
    },
    Record(u64),
    /// Like `Record`, unless its module would have to be fetched.
    LocalRecord(u64),
}

impl Source {
    pub(super) fn spec(spec: PluginSpec) -> Self {
        Self::Spec { spec: Box::new(spec), record: None }
    }

    pub(super) const fn record(&self) -> Option<u64> {
        match *self {
            Self::Spec { record, .. } => record,
            Self::Record(number) | Self::LocalRecord(number) => Some(number),
        }
    }
}

/// Numbers the revisions and stagings of this process.
pub(super) struct RevisionFactory {
    serial: AtomicU64,
    /// Notified when the health of a revision changes.
    changed: Arc<Notify>,
}

impl RevisionFactory {
    pub(super) const fn new(changed: Arc<Notify>) -> Self {
        Self { serial: AtomicU64::new(0), changed }
    }

    pub(super) fn next_serial(&self) -> u64 {
        self.serial.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn health(&self) -> Arc<Health> {
        Arc::new(Health::new(self.changed.clone()))
    }

    /// Returns a copy of the revision with fresh health.
    pub(super) fn renew(&self, plugin: &ActivePlugin) -> ActivePlugin {
        ActivePlugin {
            object: plugin.object.clone(),
            uid: plugin.uid.clone(),
            revision: self.next_serial(),
            compiled: plugin.compiled.clone(),
            options: plugin.options.clone(),
            failure_policy: plugin.failure_policy,
            health: self.health(),
            builtin: plugin.builtin,
            facts: plugin.facts.clone(),
            namespaces: plugin.namespaces.clone(),
            grants: plugin.grants.clone(),
            number: AtomicU64::new(plugin.number()),
            outbound: plugin.outbound.clone(),
            metrics: plugin.metrics.clone(),
        }
    }
}

/// The input of a staging, apart from its source.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) object: String,
    pub(super) uid: Box<str>,
    pub(super) policy: Arc<PluginPolicy>,
    /// The `spec.namespaces` of the `Plugin`, which may differ from those of a recorded `spec`.
    pub(super) current_namespaces: Option<BTreeSet<String>>,
    pub(super) revision: u64,
    pub(super) health: Arc<Health>,
    pub(super) metrics: Arc<CustomMetrics>,
}

/// Why a revision was refused, and how far it got.
pub(super) struct Refusal {
    pub(super) error: StageError,
    pub(super) stage: Stage,
    /// The revision's properties, if they are known.
    pub(super) facts: Option<Arc<Facts>>,
}

impl Refusal {
    pub(super) fn of(plugin: &ActivePlugin, error: StageError, stage: Stage) -> Self {
        Self { error, stage, facts: Some(plugin.facts.clone()) }
    }
}

/// The immutable dependencies of staging.
pub(super) struct Stager {
    pub(super) runtime: Arc<Runtime>,
    pub(super) builtins: Builtins,
    pub(super) endpoints: Arc<Endpoints>,
    pub(super) names: NameRegistry,
    pub(super) replaceable: Replaceable,
    pub(super) access: Arc<dyn Access>,
    pub(super) discovery: Arc<Discovery>,
    /// Set when the manager starts to read `Plugin` objects.
    pub(super) client: OnceLock<Arc<dyn ApiClient>>,
    pub(super) modules: Arc<ModuleStore>,
    pub(super) interpreters: LoadedInterpreters,
    pub(super) builds: Builds,
    pub(super) room: StagingLimits,
    pub(super) environment: Environment,
}

/// Limits concurrent stagings of user plugins, so that many large ones cannot exhaust memory. Registries can be slow,
/// so pulls have their own queue.
pub(super) struct StagingLimits {
    pulls: Semaphore,
    others: Semaphore,
}

impl Default for StagingLimits {
    fn default() -> Self {
        Self { pulls: Semaphore::new(8), others: Semaphore::new(4) }
    }
}

impl StagingLimits {
    /// Returns a permit that must be held until the module is compiled. Cancel-safe.
    async fn enter(&self, spec: &PluginSpec) -> Option<SemaphorePermit<'_>> {
        let queue = match spec.source.kind()? {
            "image" => &self.pulls,
            _ => &self.others,
        };
        queue.acquire().await.ok()
    }
}

impl Stager {
    pub(super) fn excludes_builtin(&self, name: &str) -> bool {
        self.environment.builtin_filter.is_some() && self.builtins.iter().all(|(builtin, _)| *builtin != name)
    }

    async fn fetch(&self, spec: &PluginSpec) -> Result<Fetched, StageError> {
        if let Some(name) = spec.source.builtin.as_ref().filter(|name| self.excludes_builtin(name)) {
            return Err(StageError::BuiltinNotEnabled(name.clone()));
        }

        let client = self.client.get().map(Arc::as_ref);
        match spec.source.program.as_ref().zip(client) {
            Some((program, client)) => self.interpreters.fetch(client, program).await,
            None => spec.source.fetch(self.builtins, client).await,
        }
    }

    /// Replaces the name of a program's interpreter with the digest of a build.
    async fn choose_interpreter(
        &self,
        object: &str,
        mut spec: PluginSpec,
        progress: &Progress,
    ) -> Result<PluginSpec, StageError> {
        if let Some(program) = &mut spec.source.program
            && let Some(language) = interpreter::name::language(&program.interpreter)
            && let Some(client) = self.client.get()
        {
            progress.enter(Stage::Interpreter);
            let own = self.builds.provide(client.as_ref(), language, &program.interpreter).await?;

            progress.check_needed().map_err(StageError::Fetch)?;
            program.interpreter = builds::record(client.as_ref(), object, &program.interpreter, own).await?;
        }
        Ok(spec)
    }

    /// Returns the module of a `PluginRevision` from the API or the disk, without contacting an external source.
    pub(super) async fn kept(&self, recorded: &PluginSpec, module: Option<Fetched>) -> Option<Fetched> {
        match module {
            Some(module) => Some(module),
            None if recorded.is_builtin() || recorded.source.has_chunks() => self.fetch(recorded).await.ok(),
            None => self.modules.recall(recorded).await,
        }
    }

    /// Runs all stages in order. `number` is the `PluginRevision` that the spec is from, or 0.
    pub(super) async fn stage(
        &self,
        request: &Request,
        spec: PluginSpec,
        kept: Option<Fetched>,
        number: u64,
        progress: &Arc<Progress>,
    ) -> Result<ActivePlugin, Refusal> {
        let mut facts = None;
        let result = self.pass(request.clone(), spec, kept, progress, &mut facts).await;
        let plugin = result.map_err(|error| Refusal { error, stage: progress.stage(), facts })?;

        progress.enter(Stage::Active);
        Ok(ActivePlugin { number: AtomicU64::new(number), ..plugin })
    }

    async fn pass(
        &self,
        Request { object, uid, policy, current_namespaces, revision, health, metrics }: Request,
        spec: PluginSpec,
        kept: Option<Fetched>,
        progress: &Arc<Progress>,
        known: &mut Option<Arc<Facts>>,
    ) -> Result<ActivePlugin, StageError> {
        policy.check_origin(&spec)?;
        let spec = self.choose_interpreter(&object, spec, progress).await?;
        progress.enter(Stage::Fetch);
        let _room = self.room.enter(&spec).await;
        progress.check_needed().map_err(StageError::Fetch)?;
        let (Fetched { module, signature }, keeper) = match kept {
            Some(kept) => (kept, None),
            None => (self.fetch(&spec).await?, Some(self.modules.clone())),
        };
        progress.enter(Stage::Verify);
        let signature = if spec.signature.is_empty() { signature } else { Some(spec.signature.clone()) };
        let verify = {
            let (object, spec, policy) = (object.clone(), spec.clone(), policy.clone());
            move || -> Result<_, StageError> {
                let (facts, manifest) = verify(&object, &spec, &policy, &module, signature)?;
                Ok((Arc::new(facts), manifest, Arc::new(module)))
            }
        };
        let (mut facts, mut manifest, module) = blocking(verify).await?;
        self.environment.check_kind(manifest.kind)?;
        if !manifest.kinds.is_empty() {
            self.discovery.started().await;
            manifest = self.discovery.served().resolve(&manifest);
            facts = declarations::facts(&facts, &manifest);
        }
        *known = Some(facts.clone());

        // The disk is synced while the other stages run.
        let storing = keeper.filter(|_| spec.source.is_fetched()).map(|keeper| {
            let facts = facts.clone();
            let module = module.clone();
            tokio::task::spawn_blocking(move || {
                if let Some(bytes) = module.bytes() {
                    keeper.keep(&facts, bytes);
                }
            })
        });

        progress.check_needed().map_err(StageError::Fetch)?;
        self.names.check(&object, &facts.names)?;
        self.replaceable.check(&object, &spec, &manifest)?;
        let given = match &spec.grants {
            Some(grants) => resolve_grants(grants, &manifest),
            None if spec.is_builtin() => manifest.permissions.clone(),
            None => Vec::new(),
        };
        let namespaces = confinement::effective(&facts, current_namespaces.as_ref());
        if !spec.is_builtin() {
            let reader = Reader {
                object: &object,
                manifest: &manifest,
                grants: &given,
                namespaces: namespaces.as_ref(),
            };
            reader.check(self.access.as_ref(), &self.discovery).await?;

            let staged = Revision {
                object: &object,
                uid: &uid,
                manifest: &manifest,
                spec: &spec,
                namespaces: namespaces.as_ref(),
            };
            self.environment.check_prerequisites(&staged).await?;
        }
        let options =
            policy.options(&object, &manifest, spec.is_builtin(), spec.limits()?, spec.config.as_ref());
        let declared = manifest.clone();
        let configured = options.clone();
        blocking(move || check_config(&declared, &configured)).await?;
        let failure_policy = policy.effective_failure_policy(&object, &spec, &manifest);

        let outbound = self.endpoints.outbound(&object, &manifest);

        progress.enter(Stage::Compile);
        let runtime = self.runtime.clone();
        let digest = facts.digest;
        let compile = move || -> Result<_, StageError> { Ok(module.compile(&runtime, digest)?) };
        let mut compiled = blocking(compile).await?;
        if !manifest.kinds.is_empty() {
            compiled = compiled.with_manifest(manifest);
        }
        progress.enter(Stage::Link);
        let (runtime, code, wanted) = (self.runtime.clone(), compiled.clone(), options.clone());
        let inner = progress.clone();
        let program = spec.source.program.clone();
        blocking(move || test(&runtime, &code, &wanted, program.as_ref(), &inner)).await?;
        if let Some(storing) = storing {
            storing.await.map_err(|error| StageError::Fetch(FetchError::Aborted(error)))?;
        }

        Ok(ActivePlugin {
            object,
            uid: uid.into(),
            revision,
            compiled,
            options,
            failure_policy,
            health,
            builtin: spec.is_builtin(),
            facts,
            namespaces,
            grants: given,
            number: AtomicU64::new(0),
            outbound,
            metrics,
        })
    }
}

fn check_config(manifest: &Manifest, options: &PluginOptions) -> Result<(), StageError> {
    // Scheduler plugins may get all of their configuration from the profile.
    if manifest.kind == Kind::Scheduler && options.config == b"{}" {
        return Ok(());
    }
    let config = serde_json::from_slice(&options.config).unwrap_or_default();
    orlop_config_schema::check(manifest.config_schema.as_ref(), &config)?;
    Ok(settings::check_config(manifest, &options.config)?)
}

/// Runs the stages that depend on a plugin's configuration and limits. It blocks.
pub(crate) fn check_settings(
    runtime: &Runtime,
    compiled: &Compiled,
    options: &PluginOptions,
) -> Result<(), StageError> {
    check_config(compiled.manifest(), options)?;
    test(runtime, compiled, options, None, &Progress::default())
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StageError> + Send + 'static,
) -> Result<T, StageError> {
    let aborted = |e: tokio::task::JoinError| StageError::Fetch(FetchError::Aborted(e));
    tokio::task::spawn_blocking(work).await.map_err(aborted)?
}

/// Verifies the digest, signature and manifest. The manifest is all that is known about the module before it runs.
pub(crate) fn verify(
    object: &str,
    spec: &PluginSpec,
    policy: &PluginPolicy,
    module: &Module,
    signature: Option<String>,
) -> Result<(Facts, Manifest), StageError> {
    let digest = module.digest()?;
    if !spec.digest.is_empty() && spec.digest != digest.to_string() {
        // Do not reveal the digest of a file that is not a plugin, because it could be any file on the host.
        module.manifest()?;
        return Err(StageError::Digest { found: digest, wanted: spec.digest.clone() });
    }
    let signed_by = policy.signatures().check(object, &spec.source, digest, signature.as_deref())?;
    let manifest = module.manifest()?;
    let name = PluginName { object, manifest: &manifest.name };
    policy.signatures().check_by_manifest(name, &spec.source, digest, signature.as_deref())?;
    // Without facts, the refusal creates no PluginRevision, and so prunes none.
    if let Some(retired) = module.retired()? {
        return Err(PluginError::Retired(retired).into());
    }
    sections::check(&manifest)?;
    manifest.config_schema.as_ref().map_or(Ok(()), orlop_config_schema::check_schema)?;
    for (path, text, is) in [
        ("kind", spec.kind.as_str(), manifest.kind.as_str()),
        ("world", spec.world.as_str(), manifest.world.as_str()),
    ] {
        if !text.is_empty() && text != is {
            let message = format!("the module declares {is}, but the object specifies {text}");
            return Err(SpecError::Field { path, message }.into());
        }
    }
    let packed = match module.bytes() {
        Some(bytes) if spec.source.inline.is_some() => pack(bytes, MAX_INLINE),
        Some(bytes) if spec.source.is_fetched() && bytes.len() <= MAX_PACKABLE => pack(bytes, MAX_PACKED),
        _ => None,
    };
    let (kind, world, names) = (manifest.kind, manifest.world.clone(), Names::of(&manifest));
    let unknown = if spec.is_builtin() { Vec::new() } else { manifest_names::unknown(&manifest) };
    if spec.namespaces.is_some() && (spec.is_builtin() || !confinement::is_supported(kind)) {
        let message = "may only be set for custom controllers and admission plugins".to_owned();
        return Err(SpecError::Field { path: "namespaces", message }.into());
    }
    settings::check_applicable(spec, kind)?;
    endpoints::check(object, &spec.endpoints, kind)?;
    let needs = if spec.is_builtin() {
        Vec::new()
    } else {
        orlop_plugin_set::audit::needs(&manifest, spec.audit.is_some())
    };
    let spec = spec.content();
    let facts = Facts { spec, digest, kind, world, names, signature, signed_by, unknown, needs, packed };
    Ok((facts, manifest))
}

/// Link, self-test, warm. A `program` must first describe itself as its manifest does.
fn test(
    runtime: &Runtime,
    compiled: &Compiled,
    options: &PluginOptions,
    program: Option<&Program>,
    progress: &Progress,
) -> Result<(), StageError> {
    fn as_world<W: World>(
        runtime: &Runtime,
        compiled: &Compiled,
        options: &PluginOptions,
        program: Option<&Program>,
        progress: &Progress,
    ) -> Result<(), StageError> {
        if let Some(program) = program {
            let described = runtime.describe_compiled::<W>(compiled, options.clone())?;
            programs::check_description(&options.name, program, &described)?;
        }

        let plugin = runtime.link::<W>(compiled, options.clone())?;
        progress.enter(Stage::SelfTest);
        let tested = plugin.self_test()?;
        progress.enter(Stage::Warm);
        // Create a second instance, as adapters do. This pages the code in and checks that `init` can run more than
        // once. Starting an interpreter is too slow to repeat on every edit.
        let second = compiled.source().is_none().then(|| plugin.instantiate()).transpose()?;
        drop((tested, second));
        Ok(())
    }
    match compiled.manifest().kind {
        Kind::Admission => {
            as_world::<orlop_plugin::admission::AdmissionWorld>(runtime, compiled, options, program, progress)
        }
        Kind::Cloud => {
            as_world::<orlop_plugin::cloud::CloudWorld>(runtime, compiled, options, program, progress)
        }
        Kind::Planner => {
            as_world::<orlop_plugin::planner::PlannerWorld>(runtime, compiled, options, program, progress)
        }
        Kind::Scheduler => {
            as_world::<orlop_plugin::scheduler::SchedulerWorld>(runtime, compiled, options, program, progress)
        }
        Kind::Controller => as_world::<orlop_plugin::controller::ControllerWorld>(
            runtime, compiled, options, program, progress,
        ),
    }
}
