//! The server as a whole: how it starts, serves and stops.

use crate::admit::AdmissionDoor;
use crate::aggregation::{self, Aggregation};
use crate::alloc::{self, ServiceAllocator};
use crate::audit::{self, AuditError, Auditor};
use crate::authn::{
    AuthenticationError, Authenticator, FrontProxies, Remote, StaticTokens, TokenFileError, follow_issuers,
    label_used,
};
use crate::authz::{
    Attributes, AuthorizationWebhook, Authorizer, ChainAuthorizer, Decision, Joined, Policies, PolicyError,
    Rbac,
};
use crate::bootstrap;
use crate::cache::WatchCache;
use crate::config::Config;
use crate::conversion::Converters;
use crate::core::{Core, State};
use crate::endpoints::{self, Masters};
use crate::fairness::{self, Fairness};
use crate::host_paths::HostPaths;
use crate::http;
use crate::loopback::LoopbackClient;
use crate::maintenance;
use crate::metrics::Metrics;
use crate::moulds::Moulds;
use crate::openapi::Documents;
use crate::pages::Pages;
use crate::quota::Turns;
use crate::webhooks::Webhooks;
use orlop_apimachinery::Status;
use orlop_apimachinery::UserInfo;
use orlop_client::ApiClient;
use orlop_client::admission::{Admission, NoAdmission};
use orlop_client::https::KubeconfigError;
use orlop_client::plugin_streams::PluginStreams;
use orlop_pki::token::TokenIssuer;
use orlop_pki::{Clients, FrontProxy, NodeTls, PkiError};
use orlop_registry::find;
use orlop_store::{Store, StoreError};
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Why a server cannot start. The operator must act.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The policy file is not usable.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    /// Who is to be asked what users may do cannot be asked.
    #[error("the authorization webhook cannot be used")]
    AuthorizationWebhook(#[source] KubeconfigError),
    /// The token file is not usable.
    #[error(transparent)]
    Tokens(#[from] TokenFileError),
    /// Those who know users beside the cluster cannot be asked.
    #[error(transparent)]
    Authentication(#[from] AuthenticationError),
    /// Nothing can be audited.
    #[error(transparent)]
    Audit(#[from] AuditError),
    /// The CAs of proxies that speak for others are not usable.
    #[error("the CAs of front proxies cannot be used")]
    FrontProxies(#[source] PkiError),
    /// The schemas in this binary are damaged.
    #[error("the embedded schemas cannot be used: {fault}")]
    Schemas {
        /// Which line, and what is wrong with it.
        fault: String,
    },
    /// The store cannot be read.
    #[error("the store cannot be read")]
    Store(#[source] StoreError),
    /// What every cluster has could not be made.
    #[error("the cluster's own objects could not be made")]
    Bootstrap(#[source] Status),
}

/// What a server is made of, beside its settings.
pub struct Parts {
    /// Where the objects are.
    pub store: Arc<dyn Store>,
    /// Signs and checks service-account tokens; see [`orlop_pki::Pki::token_issuer`].
    pub tokens: TokenIssuer,
    /// Knows clients by their certificates; see [`orlop_pki::Pki::clients`].
    pub clients: Arc<Clients>,
    /// What is shown to servers that extend the API; see [`orlop_pki::Pki::front_proxy`].
    pub front_proxy: FrontProxy,
    /// TLS with which nodes are called; see [`orlop_pki::Pki::node_tls`]. Without it logs and exec
    /// are refused.
    pub nodes: Option<NodeTls>,
    /// `None` takes the policy file of the settings.
    pub authorizer: Option<Arc<dyn Authorizer>>,
    /// Every task is spawned on it.
    pub tracker: TaskTracker,
    /// Ends watches, listeners and tasks.
    pub cancel: CancellationToken,
}

/// The API server.
pub struct ApiServer {
    pub(crate) core: Arc<Core>,
    authorizers: Arc<Joined>,
}

impl std::fmt::Debug for ApiServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ApiServer").field("config", &self.core.config).finish_non_exhaustive()
    }
}

impl ApiServer {
    /// Loads the state, starts the background tasks on `parts.tracker`, and makes what every
    /// cluster has. Admission passes everything until [`ApiServer::set_admission`].
    ///
    /// # Errors
    /// [`StartError`]
    pub async fn start(config: Config, parts: Parts) -> Result<Self, StartError> {
        orlop_registry::check().map_err(|e| StartError::Schemas { fault: e.to_string() })?;
        let cache = Arc::new(WatchCache::new(parts.store.clone()));
        let statics = match &config.token_file {
            Some(path) => StaticTokens::read(path)?,
            None => StaticTokens::default(),
        };
        let auditor = config.audit.as_ref().map(|audit| Auditor::new(audit, config.request_timeout));
        let auditor = auditor.transpose()?.map(Arc::new);
        let remote = Remote::new(
            &config.authentication,
            &config.service_account_issuer,
            &config.api_audiences,
            &parts.tracker,
            &parts.cancel,
        )?;
        let tokens = Arc::new(parts.tokens);
        let rbac = Rbac::follow(&cache);
        let policies = Arc::new(Policies::load(config.policy_file.as_deref())?);
        let custom = parts.authorizer.is_some();
        let authorizer = parts
            .authorizer
            .unwrap_or_else(|| Arc::new(ChainAuthorizer::new(policies.clone(), rbac.clone(), cache.clone())));
        let authorizers = Arc::new(Joined::new(authorizer));
        if let Some(webhook) = &config.authorization_webhook {
            let webhook = AuthorizationWebhook::new(webhook, &parts.tracker, &parts.cancel);
            authorizers.join(Arc::new(webhook.map_err(StartError::AuthorizationWebhook)?));
        }
        let services = ServiceAllocator::follow(config.service_network, &cache);
        let webhooks = Webhooks::follow(&cache);
        let proxies = FrontProxies::new(parts.front_proxy.ca(), config.request_header.as_ref())
            .map_err(StartError::FrontProxies)?;
        let aggregation = Aggregation::follow(&cache, parts.front_proxy);
        let seats = config.max_requests_inflight + config.max_mutating_requests_inflight;
        let fairness = Fairness::follow(&cache, seats, config.request_timeout / 4);
        let from = cache.load().await.map_err(StartError::Store)?;
        if let Some(cacher) = find("", "v1", "services").and_then(|row| cache.cacher(row))
            && cacher.ensure_readable(&crate::cache::Scope::All).is_ok()
        {
            let stored: Vec<serde_json::Value> = cacher.all().iter().map(|e| e.object().to_value()).collect();
            alloc::repair(&*parts.store, &stored, from).await.map_err(StartError::Store)?;
        }
        let watches_policies = config.policy_file.is_some() && !custom;
        let core = Arc::new(Core::new(State {
            services,
            turns: Turns::default(),
            config,
            store: parts.store,
            admission: AdmissionDoor::new(Arc::new(NoAdmission)),
            webhooks,
            converters: Converters::default(),
            aggregation,
            fairness,
            authorizer: authorizers.clone(),
            rbac,
            authenticator: Authenticator::new(
                parts.clients.clone(),
                proxies,
                tokens.clone(),
                statics,
                cache.clone(),
                remote,
            ),
            tokens,
            audit: auditor.clone(),
            metrics: Metrics::default(),
            moulds: Moulds::default(),
            documents: Documents::default(),
            nodes: parts.nodes,
            plugin_streams: OnceLock::new(),
            host_paths: OnceLock::new(),
            pages: OnceLock::new(),
            tracker: parts.tracker,
            cancel: parts.cancel,
            cache,
        }));
        if let Some(auditor) = auditor {
            core.tracker.spawn(auditor.clone().run(core.cancel.clone()));
            core.metrics.join(Box::new(move || auditor.metrics()));
        }
        core.tracker.spawn(core.cache.clone().pump(from, core.cancel.clone()));
        bootstrap::run(&core).await.map_err(StartError::Bootstrap)?;
        let own = LoopbackClient::new(core.clone(), UserInfo::master("system:apiserver"));
        let (address, port) = (core.config.advertise_address, core.config.secure_port);
        let mut masters = Masters::new(audit::client(own), address, port);
        masters.turn().await.map_err(|e| StartError::Bootstrap(endpoints::status(e)))?;
        core.webhooks.open();
        core.tracker.spawn(masters.keep(core.cancel.clone()));
        core.tracker.spawn(maintenance::run(core.clone()));
        core.tracker.spawn(label_used(core.clone()));
        core.tracker.spawn(follow_issuers(core.clone()));
        core.tracker.spawn(aggregation::run(core.clone()));
        core.tracker.spawn(fairness::run(core.clone()));
        core.tracker.spawn(crate::definitions::run(core.clone()));
        core.tracker.spawn(crate::webhooks::check_types(core.clone()));
        if watches_policies {
            core.tracker.spawn(maintenance::policies(core.clone(), policies));
        }
        Ok(Self { core, authorizers })
    }

    /// Puts admission plugins in force; requests that are under way end with those that they
    /// began with.
    pub fn set_admission(&self, admission: Arc<dyn Admission>) {
        self.core.admission.set(admission);
    }

    /// Lets clients have the logs of plugins and recordings of their calls. Only the first call counts.
    pub fn set_plugin_streams(&self, streams: Arc<dyn PluginStreams>) {
        let _ = self.core.plugin_streams.set(streams);
    }

    /// Lets `paths` answer requests below `/orlop/`. Only the first call counts.
    pub fn set_host_paths(&self, paths: Arc<dyn HostPaths>) {
        let _ = self.core.host_paths.set(paths);
    }

    /// Serves the dashboard. Only the first call counts.
    pub fn set_pages(&self, pages: Arc<dyn Pages>) {
        let _ = self.core.pages.set(pages);
    }

    /// Asks `authorizer` too where the server's own authorizer has no opinion.
    pub fn join_authorizer(&self, authorizer: Arc<dyn Authorizer>) {
        self.authorizers.join(authorizer);
    }

    /// Whether `user` may do what the attributes say.
    pub async fn is_authorized(&self, user: &UserInfo, attributes: &Attributes<'_>) -> bool {
        matches!(self.authorizers.authorize(user, attributes).await, Decision::Allow(_))
    }

    /// Adds what `source` renders, in Prometheus' text format, to `/metrics`. It is called for each
    /// request of that path and must be quick.
    pub fn join_metrics(&self, source: impl Fn() -> String + Send + Sync + 'static) {
        self.core.metrics.join(Box::new(source));
    }

    /// Serves HTTPS on `listener` until the server is cancelled. Spawn it on a tracked task.
    pub async fn serve(&self, listener: TcpListener, tls: Arc<rustls::ServerConfig>) {
        http::serve(self.core.clone(), listener, tls).await;
    }

    /// The same as a future that does not borrow the server.
    pub fn serve_task(
        &self,
        listener: TcpListener,
        tls: Arc<rustls::ServerConfig>,
    ) -> impl Future<Output = ()> + Send + 'static {
        http::serve(self.core.clone(), listener, tls)
    }

    /// The API in process, as `user`.
    #[must_use]
    pub fn loopback(&self, user: UserInfo) -> Arc<dyn ApiClient> {
        audit::client(LoopbackClient::new(self.core.clone(), user))
    }

    /// The newest revision that readers of the cache see.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.core.cache.revision()
    }
}
