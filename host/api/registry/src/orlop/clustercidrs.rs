//! `orlop.dev/v1` ClusterCIDRs: additional ranges of pod addresses.

use crate::json::{number, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, keep_all_but_status,
    name_cell,
};
use ipnet::Ipv4Net;
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};

/// The strategy of clustercidrs.
#[derive(Debug)]
pub(crate) struct ClusterCidrs;

/// Returns why pods cannot use a CIDR.
fn problem(text: &str) -> Option<String> {
    let Some(cidr) = text.parse::<Ipv4Net>().ok().filter(|cidr| (8..=24).contains(&cidr.prefix_len())) else {
        return Some(
            "must be an IPv4 CIDR with a prefix length from 8 to 24, such as 10.245.0.0/16".to_owned(),
        );
    };
    if cidr.trunc().to_string() != text {
        return Some(format!("must be written as {}", cidr.trunc()));
    }
    let is_special = matches!(cidr.network().octets(), [0 | 127 | 224..=239 | 255, ..] | [169, 254, ..]);
    is_special.then(|| "must not be a loopback, link-local, multicast or broadcast range".to_owned())
}

impl Strategy for ClusterCidrs {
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
        let cidr = text(object, &["spec", "ipv4"]);
        problem(cidr).map(|why| invalid(&Path::new("spec").child("ipv4"), cidr, &why)).into_iter().collect()
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let reason = "field is immutable; create another ClusterCIDR for more addresses";
        (new["spec"] != old["spec"])
            .then(|| invalid(&Path::new("spec").child("ipv4"), text(new, &["spec", "ipv4"]), reason))
            .into_iter()
            .collect()
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("IPv4", "The range of pod addresses."),
                Column::new("Status", "Whether the range is in effect."),
                Column::new("Nodes", "The nodes that use the range, and how many it has room for."),
                Column::new("Message", "Why the range is rejected, or why its deletion is waiting."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let [allocated, capacity] = ["allocated", "capacity"].map(|field| number(object, &["status", field]));
        vec![
            name_cell(object),
            text(object, &["spec", "ipv4"]).into(),
            text(object, &["status", "phase"]).into(),
            format!("{allocated}/{capacity}").into(),
            text(object, &["status", "message"]).into(),
            age_cell(cx, object),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::problem;

    #[test]
    fn only_canonical_unicast_ranges_are_valid() {
        assert_eq!((problem("10.245.0.0/16"), problem("100.64.0.0/10")), (None, None));
        assert_eq!(problem("10.245.0.1/16").unwrap(), "must be written as 10.245.0.0/16");
        for text in ["", "10.0.0.0", "10.0.0.0/25", "8.0.0.0/7", "010.0.0.0/8", "fd00::/16", "127.0.0.0/8"] {
            assert!(problem(text).is_some(), "{text}");
        }
    }
}
