//! Starts the plugin runtime and the components that call plugins.
//!
//! Admission plugins run in every process. The scheduler and the controllers run in the process that holds their Lease.
//! No request passes admission before its plugins are loaded, and the scheduler and controllers start as soon as theirs
//! are.

mod evaluation;
mod last_valid;
mod preflight;
mod profiles;
mod scheduling;
mod selection;
mod sources;
mod verdict;

use crate::acceptance::Watched;
use crate::environment::Environment;
use crate::manager::PluginManager;
use crate::modules::ModuleStore;
use orlop_admission_adapter::hooks::AdmissionHooks;
use orlop_admission_adapter::{PluginAdmission, audit};
use orlop_client::admission::Admission;
use orlop_client::authorization::Authorizer;
use orlop_client::lease::{LeaderConfig, LeaderElector};
use orlop_client::plugin_streams::PluginStreams;
use orlop_client::{Api, ApiClient};
use orlop_controller_adapter as controller;
use orlop_controller_manager::{ControllerManager, ManagerOptions};
use orlop_plugin::{Kind, Runtime, RuntimeError, RuntimeOptions};
use orlop_plugin_api::Plugin;
use orlop_plugin_set::PluginProvider;
use orlop_plugin_set::access::Reviews;
use orlop_plugin_set::monitor::{Monitor, MonitorStreams};
use orlop_plugin_set::object::Builtins;
use orlop_plugin_set::policy::PolicyError;
use orlop_policy_file::PolicyFile;
use orlop_scheduler::{Clients, Decisions};
use orlop_types::coordination::v1::Lease;
use orlop_types::resources::PLUGIN_POLICIES;
use preflight::Preflight;
use scheduling::Scheduling;
use serde_json::{Value, json};
use sources::PolicySources;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The plugin system's dependencies and settings.
pub struct Options {
    /// The plugins embedded in the binary.
    pub builtins: Builtins,
    /// Their native code.
    pub precompiled: Option<orlop_plugin::Precompiled>,
    /// The interpreters embedded in the binary.
    pub interpreters: orlop_plugin_set::interpreter::Interpreters,
    /// The command that gets the name of an interpreter as its last argument, and prints this binary's build of it. If
    /// it fails, it prints the cause instead.
    pub interpreter_builder: Vec<OsString>,
    /// The command that compiles a plugin; see [`orlop_plugin::compile_from_stdin`]. `None` compiles in-process.
    pub compiler: Option<Vec<OsString>>,
    /// The directory of compiled plugins.
    pub cache: PathBuf,
    /// The directory of fetched modules.
    pub modules: PathBuf,
    /// `plugins.yaml`
    pub policy_file: PolicyFile,
    /// `scheduler.yaml`
    pub scheduler_file: PolicyFile,
    /// The maximum size of the scheduling history. `None` if the API cannot store one.
    pub history_bytes: Option<u64>,
    /// `None` if no built-in controller runs.
    pub cluster: Option<ClusterConfig>,
    pub environment: Environment,
    /// The identity and timing for leader elections. The Leases are those of `environment`.
    pub election: LeaderConfig,
    /// Whether this master may run the scheduler.
    pub schedules: bool,
    /// Whether this master may run the controllers.
    pub controls: bool,
    /// The API as a given user; see [`orlop_plugin_set::access::user_info`].
    pub clients: Clients,
    /// The credentials with which this master reads the plugin logs of the others.
    pub kubeconfig: PathBuf,
    /// Tracks the spawned tasks.
    pub tasks: TaskTracker,
    /// Stops the plugin system.
    pub cancel: CancellationToken,
}

/// The settings of the built-in controllers.
pub struct ClusterConfig {
    /// Published to every namespace.
    pub ca_certificate: String,
    /// The cluster's pod CIDR, from which each node gets a subnet.
    pub cluster_cidr: String,
    /// Comma-separated CIDRs from which load balancers get no address.
    pub reserved: String,
}

impl ClusterConfig {
    fn by_plugin(&self) -> Vec<(String, Value)> {
        let rootca = json!({ "rootCA": self.ca_certificate });
        vec![
            ("root-ca-certificate-publisher-controller".to_owned(), rootca.clone()),
            ("serviceaccount-token-controller".to_owned(), rootca),
            ("load-balancer-controller".to_owned(), json!({ "reserved": self.reserved })),
            ("node-ipam-controller".to_owned(), node_ipam(&self.cluster_cidr)),
        ]
    }
}

