//! Maintains the two webhook configurations.
//!
//! Invariants: only the leader writes the webhooks, and only once it knows all plugins. A running replica never
//! creates a configuration, so deleting one is final.

use super::entries::{self, Target};
use super::probe::{self, Gate};
use super::signature::Keys;
use super::{exemptions, filters, stored};
use crate::certificate::Certificate;
use crate::guard;
use crate::installation::{Installation, NAME};
use futures::future::{FutureExt, join3};
use orlop_admission_adapter::hooks::{AdmissionHooks, Hook, Registration};
use orlop_apimachinery::{ErrorChain, Gvr, Object, Reason, Status};
use orlop_client::{Api, ApiClient, ApiError, Cache, Informer, ListOptions, Patch, WriteOptions};
use orlop_plugin::manifest::admission::{Phase, Rule};
use orlop_types::core::v1::Namespace;
use orlop_types::resources::{MUTATING_WEBHOOK_CONFIGURATIONS, VALIDATING_WEBHOOK_CONFIGURATIONS};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Keeps AKS from adding its own selectors, which the leader would remove again.
const AKS_OPT_OUT: &str = "admissions.enforcer/disabled";

const RESYNC: Duration = Duration::from_secs(2);
/// The time that API servers get to load a changed configuration. They do not report when they have.
const PROPAGATION: Duration = Duration::from_secs(1);
/// How long replaced paths stay valid for API servers that are slower.
const OVERLAP: Duration = Duration::from_secs(3);
/// The maximum size of the rules and selectors of one hook, and of all. A configuration must fit in one object.
const MAX_HOOK_BYTES: usize = 64 << 10;
const MAX_TOTAL_BYTES: usize = 512 << 10;

/// A webhook configuration cannot be written. The operator must act, unless the cause is temporary.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error(
        "the {kind} {NAME} does not exist; upgrade the Helm release, or restart Orlop with permission to create it"
    )]
    Missing { kind: &'static str },
    #[error("cannot update the {kind} {NAME}")]
    Api {
        kind: &'static str,
        #[source]
        source: ApiError,
    },
}

impl InstallError {
    fn new(phase: Phase, source: ApiError) -> Self {
        let kind = kind(phase);
        if source.is_not_found() { Self::Missing { kind } } else { Self::Api { kind, source } }
    }

    fn is_temporary(&self) -> bool {
        match self {
            Self::Missing { .. } => false,
            Self::Api { source: ApiError::Status(status), .. } => matches!(status.code, 409 | 429 | 500..),
            Self::Api { .. } => true,
        }
    }
}

const fn kind(phase: Phase) -> &'static str {
    match phase {
        Phase::Mutate => "MutatingWebhookConfiguration",
        Phase::Validate => "ValidatingWebhookConfiguration",
    }
}

fn resource(phase: Phase) -> &'static Gvr {
    if phase == Phase::Mutate { &MUTATING_WEBHOOK_CONFIGURATIONS } else { &VALIDATING_WEBHOOK_CONFIGURATIONS }
}

/// Makes the Namespace own both configurations, and creates them if that is allowed. Their webhooks are kept, unless
/// the installation has no webhook address. A GitOps tool deletes no object that has an owner, so its objects get none.
///
/// # Errors
/// See [`InstallError`].
pub async fn install(client: &dyn ApiClient, installation: &Installation) -> Result<(), InstallError> {
    for phase in [Phase::Mutate, Phase::Validate] {
        let written = match installation.endpoint {
            Some(_) => adopt(client, phase, &installation.namespace).await,
            None => patch(client, phase, json!({ "webhooks": null }), false).await,
        };

        // A deleted configuration must not keep the controllers and the scheduler from starting. `maintain` reports it.
        if let Err(error) = written
            && !error.is_not_found()
            && !error.is(Reason::Forbidden)
        {
            return Err(InstallError::new(phase, error));
        }
    }
    Ok(())
}

async fn adopt(client: &dyn ApiClient, phase: Phase, namespace: &str) -> Result<Arc<Object>, ApiError> {
    let owner = Api::<Namespace>::all(client).undecoded().get(namespace).await?;
    let owner = json!({ "apiVersion": "v1", "kind": "Namespace", "name": namespace, "uid": owner.uid() });

    let configurations = Api::dynamic(client, resource(phase), "");
    let is_rendered = configurations.get_opt(NAME).await?.is_some_and(|stored| is_rendered(&stored));

    let metadata =
        json!({ "name": NAME, "ownerReferences": Vec::from_iter((!is_rendered).then_some(owner)) });
    let object =
        json!({ "apiVersion": resource(phase).api_version(), "kind": kind(phase), "metadata": metadata });
    configurations.with_field_manager(&format!("{NAME}-owner")).apply(NAME, &object).await
}

