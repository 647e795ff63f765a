//! `orlop.dev/v1` SchedulingHistories. Their readers check the data.

use crate::json::text;
use crate::{Column, Context, NAME_COLUMN, Strategy, name_cell};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

#[derive(Debug)]
pub(crate) struct SchedulingHistories;

impl Strategy for SchedulingHistories {
    fn validate(&self, _cx: &Context<'_>, _object: &Value) -> Vec<Cause> {
        Vec::new()
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("From", "The time of the first change."),
                Column::new("Until", "The time of the last change."),
                Column::new("Pods", "The number of pods that changed."),
            ]
        }
    }

    fn cells(&self, _cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let pods = object["pods"].as_i64().unwrap_or(0).to_string();
        vec![name_cell(object), text(object, &["from"]).into(), text(object, &["until"]).into(), pods.into()]
    }
}
