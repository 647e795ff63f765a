//! Validates probes and lifecycle handlers.

use super::validation::one_of;
use crate::json::{items, number, text};
use orlop_apimachinery::field::{Path, forbidden, invalid, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

const NOT_NEGATIVE: &str = "must be greater than or equal to 0";

pub(super) fn probe_errors(probe: &Value, kind: &str, path: &Path, errors: &mut Vec<Cause>) {
    handler_errors(probe, &["exec", "httpGet", "tcpSocket", "grpc"], path, errors);
    for key in
        ["initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"]
    {
        let value = number(probe, &[key]);
        if value < 0 {
            errors.push(invalid(&path.child(key), value, NOT_NEGATIVE));
        }
    }
    if let Some(seconds) = probe.get("terminationGracePeriodSeconds").and_then(Value::as_i64) {
        let at = path.child("terminationGracePeriodSeconds");
        if kind == "readinessProbe" {
            errors.push(invalid(&at, seconds, "must not be set for readinessProbes"));
        } else if seconds <= 0 {
            errors.push(invalid(&at, seconds, "must be greater than 0"));
        }
    }
    if kind != "readinessProbe" && number(probe, &["successThreshold"]) != 1 {
        let value = number(probe, &["successThreshold"]);
        errors.push(invalid(&path.child("successThreshold"), value, "must be 1"));
    }
}

pub(super) fn handler_errors(handler: &Value, kinds: &[&str], path: &Path, errors: &mut Vec<Cause>) {
    let given: Vec<&&str> = kinds.iter().filter(|k| handler.get(**k).is_some_and(|h| !h.is_null())).collect();
    match given.as_slice() {
        [] => errors.push(required(path, "must specify a handler type")),
        [one] => {
            let at = path.child(one);
            match **one {
                "exec" if items(handler, &["exec", "command"]).is_empty() => {
                    errors.push(required(&at.child("command"), ""));
                }
                "httpGet" | "tcpSocket" | "grpc" => {
                    port_errors(handler.get(**one), &at.child("port"), errors)
                }
                _ => {}
            }
            if **one == "httpGet" {
                one_of(
                    text(handler, &["httpGet", "scheme"]),
                    &["HTTP", "HTTPS"],
                    &at.child("scheme"),
                    errors,
                );
            }
        }
        [_, more @ ..] => {
            for kind in more {
                errors.push(forbidden(&path.child(kind), "may not specify more than 1 handler type"));
            }
        }
    }
}

fn port_errors(handler: Option<&Value>, path: &Path, errors: &mut Vec<Cause>) {
    match handler.and_then(|h| h.get("port")) {
        Some(Value::Number(port)) => {
            let port = port.as_i64().unwrap_or_default();
            errors.extend(names::port_number(port).iter().map(|reason| invalid(path, port, reason)));
        }
        Some(Value::String(name)) => {
            errors.extend(names::port_name(name).iter().map(|reason| invalid(path, name.as_str(), reason)));
        }
        _ => errors.push(required(path, "")),
    }
}