/// Whether another tool has applied the output of `helm template`.
fn is_rendered(configuration: &Object) -> bool {
    configuration.label("app.kubernetes.io/managed-by") == Some("Helm")
        && configuration.annotation("meta.helm.sh/release-name").is_none()
}

async fn patch(
    client: &dyn ApiClient,
    phase: Phase,
    body: Value,
    dry_run: bool,
) -> Result<Arc<Object>, ApiError> {
    let options = WriteOptions { field_manager: NAME.to_owned(), force: false, dry_run, strict: false };
    Api::dynamic(client, resource(phase), "").with_options(&options).patch(NAME, Patch::merge(body)).await
}

/// Watches one object while the returned future runs.
pub(crate) fn notify_changes(
    client: Arc<dyn ApiClient>,
    gvr: &Gvr,
    namespace: &str,
    name: &str,
    changed: Arc<Notify>,
) -> (Cache, impl Future<Output = ()> + Send + use<>) {
    let field_selector = format!("metadata.name={name}");
    let options = ListOptions { namespace: namespace.to_owned(), field_selector, ..ListOptions::default() };
    Informer::new(client, gvr.clone(), options)
        .with_handler(Box::new(move |_| changed.notify_one()))
        .start(CancellationToken::new())
}

/// Returns the caches of both configurations, and a future that keeps their webhooks equal to the plugins' hooks.
/// Replicas that do not lead only compare them.
pub(super) fn maintain(
    client: Arc<dyn ApiClient>,
    installation: Installation,
    certificate: Certificate,
    mut plugins: AdmissionHooks,
) -> ([Cache; 2], impl Future<Output = ()> + Send) {
    let changed = Arc::new(Notify::new());
    let (mutating, watching_mutating) =
        notify_changes(client.clone(), &MUTATING_WEBHOOK_CONFIGURATIONS, "", NAME, changed.clone());
    let (validating, watching_validating) =
        notify_changes(client.clone(), &VALIDATING_WEBHOOK_CONFIGURATIONS, "", NAME, changed.clone());
    let caches = [validating.clone(), mutating.clone()];

    let maintaining = async move {
        let Some(endpoint) = installation.endpoint.clone() else { return };
        let mut target = Target {
            installation,
            endpoint,
            ca_bundle: String::new(),
            key: String::new(),
            has_validating_guard: false,
        };
        let mut gate = Gate::default();

        tokio::join!(mutating.synced(), validating.synced());
        let mut configurations =
            [(Phase::Mutate, mutating), (Phase::Validate, validating.clone())].map(|(phase, cache)| {
                Configuration {
                    client: client.clone(),
                    phase,
                    cache,
                    plan: None,
                    registered: Vec::new(),
                    error: None,
                    is_exposed: false,
                    switched: Instant::now(),
                }
            });

        for configuration in &configurations {
            configuration.request_rotation().await;
        }

        loop {
            target.ca_bundle = certificate.bundle();
            target.has_validating_guard = validating.get("", NAME).is_some_and(|it| guard::is_in(&it));
            reconcile(&mut configurations, &mut target, &mut gate, &plugins).await;
            tokio::select! {
                () = changed.notified() => {}
                () = plugins.changed() => {}
                () = orlop_polling::tick(RESYNC) => {}
            }
        }
    };
    (caches, join3(watching_mutating, watching_validating, maintaining).map(drop))
}

