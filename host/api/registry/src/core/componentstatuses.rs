//! ComponentStatuses: the health of control plane components. Nothing is stored.
//!
//! Source: `printComponentStatus`.

use crate::json::{items, text};
use crate::{Column, Context, NAME_COLUMN, Strategy, name_cell};
use serde_json::Value;

/// The strategy of componentstatuses.
#[derive(Debug)]
pub(crate) struct ComponentStatuses;

impl Strategy for ComponentStatuses {
    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Status", "Status of the component conditions"),
                Column::new("Message", "Message of the component conditions"),
                Column::new("Error", "Error of the component conditions"),
            ]
        }
    }

    fn cells(&self, _cx: &Context<'_>, component: &Value) -> Vec<Value> {
        let conditions = items(component, &["conditions"]);
        let healthy = conditions.iter().find(|condition| text(condition, &["type"]) == "Healthy");
        let Some(healthy) = healthy else {
            return vec![name_cell(component), "Unknown".into(), "".into(), "".into()];
        };
        let status = if text(healthy, &["status"]) == "True" { "Healthy" } else { "Unhealthy" };
        vec![
            name_cell(component),
            status.into(),
            text(healthy, &["message"]).into(),
            text(healthy, &["error"]).into(),
        ]
    }
}
