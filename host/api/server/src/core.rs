//! The general machine without its transport: what HTTP and the loopback client call.

use crate::admit::AdmissionDoor;
use crate::aggregation::Aggregation;
use crate::alloc::ServiceAllocator;
use crate::audit::{Auditor, Record};
use crate::authn::Authenticator;
use crate::authz::{Attributes, Authorizer, Decision, PeerView, Rbac, Selection};
use crate::cache::{Cacher, Entry, WatchCache};
use crate::config::Config;
use crate::conversion::Converters;
use crate::fairness::Fairness;
use crate::host_paths::HostPaths;
use crate::metrics::Metrics;
use crate::moulds::Moulds;
use crate::openapi::Documents;
use crate::pages::Pages;
use crate::quota::Turns;
use crate::status;
use crate::webhooks::Webhooks;
use orlop_apimachinery::{Status, UserInfo, field};
use orlop_client::plugin_streams::PluginStreams;
use orlop_pki::NodeTls;
use orlop_pki::token::TokenIssuer;
use orlop_registry::{Context, Resource, Row, Strategy, Subresource, SubresourceKind};
use orlop_shared::Shared;
use orlop_store::{Range, Store};
use parking_lot::Mutex;
use serde_json::Value;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// `Warning` headers of one response. Some clients accept only 100 headers in all.
const MAX_WARNINGS: usize = 64;
const MAX_WARNING_BYTES: usize = 16 << 10;

/// Everything that a request needs.
pub(crate) struct Core(Shared<State>);

impl Core {
    pub(crate) fn new(state: State) -> Self {
        Self(Shared::new(state))
    }
}

impl Deref for Core {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

/// What [`Core`] is made of.
pub(crate) struct State {
    pub(crate) config: Config,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) admission: AdmissionDoor,
    pub(crate) webhooks: Webhooks,
    pub(crate) converters: Converters,
    pub(crate) aggregation: Aggregation,
    pub(crate) fairness: Arc<Fairness>,
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) rbac: Arc<Rbac>,
    pub(crate) authenticator: Authenticator,
    pub(crate) tokens: Arc<TokenIssuer>,
    pub(crate) audit: Option<Arc<Auditor>>,
    pub(crate) services: ServiceAllocator,
    pub(crate) turns: Turns,
    pub(crate) metrics: Metrics,
    pub(crate) moulds: Moulds,
    pub(crate) documents: Documents,
    /// TLS with which nodes are called.
    pub(crate) nodes: Option<NodeTls>,
    /// Whoever runs the plugins, once it does.
    pub(crate) plugin_streams: OnceLock<Arc<dyn PluginStreams>>,
    /// Whoever answers below `/orlop/`.
    pub(crate) host_paths: OnceLock<Arc<dyn HostPaths>>,
    /// The dashboard, unless it is switched off.
    pub(crate) pages: OnceLock<Arc<dyn Pages>>,
    pub(crate) tracker: TaskTracker,
    pub(crate) cancel: CancellationToken,
}

/// What accompanies one request.
pub(crate) struct RequestCx {
    pub(crate) user: Arc<UserInfo>,
    pub(crate) now: jiff::Timestamp,
    /// The same for measuring.
    pub(crate) began: Instant,
    /// Field manager where the client names none.
    pub(crate) agent: String,
    /// Collected for the `Warning` headers.
    pub(crate) warnings: Mutex<Vec<String>>,
    /// The audit annotations of admission plugins, which are repeated for requests that reuse this one's admission.
    pub(crate) admission_annotations: Mutex<Vec<(String, String)>>,
    /// What the audit log will tell of the request.
    pub(crate) audit: Option<Arc<Record>>,
    /// Whether a part of this process asks, which addresses what it writes.
    pub(crate) is_internal: bool,
    /// Whether webhooks have nothing to say: to what follows from a request that they have seen.
    pub(crate) passes_webhooks: bool,
    /// Set if a list or watch is authorized only for this view of the objects.
    pub(crate) peer_view: Option<PeerView>,
}

impl RequestCx {
    pub(crate) fn new(user: Arc<UserInfo>, agent: &str) -> Self {
        let agent = agent.split('/').next().unwrap_or_default();
        let agent: String = agent.chars().filter(|c| !c.is_control()).take(128).collect();
        let agent = if agent.is_empty() { "unknown".to_owned() } else { agent };
        Self {
            user,
            now: jiff::Timestamp::now(),
            began: Instant::now(),
            agent,
            warnings: Mutex::new(Vec::new()),
            admission_annotations: Mutex::default(),
            audit: None,
            is_internal: false,
            passes_webhooks: false,
            peer_view: None,
        }
    }

    /// The same for what follows from a request that webhooks have seen.
    pub(crate) fn past_webhooks(&self) -> Self {
        Self {
            passes_webhooks: true,
            is_internal: self.is_internal,
            audit: self.audit.clone(),
            ..Self::new(self.user.clone(), &self.agent)
        }
    }

    pub(crate) fn warn(&self, text: impl Into<String>) {
        let text = field::abbreviated(text.into());
        let mut warnings = self.warnings.lock();
        let has_room = warnings.len() < MAX_WARNINGS
            && warnings.iter().map(String::len).sum::<usize>() < MAX_WARNING_BYTES;
        if has_room && !warnings.contains(&text) {
            warnings.push(text);
        }
    }

