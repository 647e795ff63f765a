//! Admission for an API server in another process, which must be told which requests to send.
//!
//! That server applies the failure policy when this process is unreachable, so each plugin is registered with its own
//! rules, and each call names the plugins that it is for.

use super::chain::{Chain, Link};
use super::violations::Ruling;
use super::{PluginAdmission, trial, unavailable, worker, workloads};
use futures::future::BoxFuture;
use orlop_client::admission::{AdmissionRequest, Verdict};
use orlop_plugin::Kind;
use orlop_plugin::manifest::admission::{Phase, Rule};
use orlop_plugin::manifest::policy::{Mode, Workloads};
use orlop_plugin_set::scope::Scope;
use orlop_plugin_set::{FailurePolicy, PluginProvider, PluginSets};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why a plugin needs requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    /// They match its active revision, or its candidate if it has no active one.
    #[default]
    Plugin,
    /// They match its rules that fail open. Those that also match another rule are skipped.
    Optional,
    /// They match its candidate. Those that also match the active revision are skipped.
    Candidate,
    /// They add to a list of all namespaces that it reads.
    Shares,
    /// They have a pod template, and it checks pods.
    Workloads,
}

/// Requests that the API server must send for one plugin.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Hook {
    /// The name of the Plugin object.
    pub plugin: String,
    pub purpose: Purpose,
    pub phases: Vec<Phase>,
    pub rules: Vec<Rule>,
    pub nodes_only: bool,
    pub namespace_selector: Option<Value>,
    pub object_selector: Option<Value>,
    /// `spec.namespaces`
    pub namespaces: Option<BTreeSet<String>>,
    /// Whether the requests must be rejected if they cannot be sent.
    pub fails_closed: bool,
    /// Whether the requests are only observed.
    pub is_shadow: bool,
}

impl Hook {
    pub fn new(plugin: &str, scope: Scope, phases: &[Phase]) -> Self {
        Self {
            plugin: plugin.to_owned(),
            phases: phases.to_vec(),
            rules: scope.rules,
            nodes_only: scope.nodes_only,
            namespace_selector: scope.namespace_selector,
            object_selector: scope.object_selector,
            namespaces: scope.namespaces,
            ..Self::default()
        }
    }
}

/// The result of registering a hook.
#[derive(Clone, Debug, PartialEq)]
pub struct Registration {
    pub hook: Hook,
    /// Why the API server does not send all of its requests.
    pub problem: Option<String>,
    /// Whether the API server does not call the plugin at all.
    pub is_uncalled: bool,
}

/// The part of the chain that one call is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub phase: Phase,
    pub purpose: Purpose,
    /// The names of Plugin objects.
    pub plugins: BTreeSet<String>,
}

/// What the hooks need from the plugin manager, which also knows the plugins that this master does not run.
pub trait HookProvider: PluginProvider {
    /// Returns the hooks in call order.
    fn hooks(&self) -> Vec<Hook>;

    /// Records the results of registering them, for the plugins' statuses.
    fn set_registrations(&self, registrations: Vec<Registration>);
}

/// The admission chain, divided into hooks.
#[derive(Clone)]
pub struct AdmissionHooks {
    admission: Arc<PluginAdmission>,
    manager: Arc<dyn HookProvider>,
    sets: PluginSets,
}

impl AdmissionHooks {
    pub fn new(admission: Arc<PluginAdmission>, manager: Arc<dyn HookProvider>) -> Self {
        manager.set_registrations(Vec::new());
        Self { admission, sets: manager.sets(), manager }
    }

    /// Returns the hooks in call order, or `None` while the plugins are unknown.
    #[must_use]
    pub fn hooks(&self) -> Option<Vec<Hook>> {
        if !*self.admission.users_loaded.borrow() {
            return None;
        }

        let mut hooks = self.manager.hooks();
        let chain = self.admission.chain();
        hooks.extend(chain.links().iter().filter_map(|link| shares(link)));
        hooks.extend(chain.links().iter().filter_map(|link| templates(link)));
        Some(hooks)
    }

    /// Waits for a change of the loaded plugins. Hooks can also change without one. Cancel-safe.
    pub async fn changed(&mut self) {
        // The manager keeps the channel open.
        let _ = self.sets.changed().await;
    }

