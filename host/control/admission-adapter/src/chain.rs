//! The admission chain: the linked active plugins in call order, with their rules.

use super::context::ContextSource;
use super::instances::Instances;
use super::memo::Memo;
use super::probe::{KnownGood, own_size};
use super::resolver::Resolver;
use super::reuse::Reuse;
use super::shares::SharedList;
use super::trial::Trial;
use super::verdicts::{self, Effect};
use super::{immutable, matching, workloads};
use orlop_apimachinery::Gvr;
use orlop_client::admission::{AdmissionRequest, Operation, is_of_plugins};
use orlop_plugin::admission::{AdmissionWorld, Request, Verdict};
use orlop_plugin::manifest::admission::{AdmissionManifest, Phase, Rule};
use orlop_plugin::manifest::policy::Workloads;
use orlop_plugin::{Kind, Plugin, PluginError, Runtime};
use orlop_plugin_set::exceptions::PluginExceptions;
use orlop_plugin_set::health::PROBE_BYTES;
use orlop_plugin_set::policy::PluginPolicy;
use orlop_plugin_set::policy::admission::is_on_by_default;
use orlop_plugin_set::selection::Selection;
use orlop_plugin_set::settings::PolicySettings;
use orlop_plugin_set::{ActivePlugin, PluginSet};
use orlop_types::resources::PODS;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// An immutable admission chain.
#[derive(Default)]
pub(super) struct Chain {
    set: Arc<PluginSet>,
    policy: Option<Arc<PluginPolicy>>,
    links: Vec<Arc<Link>>,
    shared_lists: Vec<SharedList>,
    /// The plugins with `queries` that decide requests.
    readers: Vec<Arc<Link>>,
    /// Whether it is [a part](Self::part), which another API server calls. The types of that server may have fields that
    /// this release does not know.
    pub(super) is_external: bool,
    /// Kept, because a worker batches only the requests for the same chain.
    built_ins: OnceLock<Arc<Self>>,
}

/// One plugin in the chain.
pub(super) struct Link {
    /// The active revision, or the candidate if there is none yet.
    pub(super) active: Arc<ActivePlugin>,
    pub(super) plugin: Arc<Plugin<AdmissionWorld>>,
    pub(super) instances: Arc<Instances>,
    /// Cached verdicts, used only if the manifest allows that or the plugin reports its reads.
    pub(super) memo: Arc<Memo>,
    pub(super) reuse: Arc<Reuse>,
    pub(super) known_good: Arc<KnownGood>,
    pub(super) selection: Selection,
    pub(super) settings: PolicySettings,
    pub(super) exceptions: PluginExceptions,
    /// Set if the manifest has `queries`.
    pub(super) resolver: Option<Arc<Resolver>>,
    /// Whether there is only a candidate and no active revision.
    pub(super) idle: bool,
    /// The candidate.
    pub(super) trial: Option<Arc<Trial>>,
}

impl Chain {
    /// Links the listed plugins in the policy's order, followed by the others if the policy allows them.
    pub(super) fn link(
        runtime: &Runtime,
        context: &ContextSource,
        set: Arc<PluginSet>,
        policy: Arc<PluginPolicy>,
        previous: &Self,
    ) -> Self {
        // Keyed by object name. This includes candidates without an active revision.
        let mut all: BTreeMap<&str, (&Arc<ActivePlugin>, bool)> = set
            .candidates_of_kind(Kind::Admission)
            .map(|c| (c.plugin.object.as_str(), (&c.plugin, true)))
            .collect();
        all.extend(set.of_kind(Kind::Admission).map(|p| (p.object.as_str(), (p, false))));
        let mut called = Vec::from_iter(all.values().filter(|(plugin, _)| {
            policy.calls(plugin.policy_name(), plugin.builtin)
                || set.enabled_elsewhere.contains(&plugin.object)
        }));
        called.sort_by_key(|(plugin, _)| policy.position(plugin.policy_name()));
        let links: Vec<Arc<Link>> = called
            .into_iter()
            .filter_map(|(plugin, idle)| {
                let trial = set.candidates.get(&plugin.object).and_then(|candidate| {
                    let link = Link::new(runtime, context, &set, &candidate.plugin, previous)?;
                    Some(Arc::new(Trial { candidate: candidate.clone(), link: Arc::new(link) }))
                });
                let link = Link::new(runtime, context, &set, plugin, previous)?;
                Some(Arc::new(Link { idle: *idle, trial, ..link }))
            })
            .collect();

        let empty = Self { set, policy: Some(policy), ..Self::default() };
        Self { is_external: false, ..empty.part(links.clone(), &links) }
    }