    /// Adds a note for whoever reads the audit log.
    pub(crate) fn annotate(&self, key: &str, value: &str) {
        if let Some(record) = &self.audit {
            record.annotate(key, value);
        }
    }

    /// What strategies see.
    pub(crate) fn context(&self) -> Context<'_> {
        Context { now: self.now, user: &self.user, random: rand::random() }
    }

    /// Now, as it is written into objects.
    pub(crate) fn timestamp(&self) -> String {
        rfc3339(self.now)
    }
}

/// Seconds precision, `Z`.
pub(crate) fn rfc3339(at: jiff::Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// What a request addresses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    pub(crate) row: &'a Row,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    pub(crate) subresource: Option<&'a Subresource>,
}

impl<'a> Target<'a> {
    /// `namespace/name`, or `name` of a cluster-scoped object.
    pub(crate) fn key(&self) -> String {
        cache_key(self.row, self.namespace, self.name)
    }

    pub(crate) fn subresource_name(&self) -> &'static str {
        self.subresource.map_or("", |s| s.name)
    }

    /// The strategy whose `*_status_update` count here.
    pub(crate) fn part_strategy(&self) -> &'a dyn Strategy {
        match self.kind() {
            Some(SubresourceKind::Part(strategy)) => *strategy,
            _ => &*self.row.strategy,
        }
    }

    /// How the subresource behaves, where there is one.
    pub(crate) fn kind(&self) -> Option<&'a SubresourceKind> {
        self.subresource.map(|s| &s.kind)
    }

    pub(crate) fn not_found(&self) -> Status {
        Status::not_found(&self.row.gvr, self.name)
    }
}

pub(crate) fn cache_key(row: &Resource, namespace: &str, name: &str) -> String {
    if row.namespaced { format!("{namespace}/{name}") } else { name.to_owned() }
}

impl Core {
    /// The cacher of a stored row.
    pub(crate) fn cacher(&self, row: &Resource) -> Result<Arc<Cacher>, Status> {
        self.cache.cacher(row).ok_or_else(status::no_such_path)
    }

    /// The object as the store has it now, past the cache.
    pub(crate) async fn fresh(
        &self,
        row: &Resource,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<Entry>>, Status> {
        let Some(prefix) = row.storage() else { return Ok(None) };
        let start = crate::storage::key(prefix, if row.namespaced { namespace } else { "" }, name);
        let found = self
            .store
            .range(Range { start, ..Range::default() })
            .await
            .map_err(|e| status::from_store(&e))?;
        match found.kvs.first() {
            None => Ok(None),
            Some(kv) => {
                let entry =
                    Entry::decode(&kv.value, kv.mod_revision).map_err(|e| status::from_storage(&e))?;
                Ok(Some(Arc::new(entry)))
            }
        }
    }

    /// Authorizes; `Err` is a 403 in RBAC's words.
    pub(crate) async fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Result<(), Status> {
        self.authorize_request(None, user, attributes).await
    }

    /// The same of a request as a whole: its record tells what was decided.
    pub(crate) async fn authorize_request(
        &self,
        record: Option<&Record>,
        user: &UserInfo,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        self.authorize_selection(record, user, attributes, &Selection::default()).await.map(drop)
    }

    /// The same for a request that may be a list or a watch. Returns the reduced view, if that is all the user may read.
    pub(crate) async fn authorize_selection(
        &self,
        record: Option<&Record>,
        user: &UserInfo,
        attributes: &Attributes<'_>,
        selection: &Selection<'_>,
    ) -> Result<Option<PeerView>, Status> {
        let (decision, view) = self.decide(user, attributes, selection).await;
        if let Some(record) = record {
            record.decided(&decision);
        }
        match decision {
            Decision::Allow(_) => Ok(view),
            Decision::Deny(reason) | Decision::NoOpinion(reason) => {
                Err(crate::authz::forbidden(user, attributes, &reason))
            }
        }
    }

    /// The decision of the authorizers, extended by what nodes may read depending on their selectors.
    pub(crate) async fn decide(
        &self,
        user: &UserInfo,
        attributes: &Attributes<'_>,
        selection: &Selection<'_>,
    ) -> (Decision, Option<PeerView>) {
        if selection.is_of_own_pods(user, attributes) {
            return (Decision::Allow(String::new()), None);
        }
        match (self.authorizer.authorize(user, attributes).await, selection.peer_view(user, attributes)) {
            (Decision::NoOpinion(_), Some(view)) => (
                Decision::Allow("a node agent may read the network fields of pods and Nodes".to_owned()),
                Some(view),
            ),
            (decision, _) => (decision, None),
        }
    }
}

/// A random uid (version 4). From the thread's secure generator: each request takes several, and none asks the kernel.
pub(crate) fn new_uid() -> String {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}

/// Sets `apiVersion` and `kind`.
pub(crate) fn set_type(value: &mut Value, row: &Resource) {
    if let Value::Object(map) = value {
        map.insert("apiVersion".to_owned(), row.gvr.api_version().into());
        map.insert("kind".to_owned(), row.kind.to_string().into());
    }
}
