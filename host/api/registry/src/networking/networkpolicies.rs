//! NetworkPolicies, which restrict the ingress and egress traffic of pods.
//!
//! Source: `pkg/registry/networking/networkpolicy`, `pkg/apis/networking/validation`, `printNetworkPolicy`.

use crate::core::pod_spec::placement::label_selector;
use crate::json::{items, objects, set_text, text};
use crate::networking::cidr;
use crate::{AGE_COLUMN, Column, Context, GenerationRule, NAME_COLUMN, Strategy, age_cell, at, name_cell};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::selector::format_label_selector;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};

/// The strategy of networkpolicies.
#[derive(Debug)]
pub(crate) struct NetworkPolicies;

const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];
const TYPES: [&str; 2] = ["Egress", "Ingress"];

/// The two lists of rules, each with the field that names its peers.
const RULES: [(&str, &str); 2] = [("ingress", "from"), ("egress", "to")];

impl Strategy for NetworkPolicies {
    fn generation_rule(&self) -> GenerationRule {
        GenerationRule::Spec
    }

    fn default(&self, policy: &mut Value) {
        let Some(spec) = policy.get_mut("spec").and_then(Value::as_object_mut) else { return };
        for (rules, _) in RULES {
            for rule in objects(spec, rules) {
                objects(rule, "ports").for_each(|port| set_text(port, "protocol", "TCP"));
            }
        }
        let is_empty = |spec: &Map<String, Value>, key| {
            spec.get(key).and_then(Value::as_array).is_none_or(Vec::is_empty)
        };
        if is_empty(spec, "policyTypes") {
            let types =
                if is_empty(spec, "egress") { json!(["Ingress"]) } else { json!(["Ingress", "Egress"]) };
            spec.insert("policyTypes".to_owned(), types);
        }
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, _new: &mut Value, _old: &Value) {}

    fn validate(&self, _cx: &Context<'_>, policy: &Value) -> Vec<Cause> {
        let path = Path::new("spec");
        let spec = policy.get("spec").unwrap_or(&Value::Null);
        let mut errors = Vec::new();
        if let Some(selector) = at(spec, &["podSelector"]) {
            label_selector(selector, &path.child("podSelector"), &mut errors);
        }
        for (rules, peers) in RULES {
            for (i, rule) in items(spec, &[rules]).iter().enumerate() {
                let path = path.child(rules).index(i);
                for (j, one) in items(rule, &["ports"]).iter().enumerate() {
                    port(one, &path.child("ports").index(j), &mut errors);
                }
                for (j, one) in items(rule, &[peers]).iter().enumerate() {
                    peer(one, &path.child(peers).index(j), &mut errors);
                }
            }
        }
        let (types, path) = (items(spec, &["policyTypes"]), path.child("policyTypes"));
        if types.len() > TYPES.len() {
            errors.push(invalid(&path, types.to_vec(), "may not specify more than two policyTypes"));
            return errors;
        }
        for (i, one) in types.iter().enumerate() {
            if !one.as_str().is_some_and(|one| TYPES.contains(&one)) {
                errors.push(not_supported(&path.index(i), one.clone(), &TYPES));
            }
        }
        errors
    }

    fn columns(&self) -> &'static [Column] {
        const {
            &[
                NAME_COLUMN,
                Column::new("Pod-Selector", "The pods to which this NetworkPolicy applies."),
                AGE_COLUMN,
            ]
        }
    }

    fn cells(&self, cx: &Context<'_>, policy: &Value) -> Vec<Value> {
        let selector = at(policy, &["spec", "podSelector"]).unwrap_or(&Value::Null);
        vec![name_cell(policy), format_label_selector(selector).into(), age_cell(cx, policy)]
    }
}

fn port(port: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let protocol = text(port, &["protocol"]);
    if !PROTOCOLS.contains(&protocol) {
        errors.push(not_supported(&path.child("protocol"), protocol, &PROTOCOLS));
    }
    let (at, end_at) = (path.child("port"), path.child("endPort"));
    let end = port.get("endPort").and_then(Value::as_i64);
    match port.get("port").filter(|port| !port.is_null()) {
        Some(Value::String(name)) => {
            if let Some(end) = end {
                errors.push(invalid(&end_at, end, "may not be specified when `port` is non-numeric"));
            }
            errors.extend(names::port_name(name).iter().map(|reason| invalid(&at, name.as_str(), reason)));
        }
        Some(number) => {
            let number = number.as_i64().unwrap_or_default();
            errors.extend(names::port_number(number).iter().map(|reason| invalid(&at, number, reason)));
            if let Some(end) = end {
                if end < number {
                    errors.push(invalid(&end_at, number, "must be greater than or equal to `port`"));
                }
                errors.extend(names::port_number(end).iter().map(|reason| invalid(&end_at, end, reason)));
            }
        }
        None => {
            if let Some(end) = end {
                errors.push(invalid(&end_at, end, "may not be specified when `port` is not specified"));
            }
        }
    }
}

fn peer(peer: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let given = |key: &str| peer.get(key).filter(|value| !value.is_null());
    let mut selectors = 0;
    for key in ["podSelector", "namespaceSelector"] {
        if let Some(selector) = given(key) {
            selectors += 1;
            label_selector(selector, &path.child(key), errors);
        }
    }
    match given("ipBlock") {
        None if selectors == 0 => errors.push(required(path, "must specify a peer")),
        None => {}
        Some(block) => {
            ip_block(block, &path.child("ipBlock"), errors);
            if selectors > 0 {
                errors.push(forbidden(path, "may not specify both ipBlock and another peer"));
            }
        }
    }
}

