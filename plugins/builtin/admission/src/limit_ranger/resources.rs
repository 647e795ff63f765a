//! Parses LimitRanges.

use orlop_sdk::apimachinery::resources::ResourceList;
use serde::Deserialize;
use serde_json::Value;

/// The fields of `v1.LimitRange` that this plugin reads.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LimitRange {
    metadata: Metadata,
    pub(crate) spec: Spec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Spec {
    pub(crate) limits: Vec<Item>,
}

/// `v1.LimitRangeItem`
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Item {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) max: ResourceList,
    pub(crate) min: ResourceList,
    pub(crate) default: ResourceList,
    pub(crate) default_request: ResourceList,
    pub(crate) max_limit_request_ratio: ResourceList,
}

/// Parses the context object and sorts the LimitRanges by name, so that the result is deterministic.
pub(crate) fn limit_ranges(context: &Value) -> Result<Vec<LimitRange>, String> {
    let mut ranges: Vec<LimitRange> = match context {
        Value::Null => Vec::new(),
        list => serde_json::from_value(list.clone()).map_err(|e| format!("invalid LimitRange: {e}"))?,
    };
    ranges.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    for item in ranges.iter_mut().flat_map(|r| &mut r.spec.limits) {
        fill(item);
    }
    Ok(ranges)
}

/// The defaults of `v1.LimitRangeItem`: limits default to the maximum, requests to the limits'
/// defaults and then to the minimum.
fn fill(item: &mut Item) {
    if item.kind != "Container" {
        return;
    }
    for (to, from) in [
        (Field::Default, Field::Max),
        (Field::DefaultRequest, Field::Default),
        (Field::DefaultRequest, Field::Min),
    ] {
        let source = match from {
            Field::Max => item.max.clone(),
            Field::Min => item.min.clone(),
            Field::Default => item.default.clone(),
            Field::DefaultRequest => continue,
        };
        let target = if matches!(to, Field::Default) { &mut item.default } else { &mut item.default_request };
        for (name, amount) in source {
            target.entry(name).or_insert(amount);
        }
    }
}

enum Field {
    Max,
    Min,
    Default,
    DefaultRequest,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn items_are_defaulted_like_in_the_api() {
        let context = json!([{ "metadata": { "name": "l" }, "spec": { "limits": [
            { "type": "Container", "max": { "cpu": "2" }, "min": { "memory": "1Mi" } },
            { "type": "Pod", "max": { "cpu": "2" } }
        ] } }]);
        let ranges = limit_ranges(&context).unwrap();
        let container = &ranges[0].spec.limits[0];
        assert_eq!(container.default["cpu"].to_string(), "2");
        assert_eq!(container.default_request["cpu"].to_string(), "2");
        assert_eq!(container.default_request["memory"].to_string(), "1Mi");
        assert!(ranges[0].spec.limits[1].default.is_empty());
    }
}
