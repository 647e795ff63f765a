//! Adds a cluster to a kubeconfig.

use crate::dev_cluster;
use crate::document::{Cluster, Document};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

/// A merge would replace an entry of another cluster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {entry} `{name}` belongs to another cluster")]
pub struct NameInUse {
    entry: &'static str,
    name: String,
}

/// Checks that the entries called `name` in `old`, if there are any, belong only to the first cluster of `admin`.
pub fn check_name(old: &Document, admin: &Document, name: &str) -> Result<(), NameInUse> {
    let is_ours = |cluster_name: &Value| {
        let found = old.clusters.iter().find(|entry| entry.name == *cluster_name);
        found
            .zip(admin.clusters.first())
            .is_some_and(|(old, new)| is_same_cluster(&old.cluster, &new.cluster))
    };
    let in_use = |entry| Err(NameInUse { entry, name: name.to_owned() });

    let has_our_cluster = is_ours(&name.into());
    if old.clusters.iter().any(|entry| entry.name == name) && !has_our_cluster {
        return in_use("cluster");
    }
    if old.users.iter().any(|entry| entry.name == name) && !has_our_cluster {
        return in_use("user");
    }

    for entry in old.contexts.iter().filter(|entry| !is_ours(&entry.context.cluster)) {
        if entry.name == name {
            return in_use("context");
        }
        if entry.context.user == name {
            return in_use("user");
        }
    }
    Ok(())
}

/// A cluster keeps its address when its CA is replaced, and its CA when it moves. A stopped development cluster is
/// disposable.
fn is_same_cluster(old: &Cluster, new: &Cluster) -> bool {
    let has_same_server = old.server.is_some() && old.server == new.server;
    let has_same_ca = old.certificate_authority_data.is_some()
        && old.certificate_authority_data == new.certificate_authority_data;

    match (dev_cluster::has_mark(old), dev_cluster::has_mark(new)) {
        (true, true) => has_same_server || !dev_cluster::is_running(old),
        (false, false) => has_same_ca || has_same_server,
        _ => has_same_ca,
    }
}

/// Returns the kubeconfig `old` with the first cluster and user of `admin` as its current context `name`.
///
/// It edits JSON, because the file must keep the fields of other tools.
pub fn merged(old: &[u8], admin: &Value, name: &str) -> Result<String> {
    let mut config = orlop_yaml::from_slice::<Option<Value>>(old)?
        .unwrap_or_else(|| json!({ "apiVersion": "v1", "kind": "Config" }));
    ensure!(config.is_object() && config.get("kind").is_none_or(|kind| kind == "Config"), "not a kubeconfig");
    for (list, field) in [("clusters", "cluster"), ("users", "user"), ("contexts", "context")] {
        let all: Option<Vec<Value>> = serde_json::from_value(config[list].take())
            .ok()
            .with_context(|| format!("`{list}` is not a list"))?;
        let (ours, mut all): (Vec<_>, Vec<_>) =
            all.into_iter().flatten().partition(|entry| entry["name"] == name);
        let mut value = admin[list][0][field].clone();
        let proxy = ours.first().and_then(|entry| entry[field].get("proxy-url"));
        if let Some((proxy, cluster)) = proxy.zip(value.as_object_mut()) {
            cluster.entry("proxy-url").or_insert_with(|| proxy.clone());
        }
        if field == "context" {
            let namespace =
                ours.first().and_then(|entry| entry[field]["namespace"].as_str()).unwrap_or("default");
            value = json!({ "cluster": name, "user": name, "namespace": namespace });
        }
        all.push(json!({ "name": name, field: value }));
        config[list] = all.into();
    }
    config["current-context"] = name.into();
    Ok(orlop_yaml::to_string(&config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_another_cluster_are_not_replaced() {
        let admin =
            json!({"clusters": [{"cluster": {"server": "ours", "certificate-authority-data": "ca"}}]});
        let admin = serde_json::from_value(admin).unwrap();
        let conflict = |old: &str| {
            check_name(&orlop_yaml::from_str(old).unwrap(), &admin, "dev").err().map(|error| error.entry)
        };
        let ours = "clusters: [{name: dev, cluster: {server: ours}}]\nusers: [{name: dev}]\n";

        assert_eq!(conflict("clusters: [{name: other, cluster: {server: theirs}}]"), None);
        assert_eq!(conflict(&format!("{ours}contexts: [{{name: dev, context: {{cluster: dev}}}}]")), None);
        assert_eq!(conflict("clusters: [{name: dev, cluster: {certificate-authority-data: ca}}]"), None);

        assert_eq!(conflict("clusters: [{name: dev, cluster: {server: theirs}}]"), Some("cluster"));
        assert_eq!(conflict("users: [{name: dev}]"), Some("user"));
        assert_eq!(conflict("users: 3\nclusters: [7, {name: dev, cluster: {server: 1}}]"), Some("cluster"));
        assert_eq!(conflict("contexts: [{name: dev, context: {cluster: other}}]"), Some("context"));
        let shared = format!("{ours}contexts: [{{name: staging, context: {{cluster: staging, user: dev}}}}]");
        assert_eq!(conflict(&shared), Some("user"));
    }

    #[test]
    fn other_contexts_are_kept_and_ours_is_not_duplicated() {
        let admin =
            json!({"clusters": [{"cluster": {"server": "new"}}], "users": [{"user": {"token": "t"}}]});
        let old = "\u{feff}clusters: [{name: work, cluster: {server: a}}, {name: orlop, cluster: {server: old, proxy-url: p}}]\r\n\
                   users: null\r\ncontexts: [{name: orlop, context: {namespace: shop}}]\r\n";
        let text = merged(old.as_bytes(), &admin, "orlop").unwrap();
        let new: Value = orlop_yaml::from_str(&text).unwrap();
        assert_eq!(
            [0, 1, 2].map(|i| new["clusters"][i]["cluster"]["server"].as_str()),
            [Some("a"), Some("new"), None]
        );
        assert_eq!(new["clusters"][1]["cluster"]["proxy-url"], "p");
        assert_eq!(new["contexts"][0]["context"]["namespace"], "shop");
        assert_eq!(merged(text.as_bytes(), &admin, "orlop").unwrap(), text);
        assert!(merged(b"# empty", &admin, "orlop").is_ok());
        for bad in ["a: [", "text", "kind: Pod", "users: 3"] {
            assert!(merged(bad.as_bytes(), &admin, "orlop").is_err(), "{bad}");
        }
    }
}
