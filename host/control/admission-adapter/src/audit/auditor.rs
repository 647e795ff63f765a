//! Shows a stored object to an admission plugin as if it were being created.

use super::tried;
use crate::chain::Link;
use crate::decision::Decision;
use crate::resolver::{QueryContext, Resolver, key_of};
use crate::table::{Filter, ReadError, Table, TableFactory};
use crate::{context, matching, namespaces, verdicts, waiting, wire};
use bytes::Bytes;
use futures::future::BoxFuture;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_client::{ApiClient, ApiError, ApiResource};
use orlop_plugin::admission::{AdmissionWorld, Message, Outcome, Request, Verdict};
use orlop_plugin::manifest::admission::{AdmissionManifest, ContextObject, Phase};
use orlop_plugin::{Plugin, PluginError, Slot};
use orlop_plugin_set::exceptions::{Exception, PluginExceptions};
use orlop_plugin_set::results;
use orlop_plugin_set::selection::Selection;
use orlop_queries::{Origin, Outbound, Query, SideEffects};
use orlop_types::resources::{ORLOP_GROUP, POLICY_REPORTS};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The user of the requests. The gateway charges their queries to this name too, and not to a tenant's namespace.
pub(super) const REQUESTER: &str = "orlop:audit";

/// A resource whose objects a plugin checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditedResource {
    /// In the first version that the plugin names, or else in the preferred one.
    pub api: ApiResource,
    /// A create, or else an update that changes nothing.
    operation: Operation,
}

impl AuditedResource {
    fn per_operation(&self) -> [Self; 2] {
        [Operation::Create, Operation::Update].map(|operation| Self { api: self.api.clone(), operation })
    }
}

/// What a plugin would do with an object. The default means that it would allow it unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// Why the object could not be checked.
    pub error: Option<String>,
    /// The message with which the object would be denied.
    pub denial: Option<String>,
    /// The paths that would change. The values are left out, because they may come from a Secret.
    pub changes: Vec<String>,
    /// The warnings that the client would get.
    pub warnings: Vec<String>,
    /// The exception because of which none of this would happen. It is `None` for an object that passes.
    pub exception: Option<Exception>,
}

impl Finding {
    /// If the object is excepted, names the exception and its reason, and what the plugin would do without it.
    #[must_use]
    pub fn skip_message(&self) -> Option<String> {
        let Exception { name, reason, expires, .. } = self.exception.as_ref()?;
        let effect = match self {
            Self { error: Some(message), .. } | Self { denial: Some(message), .. } => message.clone(),
            Self { changes, .. } if !changes.is_empty() => {
                format!("the plugin would change {}", changes.join(", "))
            }
            Self { warnings, .. } => warnings.join("; "),
        };
        Some(format!("excepted by {name} until {expires:.0} ({reason}): {effect}"))
    }
}

/// The work that checks have caused.
#[derive(Default)]
pub(super) struct Cost {
    pub(super) calls: Duration,
    pub(super) outbound_queries: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Audit,
    /// The plugin is not told that the object exists. A check ends at the first query that would leave the cluster, so
    /// that an endpoint neither receives the object nor decides about the revision.
    Trial {
        /// Whether a patch with an unknown field is a failure.
        checks_fields: bool,
    },
}

#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    Plugin(#[from] PluginError),
    #[error(transparent)]
    Context(#[from] ReadError),
    #[error("the object cannot be parsed")]
    Unreadable,
}

/// An instance of an admission plugin, with the sources of its inputs.
pub struct Auditor {
    plugin: Arc<Plugin<AdmissionWorld>>,
    slot: Arc<Mutex<Slot<AdmissionWorld>>>,
    selection: Selection,
    exceptions: PluginExceptions,
    resolver: Option<Arc<Resolver>>,
    tables: TableFactory,
    contexts: HashMap<Gvr, Table>,
    /// Look-ups see the writes that were acknowledged before this.
    since: Instant,
    cost: Cost,
    purpose: Purpose,
    /// Whether the plugin's log lines are discarded.
    is_muted: bool,
}