fn ip_block(block: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let (range, at) = (text(block, &["cidr"]), path.child("cidr"));
    if range.is_empty() {
        errors.push(required(&at, ""));
        return;
    }
    errors.extend(cidr::errors(range).map(|reason| invalid(&at, range, reason)));
    let Some(range) = cidr::parse(range) else { return };
    for (i, except) in items(block, &["except"]).iter().enumerate() {
        let (except, at) = (except.as_str().unwrap_or_default(), path.child("except").index(i));
        errors.extend(cidr::errors(except).map(|reason| invalid(&at, except, reason)));
        if cidr::parse(except).is_some_and(|except| !cidr::contains_strictly(range, except)) {
            errors.push(invalid(&at, except, "must be a strict subset of `cidr`"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::UserInfo;

    fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
        let user = UserInfo::master("admin");
        f(&Context { now: "2026-01-01T01:00:00Z".parse().unwrap(), user: &user, random: 0 })
    }

    fn policy(spec: Value) -> Value {
        let mut policy = json!({"metadata": {"name": "a"}, "spec": spec});
        NetworkPolicies.default(&mut policy);
        policy
    }

    fn said(spec: Value) -> Vec<String> {
        let errors = with(|cx| NetworkPolicies.validate(cx, &policy(spec)));
        errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect()
    }

    #[test]
    fn policy_types_default_from_the_rules() {
        let given = policy(json!({"podSelector": {}, "ingress": [{"ports": [{"port": 80}]}]}));
        assert_eq!(given["spec"]["policyTypes"], json!(["Ingress"]));
        assert_eq!(given["spec"]["ingress"][0]["ports"][0]["protocol"], "TCP");
        let given = policy(json!({"podSelector": {}, "egress": [{"ports": [{"protocol": "UDP"}]}]}));
        assert_eq!(given["spec"]["policyTypes"], json!(["Ingress", "Egress"]));
        assert_eq!(given["spec"]["egress"][0]["ports"][0]["protocol"], "UDP");
        let given = policy(json!({"podSelector": {}, "policyTypes": ["Egress"]}));
        assert_eq!(given["spec"]["policyTypes"], json!(["Egress"]));
        let shown = with(|cx| {
            NetworkPolicies.cells(cx, &policy(json!({"podSelector": {"matchLabels": {"a": "b"}}})))
        });
        assert_eq!(shown[..2], ["a", "a=b"]);
    }

    #[test]
    fn ports_are_checked() {
        let at = "spec.ingress[0].ports[0]";
        for (port, expected) in [
            (json!({"port": 80, "endPort": 90, "protocol": "SCTP"}), vec![]),
            (json!({"port": "http"}), vec![]),
            (
                json!({"port": 80, "protocol": "ICMP"}),
                vec![format!(
                    "{at}.protocol: Unsupported value: \"ICMP\": supported values: \"SCTP\", \"TCP\", \"UDP\""
                )],
            ),
            (
                json!({"port": 0}),
                vec![format!("{at}.port: Invalid value: 0: must be between 1 and 65535, inclusive")],
            ),
            (
                json!({"port": 80, "endPort": 79}),
                vec![format!("{at}.endPort: Invalid value: 80: must be greater than or equal to `port`")],
            ),
            (
                json!({"port": "http", "endPort": 79}),
                vec![format!(
                    "{at}.endPort: Invalid value: 79: may not be specified when `port` is non-numeric"
                )],
            ),
            (
                json!({"endPort": 79}),
                vec![format!(
                    "{at}.endPort: Invalid value: 79: may not be specified when `port` is not specified"
                )],
            ),
        ] {
            assert_eq!(said(json!({"podSelector": {}, "ingress": [{"ports": [port]}]})), expected);
        }
    }

    #[test]
    fn a_peer_is_pods_or_addresses() {
        let at = "spec.egress[0].to[0]";
        for (peer, expected) in [
            (json!({"podSelector": {}, "namespaceSelector": {}}), vec![]),
            (json!({"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}}), vec![]),
            (json!({}), vec![format!("{at}: Required value: must specify a peer")]),
            (
                json!({"podSelector": {}, "ipBlock": {"cidr": "10.0.0.0/8"}}),
                vec![format!("{at}: Forbidden: may not specify both ipBlock and another peer")],
            ),
            (json!({"ipBlock": {}}), vec![format!("{at}.ipBlock.cidr: Required value")]),
            (
                json!({"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.0.0.0/8", "11.0.0.0/16"]}}),
                vec![
                    format!(
                        "{at}.ipBlock.except[0]: Invalid value: \"10.0.0.0/8\": must be a strict subset of `cidr`"
                    ),
                    format!(
                        "{at}.ipBlock.except[1]: Invalid value: \"11.0.0.0/16\": must be a strict subset of `cidr`"
                    ),
                ],
            ),
        ] {
            assert_eq!(said(json!({"podSelector": {}, "egress": [{"to": [peer]}]})), expected);
        }
        assert_eq!(
            said(json!({"podSelector": {}, "policyTypes": ["Both"]})),
            ["spec.policyTypes[0]: Unsupported value: \"Both\": supported values: \"Egress\", \"Ingress\""]
        );
    }
}
