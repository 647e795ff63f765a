//! Endpoints.
//!
//! Source: `ValidateEndpoints`, `printEndpoints`.

use crate::json::{items, number, objects, or_none, set_default, text};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, Strategy, age_cell, at, name_cell};
use orlop_apimachinery::field::{Path, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

/// The strategy of endpoints.
#[derive(Debug)]
pub(crate) struct Endpoints;

/// Maximum number of addresses shown in a cell.
const SHOWN: usize = 3;

const PROTOCOLS: &[&str] = &["SCTP", "TCP", "UDP"];

impl Strategy for Endpoints {
    fn default(&self, object: &mut Value) {
        let Some(map) = object.as_object_mut() else { return };
        for subset in objects(map, "subsets") {
            for port in objects(subset, "ports") {
                set_default(port, "protocol", "TCP");
            }
        }
    }

    fn validate(&self, _cx: &Context<'_>, object: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        for (i, subset) in items(object, &["subsets"]).iter().enumerate() {
            let path = Path::new("subsets").index(i);
            if items(subset, &["addresses"]).is_empty() && items(subset, &["notReadyAddresses"]).is_empty() {
                errors.push(required(&path, "must specify `addresses` or `notReadyAddresses`"));
            }
            for key in ["addresses", "notReadyAddresses"] {
                for (j, address) in items(subset, &[key]).iter().enumerate() {
                    let ip = text(address, &["ip"]);
                    let at = path.child(key).index(j).child("ip");
                    errors.extend(names::ip(ip).iter().map(|reason| invalid(&at, ip, reason)));
                }
            }
            let ports = items(subset, &["ports"]);
            for (j, port) in ports.iter().enumerate() {
                port_errors(port, ports.len() > 1, &path.child("ports").index(j), &mut errors);
            }
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Endpoints", "The set of all endpoints is the union of all subsets."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, object: &Value) -> Vec<Value> {
        let mut all = Vec::new();
        for subset in items(object, &["subsets"]) {
            let ports = items(subset, &["ports"]);
            for address in items(subset, &["addresses"]) {
                let ip = text(address, &["ip"]);
                if ports.is_empty() {
                    all.push(ip.to_owned());
                }
                all.extend(ports.iter().map(|p| host_port(ip, number(p, &["port"]))));
            }
        }
        vec![name_cell(object), shortened(&all).into(), age_cell(cx, object)]
    }
}

pub(crate) fn port_errors(port: &Value, needs_name: bool, path: &Path, errors: &mut Vec<Cause>) {
    let name = text(port, &["name"]);
    if name.is_empty() {
        if needs_name {
            errors.push(required(&path.child("name"), ""));
        }
    } else {
        errors.extend(
            names::dns1123_label(name).iter().map(|reason| invalid(&path.child("name"), name, reason)),
        );
    }
    if let Some(value) = at(port, &["port"]).and_then(Value::as_i64) {
        errors.extend(
            names::port_number(value).iter().map(|reason| invalid(&path.child("port"), value, reason)),
        );
    }
    let protocol = text(port, &["protocol"]);
    if !PROTOCOLS.contains(&protocol) {
        errors.push(not_supported(&path.child("protocol"), protocol, PROTOCOLS));
    }
}

fn host_port(ip: &str, port: i64) -> String {
    if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
}

pub(crate) fn shortened(all: &[String]) -> String {
    let shown = all.iter().take(SHOWN).map(String::as_str).collect::<Vec<_>>().join(",");
    if all.len() > SHOWN { format!("{shown} + {} more...", all.len() - SHOWN) } else { or_none(shown) }
}