    /// Returns a chain that calls `links`, and charges writes to the shared lists of `charged`.
    pub(super) fn part(&self, links: Vec<Arc<Link>>, charged: &[Arc<Link>]) -> Self {
        let active = charged.iter().filter(|link| link.decides());
        let readers = active.clone().filter(|link| link.resolver.is_some()).cloned().collect();
        let shared_lists = active.flat_map(|link| SharedList::of_plugin(link)).collect();

        Self {
            set: self.set.clone(),
            policy: self.policy.clone(),
            links,
            shared_lists,
            readers,
            is_external: true,
            built_ins: OnceLock::new(),
        }
    }

    /// Returns a chain for the same API server that calls only `links`.
    pub(super) fn only(&self, links: Vec<Arc<Link>>) -> Self {
        Self { is_external: self.is_external, ..self.part(links, &[]) }
    }

    /// Returns the chain of the built-in plugins and their replacements.
    pub(super) fn built_ins(&self) -> Arc<Self> {
        let links = || self.links.iter().filter(|link| link.is_reinvoked()).cloned().collect();
        self.built_ins.get_or_init(|| Arc::new(self.only(links()))).clone()
    }

    pub(super) fn is_of(&self, set: &Arc<PluginSet>, policy: &Arc<PluginPolicy>) -> bool {
        Arc::ptr_eq(&self.set, set) && self.policy.as_ref().is_some_and(|p| Arc::ptr_eq(p, policy))
    }

    /// Whether any plugin may match such requests, or they may add to a shared list. Scopes are checked later.
    pub(super) fn handles(&self, operation: Operation, gvr: &Gvr, subresource: &str) -> bool {
        self.links.iter().any(|link| link.handles(operation, gvr, subresource))
            || self.fills_shared_list(operation, gvr)
            || self.checks_template(operation, gvr, subresource)
    }

    /// Whether such requests have a pod template that a policy checks.
    pub(super) fn checks_template(&self, operation: Operation, gvr: &Gvr, subresource: &str) -> bool {
        workloads::has_template(operation, gvr, subresource)
            && self.links.iter().any(|link| link.checks_templates())
    }

    pub(super) fn fills_shared_list(&self, operation: Operation, gvr: &Gvr) -> bool {
        let mut tables =
            self.readers.iter().flat_map(|link| &link.resolver).flat_map(|resolver| resolver.tables());

        self.shared_lists.iter().any(|list| list.grows_by(operation, gvr))
            || matches!(operation, Operation::Create | Operation::Update)
                && tables.any(|table| table.holds(gvr))
    }

    pub(super) fn readers(&self) -> &[Arc<Link>] {
        &self.readers
    }

    pub(super) fn shared_lists(&self) -> &[SharedList] {
        &self.shared_lists
    }

    pub(super) fn links(&self) -> &[Arc<Link>] {
        &self.links
    }
}

impl Link {
    fn new(
        runtime: &Runtime,
        context: &ContextSource,
        set: &PluginSet,
        active: &Arc<ActivePlugin>,
        previous: &Chain,
    ) -> Option<Self> {
        let candidates = previous.links.iter().filter_map(|link| Some(&link.trial.as_ref()?.link));
        let before =
            previous.links.iter().chain(candidates).find(|link| link.active.revision == active.revision);

        let is_predecessor = |link: &&Arc<Self>| {
            link.active.object == active.object && link.active.revision != active.revision
        };
        if let Some(predecessor) = previous.links.iter().find(is_predecessor) {
            active.health.recent.inherit(&predecessor.active.health.recent);
        }

        let selection = active.selection();
        let resolver = before.and_then(|link| link.resolver.clone()).or_else(|| {
            let declared = active.manifest().queries.as_ref()?;
            let tables = context.tables(selection.confinement.clone());
            let resolver = Resolver::new(declared, &active.options, &tables, active.outbound.clone());

            if let Some(earlier) = previous.readers.iter().find(|link| link.active.object == active.object)
                && earlier.active.manifest().queries.as_ref().is_some_and(|it| it.reads == declared.reads)
                && let Some(earlier) = &earlier.resolver
            {
                resolver.share(&earlier.shared_lists());
            }
            Some(Arc::new(resolver))
        });

        // Instances outlive a chain, and report their use of the clock and of random numbers to the plugin that made them.
        let link = || runtime.link::<AdmissionWorld>(&active.compiled, active.options.clone()).map(Arc::new);
        match before.map_or_else(link, |before| Ok(before.plugin.clone())) {
            Ok(plugin) => Some(Self {
                active: active.clone(),
                instances: before.map_or_else(
                    || Arc::new(Instances::new(plugin.clone(), active.health.clone())),
                    |link| link.instances.clone(),
                ),
                reuse: before
                    .map_or_else(|| Arc::new(Reuse::new(plugin.reports_reads())), |link| link.reuse.clone()),
                plugin,
                settings: active.policy_settings(),
                exceptions: set.exceptions.for_plugin(&active.object),
                memo: before.map(|link| link.memo.clone()).unwrap_or_default(),
                known_good: before.map(|link| link.known_good.clone()).unwrap_or_default(),
                selection,
                resolver,
                idle: false,
                trial: None,
            }),
            Err(error) => {
                // This cannot happen, because the plugin was linked during staging.
                tracing::error!(plugin = %active.object, %error, "admission plugin cannot be linked");
                None
            }
        }
    }

