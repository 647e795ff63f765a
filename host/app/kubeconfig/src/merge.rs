//! Adds a cluster to a kubeconfig.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

/// Returns the kubeconfig `old` with the first cluster and user of `admin` as its current context `name`.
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
    fn other_contexts_are_kept_and_ours_is_not_duplicated() {
        let admin =
            json!({"clusters": [{"cluster": {"server": "new"}}], "users": [{"user": {"token": "t"}}]});
        let old = "\u{feff}clusters: [{name: work, cluster: {server: a}}, {name: orlop, cluster: {server: old}}]\r\n\
                   users: null\r\ncontexts: [{name: orlop, context: {namespace: shop}}]\r\n";
        let text = merged(old.as_bytes(), &admin, "orlop").unwrap();
        let new: Value = orlop_yaml::from_str(&text).unwrap();
        assert_eq!(
            [0, 1, 2].map(|i| new["clusters"][i]["cluster"]["server"].as_str()),
            [Some("a"), Some("new"), None]
        );
        assert_eq!(new["contexts"][0]["context"]["namespace"], "shop");
        assert_eq!(merged(text.as_bytes(), &admin, "orlop").unwrap(), text);
        assert!(merged(b"# empty", &admin, "orlop").is_ok());
        for bad in ["a: [", "text", "kind: Pod", "users: 3"] {
            assert!(merged(bad.as_bytes(), &admin, "orlop").is_err(), "{bad}");
        }
    }
}
