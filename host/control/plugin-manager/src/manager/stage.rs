//! The stages that a revision passes before it may decide: fetch, verify, compile, link, self-test, warm.

use super::Builtins;
use crate::access::{self, Access};
use crate::health::Health;
use crate::manifest_names;
use crate::modules::ModuleStore;
use crate::names::{Names, Register};
use crate::object::{Fetched, PluginSpec, SpecError, StageError, config, pack};
use crate::policy::PluginPolicy;
use crate::sections;
use crate::set::{ActivePlugin, Facts};
use orlop_plugin::{Compiled, Digest, Kind, Manifest, PluginError, PluginOptions, Runtime, World};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Largest module, gzipped and in base64, that a `PluginRevision` keeps where its source could give it again.
const MAX_PACKED: usize = 1 << 20;
/// The same for a module that came in the object itself.
const MAX_INLINE: usize = 4 << 20;

/// Where a revision is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The bytes are on their way.
    #[default]
    Fetch,
    /// Digest, signature, manifest, permissions and configuration are checked.
    Verify,
    /// Machine code is made, or taken from the cache.
    Compile,
    /// Imports are joined.
    Link,
    /// An instance is made and tests itself.
    SelfTest,
    /// Further instances are made, so that the first call finds all in place.
    Warm,
    /// It is asked, and its answers are compared.
    Shadow,
    /// It decides about a part.
    Canary,
    /// It decides.
    Active,
    /// It ends what it began.
    Drain,
    /// It waits to take over again.
    Standby,
}

impl Stage {
    /// As in the status.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Fetch => "Fetch",
            Self::Verify => "Verify",
            Self::Compile => "Compile",
            Self::Link => "Link",
            Self::SelfTest => "SelfTest",
            Self::Warm => "Warm",
            Self::Shadow => "Shadow",
            Self::Canary => "Canary",
            Self::Active => "Active",
            Self::Drain => "Drain",
            Self::Standby => "Standby",
        }
    }
}

/// Tells how far a staging is, while it goes on and afterwards.
#[derive(Default)]
pub(super) struct Progress(Mutex<Course>);

#[derive(Default)]
struct Course {
    stage: Stage,
    since: Option<Instant>,
    passed: Vec<(Stage, Duration)>,
}

impl Progress {
    fn enter(&self, stage: Stage) {
        let mut state = self.0.lock();
        let now = Instant::now();
        let before = state.stage;
        if let Some(since) = state.since.replace(now) {
            state.passed.push((before, now - since));
        }
        state.stage = stage;
    }

    pub(super) fn stage(&self) -> Stage {
        self.0.lock().stage
    }

    /// The stages that were passed, and what each took.
    pub(super) fn passed(&self) -> Vec<(Stage, Duration)> {
        self.0.lock().passed.clone()
    }
}

/// What shall be staged.
pub(super) struct Request {
    pub(super) object: String,
    pub(super) spec: PluginSpec,
    /// The module, where a `PluginRevision` or the disk has it.
    pub(super) kept: Option<Fetched>,
    pub(super) policy: Arc<PluginPolicy>,
    pub(super) revision: u64,
    /// Of the `PluginRevision`, where it comes from one.
    pub(super) number: u64,
    pub(super) health: Arc<Health>,
}

/// Why a revision may not decide, and how far it came.
pub(super) struct Refusal {
    pub(super) error: StageError,
    pub(super) stage: Stage,
    /// What it is made of, where that is known.
    pub(super) facts: Option<Arc<Facts>>,
    /// The stages that it passed, and what each took.
    pub(super) passed: Vec<(Stage, Duration)>,
}

impl Refusal {
    /// The source did not answer in time.
    pub(super) fn late() -> Self {
        Self::unfetched("its source does not answer")
    }

    /// The staging panicked.
    pub(super) fn aborted() -> Self {
        Self::unfetched("its staging was aborted by a fault of this program")
    }

    fn unfetched(message: &str) -> Self {
        let error = StageError::Fetch { message: message.to_owned() };
        Self { error, stage: Stage::Fetch, facts: None, passed: Vec::new() }
    }
}

/// Everything that staging needs and that does not change.
pub(super) struct Stager {
    pub(super) runtime: Arc<Runtime>,
    pub(super) builtins: Builtins,
    pub(super) names: Register,
    pub(super) access: Arc<dyn Access>,
    pub(super) modules: Arc<ModuleStore>,
    pub(super) room: Room,
}

/// How many of users' plugins are staged at a time, so that many large ones do not take all memory. Registries may take
/// their time, and have a queue of their own.
pub(super) struct Room {
    pulls: Semaphore,
    others: Semaphore,
}