impl Auditor {
    /// Creates an auditor for a single pass. It lists what the plugin reads through `client`, once and on demand.
    #[must_use]
    pub fn new(
        slot: Slot<AdmissionWorld>,
        selection: Selection,
        client: Arc<dyn ApiClient>,
        outbound: Option<Arc<dyn Outbound>>,
    ) -> Self {
        let tables = TableFactory { client, caches: None, confinement: selection.confinement.clone() };
        let declared = slot.plugin().manifest().queries.as_ref();
        let resolver =
            declared.map(|declared| Resolver::new(declared, slot.plugin().options(), &tables, outbound));
        Self::from_parts(slot, selection, resolver.map(Arc::new), tables)
    }

    pub(super) fn from_link(link: &Link, tables: TableFactory) -> Self {
        Self::from_parts(
            Slot::new(link.plugin.clone()),
            link.active.selection(),
            link.resolver.clone(),
            tables,
        )
    }

    fn from_parts(
        slot: Slot<AdmissionWorld>,
        selection: Selection,
        resolver: Option<Arc<Resolver>>,
        tables: TableFactory,
    ) -> Self {
        Self {
            plugin: slot.plugin().clone(),
            slot: Arc::new(Mutex::new(slot)),
            selection,
            exceptions: PluginExceptions::default(),
            resolver,
            tables,
            contexts: HashMap::new(),
            since: Instant::now(),
            cost: Cost::default(),
            purpose: Purpose::Audit,
            is_muted: false,
        }
    }

    pub(super) fn with_purpose(self, purpose: Purpose) -> Self {
        Self { purpose, ..self }
    }

    pub(super) fn with_muted_log(self, is_muted: bool) -> Self {
        Self { is_muted, ..self }
    }

    /// Sets the exceptions of later checks. Returns whether they differ from the previous ones.
    pub fn set_exceptions(&mut self, exceptions: PluginExceptions) -> bool {
        std::mem::replace(&mut self.exceptions, exceptions) != self.exceptions
    }

    /// Returns the stored resources whose creation or update the plugin checks, ordered by group and name.
    ///
    /// # Errors
    /// Fails if discovery fails.
    pub async fn resources(&self) -> Result<Vec<AuditedResource>, ApiError> {
        let mut served = self.tables.client.resources().await?;
        served.sort_by(|a, b| a.gvr.cmp(&b.gvr));
        Ok(served
            .into_iter()
            .filter_map(|api| Some(AuditedResource { operation: self.operation(&api)?, api }))
            .collect())
    }

    fn operation(&self, api: &ApiResource) -> Option<Operation> {
        let manifest = self.plugin.manifest().admission.as_ref().filter(|manifest| !manifest.nodes_only)?;
        let Gvr { group, resource, .. } = &api.gvr;

        let is_stored = ["list", "create"].iter().all(|verb| api.verbs.iter().any(|served| served == verb));
        let is_excluded = api.aggregated || [ORLOP_GROUP, &POLICY_REPORTS.group].contains(&&**group);
        let is_visible = api.namespaced || self.selection.confinement.namespaces().is_none();
        if !is_stored || is_excluded || !is_visible {
            return None;
        }

        let operation = [Operation::Create, Operation::Update].into_iter().find(|operation| {
            manifest.rules.iter().any(|rule| {
                // Events would bury the other results of a rule for all resources.
                let is_wanted = resource != "events" || rule.resources.iter().any(|named| named == "events");
                is_wanted
                    && rule.matches(operation.as_str(), group, resource, "")
                    && rule.matches_scope(api.namespaced)
            })
        })?;

        let named = manifest.versions(operation.as_str(), &api.gvr, "").next();
        named.map_or(api.preferred, |version| version == api.gvr.version).then_some(operation)
    }

