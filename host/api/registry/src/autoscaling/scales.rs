//! The table columns of `autoscaling/v1 Scale`. Scales are not stored separately from the objects that they scale.
//!
//! Source: `printScale`.

use crate::json::number;
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Resource, Strategy, age_cell, name_cell};
use serde_json::Value;
use std::sync::LazyLock;

#[derive(Debug)]
struct Scales;

/// The row of Scale, which is served only as a subresource.
pub static SCALE: LazyLock<Resource> =
    LazyLock::new(|| Resource { verbs: &[], ..Resource::new("autoscaling", "scales", "Scale", Scales) });

impl Strategy for Scales {
    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Desired", "replicas is the desired number of instances for the scaled object.")
                    .typed("integer"),
                Column::new(
                    "Available",
                    "replicas is the actual number of observed instances of the scaled object.",
                )
                .typed("integer"),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, scale: &Value) -> Vec<Value> {
        let count = |part: &str| Value::from(number(scale, &[part, "replicas"]));
        vec![name_cell(scale), count("spec"), count("status"), age_cell(cx, scale)]
    }
}