impl Default for Room {
    fn default() -> Self {
        Self { pulls: Semaphore::new(8), others: Semaphore::new(4) }
    }
}

impl Room {
    /// To be held until the module is compiled. Cancel-safe.
    async fn enter(&self, spec: &PluginSpec) -> Option<SemaphorePermit<'_>> {
        let queue = match spec.source.kind()? {
            "image" => &self.pulls,
            _ => &self.others,
        };
        queue.acquire().await.ok()
    }
}

impl Stager {
    /// The module of `PluginRevision` `number`, which is not asked of its source where the record or the disk has it.
    pub(super) async fn kept(
        &self,
        number: u64,
        recorded: &PluginSpec,
        module: Option<Fetched>,
    ) -> Option<(u64, Fetched)> {
        let module = match module {
            Some(module) => Some(module),
            None => self.modules.recall(recorded).await,
        };
        module.map(|module| (number, module))
    }

    /// All stages, one after the other.
    pub(super) async fn stage(
        &self,
        request: Request,
        progress: &Arc<Progress>,
    ) -> Result<ActivePlugin, Refusal> {
        let mut facts = None;
        let result = self.pass(request, progress, &mut facts).await;
        if result.is_ok() {
            progress.enter(Stage::Active);
        }
        result.map_err(|error| Refusal { error, stage: progress.stage(), facts, passed: progress.passed() })
    }

    async fn pass(
        &self,
        request: Request,
        progress: &Arc<Progress>,
        known: &mut Option<Arc<Facts>>,
    ) -> Result<ActivePlugin, StageError> {
        let Request { object, spec, kept, policy, revision, number, health } = request;
        progress.enter(Stage::Fetch);
        check_origin(&spec, &policy)?;
        let _room = self.room.enter(&spec).await;
        let (Fetched { module, signature }, keeper) = match kept {
            Some(kept) => (kept, None),
            None => (spec.source.fetch(self.builtins).await?, Some(self.modules.clone())),
        };
        progress.enter(Stage::Verify);
        let signature = if spec.signature.is_empty() { signature } else { Some(spec.signature.clone()) };
        let verify = {
            let (object, spec, policy) = (object.clone(), spec.clone(), policy.clone());
            move || -> Result<_, StageError> {
                let (facts, manifest) = verify(&object, &spec, &policy, module.as_ref(), signature)?;
                let facts = Arc::new(facts);
                if let Some(keeper) = keeper {
                    keeper.keep(&facts, module.as_ref());
                }
                Ok((facts, manifest, module))
            }
        };
        let (facts, manifest, module) = blocking(verify).await?;
        *known = Some(facts.clone());
        self.names.check(&object, &facts.names)?;
        let given = match &spec.grants {
            Some(grants) => grants.clone(),
            None if spec.is_builtin() => manifest.permissions.clone(),
            None => Vec::new(),
        };
        if !spec.is_builtin() {
            access::check_shown(self.access.as_ref(), &object, &manifest, &given).await?;
        }
        let options =
            policy.options(&object, &manifest, spec.is_builtin(), spec.limits()?, spec.config.as_ref());
        // Scheduler plugins may get all of their configuration from the profile.
        if manifest.kind != Kind::Scheduler || options.config != b"{}" {
            let (schema, config) = (manifest.config_schema.clone(), options.config.clone());
            blocking(move || {
                let config = serde_json::from_slice(&config).unwrap_or_default();
                Ok(config::check(schema.as_ref(), &config)?)
            })
            .await?;
        }
        let failure_policy = policy.failure_policy(&manifest.name, spec.failure_policy());

        progress.enter(Stage::Compile);
        let runtime = self.runtime.clone();
        let digest = facts.digest;
        let compile =
            move || -> Result<_, StageError> { Ok(runtime.compile_known(module.as_ref(), digest)?) };
        let compiled = blocking(compile).await?;
        progress.enter(Stage::Link);
        let (runtime, code, wanted) = (self.runtime.clone(), compiled.clone(), options.clone());
        let inner = progress.clone();
        blocking(move || Ok(test(&runtime, &code, &wanted, &inner)?)).await?;
        Ok(ActivePlugin {
            object,
            revision,
            compiled,
            options,
            failure_policy,
            health,
            builtin: spec.is_builtin(),
            facts,
            grants: given,
            number: AtomicU64::new(number),
        })
    }
}

/// Whether the policy allows plugins from there at all.
pub(super) fn check_origin(spec: &PluginSpec, policy: &PluginPolicy) -> Result<(), StageError> {
    if spec.is_builtin() || policy.allows_user_plugins() {
        return Ok(());
    }
    let message = "the plugin policy allows built-in plugins only (userPlugins: false)".to_owned();
    Err(StageError::Policy { message })
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StageError> + Send + 'static,
) -> Result<T, StageError> {
    let aborted =
        |e: tokio::task::JoinError| StageError::Fetch { message: format!("staging was aborted: {e}") };
    tokio::task::spawn_blocking(work).await.map_err(aborted)?
}

