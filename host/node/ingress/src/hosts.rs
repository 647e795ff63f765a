//! Decides which namespaces can use a host. A host belongs to the namespace that used it first.
//!
//! The age of an object does not tell when it began to name a host, because an old Ingress can be edited. So the leader
//! records each owner's hosts in its Namespace, which tenants cannot write. Age decides only until then. The decision is
//! a pure function of the objects, so all nodes agree.
//!
//! A record lasts while any object names the host, whether or not the owner still does. So a refused object gains
//! nothing by waiting until the owner recreates an Ingress or a Gateway.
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
    /// The guests that use the host.
    present_guests: Names,
}

impl Claim {
    fn is_shared_with(&self, namespace: &str, api: Api) -> bool {
        api == Api::Gateway && self.uses_gateway_api && !self.uses_ingress
            || self.guests.iter().any(|guests| guests.contains("*") || guests.contains(namespace))
    }
}

/// The owners of all hosts.
#[derive(Default)]
pub(crate) struct Owners {
    /// By host. A wildcard is stored without its `*`.
    claims: HashMap<String, Claim>,
    /// The [`ALLOWED_HOSTS`] of each namespace.
    allowed: HashMap<String, Names>,
}

impl Owners {
    pub(crate) fn new(uses: &[Use], namespaces: &[Arc<Object>]) -> Self {
        Self::with_allowed(uses, namespaces, by_namespace(namespaces, ALLOWED_HOSTS))
    }

    fn with_allowed(uses: &[Use], namespaces: &[Arc<Object>], allowed: HashMap<String, Names>) -> Self {
        let mut recorded = HashMap::<String, BTreeSet<&str>>::new();
        for namespace in namespaces {
            for host in names(namespace, CLAIMED_HOSTS) {
                recorded.entry(host).or_default().insert(namespace.name());
            }
        }

        // A wildcard is decided before the hosts below it.
        let mut by_host = BTreeMap::<_, Vec<&Use>>::new();
        for it in uses.iter().filter(|it| !it.host.is_empty()) {
            let order = (it.host.matches('.').count(), !it.host.starts_with('*'), it.host.as_str());
            by_host.entry(order).or_default().push(it);
        }

        let mut owners = Self { claims: HashMap::new(), allowed };
        for ((.., host), mut candidates) in by_host {
            candidates.sort_by_cached_key(|it| uses::age(&it.object));
            let (owner, unrecorded) = match recorded.get(host) {
                // Two namespaces have a record only while the leader moves it.
                Some(holders) => {
                    let mut users = candidates.iter().map(|it| it.object.namespace());
                    (users.find(|it| holders.contains(it)).or(holders.first().copied()), None)
                }
                None => {
                    let first = candidates.iter().find(|it| owners.can_claim(it)).map(|it| &it.object);
                    (first.map(|it| it.namespace()), first.cloned())
                }
            };
            let Some(owner) = owner else { continue };

            let own = || candidates.iter().filter(|it| it.object.namespace() == owner);
            let mut seen = HashSet::new();
            let guests =
                own().map(|it| &it.guests).filter(|it| !it.is_empty() && seen.insert(Arc::as_ptr(it)));
            let mut claim = Claim {
                owner: owner.to_owned(),
                unrecorded,
                guests: guests.cloned().collect(),
                uses_gateway_api: own().any(|it| it.api() == Api::Gateway),
                uses_ingress: own().any(|it| it.api() == Api::Ingress),
                present_guests: Names::new(),
            };

            // The owner's objects say who can share the host. Without one, the recorded guests stay.
            if own().next().is_none() {
                let recorded = recorded.get(&format!("{GUEST_PREFIX}{host}")).into_iter().flatten();
                claim.guests = vec![Arc::new(recorded.map(|it| (*it).to_owned()).collect())];
            }

            let others = candidates.iter().filter(|it| it.object.namespace() != owner);
            let present = others.filter(|it| claim.is_shared_with(it.object.namespace(), it.api()));
            claim.present_guests = present.map(|it| it.object.namespace().to_owned()).collect();
            owners.claims.insert(host.trim_start_matches('*').to_owned(), claim);
        }
        owners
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

    fn accepts(&self, claim: &Claim, host: &str, namespace: &str, api: Api) -> bool {
        let is_allowed = |hosts: &Names| {
            hosts.contains("*")
                || hosts.contains(host)
                || suffixes(host).any(|suffix| hosts.contains(&format!("*{suffix}")))
        };
        claim.owner == namespace
            || claim.is_shared_with(namespace, api)
            || self.allowed.get(namespace).is_some_and(is_allowed)
    }

    fn claim_of(&self, host: &str) -> Option<&Claim> {
        self.claims.get(host.trim_start_matches('*')).or_else(|| self.wildcard_of(host))
    }

    /// Whether a namespace can receive the requests for a host, and provide its certificate.
    pub(crate) fn admits(&self, host: &str, namespace: &str, api: Api) -> bool {
        self.claim_of(host).is_none_or(|claim| self.accepts(claim, host, namespace, api))
    }

    /// Explains why a use of a host has no effect, if that is so.
    pub(crate) fn refusal(&self, it: &Use) -> Option<String> {
        let (host, namespace) = (&it.host, it.object.namespace());
        let claim = self.claim_of(host).filter(|claim| !self.accepts(claim, host, namespace, it.api()))?;
        let owner = &claim.owner;
        if !claim.uses_ingress && !claim.uses_gateway_api {
            return Some(format!(
                "{host} belongs to the namespace {owner}, which no longer uses it. To take the host over, delete all \
                 objects that name it, and create this one again"
            ));
        }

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
        for (key, claim) in &self.claims {
            let host = if key.starts_with('.') { format!("*{key}") } else { key.clone() };
            for guest in &claim.present_guests {
                owned.entry(guest).or_default().insert((true, format!("{GUEST_PREFIX}{host}")));
            }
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
