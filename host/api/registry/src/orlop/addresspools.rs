//! `orlop.dev/v1` AddressPools: addresses for load balancers.

use crate::json::{items, number, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, keep_all_but_status,
    name_cell,
};
use orlop_apimachinery::field::{Path, invalid, required};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of addresspools.
#[derive(Debug)]
pub(crate) struct AddressPools;

impl Strategy for AddressPools {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        object["status"] = json!({});
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_all_but_status(new, old);
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let (path, ranges) = (Path::new("spec").child("addresses"), items(object, &["spec", "addresses"]));
        if ranges.is_empty() {
            return vec![required(&path, "")];
        }
        let wrong = ranges
            .iter()
            .enumerate()
            .filter(|(_, range)| range.as_str().and_then(orlop_address_ranges::parse).is_none());
        let reason = "must be a host address, a range or a CIDR, such as 192.0.2.7, 192.0.2.7-192.0.2.9 or 192.0.2.8/29";
        wrong.map(|(i, range)| invalid(&path.index(i), range.clone(), reason)).collect()
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Addresses", "The address ranges of the pool."),
                Column::new("Assigned", "The number of addresses assigned to Services.").typed("integer"),
                Column::new("Message", "The addresses that are excluded from the pool."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let ranges: Vec<&str> =
            items(object, &["spec", "addresses"]).iter().filter_map(Value::as_str).collect();
        vec![
            name_cell(object),
            ranges.join(",").into(),
            number(object, &["status", "assigned"]).into(),
            text(object, &["status", "message"]).into(),
            age_cell(cx, object),
        ]
    }
}
