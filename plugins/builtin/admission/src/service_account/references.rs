//! Enforces the list of mountable Secrets of a service account.

use orlop_sdk::apimachinery::json::pointer::{list, text};
use serde_json::Value;
use std::collections::BTreeSet;

const ENFORCE: &str = "kubernetes.io/enforce-mountable-secrets";
const LISTS: [&str; 3] = ["/spec/initContainers", "/spec/containers", "/spec/ephemeralContainers"];

/// The names of the Secrets that an account allows; `None` if it allows all.
fn mountable(account: &Value) -> Option<BTreeSet<&str>> {
    let enforce =
        account.pointer("/metadata/annotations").and_then(|a| a.get(ENFORCE)).and_then(Value::as_str);
    let is_enforced = enforce.is_some_and(|v| ["1", "t", "T", "TRUE", "true", "True"].contains(&v));
    is_enforced.then(|| list(account, "/secrets").iter().map(|s| text(s, "/name")).collect())
}

fn not_allowed(what: &str, secret: &str, account: &Value) -> String {
    let name = text(account, "/metadata/name");
    format!(
        "{what} secret.secretName=\"{secret}\" is not allowed because service account {name} does not reference that secret"
    )
}

fn check_containers(
    account: &Value,
    allowed: &BTreeSet<&str>,
    what: &str,
    containers: &[Value],
) -> Result<(), String> {
    for container in containers {
        let name = text(container, "/name");
        for env in
            list(container, "/env").iter().filter(|env| env.pointer("/valueFrom/secretKeyRef").is_some())
        {
            let secret = text(env, "/valueFrom/secretKeyRef/name");
            if !allowed.contains(secret) {
                let what = format!("{what} {name} with envVar {} referencing", text(env, "/name"));
                return Err(not_allowed(&what, secret, account));
            }
        }
        for source in list(container, "/envFrom").iter().filter(|source| source.get("secretRef").is_some()) {
            let secret = text(source, "/secretRef/name");
            if !allowed.contains(secret) {
                return Err(not_allowed(&format!("{what} {name} with envFrom referencing"), secret, account));
            }
        }
    }
    Ok(())
}

/// Checks the Secrets of a pod's ephemeral containers, if the account enforces its mountable Secrets.
pub(crate) fn check_ephemeral(account: &Value, pod: &Value) -> Result<(), String> {
    let Some(allowed) = mountable(account) else { return Ok(()) };
    check_containers(account, &allowed, "ephemeral container", list(pod, LISTS[2]))
}

/// Checks the Secrets of a new pod, if the account enforces its mountable Secrets.
pub(crate) fn check(account: &Value, pod: &Value) -> Result<(), String> {
    let Some(allowed) = mountable(account) else { return Ok(()) };
    let name = text(account, "/metadata/name");
    for volume in list(pod, "/spec/volumes") {
        let secret = text(volume, "/secret/secretName");
        if volume.get("secret").is_some() && !allowed.contains(secret) {
            return Err(not_allowed("volume with", secret, account));
        }
    }
    check_containers(account, &allowed, "init container", list(pod, LISTS[0]))?;
    check_containers(account, &allowed, "container", list(pod, LISTS[1]))?;
    let pull: Vec<&str> = list(account, "/imagePullSecrets").iter().map(|s| text(s, "/name")).collect();
    for (i, reference) in list(pod, "/spec/imagePullSecrets").iter().enumerate() {
        let secret = text(reference, "/name");
        if !pull.contains(&secret) {
            return Err(format!(
                "imagePullSecrets[{i}].name=\"{secret}\" is not allowed because service account {name} does not reference that imagePullSecret"
            ));
        }
    }
    Ok(())
}

/// Whether the pod refers to any secret: volumes, environment or pull secrets.
pub(crate) fn names_a_secret(pod: &Value) -> bool {
    let volume = |v: &Value| {
        v.get("secret").is_some()
            || list(v, "/projected/sources").iter().any(|s| s.get("secret").is_some())
            || v.as_object().is_some_and(|o| {
                o.values().any(|source| {
                    ["secretRef", "nodePublishSecretRef"].iter().any(|k| source.get(k).is_some())
                })
            })
    };
    let container = |c: &Value| {
        list(c, "/env").iter().any(|e| e.pointer("/valueFrom/secretKeyRef").is_some())
            || list(c, "/envFrom").iter().any(|e| e.get("secretRef").is_some())
    };
    !list(pod, "/spec/imagePullSecrets").is_empty()
        || list(pod, "/spec/volumes").iter().any(volume)
        || LISTS.iter().flat_map(|pointer| list(pod, pointer)).any(container)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_enforcing_account_limits_its_pods() {
        let account = json!({
            "metadata": { "name": "strict", "annotations": { (ENFORCE): "true" } },
            "secrets": [{ "name": "a" }],
        });
        let with = |secret: &str| json!({ "spec": { "volumes": [{ "name": "v", "secret": { "secretName": secret } }] } });
        assert!(check(&account, &with("a")).is_ok());
        assert_eq!(
            check(&account, &with("b")).unwrap_err(),
            "volume with secret.secretName=\"b\" is not allowed because service account strict does not reference that secret"
        );
        assert!(check(&json!({}), &with("b")).is_ok());
        let pull = json!({ "spec": { "imagePullSecrets": [{ "name": "r" }] } });
        assert!(
            check(&account, &pull).unwrap_err().starts_with("imagePullSecrets[0].name=\"r\" is not allowed")
        );
    }

    #[test]
    fn env_from_and_ephemeral_containers_are_limited_too() {
        let account = json!({
            "metadata": { "name": "strict", "annotations": { (ENFORCE): "true" } },
            "secrets": [{ "name": "a" }],
        });
        let with = |list: &str, secret: &str| json!({ "spec": { list: [{ "name": "c", "envFrom": [{ "secretRef": { "name": secret } }] }] } });
        for list in ["containers", "initContainers"] {
            assert!(check(&account, &with(list, "a")).is_ok() && check(&account, &with(list, "b")).is_err());
        }
        assert!(check_ephemeral(&account, &with("ephemeralContainers", "a")).is_ok());
        assert_eq!(
            check_ephemeral(&account, &with("ephemeralContainers", "b")).unwrap_err(),
            "ephemeral container c with envFrom referencing secret.secretName=\"b\" is not allowed because service account strict does not reference that secret"
        );
    }

    #[test]
    fn secrets_are_found_wherever_they_are_named() {
        for spec in [
            json!({ "volumes": [{ "secret": { "secretName": "s" } }] }),
            json!({ "volumes": [{ "projected": { "sources": [{ "secret": { "name": "s" } }] } }] }),
            json!({ "containers": [{ "envFrom": [{ "secretRef": { "name": "s" } }] }] }),
            json!({ "initContainers": [{ "env": [{ "valueFrom": { "secretKeyRef": { "name": "s" } } }] }] }),
            json!({ "imagePullSecrets": [{ "name": "s" }] }),
        ] {
            assert!(names_a_secret(&json!({ "spec": spec })), "{spec}");
        }
        assert!(!names_a_secret(&json!({ "spec": { "volumes": [{ "emptyDir": {} }], "containers": [{}] } })));
    }
}
