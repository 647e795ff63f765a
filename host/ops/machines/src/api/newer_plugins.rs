//! Finds the Plugins with fields that a master of 0.3.0 neither follows nor keeps.

use super::Result;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::text;
use orlop_client::{ApiClient, ListOptions};
use serde_json::Value;

static PLUGINS: Gvr = Gvr::new("orlop.dev", "v1", "plugins");
static REVISIONS: Gvr = Gvr::new("orlop.dev", "v1", "pluginrevisions");

const FIELDS: [&str; 3] = ["spec.source.program", "spec.shadowDigest", "spec.strandedFinalizers"];

/// Returns `NAME (REASON)` for each such Plugin.
pub(super) async fn find(client: &dyn ApiClient) -> Result<Vec<String>> {
    let revisions = client.list(&REVISIONS, &ListOptions::default()).await?;
    let revisions = revisions.items.iter().map(|revision| revision.to_value());
    let programs: Vec<_> = revisions.filter(|revision| is_set(revision, "spec.source.program")).collect();

    let plugins = client.list(&PLUGINS, &ListOptions::default()).await?;
    Ok(plugins.items.iter().filter_map(|plugin| describe(&plugin.to_value(), &programs)).collect())
}

/// `programs` are the PluginRevisions with source files. A pin or a refused update keeps one in use.
fn describe(plugin: &Value, programs: &[Value]) -> Option<String> {
    let name = text(&plugin["metadata"]["name"]);
    if let Some(field) = FIELDS.into_iter().find(|field| is_set(plugin, field)) {
        return Some(format!("{name} ({field})"));
    }

    let in_use = [&plugin["spec"]["revision"], &plugin["status"]["activeRevision"]];
    let mut own = programs.iter().map(|revision| &revision["spec"]).filter(|spec| spec["plugin"] == name);
    let spec = own.find(|spec| in_use.contains(&&spec["revision"]))?;
    Some(format!("{name} (source.program in revision {})", spec["revision"]))
}

fn is_set(object: &Value, field: &str) -> bool {
    match field.split('.').fold(object, |value, key| &value[key]) {
        Value::String(text) => !text.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn described(spec: &Value, active: u64) -> Option<String> {
        let plugin =
            json!({"metadata": {"name": "door"}, "spec": spec, "status": {"activeRevision": active}});
        let programs = [("door", 1), ("other", 2)];
        describe(&plugin, &programs.map(|(name, n)| json!({"spec": {"plugin": name, "revision": n}})))
    }

    #[test]
    fn only_fields_with_a_value_count() {
        let old = json!({"source": {"inline": "AGFzbQ=="}, "shadowDigest": "", "strandedFinalizers": {}});
        assert_eq!(described(&old, 2), None);

        let new = json!({"source": {"program": {"main": "door.py"}}});
        assert_eq!(described(&new, 2).unwrap(), "door (spec.source.program)");
    }

    #[test]
    fn a_pinned_or_active_program_counts() {
        for (spec, active) in [(json!({"revision": 1}), 2), (json!({}), 1)] {
            assert_eq!(described(&spec, active).unwrap(), "door (source.program in revision 1)");
        }
    }
}