/// Digest, signature, manifest. The manifest is all that is believed of the module before it runs.
fn verify(
    object: &str,
    spec: &PluginSpec,
    policy: &PluginPolicy,
    module: &[u8],
    signature: Option<String>,
) -> Result<(Facts, Manifest), StageError> {
    let digest = Digest::of(module);
    if !spec.digest.is_empty() && spec.digest != digest.to_string() {
        // The digest of what is no plugin is nobody's business: it may be any file.
        orlop_plugin::manifest_of(module)?;
        return Err(StageError::Digest { found: digest, wanted: spec.digest.clone() });
    }
    let signed_by = policy.signatures().check(object, &spec.source, digest, signature.as_deref())?;
    let manifest = orlop_plugin::manifest_of(module)?;
    sections::check(&manifest)?;
    manifest.config_schema.as_ref().map_or(Ok(()), config::check_schema)?;
    for (path, said, is) in [
        ("kind", spec.kind.as_str(), manifest.kind.as_str()),
        ("world", spec.world.as_str(), manifest.world.as_str()),
    ] {
        if !said.is_empty() && said != is {
            let message = format!("the module says {is}, the object {said}");
            return Err(SpecError::Field { path, message }.into());
        }
    }
    let packed = match spec.source.kind() {
        None => None,
        Some("inline") => pack(module, MAX_INLINE),
        Some(_) => pack(module, MAX_PACKED),
    };
    let (kind, world, names) = (manifest.kind, manifest.world.clone(), Names::of(&manifest));
    let unknown = if spec.is_builtin() { Vec::new() } else { manifest_names::unknown(&manifest) };
    let custom = manifest_names::custom(&manifest);
    if kind != Kind::Admission && !spec.selection()?.is_everything() {
        let path = if spec.object_selector.is_some() { "objectSelector" } else { "namespaceSelector" };
        return Err(SpecError::Field { path, message: "only admission plugins have one".to_owned() }.into());
    }
    check_cloud(object, spec, kind)?;
    let needs = if spec.is_builtin() { Vec::new() } else { access::needs(&manifest) };
    let spec = spec.content();
    let facts =
        Facts { spec, digest, kind, world, names, signature, signed_by, unknown, custom, needs, packed };
    Ok((facts, manifest))
}

/// A cloud plugin has endpoints, and a name that fits into those of its volumes' driver; no other plugin has endpoints.
fn check_cloud(object: &str, spec: &PluginSpec, kind: Kind) -> Result<(), SpecError> {
    let wrong = |message: &str| Err(SpecError::Field { path: "endpoints", message: message.to_owned() });
    match (kind == Kind::Cloud, spec.endpoints.is_empty()) {
        (true, true) => wrong("a cloud plugin needs one at least, with the url of the provider's API"),
        (false, false) => wrong("only cloud plugins have them"),
        (true, _) if object.len() > 47 || object.contains('.') => Err(SpecError::Syntax {
            message: "the name of a cloud plugin has at most 47 characters, and no point".to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Link, self-test, warm.
fn test(
    runtime: &Runtime,
    compiled: &Compiled,
    options: &PluginOptions,
    progress: &Progress,
) -> Result<(), PluginError> {
    fn as_world<W: World>(
        runtime: &Runtime,
        compiled: &Compiled,
        options: &PluginOptions,
        progress: &Progress,
    ) -> Result<(), PluginError> {
        let plugin = runtime.link::<W>(compiled, options.clone())?;
        progress.enter(Stage::SelfTest);
        let tested = plugin.self_test()?;
        progress.enter(Stage::Warm);
        // A second instance beside the first, as adapters make them: code is paged in, and what `init`
        // does it must be able to do more than once.
        let second = plugin.instantiate()?;
        drop((tested, second));
        Ok(())
    }
    match compiled.manifest().kind {
        Kind::Admission => {
            as_world::<orlop_plugin::admission::AdmissionWorld>(runtime, compiled, options, progress)
        }
        Kind::Cloud => as_world::<orlop_plugin::cloud::CloudWorld>(runtime, compiled, options, progress),
        Kind::Scheduler => {
            as_world::<orlop_plugin::scheduler::SchedulerWorld>(runtime, compiled, options, progress)
        }
        Kind::Controller => {
            as_world::<orlop_plugin::controller::ControllerWorld>(runtime, compiled, options, progress)
        }
    }
}