    /// Whether this process is the one that registers the hooks.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.manager.leads_for(Kind::Admission)
    }

    /// Returns the names of the other replicas that are live.
    #[must_use]
    pub fn live_replicas(&self) -> BTreeSet<String> {
        let others = self.manager.masters().others().into_iter();
        others.filter(|replica| replica.is_live).map(|replica| replica.name).collect()
    }

    /// Whether this process rejects the requests of a hook, because it has not loaded its plugin.
    #[must_use]
    pub fn is_awaited(&self, hook: &Hook) -> bool {
        self.sets.borrow().awaited.get(&hook.plugin).is_some_and(|awaited| awaited.is_mandatory)
    }

    /// A plugin is Loading until all of its hooks are reported here.
    pub fn report(&self, registrations: Vec<Registration>) {
        self.manager.set_registrations(registrations);
    }

    /// Runs a part of the chain. Returns `None` if this process cannot decide now, so that the failure policy applies.
    pub fn admit<'a>(
        &'a self,
        call: &'a Call,
        request: &'a mut AdmissionRequest,
    ) -> BoxFuture<'a, Option<Verdict>> {
        // Boxed, so that this crate compiles the future, and not the one that polls it.
        Box::pin(self.run_part(call, request))
    }

    async fn run_part(&self, call: &Call, request: &mut AdmissionRequest) -> Option<Verdict> {
        let admission = &self.admission;
        trial::correlate(request);
        if admission.gate(std::slice::from_ref(request)).await.is_some() {
            return None;
        }

        let is_called = |name: &str| call.plugins.contains(name);
        let is_awaited = |name: &str| call.purpose == Purpose::Plugin && is_called(name);
        let rejections = admission.await_plugins(std::slice::from_ref(request), &is_awaited).await;

        let chain = admission.chain();
        let named: Vec<_> =
            chain.links().iter().filter(|link| is_called(&link.active.object)).cloned().collect();

        // An unknown plugin has just been removed, unless this process is cut off and has missed its creation.
        if named.len() < call.plugins.len() && !self.manager.masters().is_live() {
            return None;
        }

        let mut links = Vec::new();
        for link in named {
            let is_called_elsewhere = match call.purpose {
                Purpose::Optional => !link.fails_open_for(request),
                Purpose::Candidate => {
                    link.wants(call.phase, request)
                        && admission.selects_namespace(&link.selection, request).await
                }
                Purpose::Plugin | Purpose::Shares | Purpose::Workloads => false,
            };
            if !is_called_elsewhere {
                links.push(link);
            }
        }
        let part = Arc::new(match call.purpose {
            Purpose::Plugin | Purpose::Optional | Purpose::Candidate => chain.part(links.clone(), &[]),
            Purpose::Shares => chain.part(Vec::new(), &links),
            Purpose::Workloads => chain.part(Vec::new(), &[]),
        });
        let whole = || Arc::new(chain.part(chain.links().to_vec(), &[]));

        let requests = std::slice::from_mut(request);
        let mut ruling =
            admission.rule(call.phase, worker::Purpose::Decision, part.clone(), requests).await.pop()?;
        if call.purpose == Purpose::Workloads {
            admission.check_template(&whole(), &links, request, &mut ruling).await;
        }
        ruling.record(request);
        if call.phase == Phase::Validate && ruling.is_denied_by_policy() {
            self.add_other_denials(&whole(), request, &mut ruling).await;
        }

        let mut verdict = rejections.apply(vec![ruling.into_verdict(request)]).pop()?;
        if call.phase == Phase::Validate {
            admission.charge(&part, request, &mut verdict);
        }
        Some(verdict).filter(|verdict| verdict.denied != unavailable().denied)
    }

    /// The API server shows the client only one webhook's denial, so each one lists those of all policies.
    async fn add_other_denials(
        &self,
        chain: &Arc<Chain>,
        request: &mut AdmissionRequest,
        ruling: &mut Ruling,
    ) {
        let mut links = chain.links().to_vec();
        links.retain(|link| !ruling.findings.iter().any(|it| it.plugin.object == link.active.object));
        let others = Arc::new(chain.only(links.clone()));

        let requests = std::slice::from_mut(request);
        let mut rulings =
            self.admission.rule(Phase::Validate, worker::Purpose::Explanation, others, requests).await;
        let Some(mut more) = rulings.pop() else { return };
        self.admission.check_template(chain, &links, request, &mut more).await;

        // Their own webhooks return the warnings.
        ruling.findings.extend(more.findings.into_iter().filter(|finding| finding.is_enforced));
    }
}

/// Returns the hook for the workloads whose templates a policy checks. It fails closed only if the policy can deny them.
fn templates(link: &Link) -> Option<Hook> {
    let settings = &link.settings;
    let can_deny = settings.workloads == Workloads::Deny && settings.mode == Mode::Deny;

    let mut rules = workloads::rules();
    settings.namespaces.narrow(&mut rules);

    link.checks_templates().then(|| Hook {
        plugin: link.active.object.clone(),
        purpose: Purpose::Workloads,
        phases: vec![Phase::Validate],
        rules,
        namespace_selector: settings.namespace_selector.clone(),
        namespaces: link.active.namespaces().cloned(),
        fails_closed: can_deny && link.active.failure_policy == FailurePolicy::Fail,
        ..Hook::default()
    })
}

/// Returns the hook for the writes that fill a plugin's shared lists. No policy covers them, so it fails open.
fn shares(link: &Link) -> Option<Hook> {
    let declared = super::shares::SharedList::of_plugin(link).into_iter().map(|list| list.gvr);
    let tables = link.resolver.iter().flat_map(|resolver| resolver.tables());
    let learned = tables.filter(|table| table.lock().has_shared_lists()).map(|table| table.gvr().clone());

    let rules = declared.chain(learned).map(|gvr| Rule {
        operations: vec!["CREATE".to_owned(), "UPDATE".to_owned()],
        api_groups: vec![gvr.group.to_string()],
        resources: vec![format!("{}/*", gvr.resource)],
        scope: "Namespaced".to_owned(),
        ..Rule::everything()
    });
    let rules: Vec<_> = rules.collect();

    (link.decides() && !rules.is_empty()).then(|| Hook {
        plugin: link.active.object.clone(),
        purpose: Purpose::Shares,
        phases: vec![Phase::Validate],
        rules,
        namespaces: link.active.namespaces().cloned(),
        ..Hook::default()
    })
}
