//! Classic and aggregated discovery of groups, versions and resources.

use crate::aggregation::{Aggregation, Remote, priority};
use crate::negotiate::clauses;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_cacher::cache::WatchCache;
use orlop_registry::Row;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::cmp::Reverse;
use std::sync::Arc;

/// The media type of aggregated discovery.
pub(crate) const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// The sources of the served types: the cache has the built-in ones and the CRDs, and aggregation has those of other servers.
pub(crate) struct Catalog {
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) aggregation: Arc<Aggregation>,
}

/// All served types, local and aggregated.
pub(crate) struct Served {
    pub(crate) rows: Vec<Row>,
    pub(crate) remotes: Arc<Vec<Arc<Remote>>>,
}

impl Served {
    pub(crate) fn now(catalog: &Catalog) -> Self {
        Self { rows: catalog.cache.resources.served(), remotes: catalog.aggregation.remotes() }
    }
}

/// Versions of a group with their priorities.
type Versions<'a> = Vec<(&'a str, i64)>;

/// Returns the groups in discovery order, each with its versions. The core group has an empty name.
pub(crate) fn groups(served: &Served) -> Vec<(&str, Vec<&str>)> {
    // A group's priority is the highest one among its versions.
    let mut all: Vec<(&str, i64, Versions<'_>)> = Vec::new();
    let remotes = served.remotes.iter().map(|remote| (&*remote.group, &*remote.version, remote.priority));
    let rows = served.rows.iter().map(|row| {
        let (group, version) = (row.gvr.group.as_ref(), row.gvr.version.as_ref());
        (group, version, priority(group, version))
    });
    for (group, version, (of_group, of_version)) in remotes.chain(rows) {
        match all.iter_mut().find(|(known, ..)| *known == group) {
            None => all.push((group, of_group, vec![(version, of_version)])),
            Some((_, priority, versions)) => {
                *priority = of_group.max(*priority);
                if !versions.iter().any(|(known, _)| *known == version) {
                    versions.push((version, of_version));
                }
            }
        }
    }
    // The sort is stable, because the versions of CRDs are already in order.
    all.sort_by_key(|(_, priority, _)| Reverse(*priority));
    let mut out = Vec::with_capacity(all.len());
    for (group, _, mut versions) in all {
        versions.sort_by_key(|(_, priority)| Reverse(*priority));
        out.push((group, versions.into_iter().map(|(version, _)| version).collect()));
    }
    out
}

/// Whether the client wants the aggregated form.
pub(crate) fn wants_aggregated(accept: &str) -> bool {
    for clause in clauses(accept) {
        let aggregated = clause.parameter("as") == Some("APIGroupDiscoveryList");
        match clause.media {
            "application/json" | "*/*" | "application/*" if !aggregated => return false,
            "application/json"
                if clause.parameter("g") == Some("apidiscovery.k8s.io")
                    && clause.parameter("v") == Some("v2") =>
            {
                return true;
            }
            _ => {}
        }
    }
    false
}

/// `/api` (`core`) or `/apis`, aggregated.
pub(crate) fn aggregated(served: &Served, core: bool) -> Value {
    let items: Vec<Value> = groups(served)
        .into_iter()
        .filter(|(group, _)| group.is_empty() == core)
        .map(|(group, versions)| {
            let versions: Vec<Value> = versions
                .into_iter()
                .map(|version| {
                    let is = |remote: &&Arc<Remote>| &*remote.group == group && &*remote.version == version;
                    if let Some(remote) = served.remotes.iter().find(is) {
                        let known = remote.discovered().resources;
                        let is_fresh = remote.is_available && known.is_some();
                        let resources = known.map_or_else(|| json!([]), |known| (*known).clone());
                        let freshness = if is_fresh { "Current" } else { "Stale" };
                        return json!({"version": version, "resources": resources, "freshness": freshness});
                    }
                    let resources: Vec<Value> =
                        rows(&served.rows, group, version).map(aggregated_resource).collect();
                    json!({"version": version, "resources": resources, "freshness": "Current"})
                })
                .collect();
            let mut meta = json!({"creationTimestamp": null});
            if let (false, Value::Object(map)) = (group.is_empty(), &mut meta) {
                map.insert("name".to_owned(), group.into());
            }
            json!({"metadata": meta, "versions": versions})
        })
        .collect();
    json!({
        "kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "metadata": {}, "items": items,
    })
}

fn rows<'a>(served: &'a [Row], group: &'a str, version: &'a str) -> impl Iterator<Item = &'a Row> {
    served.iter().filter(move |r| r.gvr.group == group && r.gvr.version == version)
}

fn aggregated_resource(row: &Row) -> Value {
    let mut out = Map::new();
    out.insert("resource".to_owned(), row.gvr.resource.to_string().into());
    out.insert(
        "responseKind".to_owned(),
        json!({"group": row.gvr.group, "version": row.gvr.version, "kind": row.kind}),
    );
    out.insert("scope".to_owned(), if row.namespaced { "Namespaced" } else { "Cluster" }.into());
    out.insert("singularResource".to_owned(), row.singular.to_string().into());
    out.insert("verbs".to_owned(), json!(row.verbs));
    if !row.short_names.is_empty() {
        out.insert("shortNames".to_owned(), json!(row.short_names));
    }
    if !row.categories.is_empty() {
        out.insert("categories".to_owned(), json!(row.categories));
    }
    if !row.subresources.is_empty() {
        let subs: Vec<Value> = row
            .subresources
            .iter()
            .map(|sub| {
                let body = row.body_of(sub);
                json!({
                    "subresource": sub.name,
                    "responseKind": {"group": body.group, "version": body.version, "kind": body.kind},
                    "verbs": sub.verbs,
                })
            })
            .collect();
        out.insert("subresources".to_owned(), subs.into());
    }
    Value::Object(out)
}

