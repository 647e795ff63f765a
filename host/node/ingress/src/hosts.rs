//! Decides which namespaces can use a host. A host belongs to the namespace that used it first.
//!
//! The age of an object does not tell when it began to name a host, because an old Ingress can be edited. So the leader
//! records each owner's hosts in its Namespace, which tenants cannot write. Age decides only until then. The decision is
//! a pure function of the objects, so all nodes agree.
//!
//! The leader also records who shares a host, and who was refused. A refusal lasts until the refused namespace stops
//! naming the host or is given a share. So nobody gains by waiting until the owner recreates an Ingress or a Gateway.
//!
//! Between Gateways and HTTPRoutes, the rules of Gateway API apply instead. Rules without a host have no owner.

pub(crate) mod sharing;
pub(crate) mod uses;

use orlop_apimachinery::Object;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use uses::Use;

/// The annotation of a Namespace with the hosts that it owns. It is a status, not a setting.
pub(crate) const CLAIMED_HOSTS: &str = "orlop.dev/claimed-hosts";
/// The annotation of a Namespace with the hosts that it can use, whoever owns them.
pub(crate) const ALLOWED_HOSTS: &str = "orlop.dev/allowed-hosts";
/// The annotation of an Ingress or HTTPRoute with the namespaces that can use its hosts.
pub(crate) const SHARE_HOSTS_WITH: &str = "orlop.dev/share-hosts-with";

/// Marks an entry of [`CLAIMED_HOSTS`] as a host that its owner has shared with the namespace.
const GUEST_PREFIX: &str = "shared:";
/// Marks an entry of [`CLAIMED_HOSTS`] as a host that the namespace was refused.
const REFUSED_PREFIX: &str = "refused:";

/// The longest value of [`CLAIMED_HOSTS`]. For a namespace's further hosts, age decides.
const MAX_RECORD_BYTES: usize = 64 << 10;

/// The entries of a comma-separated annotation.
pub(crate) type Names = BTreeSet<String>;

pub(crate) fn names(object: &Object, annotation: &str) -> Names {
    let list = object.annotation(annotation).unwrap_or_default();
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_ascii_lowercase).collect()
}

/// Returns the [`Names`] of each Namespace that has the annotation.
fn by_namespace(namespaces: &[Arc<Object>], annotation: &str) -> HashMap<String, Names> {
    let all = namespaces.iter().map(|it| (it.name().to_owned(), names(it, annotation)));
    all.filter(|(_, names)| !names.is_empty()).collect()
}

/// Returns the wildcards that are broader than a host, most specific first and without their `*`.
fn suffixes(host: &str) -> impl Iterator<Item = &str> {
    let name = host.trim_start_matches("*.");
    name.match_indices('.').filter_map(|(at, _)| name.get(at..))
}

/// The API to which a route or a certificate belongs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Api {
    Ingress,
    Gateway,
}

struct Claim {
    owner: String,
    /// The owner's first object that names the host, until the claim is recorded.
    unrecorded: Option<Arc<Object>>,
    /// The namespaces with which the owner shares the host. `*` is all of them.
    guests: Vec<Arc<Names>>,
    /// The owner has a listener or an HTTPRoute for the host.
    uses_gateway_api: bool,
    uses_ingress: bool,
}

/// The owners of all hosts.
#[derive(Default)]
pub(crate) struct Owners {
    /// By host. A wildcard is stored without its `*`.
    claims: HashMap<String, Claim>,
    /// The [`ALLOWED_HOSTS`] of each namespace.
    allowed: HashMap<String, Names>,
    /// The [`CLAIMED_HOSTS`] of each namespace.
    recorded: HashMap<String, Names>,
    /// The entries for guests and refusals that each namespace's record should have.
    verdicts: HashMap<String, Names>,
}

/// Whether `entries` has `prefix` followed by the host, or by a wildcard that is broader.
fn covers(entries: &Names, prefix: &str, host: &str) -> bool {
    entries.contains(&format!("{prefix}{host}"))
        || suffixes(host).any(|suffix| entries.contains(&format!("{prefix}*{suffix}")))
}

impl Owners {
    pub(crate) fn new(uses: &[Use], namespaces: &[Arc<Object>]) -> Self {
        Self::with_allowed(uses, namespaces, by_namespace(namespaces, ALLOWED_HOSTS))
    }