/// Why the plugin system does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The plugin policy is invalid. The operator must fix it.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    /// The plugin runtime cannot start on this host.
    #[error("cannot start the plugin runtime")]
    Runtime(#[source] RuntimeError),
    /// The operating system could not create a thread.
    #[error("cannot start the admission threads")]
    Admission(#[source] std::io::Error),
}

/// The plugin system. Its handles must be installed in the API server before that serves its first request.
pub struct PluginSystem {
    options: Options,
    runtime: Arc<Runtime>,
    monitor: Arc<Monitor>,
    manager: Arc<PluginManager>,
    admission: Arc<PluginAdmission>,
    sources: PolicySources,
    decisions: Decisions,
    scheduler_configured: Arc<SetOnce<()>>,
}

impl PluginSystem {
    /// Checks `plugins.yaml` on its own.
    ///
    /// # Errors
    /// If the file is unreadable or invalid.
    pub fn validate_policy(file: PolicyFile) -> Result<(), PolicyError> {
        sources::parse(&file).map(drop)
    }

    /// Checks that the built-in plugins load with the settings in `plugins.yaml`.
    ///
    /// # Errors
    /// If the file is invalid, or a plugin refuses its settings.
    pub fn try_policy(
        file: &PolicyFile,
        builtins: Builtins,
        precompiled: Option<orlop_plugin::Precompiled>,
    ) -> Result<(), StartError> {
        let runtime = Runtime::new(&RuntimeOptions { precompiled, ..RuntimeOptions::default() });
        let preflight = Preflight { runtime: Arc::new(runtime.map_err(StartError::Runtime)?), builtins };
        let defaults = sources::parse(&PolicyFile::default())?;
        Ok(preflight.check(&sources::parse(file)?, &defaults, &Default::default())?)
    }

    /// Starts the runtime and the admission threads. Plugins are loaded by [`PluginSystem::run`]; requests that they
    /// might have to see wait for them.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(options: Options) -> Result<Self, StartError> {
        let monitor = Arc::new(Monitor::default());
        let runtime = Runtime::new(&RuntimeOptions {
            cache: Some(options.cache.clone()),
            compiler: options.compiler.clone(),
            precompiled: options.precompiled,
            observer: Some(monitor.clone()),
            ..RuntimeOptions::default()
        });
        let runtime = Arc::new(runtime.map_err(StartError::Runtime)?);
        let host_config = options.cluster.as_ref().map(ClusterConfig::by_plugin).unwrap_or_default();
        let preflight = Preflight { runtime: runtime.clone(), builtins: options.builtins };
        let sources = PolicySources::new(options.policy_file.clone(), host_config, preflight)?;
        let policy = &sources.policy;
        let manager = PluginManager::with_access(
            runtime.clone(),
            options.builtins,
            policy.subscribe(),
            Arc::new(Reviews::new((options.clients)(PLUGIN_MANAGER))),
            ModuleStore::open(options.modules.clone()),
            &options.election.identity,
            options.environment.clone(),
        );
        let manager = manager.with_interpreters(options.interpreters);
        let manager = Arc::new(manager.with_interpreter_builder(options.interpreter_builder.clone()));
        let admission = PluginAdmission::start(
            runtime.clone(),
            &*manager,
            policy.subscribe(),
            (options.clients)("system:admission"),
            options.tasks.clone(),
            options.cancel.clone(),
        );
        let admission = Arc::new(admission.map_err(StartError::Admission)?);

        let trials = audit::PolicyTrials {
            runtime: runtime.clone(),
            client: (options.clients)("system:admission"),
            is_external: options.cluster.is_none(),
        };
        manager.set_trial_runner(Kind::Admission, Arc::new(trials));
        Ok(Self {
            options,
            runtime,
            monitor,
            manager,
            admission,
            sources,
            decisions: Decisions::default(),
            scheduler_configured: Arc::default(),
        })
    }

    /// Returns the admission chain.
    #[must_use]
    pub fn admission(&self) -> Arc<dyn Admission> {
        self.admission.clone()
    }

    /// Returns the admission chain for an API server in another process. The caller must register its hooks.
    #[must_use]
    pub fn admission_hooks(&self) -> AdmissionHooks {
        AdmissionHooks::new(self.admission.clone(), self.manager.clone())
    }

    /// Returns the authorizer for the `spec.grants` of plugins.
    #[must_use]
    pub fn authorizer(&self) -> Arc<dyn Authorizer> {
        Arc::new(self.manager.authorizer())
    }

    /// Renders the metrics of plugins in Prometheus' text format.
    pub fn metrics(&self) -> impl Fn() -> String + Send + Sync + use<> {
        let manager = self.manager.clone();
        move || manager.metrics()
    }

    /// Logs of plugins, and recordings of their calls.
    #[must_use]
    pub fn streams(&self) -> Arc<dyn PluginStreams> {
        Arc::new(MonitorStreams {
            monitor: self.monitor.clone(),
            masters: self.manager.masters().clone(),
            sets: self.manager.sets(),
            kubeconfig: self.options.kubeconfig.clone(),
        })
    }

    /// Returns the scheduler's decision log.
    #[must_use]
    pub fn decisions(&self) -> Decisions {
        self.decisions.clone()
    }

    /// Returns a function that changes the CA bundle that is published to every namespace.
    pub fn root_ca(&self) -> impl Fn(String) + Send + Sync + use<> {
        let config = self.sources.host_config.clone();
        move |ca| {
            config.send_modify(|all| {
                all.iter_mut()
                    .filter_map(|(_, it)| it.get_mut("rootCA"))
                    .for_each(|it| *it = ca.as_str().into());
            });
        }
    }

    /// Subscribes to the active cloud plugins.
    #[must_use]
    pub fn clouds(&self) -> orlop_cloud::Clouds {
        let (tell, clouds) = tokio::sync::watch::channel(std::collections::BTreeMap::new());
        let following =
            crate::cloud::follow(self.runtime.clone(), self.manager.endpoints(), self.manager.sets(), tell);
        self.options.tasks.spawn(self.options.cancel.clone().run_until_cancelled_owned(following));
        clouds
    }

    /// Turns true when the plugins that existed at startup have been loaded.
    #[must_use]
    pub fn loaded(&self) -> tokio::sync::watch::Receiver<bool> {
        self.manager.complete()
    }

    /// Waits until the plugins are loaded, the scheduler has a valid configuration, and the Plugins have a status.
    pub fn ready(&self) -> impl Future<Output = ()> + use<> {
        let manager = self.manager.clone();
        let client = (self.options.clients)(PLUGIN_MANAGER);
        let configured = self.options.schedules.then(|| self.scheduler_configured.clone());

        async move {
            let _ = manager.complete().wait_for(|is_complete| *is_complete).await;
            if let Some(configured) = configured {
                configured.wait().await;
            }

            // A dead leader or a rejected write must not keep this process from serving admission requests.
            let _ = tokio::time::timeout(STATUS_TIMEOUT, wait_for_statuses(&manager, &*client)).await;
        }
    }

    /// Loads all plugins and starts the components that call them.
    pub fn run(self) {
        let Self { options, runtime, monitor, manager, admission, sources, decisions, scheduler_configured } =
            self;
        let Options {
            clients,
            tasks,
            cancel,
            scheduler_file,
            history_bytes,
            election,
            environment,
            schedules,
            controls,
            ..
        } = options;
        let lease = |name: &str| LeaderConfig {
            namespace: environment.leases.namespace.clone(),
            name: name.into(),
            ..election.clone()
        };

        tasks.spawn(manage(manager.clone(), sources, clients(PLUGIN_MANAGER), tasks.clone(), cancel.clone()));

        tasks.spawn(admission.clone().sync_learned_lists(clients(PLUGIN_MANAGER)));

        let audits = audit::Supervisor {
            admission,
            manager: manager.clone(),
            access: Arc::new(Reviews::new(clients(PLUGIN_MANAGER))),
            client: clients(audit::USER),
            tasks: tasks.clone(),
        };
        tasks.spawn(audits.run());

        let acting = clients.clone();
        let controllers = ControllerManager::new(
            Arc::new(move |user: &str| acting(user)),
            ManagerOptions {
                lease: lease(environment.leases.controllers),
                ..ManagerOptions::new(&election.identity)
            },
        );
        tasks.spawn(controller::follow(runtime.clone(), manager.sets(), controllers.clone(), cancel.clone()));
        let mut complete = manager.complete();
        let newcomer = lease_never_held(clients(CONTROLLER_MANAGER), lease(environment.leases.controllers));

        // The holder of this Lease also leads for admission plugins, so it is needed even without controllers.
        let election_only = (!environment.kinds.contains(&Kind::Controller)).then(|| {
            LeaderElector::start(
                clients(CONTROLLER_MANAGER),
                lease(environment.leases.controllers),
                cancel.clone(),
            )
            .1
        });
        tasks.spawn({
            let cancel = cancel.clone();
            async move {
                // A leader whose plugins are not loaded would only block the Lease. The exception is a new cluster:
                // joining nodes need some controllers, and need not wait for all of them.
                tokio::select! {
                    () = cancel.cancelled() => return,
                    _ = complete.wait_for(|c| *c) => {}
                    () = newcomer => {}
                }
                if let Some(election) = election_only {
                    election.await;
                } else if controls {
                    controllers.run(cancel).await;
                }
            }
        });

        let scheduling = Scheduling {
            client: clients("system:kube-scheduler"),
            clients,
            runtime,
            monitor,
            manager,
            config_file: scheduler_file,
            history_bytes,
            lease: lease(environment.leases.scheduler),
            secondary: environment.secondary_scheduler.clone(),
            tasks: tasks.clone(),
            decisions,
            configured: scheduler_configured,
        };
        if schedules {
            tasks.spawn(scheduling.run(cancel));
        }
    }
}

