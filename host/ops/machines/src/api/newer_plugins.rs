//! Finds the Plugins with fields that a master of 0.3.0 neither follows nor keeps.

use super::Result;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::text;
use orlop_client::{ApiClient, ListOptions};
use serde_json::Value;

static PLUGINS: Gvr = Gvr::new("orlop.dev", "v1", "plugins");

const FIELDS: [&str; 3] = ["spec.source.program", "spec.shadowDigest", "spec.strandedFinalizers"];

/// Returns `NAME (FIELD)` for each such field.
pub(super) async fn find(client: &dyn ApiClient) -> Result<Vec<String>> {
    let all = client.list(&PLUGINS, &ListOptions::default()).await?;
    Ok(all.items.iter().flat_map(|plugin| describe(&plugin.to_value())).collect())
}

fn describe(plugin: &Value) -> Vec<String> {
    let is_set = |field: &&str| match field.split('.').fold(plugin, |value, key| &value[key]) {
        Value::String(text) => !text.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        _ => false,
    };

    let name = text(&plugin["metadata"]["name"]);
    FIELDS.into_iter().filter(is_set).map(|field| format!("{name} ({field})")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_fields_with_a_value_count() {
        let plugin = |spec: Value| describe(&json!({"metadata": {"name": "door"}, "spec": spec}));

        let old = json!({"source": {"inline": "AGFzbQ=="}, "shadowDigest": "", "strandedFinalizers": {}});
        assert_eq!(plugin(old), [""; 0]);

        let new = json!({"source": {"program": {"main": "door.py"}}, "shadowDigest": "sha256:0"});
        assert_eq!(plugin(new), ["door (spec.source.program)", "door (spec.shadowDigest)"]);
    }
}