    fn with_allowed(uses: &[Use], namespaces: &[Arc<Object>], allowed: HashMap<String, Names>) -> Self {
        let mut holders = HashMap::<String, &str>::new();
        for namespace in namespaces {
            holders.extend(names(namespace, CLAIMED_HOSTS).into_iter().map(|host| (host, namespace.name())));
        }

        // A wildcard is decided before the hosts below it.
        let mut by_host = BTreeMap::<_, Vec<&Use>>::new();
        for it in uses.iter().filter(|it| !it.host.is_empty()) {
            let order = (it.host.matches('.').count(), !it.host.starts_with('*'), it.host.as_str());
            by_host.entry(order).or_default().push(it);
        }

        let mut owners =
            Self { allowed, recorded: by_namespace(namespaces, CLAIMED_HOSTS), ..Self::default() };
        for ((.., host), mut candidates) in by_host {
            candidates.sort_by_cached_key(|it| uses::age(&it.object));
            if let Some(claim) = owners.decide(host, &candidates, holders.get(host).copied()) {
                owners.claims.insert(host.trim_start_matches('*').to_owned(), claim);
            }

            for it in candidates {
                if let Some(entry) = owners.verdict(it) {
                    owners.verdicts.entry(it.object.namespace().to_owned()).or_default().insert(entry);
                }
            }
        }
        owners
    }

    fn has_recorded(&self, it: &Use, prefix: &str) -> bool {
        let entries = self.recorded.get(it.object.namespace());
        entries.is_some_and(|entries| entries.contains(&format!("{prefix}{}", it.host)))
    }

    /// Chooses the owner of a host. `candidates` are its uses, oldest first, and `holder` is its recorded owner.
    fn decide(&self, host: &str, candidates: &[&Use], holder: Option<&str>) -> Option<Claim> {
        let namespace = |it: &&Use| it.object.namespace().to_owned();
        let guests: Names =
            candidates.iter().filter(|it| self.has_recorded(it, GUEST_PREFIX)).map(namespace).collect();

        // An owner without an object keeps the host for the sake of its guests, and may be recreating its object.
        let is_shared =
            !guests.is_empty() || candidates.iter().any(|it| self.is_allowed(host, it.object.namespace()));
        let present = candidates.iter().find(|it| self.has_recorded(it, "")).map(|it| it.object.namespace());

        let (owner, unrecorded) = match present.or(holder.filter(|_| is_shared)) {
            Some(owner) => (owner, None),
            None => {
                let first = candidates
                    .iter()
                    .find(|it| !self.has_recorded(it, REFUSED_PREFIX) && self.can_claim(it))?;
                (first.object.namespace(), Some(first.object.clone()))
            }
        };

        let own: Vec<_> = candidates.iter().filter(|it| it.object.namespace() == owner).collect();
        let mut seen = HashSet::new();
        let lists =
            own.iter().map(|it| &it.guests).filter(|it| !it.is_empty() && seen.insert(Arc::as_ptr(it)));

        Some(Claim {
            owner: owner.to_owned(),
            unrecorded,
            guests: if own.is_empty() { vec![Arc::new(guests)] } else { lists.cloned().collect() },
            uses_gateway_api: own.iter().any(|it| it.api() == Api::Gateway),
            uses_ingress: own.iter().any(|it| it.api() == Api::Ingress),
        })
    }

    /// Returns the entry that records a use as refused or as a guest's. An administrator's permission needs no record.
    fn verdict(&self, it: &Use) -> Option<String> {
        let (host, namespace) = (it.host.as_str(), it.object.namespace());
        if !self.admits(host, namespace, it.api()) {
            return Some(format!("{REFUSED_PREFIX}{host}"));
        }

        let is_guest = self.claim_of(host)?.owner != namespace && !self.is_allowed(host, namespace);
        is_guest.then(|| format!("{GUEST_PREFIX}{host}"))
    }

    /// Whether a host that has no owner yet is free of an earlier wildcard that keeps this namespace out.
    fn can_claim(&self, it: &Use) -> bool {
        self.wildcard_of(&it.host).is_none_or(|wildcard| {
            let is_earlier =
                wildcard.unrecorded.as_ref().is_none_or(|first| uses::age(first) < uses::age(&it.object));
            !is_earlier || self.accepts(wildcard, &it.host, it.object.namespace(), it.api())
        })
    }

    /// The wildcard of an Ingress matches one label, and that of Gateway API matches several.
    fn wildcard_of(&self, host: &str) -> Option<&Claim> {
        suffixes(host).enumerate().find_map(|(depth, suffix)| {
            let is_one_label = depth == 0 && !host.starts_with('*');
            self.claims.get(suffix).filter(|claim| is_one_label || claim.uses_gateway_api)
        })
    }

