//! Computes the settings with which namespaces go on sharing the hosts that they shared while hosts had no owner.

use super::uses::{Kind, RoutingObjects, Use, age};
use super::{ALLOWED_HOSTS, Api, Names, Owners, by_namespace, join, suffixes};
use crate::settings::{CLASS, DEFAULT_CERTIFICATE};
use crate::views::{Decoded, IngressView};
use orlop_apimachinery::Object;
use std::collections::{BTreeMap, HashMap};

/// An annotation to set on a Namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostSharing {
    /// The name of the Namespace.
    pub namespace: String,
    /// The key of the annotation.
    pub annotation: &'static str,
    /// The new value, which includes the hosts that the annotation already has.
    pub value: String,
}

/// By host. A wildcard is stored without its `*`.
type ByHost<'a, T> = BTreeMap<&'a str, Vec<T>>;

fn key(host: &str) -> &str {
    host.trim_start_matches('*')
}

/// Returns the annotations with which each namespace keeps the requests that it gets if hosts have no owner.
///
/// The result is sorted by namespace. It is empty once the annotations are set.
#[must_use]
pub fn host_sharing(objects: &RoutingObjects) -> Vec<HostSharing> {
    let [ingresses, _] = objects.partition_ingresses();
    let uses = objects.uses(&ingresses);
    let mut by_host = ByHost::<&Use>::new();
    for it in &uses {
        by_host.entry(key(&it.host)).or_default().push(it);
    }

    let before = by_namespace(&objects.namespaces, ALLOWED_HOSTS);
    let mut allowed = before.clone();
    let owners = Owners::with_allowed(&uses, &objects.namespaces, allowed.clone());
    for users in by_host.values() {
        let served = || users.iter().filter(|it| !is_behind_listener(it, users));
        // The owner is included, so that it can delete its Ingress and create it again.
        if served().any(|it| owners.refusal(it).is_some()) {
            served().for_each(|it| allow(&mut allowed, &it.object, &it.host));
        }
    }

    let owners = Owners::with_allowed(&uses, &objects.namespaces, allowed.clone());
    let certificates = displaced_certificates(objects, &ingresses, &uses);
    for users in by_host.values() {
        let Some(host) = users.first().map(|it| it.host.as_str()).filter(|host| !host.is_empty()) else {
            continue;
        };
        let is_admitted = |object: &Object, api| owners.admits(host, object.namespace(), api);

        // Requests that match no path of the host have gone to broader rules.
        if !users.iter().any(|it| {
            matches!(it.kind, Kind::Ingress { has_all_paths: true } | Kind::HttpRoute { has_all_paths: true })
        }) {
            let broader = suffixes(host).chain([""]).filter_map(|suffix| by_host.get(suffix)).flatten();
            for it in broader.filter(|it| reaches(it, host) && !is_admitted(&it.object, it.api())) {
                allow(&mut allowed, &it.object, host);
            }
        }

        let keys = [key(host)].into_iter().chain(suffixes(host)).chain([""]);
        let providers: Vec<_> = keys.filter_map(|key| certificates.get(key)).flatten().collect();
        if let Some((first, _)) = providers.first()
            && !providers.iter().any(|(object, api)| is_admitted(object, *api))
        {
            allow(&mut allowed, first, host);
        }
    }

    let mut settings: Vec<_> = allowed
        .into_iter()
        .filter(|(namespace, hosts)| before.get(namespace) != Some(hosts))
        .map(|(namespace, hosts)| HostSharing { namespace, annotation: ALLOWED_HOSTS, value: join(&hosts) })
        .collect();
    settings.sort_by(|a, b| a.namespace.cmp(&b.namespace));
    settings
}

fn allow(allowed: &mut HashMap<String, Names>, object: &Object, host: &str) {
    allowed.entry(object.namespace().to_owned()).or_default().insert(host.to_owned());
}

/// Whether an older listener has already kept an Ingress from its host.
fn is_behind_listener(it: &Use, users: &[&Use]) -> bool {
    let namespace = it.object.namespace();
    let excludes = |other: &&Use| {
        matches!(other.kind, Kind::Listener { port: 80 | 443, .. })
            && age(&other.object) < age(&it.object)
            && other.object.namespace() != namespace
            && !other.guests.contains("*")
            && !other.guests.contains(namespace)
    };
    it.api() == Api::Ingress && users.iter().any(excludes)
}

/// Whether the rules of a broader use match a host.
fn reaches(broader: &Use, host: &str) -> bool {
    match broader.kind {
        Kind::Listener { .. } => false,
        Kind::HttpRoute { .. } => true,
        Kind::Ingress { .. } => {
            broader.host.is_empty()
                || !host.starts_with('*') && suffixes(host).next() == Some(key(&broader.host))
        }
    }
}

/// Returns the objects with certificates, if there is a default certificate, which precedes those of other namespaces.
fn displaced_certificates<'a>(
    objects: &RoutingObjects,
    ingresses: &'a [Decoded<IngressView>],
    uses: &'a [Use],
) -> ByHost<'a, (&'a Object, Api)> {
    let mut certificates = ByHost::<(&Object, Api)>::new();
    let class = objects.ingress_classes.iter().find(|class| class.name() == CLASS);
    if class.is_none_or(|class| class.annotation(DEFAULT_CERTIFICATE).is_none()) {
        return certificates;
    }

    for (object, ingress) in ingresses {
        for host in ingress.certificates().flat_map(|(_, hosts)| hosts) {
            certificates.entry(key(host)).or_default().push((object, Api::Ingress));
        }
    }
    for it in uses.iter().filter(|it| it.kind == Kind::Listener { port: 443, is_tls: true }) {
        certificates.entry(key(&it.host)).or_default().push((&it.object, Api::Gateway));
    }
    certificates
}
