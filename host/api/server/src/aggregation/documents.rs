//! Converts the discovery and OpenAPI documents of aggregated API servers for inclusion in this server's.

use super::Remote;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// Converts the resources of an `APIResourceList` to the aggregated discovery format.
pub(crate) fn resources(list: &Value, group: &str, version: &str) -> Value {
    let items = list.get("resources").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let text = |item: &Value, key: &str| item.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let kind = |item: &Value| {
        let own = |key: &str, own: &str| match text(item, key) {
            said if said.is_empty() => own.to_owned(),
            said => said,
        };
        json!({"group": own("group", group), "version": own("version", version), "kind": text(item, "kind")})
    };
    let mut out: Vec<Value> = Vec::new();
    for item in items.iter().filter(|item| !text(item, "name").contains('/')) {
        let name = text(item, "name");
        let scope = if item.get("namespaced").is_some_and(|n| *n == true) { "Namespaced" } else { "Cluster" };
        let mut one = json!({
            "resource": name, "responseKind": kind(item), "scope": scope,
            "singularResource": text(item, "singularName"), "verbs": item.get("verbs").cloned().unwrap_or_default(),
        });
        for key in ["shortNames", "categories"] {
            if let Some(list) = item.get(key).filter(|list| list.is_array()) {
                one[key] = list.clone();
            }
        }
        let below = items.iter().filter_map(|sub| {
            let own = text(sub, "name");
            let own = own.strip_prefix(&name)?.strip_prefix('/')?;
            let verbs = sub.get("verbs").cloned().unwrap_or_default();
            Some(json!({"subresource": own, "responseKind": kind(sub), "verbs": verbs}))
        });
        let below: Vec<Value> = below.collect();
        if !below.is_empty() {
            one["subresources"] = below.into();
        }
        out.push(one);
    }
    out.into()
}

/// Returns the entries of `/openapi/v3`, each with the URL of its document.
pub(crate) fn openapi_paths(remotes: &[Arc<Remote>]) -> impl Iterator<Item = (String, Value)> {
    remotes.iter().filter_map(|remote| {
        let path = remote.root().trim_start_matches('/').to_owned();
        Some((path, json!({"serverRelativeURL": remote.discovered().openapi_v3?})))
    })
}

/// Reduces a server's OpenAPI v2 document to the paths below `root` and all definitions.
pub(super) fn own_openapi(mut document: Value, root: &str) -> Value {
    let mut part = |key: &str| match document.get_mut(key).map(Value::take) {
        Some(Value::Object(map)) => map,
        _ => Map::new(),
    };
    let (mut paths, definitions) = (part("paths"), part("definitions"));
    paths.retain(|path, _| {
        path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    });
    json!({"paths": paths, "definitions": definitions})
}

/// Adds the paths and definitions of aggregated API servers to this server's OpenAPI v2 document. Equal names are
/// assumed to mean the same type.
pub(crate) fn merge_openapi(document: &mut Value, remotes: &[Arc<Remote>]) {
    for remote in remotes {
        let Some((_, own)) = remote.discovered().openapi_v2 else { continue };
        for key in ["paths", "definitions"] {
            let (Some(Value::Object(all)), Some(own)) = (document.get_mut(key), own[key].as_object()) else {
                continue;
            };
            for (name, value) in own {
                if key == "paths" {
                    all.insert(name.clone(), value.clone());
                } else {
                    all.entry(name.clone()).or_insert_with(|| value.clone());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classic_discovery_becomes_aggregated() {
        let list = json!({"resources": [
            {"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder",
                "verbs": ["get", "list"], "shortNames": ["fl"]},
            {"name": "flunders/scale", "singularName": "", "namespaced": true, "kind": "Scale", "group": "autoscaling",
                "version": "v1", "verbs": ["get"]},
            {"name": "fischers", "singularName": "fischer", "namespaced": false, "kind": "Fischer", "verbs": ["get"]},
        ]});
        let expected = json!([
            {"resource": "flunders", "responseKind": {"group": "w.x", "version": "v1", "kind": "Flunder"},
                "scope": "Namespaced", "singularResource": "flunder", "verbs": ["get", "list"], "shortNames": ["fl"],
                "subresources": [{"subresource": "scale", "verbs": ["get"],
                    "responseKind": {"group": "autoscaling", "version": "v1", "kind": "Scale"}}]},
            {"resource": "fischers", "responseKind": {"group": "w.x", "version": "v1", "kind": "Fischer"},
                "scope": "Cluster", "singularResource": "fischer", "verbs": ["get"]},
        ]);
        assert_eq!(resources(&list, "w.x", "v1"), expected);
    }

    #[test]
    fn only_the_paths_of_the_group_version_are_merged() {
        let document = json!({"paths": {"/apis/w.x/v1/": 1, "/apis/w.x/v10/a": 2, "/apis/": 3, "/version/": 4},
            "definitions": {"a": 5}});
        let own = own_openapi(document, "/apis/w.x/v1");
        assert_eq!(own, json!({"paths": {"/apis/w.x/v1/": 1}, "definitions": {"a": 5}}));
    }
}