    fn is_allowed(&self, host: &str, namespace: &str) -> bool {
        self.allowed.get(namespace).is_some_and(|hosts| hosts.contains("*") || covers(hosts, "", host))
    }

    fn was_refused(&self, host: &str, namespace: &str) -> bool {
        self.recorded.get(namespace).is_some_and(|entries| covers(entries, REFUSED_PREFIX, host))
    }

    fn accepts(&self, claim: &Claim, host: &str, namespace: &str, api: Api) -> bool {
        let is_within_gateway_api = api == Api::Gateway && claim.uses_gateway_api && !claim.uses_ingress;

        claim.owner == namespace
            || claim.guests.iter().any(|guests| guests.contains("*") || guests.contains(namespace))
            || is_within_gateway_api && !self.was_refused(host, namespace)
            || self.is_allowed(host, namespace)
    }

    fn claim_of(&self, host: &str) -> Option<&Claim> {
        self.claims.get(host.trim_start_matches('*')).or_else(|| self.wildcard_of(host))
    }

    /// Whether a namespace can receive the requests for a host, and provide its certificate.
    pub(crate) fn admits(&self, host: &str, namespace: &str, api: Api) -> bool {
        match self.claim_of(host) {
            Some(claim) => self.accepts(claim, host, namespace, api),
            None => !self.was_refused(host, namespace) || self.is_allowed(host, namespace),
        }
    }

    /// Explains why a use of a host has no effect, if that is so.
    pub(crate) fn refusal(&self, it: &Use) -> Option<String> {
        let (host, namespace) = (&it.host, it.object.namespace());
        if self.admits(host, namespace, it.api()) {
            return None;
        }

        let Some(Claim { owner, .. }) = self.claim_of(host) else {
            return Some(format!(
                "{host} belonged to another namespace when this object named it, so this object gets no requests for it. \
                 The host is free now. To use it, delete this object, wait until the annotation {CLAIMED_HOSTS} of the \
                 Namespace {namespace} no longer lists the host, and create the object again"
            ));
        };
        Some(format!(
            "{host} belongs to the namespace {owner}, which used it first, so this object gets no requests for it. \
             Use another host, or ask {owner} to set {SHARE_HOSTS_WITH}={namespace} on its Ingress or HTTPRoute, or ask \
             an administrator to add the host to the annotation {ALLOWED_HOSTS} of the Namespace {namespace}"
        ))
    }

    /// Returns the Namespaces whose [`CLAIMED_HOSTS`] is out of date, each with the new value. Unless
    /// `has_all_uses`, a host that looks unused keeps its record.
    pub(crate) fn changed_records(
        &self,
        namespaces: &[Arc<Object>],
        has_all_uses: bool,
    ) -> Vec<(String, Option<String>)> {
        let kept = if has_all_uses { HashMap::new() } else { by_namespace(namespaces, CLAIMED_HOSTS) };
        let taken: HashSet<&String> = kept.values().flatten().collect();

        // Recorded hosts come first, so that a new one never displaces them.
        let mut owned = HashMap::<&str, BTreeSet<(bool, String)>>::new();
        for (namespace, hosts) in &kept {
            owned.entry(namespace).or_default().extend(hosts.iter().map(|host| (false, host.clone())));
        }
        for (namespace, entries) in &self.verdicts {
            owned.entry(namespace).or_default().extend(entries.iter().map(|entry| (false, entry.clone())));
        }
        for (key, claim) in &self.claims {
            let host = if key.starts_with('.') { format!("*{key}") } else { key.clone() };
            if !taken.contains(&host) {
                owned.entry(&claim.owner).or_default().insert((claim.unrecorded.is_some(), host));
            }
        }

        let changed = |namespace: &Arc<Object>| {
            let mut size = 0;
            let hosts = owned.get(namespace.name()).into_iter().flatten();
            let hosts: Names = hosts
                .map(|(_, host)| host.clone())
                .take_while(|host| {
                    size += host.len() + 1;
                    size <= MAX_RECORD_BYTES
                })
                .collect();

            let is_changed = hosts != names(namespace, CLAIMED_HOSTS);
            is_changed.then(|| (namespace.name().to_owned(), (!hosts.is_empty()).then(|| join(&hosts))))
        };
        namespaces.iter().filter_map(changed).collect()
    }
}

fn join(names: &Names) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(",")
}