/// Runs the manager, but loads nothing before the whole policy is known.
async fn manage(
    manager: Arc<PluginManager>,
    mut sources: PolicySources,
    client: Arc<dyn ApiClient>,
    tasks: TaskTracker,
    cancel: CancellationToken,
) {
    let objects = Watched::start(client.clone(), "PluginPolicy", &PLUGIN_POLICIES, &tasks, cancel.clone());
    let Some(objects) = objects.await else { return };

    if sources.start(&objects, &manager).await {
        tasks.spawn(manager.clone().run(client, cancel));
        sources.follow(objects, &manager).await;
    }
}

/// Waits until the object of each running plugin has a status, in which the command line looks up its name.
async fn wait_for_statuses(manager: &PluginManager, client: &dyn ApiClient) {
    let set = manager.sets().borrow().clone();
    let plugins = Api::<Plugin>::all(client);
    for name in set.plugins.keys() {
        while !plugins.get(name).await.is_ok_and(|plugin| plugin.status.observed_generation > 0) {
            tokio::time::sleep(STATUS_POLL_INTERVAL).await;
        }
    }
}

/// Returns if this Lease was never held. Otherwise it never returns.
async fn lease_never_held(client: Arc<dyn ApiClient>, lease: LeaderConfig) {
    loop {
        match Api::<Lease>::namespaced(&*client, &lease.namespace).undecoded().get(&lease.name).await {
            Ok(_) => return std::future::pending().await,
            Err(error) if error.is_not_found() => return,
            Err(_) => tokio::time::sleep(lease.retry_period).await,
        }
    }
}

/// Configures node IPAM: each node gets 256 addresses, or the whole CIDR if it is smaller.
fn node_ipam(cluster_cidr: &str) -> Value {
    let (cluster_cidr, ipv6) = cluster_cidr.split_once(',').unwrap_or((cluster_cidr, ""));
    let prefix = cluster_cidr.parse::<ipnet::IpNet>().map(|cidr| cidr.prefix_len());
    let mask_size = prefix.unwrap_or_default().max(24);

    match ipv6 {
        "" => json!({ "clusterCIDR": cluster_cidr, "nodeCIDRMaskSize": mask_size }),
        _ => json!({ "clusterCIDR": cluster_cidr, "nodeCIDRMaskSize": mask_size, "embeddedIn": ipv6 }),
    }
}

/// The user that runs the controllers.
const CONTROLLER_MANAGER: &str = "system:kube-controller-manager";
/// The user that manages plugins.
const PLUGIN_MANAGER: &str = "system:plugin-manager";
