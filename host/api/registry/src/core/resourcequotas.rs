//! ResourceQuotas, which limit the total resource usage of a namespace.
//!
//! This module has the type and all quota logic: an object's usage ([`Footprint`]), which objects a quota counts, and
//! whether a write exceeds it ([`charge`]). The API server applies the result in the transaction of the write.
//!
//! Source: `ValidateResourceQuota`, `pkg/quota/v1`, `apiserver/pkg/admission/plugin/resourcequota`.

mod charge;
mod footprint;
mod pods;
mod scopes;

pub use charge::{Consumption, QuotaError, charge, count, demand, is_settled, tracked};
pub use footprint::Footprint;

use crate::json::{items, text};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, at, name_cell};
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::names;
use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::resources::{is_extended, is_hugepages};
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The strategy of resourcequotas.
#[derive(Debug)]
pub(crate) struct ResourceQuotas;

/// Amounts by quota resource name.
type Amounts = BTreeMap<String, Quantity>;

/// Resources that have a name without a domain.
const STANDARD: [&str; 19] = [
    "configmaps",
    "cpu",
    "ephemeral-storage",
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "memory",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
    "requests.storage",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

fn is_standard(name: &str) -> bool {
    STANDARD.contains(&name) || is_hugepages(name) || name.starts_with("requests.hugepages-")
}

/// Returns whether the resource must be an integer.
fn is_whole(name: &str) -> bool {
    const WHOLE: [&str; 9] = [
        "configmaps",
        "persistentvolumeclaims",
        "pods",
        "replicationcontrollers",
        "resourcequotas",
        "secrets",
        "services",
        "services.loadbalancers",
        "services.nodeports",
    ];
    WHOLE.contains(&name) || is_extended(name)
}

fn amounts(list: Option<&Value>) -> Amounts {
    let list = list.and_then(Value::as_object).into_iter().flatten();
    list.filter_map(|(name, value)| Some((name.clone(), Quantity::parse(value.as_str()?).ok()?))).collect()
}

impl Strategy for ResourceQuotas {
    fn return_deleted_object(&self) -> bool {
        true
    }

    fn prepare_for_create(&self, _cx: &Context<'_>, object: &mut Value) {
        if let Value::Object(map) = object {
            map.remove("status");
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let (spec, path) = (object.get("spec").unwrap_or(&Value::Null), Path::new("spec"));
        let mut errors = Vec::new();
        list_errors(spec.get("hard"), &path.child("hard"), &mut errors);
        scopes::errors(spec, &path, &mut errors);
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        let scopes = |quota| items(quota, &["spec", "scopes"]).iter().filter_map(Value::as_str);
        if scopes(new).collect::<BTreeSet<_>>() != scopes(old).collect() {
            let now = at(new, &["spec", "scopes"]).cloned().unwrap_or_default();
            errors.push(invalid(&Path::new("spec").child("scopes"), now, "field is immutable"));
        }
        errors
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, _old: &Value) -> Vec<Cause> {
        let (path, mut errors) = (Path::new("status"), Vec::new());
        for key in ["hard", "used"] {
            list_errors(at(new, &["status", key]), &path.child(key), &mut errors);
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new(
                    "Request",
                    "Request represents a minimum amount of cpu/memory that a container may consume.",
                ),
                Column::new(
                    "Limit",
                    "Limits control the maximum amount of cpu/memory that a container may use independent of contention on the node.",
                ),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let (mut requests, mut limits) = (Vec::new(), Vec::new());
        for (name, hard) in at(object, &["status", "hard"]).and_then(Value::as_object).into_iter().flatten() {
            let used = match text(object, &["status", "used", name]) {
                "" => "0",
                used => used,
            };
            let column = if name.starts_with("limits.") { &mut limits } else { &mut requests };
            column.push(format!("{name}: {used}/{}", hard.as_str().unwrap_or_default()));
        }
        vec![name_cell(object), requests.join(", ").into(), limits.join(", ").into(), age_cell(cx, object)]
    }
}

fn list_errors(list: Option<&Value>, path: &Path, errors: &mut Vec<Cause>) {
    for (name, value) in list.and_then(Value::as_object).unwrap_or(&Map::new()) {
        let path = path.key(name);
        let wrong = names::qualified_name(name);
        errors.extend(wrong.iter().map(|reason| invalid(&path, name.as_str(), reason)));
        if wrong.is_empty() && !name.contains('/') && !is_standard(name) {
            errors.push(invalid(&path, name.as_str(), "must be a standard resource for quota"));
        }
        let Some(quantity) = value.as_str().and_then(|text| Quantity::parse(text).ok()) else { continue };
        if quantity.signum() < 0 {
            errors.push(invalid(&path, quantity.to_string(), "must be greater than or equal to 0"));
        }
        if is_whole(name) && !quantity.is_integer() {
            errors.push(invalid(&path, quantity.to_string(), "must be an integer"));
        }
    }
}

#[cfg(test)]
mod tests;