async fn reconcile(
    configurations: &mut [Configuration; 2],
    target: &mut Target,
    gate: &mut Gate,
    plugins: &AdmissionHooks,
) {
    let hooks = if target.installation.features.admission {
        plugins.hooks()
    } else {
        plugins.hooks().map(|_| Vec::new())
    };
    let Some(hooks) = hooks else { return };

    let stored: Vec<_> = configurations.iter().filter_map(|it| it.cache.get("", NAME)).collect();
    gate.observe(&stored, &hooks);

    // A plugin that is not loaded would reject all its requests.
    let new: Vec<_> = hooks.iter().filter(|hook| gate.withholds(hook) && !plugins.is_awaited(hook)).collect();
    if !plugins.leads() || !stored.iter().any(|it| probe::is_in(it)) {
        gate.pause();
    } else if !new.is_empty() || gate.is_due() {
        gate.probe(&*configurations[0].client, &target.installation.namespace, &new).await;
    }
    let admitted: Vec<_> = hooks.iter().filter_map(|hook| gate.admit(hook)).collect();

    let has_recovered = gate.take_recovery(plugins.live_replicas());
    let mut has_written = false;
    for configuration in &mut *configurations {
        configuration.is_exposed |= has_recovered && configuration.has_closed_plugin();
        let result = configuration.sync(target, &admitted, plugins).await;
        has_written |= matches!(result, Ok(true));
        configuration.set_error(result.err());
    }
    if has_written {
        tokio::time::sleep(PROPAGATION).await;
    }

    let registrations = hooks.into_iter().filter_map(|hook| {
        if gate.withholds(&hook) || gate.problem().is_some() {
            let problem =
                configurations.iter().find_map(Configuration::problem).or_else(|| gate.problem())?;
            return Some(Registration { hook, problem: Some(problem), is_uncalled: true });
        }

        let mut problem = None;
        for configuration in configurations.iter().filter(|it| hook.phases.contains(&it.phase)) {
            problem = problem.or(configuration.registration(&hook)?.problem);
        }
        Some(Registration {
            problem: problem.or_else(|| exemptions::conflict(&target.installation, &hook)),
            is_uncalled: false,
            hook,
        })
    });
    plugins.report(registrations.collect());
}

/// The configuration of one phase.
struct Configuration {
    client: Arc<dyn ApiClient>,
    phase: Phase,
    cache: Cache,
    plan: Option<Plan>,
    /// The outcome for each hook when the stored webhooks last matched a plan.
    registered: Vec<Registration>,
    error: Option<InstallError>,
    /// Whether users may have seen paths of the current key.
    is_exposed: bool,
    /// When the paths were last replaced.
    switched: Instant,
}

/// The desired webhooks, and what they were computed from.
struct Plan {
    target: Target,
    registrations: Vec<Registration>,
    /// As the API server would store them, with its defaults.
    webhooks: Value,
}

impl Configuration {
    fn has_closed_plugin(&self) -> bool {
        let webhooks = self.cache.get("", NAME).map(|it| stored::entries(&it)).unwrap_or_default();
        webhooks.iter().any(|entry| entry.fails_closed() && !entries::plugins(entry).is_empty())
    }

    /// The leader does not notice a replica that has crashed and restarted with its name.
    async fn request_rotation(&self) {
        let Some(stored) = self.cache.get("", NAME).filter(|_| self.has_closed_plugin()) else { return };
        let mut keys = Keys::read(&stored);
        keys.announce();

        let version = stored.meta().resource_version.to_string();
        let body = json!({ "metadata": { "resourceVersion": version, "annotations": keys.annotations() } });
        if let Err(error) = patch(&*self.client, self.phase, body, false).await {
            tracing::debug!(error = %ErrorChain(&error), "cannot request new webhook paths");
        }
    }

    /// Takes the next step of a rotation. The previous write has had time to reach all replicas.
    fn rotate(&mut self, keys: &mut Keys) {
        if self.is_exposed {
            keys.announce();
        } else if keys.switch() {
            self.switched = Instant::now();
        } else if self.switched.elapsed() >= OVERLAP {
            keys.revoke_previous();
        }
    }

    /// Returns whether it has changed the stored webhooks.
    async fn sync(
        &mut self,
        target: &Target,
        hooks: &[Hook],
        plugins: &AdmissionHooks,
    ) -> Result<bool, InstallError> {
        let phase = self.phase;
        let failed = |error| InstallError::new(phase, error);
        let stored = self.cache.get("", NAME).ok_or(InstallError::Missing { kind: kind(phase) })?;
        let mut keys = Keys::read(&stored);
        if plugins.leads() {
            self.rotate(&mut keys);
        }
        let target = &Target { key: keys.current.clone(), ..target.clone() };

        let plan = match self.plan.take() {
            Some(plan)
                if plan.target == *target && plan.registrations.iter().map(|it| &it.hook).eq(hooks) =>
            {
                plan
            }
            _ => self.compute_plan(target, hooks).await.map_err(failed)?,
        };
        let plan = self.plan.insert(plan);

        let is_outdated = stored.value_at("webhooks") != plan.webhooks || keys != Keys::read(&stored);
        if is_outdated {
            if !plugins.leads() {
                return Ok(false);
            }

            let mut annotations = json!(keys.annotations());
            annotations[AKS_OPT_OUT] = "true".into();

            // The precondition stops a former leader whose watches lag.
            let version = stored.meta().resource_version.to_string();
            let metadata = json!({ "resourceVersion": version, "annotations": annotations });
            let body = json!({ "metadata": metadata, "webhooks": plan.webhooks });
            patch(&*self.client, phase, body, false).await.map_err(failed)?;
            self.is_exposed = false;
            tracing::info!(gvk = kind(phase), "updated the webhook configuration");
        }

        self.registered.clone_from(&plan.registrations);
        Ok(is_outdated)
    }