    /// Checks an object. Returns `None` if the plugin would not be called for it. Cancel-safe.
    pub fn check<'a>(
        &'a mut self,
        resource: &'a AuditedResource,
        object: &'a Object,
    ) -> BoxFuture<'a, Option<Finding>> {
        // Boxed, so that this crate compiles the future, and not the one that polls it.
        Box::pin(self.finding(resource, object))
    }

    /// Whether the plugin would be called for the creation or an update of an object.
    pub(super) async fn receives(&mut self, resource: &AuditedResource, object: &Arc<Object>) -> bool {
        for resource in resource.per_operation() {
            if self.matches(&resource, object).await {
                return true;
            }
        }
        false
    }

    /// Whether the plugin's rules, with their filters and versions, and its selectors match an operation on an object that
    /// is not excepted.
    async fn matches(&mut self, resource: &AuditedResource, object: &Arc<Object>) -> bool {
        // The labels of an old object are compared without parsing it.
        let request =
            AdmissionRequest { old_object: Some(object.clone()), ..without_objects(resource, object) };
        self.matches_request(&request).await
    }

    async fn matches_request(&mut self, request: &AdmissionRequest) -> bool {
        let matches = |it: &AdmissionManifest| {
            matching::receives(&it.rules, it.nodes_only, &self.selection, request)
                && it.other_version(request.operation.as_str(), &request.gvr, "").is_none()
        };

        self.plugin.manifest().admission.as_ref().is_some_and(matches)
            && self.selection.takes_request(request)
            && self.exceptions.find(request).is_none()
            && self.selects_namespace(request).await.is_ok_and(|is_selected| is_selected)
    }

    /// Repeats the mutation of a client's request. Its validation would lack the changes of the other plugins.
    pub(super) async fn mutate(&mut self, request: &AdmissionRequest) -> Result<(), PluginError> {
        if !self.matches_request(request).await {
            return Ok(());
        }

        match self.check_request(request.clone(), &[Phase::Mutate]).await {
            Err(CheckError::Plugin(error)) => Err(error),
            Ok(_) | Err(CheckError::Context(_) | CheckError::Unreadable) => Ok(()),
        }
    }

    /// Returns whether the plugin handles both the creation and an update of an object, as far as it checks them, or
    /// `None` if it was not called.
    pub(super) async fn attempt(
        &mut self,
        resource: &AuditedResource,
        object: &Arc<Object>,
    ) -> Option<Result<(), PluginError>> {
        let mut was_called = false;
        for resource in resource.per_operation() {
            if !self.matches(&resource, object).await {
                continue;
            }
            match self.try_check(&resource, object).await {
                Ok(finding) => was_called |= finding.is_some(),
                Err(CheckError::Plugin(error)) => return Some(Err(error)),
                Err(CheckError::Context(_) | CheckError::Unreadable) => {}
            }
        }
        was_called.then_some(Ok(()))
    }

    /// An excepted object is checked too, so that a report shows which exceptions are still needed.
    async fn finding(&mut self, resource: &AuditedResource, object: &Object) -> Option<Finding> {
        let checked = self.try_check(resource, object).await;
        let mut finding = checked
            .unwrap_or_else(|error| Some(Finding { error: Some(error.to_string()), ..Finding::default() }))?;

        if !self.exceptions.is_empty() && finding != Finding::default() {
            let old_object = Some(Arc::new(object.clone()));
            let request = AdmissionRequest { old_object, ..without_objects(resource, object) };
            finding.exception = self.exceptions.find(&request).cloned();
        }
        Some(finding)
    }

    async fn try_check(
        &mut self,
        resource: &AuditedResource,
        object: &Object,
    ) -> Result<Option<Finding>, CheckError> {
        let mut request = request(resource, object).ok_or(CheckError::Unreadable)?;
        if self.purpose != Purpose::Audit && request.operation == Operation::Create {
            tried::make_new(&mut request);
        }
        self.check_request(request, &[Phase::Mutate, Phase::Validate]).await
    }

    async fn check_request(
        &mut self,
        mut request: AdmissionRequest,
        phases: &[Phase],
    ) -> Result<Option<Finding>, CheckError> {
        let manifest = self.plugin.manifest().clone();
        let Some(manifest) = &manifest.admission else { return Ok(None) };
        if !self.selects(&request).await? {
            return Ok(None);
        }

        let is_trial = self.purpose != Purpose::Audit;
        let mut finding: Option<Finding> = None;
        for &phase in phases {
            let Some(verdict) = self.decide(manifest, phase, &request).await? else { continue };
            let (denial, patched) = verdicts::read_checked(&request, &verdict)?;

            let finding = finding.get_or_insert_default();
            for message in &verdict.messages {
                if let Message::Warning(warning) = message {
                    finding.warnings.push(warning.clone());
                }
            }

            if let Some(denial) = denial {
                finding.denial = Some(denial.message);
                break;
            }
            if let Some(patched) = patched {
                if is_trial {
                    tried::check_patched(&request, &patched)?;
                }

                let patch: json_patch::Patch = serde_json::from_slice(verdict.patch())
                    .map_err(|error| PluginError::bad_output(error.to_string()))?;
                finding.changes = patch.iter().map(|step| step.path().to_string()).collect();
                request.object = Some(patched);
            }
        }
        Ok(finding)
    }

    async fn selects(&mut self, request: &AdmissionRequest) -> Result<bool, ReadError> {
        if !self.selection.takes_request(request) {
            return Ok(false);
        }
        self.selects_namespace(request).await
    }

    async fn selects_namespace(&mut self, request: &AdmissionRequest) -> Result<bool, ReadError> {
        if request.namespace.is_empty() || !self.selection.has_namespaces() {
            return Ok(true);
        }

        let namespace = self.look_up(&namespaces::NAMESPACE, request).await?;
        Ok(self.selection.takes_stored_namespace(&namespace))
    }

    /// Plays all rounds of one phase. Returns `None` if the plugin would not be called.
    async fn decide(
        &mut self,
        manifest: &AdmissionManifest,
        phase: Phase,
        request: &AdmissionRequest,
    ) -> Result<Option<Verdict>, CheckError> {
        if !manifest.phases.contains(&phase) {
            return Ok(None);
        }

        let mut context = Vec::new();
        for declared in &manifest.context {
            let json = self.look_up(declared, request).await?;
            if declared.is_missing(&json) {
                return Ok(None);
            }
            context.push(json);
        }

        let mut wired = wire::request(manifest, request, context);
        if self.purpose == Purpose::Audit {
            wire::add_attribute(&mut wired, "audit", b"true");
        }
        let Some(resolver) = self.resolver.clone() else { return Ok(Some(self.call(phase, wired).await?)) };

        let mut decision = Decision::new(&self.plugin.options().name, &request.uid, wired);
        decision.began = self.since;
        let context = QueryContext {
            request,
            origin: Origin { namespace: REQUESTER, side_effects: SideEffects::Forbidden },
            deadline: Instant::now() + waiting::TIMEOUT,
            hides_object: request.operation == Operation::Create,
            is_enforced: false,
            replay: &[],
        };

        loop {
            let verdict = self.call(phase, decision.round()).await?;
            let Some(queries) = decision.queries_in(&verdict)? else { return Ok(Some(verdict)) };

            for query in &queries {
                let is_outbound = matches!(query, Query::Https(_) | Query::Image(_));
                if is_outbound && self.purpose != Purpose::Audit {
                    return Ok(Some(Verdict { outcome: Outcome::Allow(Vec::new()), messages: Vec::new() }));
                }
                self.cost.outbound_queries += u32::from(is_outbound);
            }
            resolver.answer(&mut decision, queries, context).await?;
        }
    }

    async fn call(&mut self, phase: Phase, request: Request) -> Result<Verdict, PluginError> {
        let slot = self.slot.clone();
        let purpose = self.purpose;
        let is_muted = self.is_muted;
        let call = move || {
            let mut slot = slot.lock();
            if is_muted {
                slot.mute_next_call()?;
            }

            let verdict = wire::call(&mut slot, phase, &request)?;
            if purpose == (Purpose::Trial { checks_fields: true }) {
                results::check_patch(&request, &verdict)?;
            }
            Ok(verdict)
        };

        let began = Instant::now();
        let verdict = tokio::task::spawn_blocking(call).await;

        self.cost.calls += began.elapsed();
        verdict.unwrap_or(Err(PluginError::Gone))
    }

    /// Looks up a context as for a request, except that a list omits the audited object.
    async fn look_up(
        &mut self,
        declared: &ContextObject,
        request: &AdmissionRequest,
    ) -> Result<Bytes, ReadError> {
        let name = context::resolve(declared, request);
        if name.as_deref() == Some("") {
            return Ok(Bytes::from_static(b"null"));
        }

        let gvr = Gvr::from_api_version(&declared.api_version, &declared.resource);
        let table = self.contexts.entry(gvr).or_insert_with_key(|gvr| self.tables.for_resource(gvr, ""));
        let namespace = if declared.cluster_scoped { "" } else { request.namespace.as_str() };
        table.refresh(namespace, self.since).await?;

        let contents = table.lock();
        let lacks_namespace = namespace.is_empty() && contents.is_namespaced() == Some(true);
        match name {
            Some(_) if lacks_namespace => Ok(Bytes::from_static(b"null")),
            Some(name) => contents.get(namespace, &name),
            None if lacks_namespace && !declared.cluster_scoped => Ok(Bytes::from_static(b"[]")),
            None => {
                let filter = Filter { namespace: namespace.to_owned(), ..Filter::default() };
                let hidden = table.holds(&request.gvr).then(|| key_of(request));
                let max_bytes = self.plugin.options().limits.memory_bytes;
                contents.list(&filter, hidden.as_ref(), declared.most.unwrap_or(usize::MAX), max_bytes)
            }
        }
    }

    /// Adds an error to the plugin's log.
    pub(super) fn log_error(&self, message: &str) {
        self.plugin.log_error(message);
    }

    /// Makes later checks see all writes up to now.
    pub(super) fn advance(&mut self) {
        self.since = Instant::now();
    }

    /// A counter that grows when an object changes that the plugin can look up.
    pub(super) fn input_changes(&self) -> u64 {
        let reads = self.resolver.iter().flat_map(|resolver| resolver.tables());
        reads.chain(self.contexts.values()).map(|table| table.lock().changes()).sum()
    }

    pub(super) fn take_cost(&mut self) -> Cost {
        std::mem::take(&mut self.cost)
    }

    /// Frees the instance's memory. The next check creates a new one.
    pub(super) fn drop_instance(&self) {
        self.slot.lock().clear();
    }
}

