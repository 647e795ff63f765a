//! `metrics.k8s.io/v1beta1`: the resource usage of nodes and pods. Nothing is stored.

use crate::json::items;
use crate::row::{Backing, Resource, Row};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, name_cell};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::quantity::Quantity;
use serde_json::Value;

const GROUP: &str = "metrics.k8s.io";

pub(crate) fn rows() -> Vec<Resource> {
    let row = |resource, kind| Resource {
        gvr: Gvr::new(GROUP, "v1beta1", resource),
        verbs: &["get", "list"],
        backing: Backing::Usage,
        // This matches the discovery data of metrics-server.
        singular: "".into(),
        ..Resource::new(GROUP, resource, kind, Usage)
    };
    vec![row("nodes", "NodeMetrics").cluster(), row("pods", "PodMetrics")]
}

/// Returns the row of the measured objects: nodes or pods.
#[must_use]
pub fn measured(row: &Resource) -> Option<&'static Row> {
    crate::find("", "v1", &row.gvr.resource)
}

/// The strategy of both metrics types. Its table shows the total usage.
#[derive(Debug)]
struct Usage;

impl Strategy for Usage {
    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("CPU", "CPU usage in millicores."),
                Column::new("Memory", "Memory usage (working set)."),
                Column::new("Window", "The interval over which the usage was measured."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let of = |usage: &Value, key: &str| {
            usage.pointer(key).and_then(Value::as_str).and_then(|text| Quantity::parse(text).ok())
        };
        let sum = |key: &'static str| {
            let own = of(object, key).into_iter();
            own.chain(items(object, &["containers"]).iter().filter_map(|c| of(c, key))).reduce(Quantity::add)
        };
        let cpu = sum("/usage/cpu").map_or(0, Quantity::milli_value);
        let memory = sum("/usage/memory").map_or(0, Quantity::value) / 1024;
        vec![
            name_cell(object),
            format!("{cpu}m").into(),
            format!("{memory}Ki").into(),
            object.get("window").cloned().unwrap_or_default(),
            crate::age_cell(cx, object),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::UserInfo;
    use serde_json::json;

    #[test]
    fn containers_are_summed_up() {
        let user = UserInfo::master("admin");
        let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &user, random: 0 };
        let pod = json!({"metadata": {"name": "web"}, "window": "20s", "containers": [
            {"name": "a", "usage": {"cpu": "1500000n", "memory": "10Ki"}},
            {"name": "b", "usage": {"cpu": "600000n", "memory": "5Ki"}}]});
        assert_eq!(Usage.cells(&cx, &pod)[..4], ["web", "3m", "15Ki", "20s"]);
        let node =
            json!({"metadata": {"name": "n"}, "usage": {"cpu": "2", "memory": "1Mi"}, "window": "20s"});
        assert_eq!(Usage.cells(&cx, &node)[..4], ["n", "2000m", "1024Ki", "20s"]);
    }
}
