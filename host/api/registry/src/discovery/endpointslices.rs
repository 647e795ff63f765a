//! EndpointSlices.
//!
//! Source: `ValidateEndpointSlice`, `printEndpointSlice`.

use crate::core::endpoints::{port_errors, shortened};
use crate::json::{items, objects, set_default, text};
use crate::{AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, at, name_cell};
use orlop_apimachinery::field::{Path, invalid, not_supported, required, too_many};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The strategy of endpointslices.
#[derive(Debug)]
pub(crate) struct EndpointSlices;

const MAX_ENDPOINTS: usize = 1000;
const MAX_PORTS: usize = 20_000;

impl Strategy for EndpointSlices {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, object: &mut Value) {
        let Some(map) = object.as_object_mut() else { return };
        for port in objects(map, "ports") {
            set_default(port, "name", "");
            set_default(port, "protocol", "TCP");
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let kind = text(object, &["addressType"]);
        let kinds = ["FQDN", "IPv4", "IPv6"];
        if kind.is_empty() {
            errors.push(required(&Path::new("addressType"), ""));
        } else if !kinds.contains(&kind) {
            errors.push(not_supported(&Path::new("addressType"), kind, &kinds));
        }
        let endpoints = items(object, &["endpoints"]);
        if endpoints.len() > MAX_ENDPOINTS {
            errors.push(too_many(&Path::new("endpoints"), endpoints.len(), MAX_ENDPOINTS));
        }
        for (i, endpoint) in endpoints.iter().enumerate() {
            let path = Path::new("endpoints").index(i).child("addresses");
            let addresses = items(endpoint, &["addresses"]);
            if addresses.is_empty() {
                errors.push(required(&path, "must contain at least 1 address"));
            }
            for (j, address) in addresses.iter().enumerate() {
                let address = address.as_str().unwrap_or_default();
                let reason =
                    if kind == "FQDN" { names::dns1123_subdomain(address) } else { names::ip(address) };
                errors.extend(reason.iter().map(|reason| invalid(&path.index(j), address, reason)));
            }
        }
        let ports = items(object, &["ports"]);
        if ports.len() > MAX_PORTS {
            errors.push(too_many(&Path::new("ports"), ports.len(), MAX_PORTS));
        }
        for (i, port) in ports.iter().enumerate() {
            port_errors(port, false, &Path::new("ports").index(i), &mut errors);
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        if new.get("addressType") != old.get("addressType") {
            errors.push(invalid(
                &Path::new("addressType"),
                text(new, &["addressType"]),
                "field is immutable",
            ));
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("AddressType", "The type of address carried by this EndpointSlice."),
                Column::new("Ports", "The list of network ports exposed by each endpoint in this slice."),
                Column::new("Endpoints", "A list of unique endpoints in this slice."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let ports: Vec<String> = items(object, &["ports"])
            .iter()
            .map(|p| match at(p, &["port"]).and_then(Value::as_i64) {
                Some(port) => port.to_string(),
                None => "*".into(),
            })
            .collect();
        let addresses: Vec<String> = items(object, &["endpoints"])
            .iter()
            .flat_map(|e| items(e, &["addresses"]))
            .filter_map(|a| a.as_str().map(str::to_owned))
            .collect();
        let ports = if ports.is_empty() { "<unset>".to_owned() } else { shortened(&ports) };
        let addresses = if addresses.is_empty() { "<unset>".to_owned() } else { shortened(&addresses) };
        vec![
            name_cell(object),
            text(object, &["addressType"]).into(),
            ports.into(),
            addresses.into(),
            age_cell(cx, object),
        ]
    }
}
