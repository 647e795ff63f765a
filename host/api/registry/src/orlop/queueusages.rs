//! `orlop.dev/v1` QueueUsages: what each user has used in each queue.

use super::check_readable;
use crate::json::{items, text};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, name_cell, since};
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::status::Cause;
use orlop_batch::UsageRecord;
use serde_json::Value;

#[derive(Debug)]
pub(crate) struct QueueUsages;

impl Strategy for QueueUsages {
    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = check_readable::<UsageRecord>(object, "usage");
        for (i, day) in items(object, &["usage", "days"]).iter().enumerate() {
            for (resource, hours) in day["hours"].as_object().into_iter().flatten() {
                if hours.as_f64().is_some_and(|hours| hours < 0.0) {
                    let at = Path::new("usage").child("days").index(i).child("hours").key(resource);
                    errors.push(invalid(&at, hours.clone(), "must be greater than or equal to 0"));
                }
            }
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Queue", "The BatchQueue."),
                Column::new("User", "The user."),
                Column::new("Updated", "The time since the usage was last counted."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        vec![
            name_cell(object),
            text(object, &["usage", "queue"]).into(),
            text(object, &["usage", "user"]).into(),
            since(cx, object["usage"].get("asOf")).into(),
            age_cell(cx, object),
        ]
    }
}