/// `/api`, classic.
pub(crate) fn api_versions(address: &str) -> Value {
    json!({
        "kind": "APIVersions",
        "versions": ["v1"],
        "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": address}],
    })
}

/// `/apis`, classic.
pub(crate) fn api_group_list(served: &Served) -> Value {
    let groups: Vec<Value> = groups(served)
        .into_iter()
        .filter(|(group, _)| !group.is_empty())
        .map(|(group, versions)| group_value(group, &versions))
        .collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

/// Returns `/apis/<group>`, or `None` if the group is not served.
pub(crate) fn api_group(served: &Served, name: &str) -> Option<Value> {
    let (group, versions) = groups(served).into_iter().find(|(g, _)| *g == name && !g.is_empty())?;
    let mut value = group_value(group, &versions);
    if let Value::Object(map) = &mut value {
        map.insert("kind".to_owned(), "APIGroup".into());
        map.insert("apiVersion".to_owned(), "v1".into());
    }
    Some(value)
}

fn group_value(group: &str, versions: &[&str]) -> Value {
    let all: Vec<Value> =
        versions.iter().map(|v| json!({"groupVersion": format!("{group}/{v}"), "version": v})).collect();
    json!({"name": group, "versions": all, "preferredVersion": all.first()})
}

/// Changes when objects of `row` are stored in another version; storage migrators watch it.
fn storage_version_hash(served: &[Row], row: &Row) -> Option<String> {
    let prefix = row.storage()?;
    let is_stored = |row: &&Row| row.custom.as_ref().map_or(!row.converts, |custom| custom.storage);
    let stored = served.iter().filter(|other| other.storage() == Some(prefix)).find(is_stored)?;
    let digest = Sha256::digest(format!("{}/{}/{}", stored.gvr.group, stored.gvr.version, stored.kind));
    Some(STANDARD.encode(digest.get(..8)?))
}

/// Returns `/api/v1` or `/apis/<group>/<version>`, or `None` if it is not served.
pub(crate) fn api_resource_list(served: &[Row], group: &str, version: &str) -> Option<Value> {
    let mut resources = Vec::new();
    for row in rows(served, group, version) {
        let name = row.gvr.resource.as_ref();
        let mut one = json!({
            "name": name, "singularName": row.singular, "namespaced": row.namespaced, "kind": row.kind,
            "verbs": row.verbs,
        });
        if let Value::Object(map) = &mut one {
            if !row.short_names.is_empty() {
                map.insert("shortNames".to_owned(), json!(row.short_names));
            }
            if !row.categories.is_empty() {
                map.insert("categories".to_owned(), json!(row.categories));
            }
            if let Some(hash) = storage_version_hash(served, row) {
                map.insert("storageVersionHash".to_owned(), hash.into());
            }
        }
        resources.push(one);
        for sub in &row.subresources {
            let body = row.body_of(sub);
            let mut one = json!({
                "name": format!("{name}/{}", sub.name), "singularName": "", "namespaced": row.namespaced,
                "kind": body.kind, "verbs": sub.verbs,
            });
            if (&*body.group, &*body.version) != (group, version)
                && let Value::Object(map) = &mut one
            {
                map.insert("group".to_owned(), body.group.into());
                map.insert("version".to_owned(), body.version.into());
            }
            resources.push(one);
        }
    }
    if resources.is_empty() {
        return None;
    }
    let group_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    Some(json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_registry::built_in;

    #[test]
    fn kubectl_gets_the_aggregated_form_and_old_clients_the_classic_one() {
        let kubectl = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";
        assert!(wants_aggregated(kubectl));
        assert!(!wants_aggregated("application/json, */*"));
        assert!(!wants_aggregated(""));
    }

    #[test]
    fn storage_version_hashes_are_those_of_kube_apiserver() {
        let rows: Vec<Row> = built_in().cloned().collect();
        let hash = |group, resource| {
            storage_version_hash(&rows, orlop_registry::find(group, "v1", resource).unwrap())
        };
        assert_eq!(hash("", "pods").as_deref(), Some("xPOwRZ+Yhw8="));
        assert_eq!(hash("events.k8s.io", "events").as_deref(), Some("r2yiGXH7wu8="));
        assert_eq!(hash("authentication.k8s.io", "tokenreviews"), None);
    }

    #[test]
    fn every_resource_is_discovered_in_both_forms() {
        let served = Served { rows: built_in().cloned().collect(), remotes: Arc::default() };
        for row in &served.rows {
            let (group, version) = (row.gvr.group.as_ref(), row.gvr.version.as_ref());
            let classic = api_resource_list(&served.rows, group, version).unwrap();
            let has = |v: &Value, key: &str| v[key] == row.gvr.resource.as_ref();
            assert!(classic["resources"].as_array().unwrap().iter().any(|r| has(r, "name")), "{row:?}");
            let modern = aggregated(&served, group.is_empty());
            let resources =
                modern["items"].as_array().unwrap().iter().flat_map(|g| g["versions"].as_array().unwrap());
            let mut resources = resources.flat_map(|v| v["resources"].as_array().unwrap());
            assert!(resources.any(|r| has(r, "resource")), "{row:?}");
        }
    }
}