    /// Widens the hooks that would make the API server reject the whole configuration.
    async fn compute_plan(&self, target: &Target, hooks: &[Hook]) -> Result<Plan, ApiError> {
        let mut registrations: Vec<_> = hooks
            .iter()
            .map(|hook| Registration { hook: hook.clone(), problem: None, is_uncalled: false })
            .collect();
        let max_bytes = MAX_HOOK_BYTES.min(MAX_TOTAL_BYTES / hooks.len().max(1));
        let mut webhooks = self.dry_run(target, hooks, max_bytes).await;

        if webhooks.as_ref().is_err_and(is_invalid) {
            let mut accepted = Vec::new();
            for registration in &mut registrations {
                accepted.push(self.widen(target, registration, max_bytes).await?);
            }
            webhooks = self.dry_run(target, &accepted, max_bytes).await;
        }
        Ok(Plan { target: target.clone(), registrations, webhooks: webhooks? })
    }

    /// Returns the first form of a hook that the API server accepts. The plugin decides the same in each, because the
    /// chain matches requests again.
    async fn widen(
        &self,
        target: &Target,
        registration: &mut Registration,
        max_bytes: usize,
    ) -> Result<Hook, ApiError> {
        let exact = &registration.hook;
        let rules =
            exact.rules.iter().map(|rule| Rule { filter: Default::default(), ..rule.clone() }).collect();
        let unselected = Hook { namespace_selector: None, object_selector: None, rules, ..exact.clone() };
        let widest = with_all_resources(&unselected);

        for hook in [exact.clone(), unselected, with_all_resources(exact)] {
            let error = match self.dry_run(target, std::slice::from_ref(&hook), max_bytes).await {
                Err(error) if is_invalid(&error) => error,
                result => return result.map(|_| hook),
            };
            registration.problem.get_or_insert_with(|| {
                format!("its webhook matches more requests than the plugin checks; correct its rules or selectors: {error}")
            });
        }
        Ok(widest)
    }

    async fn dry_run(&self, target: &Target, hooks: &[Hook], max_bytes: usize) -> Result<Value, ApiError> {
        // A dry run does not apply the size limit of etcd.
        if hooks.iter().any(|hook| size(hook) > max_bytes) {
            return Err(Status::bad_request(format!("they exceed {max_bytes} bytes")).into());
        }

        let body = json!({ "webhooks": target.entries(self.phase, hooks) });
        Ok(patch(&*self.client, self.phase, body, true).await?.value_at("webhooks"))
    }

    fn set_error(&mut self, error: Option<InstallError>) {
        if let Some(error) = &error
            && self.error.as_ref().is_none_or(|earlier| earlier.is_temporary() != error.is_temporary())
        {
            tracing::warn!(error = %ErrorChain(error), "cannot maintain the webhook configuration");
        }
        self.error = error;
    }

    fn problem(&self) -> Option<String> {
        self.error.as_ref().filter(|error| !error.is_temporary()).map(|error| ErrorChain(error).to_string())
    }

    /// Returns `None` while the hook is still to be written.
    fn registration(&self, hook: &Hook) -> Option<Registration> {
        match self.problem() {
            None => self.registered.iter().find(|registration| registration.hook == *hook).cloned(),
            problem => Some(Registration { hook: hook.clone(), problem, is_uncalled: false }),
        }
    }
}

fn is_invalid(error: &ApiError) -> bool {
    error.is(Reason::Invalid) || error.is(Reason::BadRequest)
}

fn with_all_resources(hook: &Hook) -> Hook {
    Hook { rules: vec![Rule::everything()], ..hook.clone() }
}

fn size(hook: &Hook) -> usize {
    json!([
        entries::rules(hook),
        filters::condition(&hook.rules),
        hook.namespace_selector,
        hook.object_selector
    ])
    .to_string()
    .len()
}
