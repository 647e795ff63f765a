//! Ingresses, which route external requests to Services.
//!
//! Source: `pkg/registry/networking/ingress`, `printIngress`.

mod validation;

pub(super) use validation::reference;

use crate::json::{items, text};
use crate::{
    AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, at, copy_field,
    keep_only_status, name_cell,
};
use orlop_apimachinery::status::Cause;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The strategy of ingresses.
#[derive(Debug)]
pub(crate) struct Ingresses;

/// The legacy annotation that names the class of an Ingress without `spec.ingressClassName`.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Maximum number of hosts shown in a cell.
const HOSTS_SHOWN: usize = 3;

impl Strategy for Ingresses {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, ingress: &mut Value) {
        ingress["status"] = json!({ "loadBalancer": {} });
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "status");
    }

    fn prepare_for_status_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        keep_only_status(new, old);
        if at(new, &["status", "loadBalancer"]).is_none_or(Value::is_null) {
            new["status"] = json!({ "loadBalancer": {} });
        }
    }

    fn validate(&self, _cx: &Context<'_>, ingress: &Value) -> Vec<Cause> {
        validation::errors(ingress, None)
    }

    fn validate_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        validation::errors(new, Some(old))
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        validation::status_errors(new, old)
    }

    fn warnings(&self, _cx: &Context<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
        let is_annotated = at(new, &["metadata", "annotations", CLASS_ANNOTATION]).is_some();
        if old.is_some() || !is_annotated || class(new).is_some() {
            return Vec::new();
        }
        vec![format!(
            "annotation {CLASS_ANNOTATION:?} is deprecated, please use 'spec.ingressClassName' instead"
        )]
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new(
                    "Class",
                    "The name of the IngressClass resource that should be used for additional configuration",
                ),
                Column::new(
                    "Hosts",
                    "Hosts that incoming requests are matched against before the ingress rule",
                ),
                Column::new("Address", "Address is a list containing ingress points for the load-balancer"),
                Column::new("Ports", "Ports of TLS configurations that open"),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, ingress: &Value) -> Vec<Value> {
        let points = items(ingress, &["status", "loadBalancer", "ingress"]).iter();
        let addresses: BTreeSet<&str> = points
            .map(|point| {
                if text(point, &["ip"]).is_empty() {
                    text(point, &["hostname"])
                } else {
                    text(point, &["ip"])
                }
            })
            .filter(|address| !address.is_empty())
            .collect();
        let has_tls = !items(ingress, &["spec", "tls"]).is_empty();
        vec![
            name_cell(ingress),
            class(ingress).unwrap_or("<none>").into(),
            hosts(items(ingress, &["spec", "rules"])).into(),
            addresses.into_iter().collect::<Vec<_>>().join(",").into(),
            if has_tls { "80, 443" } else { "80" }.into(),
            age_cell(cx, ingress),
        ]
    }
}

fn class(ingress: &Value) -> Option<&str> {
    at(ingress, &["spec", "ingressClassName"]).and_then(Value::as_str)
}

/// The first hosts, and how many rules there are beyond them.
fn hosts(rules: &[Value]) -> String {
    let named: Vec<&str> =
        rules.iter().map(|rule| text(rule, &["host"])).filter(|host| !host.is_empty()).collect();
    let shown = named.get(..HOSTS_SHOWN).unwrap_or(&named).join(",");
    // Upstream reports more hosts only if another rule follows once the list is full.
    let full = rules.iter().scan(0, |count, rule| {
        let before = *count;
        *count += usize::from(!text(rule, &["host"]).is_empty());
        Some(before)
    });
    match full.into_iter().any(|before| before == HOSTS_SHOWN) {
        _ if shown.is_empty() => "*".to_owned(),
        true => format!("{shown} + {} more...", rules.len() - HOSTS_SHOWN),
        false => shown,
    }
}

#[cfg(test)]
mod tests;