    /// Whether it has an active revision that decides requests.
    pub(super) const fn decides(&self) -> bool {
        !self.idle && !self.selection.is_audit_only
    }

    /// Whether it runs again after a custom plugin's change. Only a replacement can have the name of a built-in plugin.
    pub(super) fn is_reinvoked(&self) -> bool {
        self.active.builtin || is_on_by_default(self.active.name())
    }

    /// Whether its denials name it, and do not end the chain.
    pub(super) fn is_policy(&self) -> bool {
        !self.is_reinvoked()
    }

    /// Whether it is a policy for new pods that also checks the templates of workloads.
    pub(super) fn checks_templates(&self) -> bool {
        let checks_pods = |manifest: &AdmissionManifest| {
            manifest.phases.contains(&Phase::Validate)
                && !manifest.nodes_only
                && manifest.rules.iter().any(|it| rule(it, Operation::Create, &PODS, ""))
        };
        self.is_policy()
            && self.decides()
            && self.settings.workloads != Workloads::Ignore
            && self.manifest().is_some_and(checks_pods)
    }

    /// Whether verdicts are reused by what the plugin has read. A recording needs every call.
    pub(super) fn reuses(&self) -> bool {
        self.reuse.is_active() && !self.plugin.is_observed()
    }

    /// Whether it is one of the plugins that restrict nodes and the control plane in the first place.
    pub(super) fn confines(&self) -> bool {
        self.active.builtin || self.manifest().is_some_and(|manifest| manifest.nodes_only)
    }

    /// Whether the plugin or its candidate may match such requests. Scopes are checked later.
    pub(super) fn handles(&self, operation: Operation, gvr: &Gvr, subresource: &str) -> bool {
        let matches = |manifest: &AdmissionManifest| {
            manifest.rules.iter().any(|r| rule(r, operation, gvr, subresource))
        };
        self.may_see(gvr) && self.manifest().is_some_and(matches)
            || self.trial.as_ref().is_some_and(|trial| trial.link.handles(operation, gvr, subresource))
    }

    /// Whether the plugin or its candidate matches the request.
    pub(super) fn concerns(&self, phase: Phase, request: &AdmissionRequest) -> bool {
        self.wants(phase, request) || self.is_tried(phase, request)
    }

    /// Whether the candidate matches the request.
    pub(super) fn is_tried(&self, phase: Phase, request: &AdmissionRequest) -> bool {
        self.trial.as_ref().is_some_and(|t| t.link.wants(phase, request))
    }

    /// Whether verdicts may be reused. A reused random value would be shared by unrelated objects.
    pub(super) fn memoizes(&self) -> bool {
        self.manifest().is_some_and(|manifest| manifest.memoize) && !self.plugin.has_used_random()
    }

    /// Returns the memory limit of an instance, which also limits its input.
    pub(super) fn memory(&self) -> usize {
        self.active.options.limits.memory_bytes
    }

    /// Returns the size that decides whether a request is ordinary. Lists of all namespaces come with every request, so
    /// they do not count.
    pub(super) fn request_size(&self, request: &Request) -> usize {
        self.manifest().map_or(0, |manifest| own_size(manifest, request))
    }

