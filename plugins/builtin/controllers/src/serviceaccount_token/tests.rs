//! Secrets with and without their account.

use super::*;
use orlop_sdk::controller::serve;
use orlop_sdk::serde_json::{self, Value};

const CA: &str = "-----BEGIN CERTIFICATE-----\nMA==\n-----END CERTIFICATE-----\n";

fn ask(name: &str, secrets: &[Value], accounts: &[(&str, &str)], memo: &Value) -> Value {
    let accounts = accounts.iter().map(|(name, uid)| json!({"metadata": {"name": name, "uid": uid}}));
    let named: Vec<&Value> = secrets.iter().filter(|s| s["metadata"]["name"] == name).collect();
    let inputs = json!({"secret": named, "secrets": secrets, "accounts": accounts.collect::<Vec<_>>()});
    let item = json!({"key": {"namespace": "n", "name": name}, "inputs": inputs, "memo": memo});
    let plugin = ServiceAccountToken::new(json!({"rootCA": CA}).to_string().as_bytes()).unwrap();
    let answer = serve(&plugin, json!({"now": 100_000, "items": [item]}).to_string().as_bytes()).unwrap();
    serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone()
}

fn secret(kind: &str, annotations: Value, data: Value) -> Value {
    let metadata = json!({"namespace": "n", "name": "t", "uid": "s", "resourceVersion": "7", "annotations": annotations});
    json!({"metadata": metadata, "type": kind, "data": data})
}

#[test]
fn a_new_secret_is_completed() {
    let new = secret(TYPE, json!({ACCOUNT: "bot"}), Value::Null);
    let plan = ask("t", &[new], &[("default", "d"), ("bot", "b")], &Value::Null);
    let write = &plan["writes"][0];
    assert_eq!((&write["op"], &write["resourceVersion"]), (&json!("patch"), &json!("7")));
    assert_eq!(write["body"]["metadata"]["annotations"], json!({ACCOUNT: "bot", ACCOUNT_UID: "b"}));
    assert_eq!(write["body"]["data"], json!({"ca.crt": STANDARD.encode(CA), "namespace": "bg=="}));
}

#[test]
fn complete_and_unrelated_secrets_are_ignored() {
    let annotations = json!({ACCOUNT: "bot", ACCOUNT_UID: "b"});
    let complete = json!({"ca.crt": STANDARD.encode(CA), "namespace": "bg==", "token": "dA=="});
    let accounts = [("bot", "b")];
    let whole = secret(TYPE, annotations.clone(), complete.clone());
    assert_eq!(ask("t", &[whole], &accounts, &Value::Null), json!({}));
    let opaque = secret("Opaque", json!({ACCOUNT: "gone"}), Value::Null);
    assert_eq!(ask("t", &[opaque], &accounts, &Value::Null), json!({}));
    let mut old_ca = complete;
    old_ca["ca.crt"] = json!("b2xk");
    let mut renewed = secret(TYPE, annotations, old_ca);
    assert_eq!(ask("t", &[renewed.clone()], &accounts, &Value::Null)["writes"][0]["op"], "patch");
    renewed["immutable"] = json!(true);
    assert_eq!(ask("t", &[renewed], &accounts, &Value::Null), json!({}));
}

#[test]
fn secrets_are_deleted_with_their_account() {
    let token = secret(TYPE, json!({ACCOUNT: "bot", ACCOUNT_UID: "b"}), Value::Null);
    // The account was recreated with the same name.
    for (key, accounts) in [("t", &[][..]), ("bot", &[]), ("bot", &[("bot", "new")])] {
        let first = ask(key, std::slice::from_ref(&token), accounts, &Value::Null);
        assert_eq!(first, json!({"afterMilliseconds": TIMEOUT, "memo": {"missingSince": 100_000}}));
        let later = ask(key, std::slice::from_ref(&token), accounts, &json!({"missingSince": 95_000}));
        assert_eq!((&later["writes"][0]["op"], &later["writes"][0]["uid"]), (&json!("delete"), &json!("s")));
    }
    assert_eq!(ask("other", &[token], &[], &Value::Null), json!({}));
}

#[test]
fn an_invalid_ca_is_rejected() {
    assert!(ServiceAccountToken::new(br#"{"rootCA": "x"}"#).unwrap_err().contains("rootCA"));
    assert!(ServiceAccountToken::new(b"{}").is_err());
}