/// Returns `None` if the object is unreadable.
fn request(resource: &AuditedResource, stored: &Object) -> Option<AdmissionRequest> {
    let gvk = &resource.api.gvk;
    let mut object = stored.to_value();
    let fields = object.as_object_mut()?;
    fields.insert("apiVersion".to_owned(), gvk.api_version().into());
    fields.insert("kind".to_owned(), (*gvk.kind).into());

    let old_object = match resource.operation {
        Operation::Update => Some(Arc::new(Object::from_value(&object).ok()?)),
        _ => None,
    };
    Some(AdmissionRequest { object: Some(object), old_object, ..without_objects(resource, stored) })
}

fn without_objects(resource: &AuditedResource, stored: &Object) -> AdmissionRequest {
    let ApiResource { gvr, gvk, .. } = &resource.api;
    let is_namespace = gvr.group.is_empty() && gvr.resource == "namespaces";

    AdmissionRequest {
        uid: stored.uid().to_owned(),
        operation: resource.operation,
        gvr: gvr.clone(),
        gvk: gvk.clone(),
        subresource: String::new(),
        namespace: if is_namespace { stored.name() } else { stored.namespace() }.to_owned(),
        name: stored.name().to_owned(),
        object: None,
        old_object: None,
        user: super::requester(),
        options: json!({}),
        dry_run: true,
    }
}