    /// Remembers that the plugin has handled these requests, for the diagnosis of later failures.
    pub(super) fn record_success(&self, phase: Phase, requests: &[Request]) {
        if let Some(manifest) = self.manifest().filter(|_| self.known_good.get(phase).is_none()) {
            self.known_good.handled(manifest, phase, requests);
            self.active.health.set_proven(phase);
            self.active.health.set_fails_probes(false);
        }
    }

    /// Keeps a small request for the trial of the next revision, before this one has changed it.
    pub(super) fn record_admitted(&self, phase: Phase, request: &AdmissionRequest, sent: &Request) {
        if !self.active.builtin && phase == Phase::Mutate && sent.object.len() <= PROBE_BYTES {
            self.active.health.recent.record(request, Instant::now());
        }
    }

    /// Reads a verdict. The patches of built-in plugins are not checked, because that would slow down most requests.
    pub(super) fn read(&self, request: &AdmissionRequest, verdict: &Verdict) -> Result<Effect, PluginError> {
        if self.active.builtin {
            return verdicts::read(request, verdict);
        }
        let (denial, patched) = verdicts::read_checked(request, verdict)?;
        Ok((denial, patched.and_then(|patched| immutable::without_forbidden_changes(request, patched))))
    }

    /// Whether a `required` context is missing, so that the plugin must not be called.
    pub(super) fn lacks_context(&self, request: &Request) -> bool {
        let declared = self.manifest().into_iter().flat_map(|manifest| &manifest.context);
        declared.zip(&request.context).any(|(declared, json)| declared.is_missing(json))
    }

    pub(super) fn manifest(&self) -> Option<&AdmissionManifest> {
        self.active.manifest().admission.as_ref()
    }

    /// User plugins never see requests about plugins, because one that denied them all could never be removed.
    /// Kubernetes does the same for webhooks and their configurations.
    fn may_see(&self, gvr: &Gvr) -> bool {
        !self.selection.is_audit_only && (self.active.builtin || !is_of_plugins(gvr))
    }

    /// Whether the plugin has declared that it does not deny this request.
    pub(super) fn fails_open_for(&self, request: &AdmissionRequest) -> bool {
        let mut rules = self.rules_for(request);
        rules.next().is_some_and(|first| first.fails_open) && rules.all(|rule| rule.fails_open)
    }

    fn rules_for(&self, request: &AdmissionRequest) -> impl Iterator<Item = &Rule> {
        matching::rules(self.manifest().map_or(&[], |manifest| &manifest.rules), request)
    }

    pub(super) fn wants(&self, phase: Phase, request: &AdmissionRequest) -> bool {
        !self.idle
            && self.may_see(&request.gvr)
            && (self.active.builtin || !super::audit::writes_report(request))
            && self.manifest().is_some_and(|m| {
                m.phases.contains(&phase)
                    && matching::receives(&m.rules, m.nodes_only, &self.selection, request)
            })
            && self.exceptions.find(request).is_none()
    }
}

/// The group of all nodes.
pub(super) const NODES: &str = "system:nodes";

/// A Namespace is cluster-scoped, although Kubernetes sets the request's namespace to its name.
pub(super) fn is_namespace(request: &AdmissionRequest) -> bool {
    request.gvr.group.is_empty() && request.gvr.resource == "namespaces"
}

fn rule(rule: &Rule, operation: Operation, gvr: &Gvr, subresource: &str) -> bool {
    rule.matches(operation.as_str(), &gvr.group, &gvr.resource, subresource)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_types::resources::{DEPLOYMENTS, PODS};

    #[test]
    fn rules_match_like_webhook_rules() {
        let pods = PODS.clone();
        let with = |resources: &[&str]| Rule {
            operations: vec!["CREATE".into()],
            api_groups: vec![String::new()],
            resources: resources.iter().map(|r| (*r).to_owned()).collect(),
            ..Rule::everything()
        };
        for (resources, subresource, expected) in [
            (&["pods"][..], "", true),
            (&["pods"], "status", false),
            (&["pods/status"], "status", true),
            (&["pods/*"], "status", true),
            (&["pods/*"], "", true),
            (&["*"], "", true),
            (&["*"], "status", false),
            (&["*/*"], "status", true),
            (&["*/scale"], "status", false),
            (&["services"], "", false),
        ] {
            assert_eq!(
                rule(&with(resources), Operation::Create, &pods, subresource),
                expected,
                "{resources:?} {subresource}"
            );
        }
        assert!(!rule(&with(&["pods"]), Operation::Update, &pods, ""));
        assert!(!rule(&with(&["deployments"]), Operation::Create, &DEPLOYMENTS, ""));
    }
}
