use super::*;
use crate::manifest::SOURCE;
use serde_json::{Value, json};

/// `id` is `GROUP/KIND/NAMESPACE/NAME`. The name is also the UID.
fn live(id: &str, mut object: Value) -> Live {
    let parts: Vec<&str> = id.split('/').collect();
    for (field, value) in [("namespace", parts[2]), ("name", parts[3]), ("uid", parts[3])] {
        object["metadata"][field] = value.into();
    }
    let id = ObjectId(parts[0].into(), parts[1].into(), parts[2].into(), parts[3].into());
    let resource = format!("{}s", parts[1].to_lowercase());
    Live { id, resource, object: Arc::new(Object::from_value(&object).unwrap()) }
}

fn annotated(key: &str, value: &str) -> Value {
    json!({"metadata": {"annotations": {key: value}}})
}

fn owned_by(uid: &str) -> Value {
    json!({"metadata": {"ownerReferences": [{"uid": uid}]}})
}

fn verdict(root: &Live, all: &[Live], listed: &[ObjectId]) -> String {
    let listed = listed.iter().cloned().collect();
    let checked = Graph::new(all, &listed, &[]).unwrap().check(root);
    checked.map_or_else(|reason| reason.to_string(), |()| "pruned".to_owned())
}

#[test]
fn data_and_policies_need_an_opt_in() {
    for kind in [
        "/Namespace",
        "/PersistentVolumeClaim",
        "/PersistentVolume",
        "/Secret",
        "/ResourceQuota",
        "apps/StatefulSet",
        "apiextensions.k8s.io/CustomResourceDefinition",
        "example.com/Deployment",
        "networking.k8s.io/NetworkPolicy",
        "admissionregistration.k8s.io/ValidatingAdmissionPolicyBinding",
        "orlop.dev/Plugin",
    ] {
        let id = format!("{kind}//a");
        assert!(live(&id, json!({})).check().is_err(), "{kind}");
        assert!(live(&id, annotated(PRUNE, "true")).check().is_ok(), "{kind}");
    }
    assert!(live("apps/Deployment/shop/a", json!({})).check().is_ok());
    assert!(live("apps/Deployment/shop/a", annotated(PRUNE, "no")).check().is_err());
}

#[test]
fn a_config_map_is_kept_once_others_have_written_to_it() {
    let metadata =
        json!({"managedFields": [{"manager": FIELD_MANAGER, "fieldsV1": {"f:data": {"f:a": {}}}}]});
    let map = |data| live("/ConfigMap/shop/a", json!({"metadata": metadata, "data": data}));
    assert!(map(json!({"a": "1"})).check().is_ok());
    assert!(map(json!({"a": "1", "b": "2"})).check().is_err());
}

#[test]
fn an_opt_in_does_not_cover_the_contents_of_a_namespace_or_crd() {
    let namespace = live("/Namespace//shop", annotated(PRUNE, "true"));
    let mut all = vec![live("/Pod/shop/db", json!({})), live("example.com/Widget/other/w", json!({}))];
    assert_eq!(verdict(&namespace, &all, &[]), "pruned");
    assert!(
        verdict(&namespace, &all, &[all[0].id.clone()]).contains("Pod shop/db, which is still in a manifest")
    );

    all.push(live("/PersistentVolumeClaim/shop/data", json!({})));
    assert!(verdict(&namespace, &all, &[]).contains("PersistentVolumeClaim shop/data"));

    let mut crd = annotated(PRUNE, "true");
    crd["spec"] = json!({"group": "example.com", "names": {"kind": "Widget"}});
    for (served, visible, reason) in [(true, &all[..], "Widget other/w"), (false, &[], "serves no version")] {
        crd["spec"]["versions"] = json!([{"served": served}]);
        let crd = live("apiextensions.k8s.io/CustomResourceDefinition//widgets.example.com", crd.clone());
        assert!(verdict(&crd, visible, &[]).contains(reason));
    }
}

#[test]
fn owner_references_are_followed_and_may_form_a_cycle() {
    let mut all =
        vec![live("apps/Deployment/shop/a", owned_by("b")), live("apps/ReplicaSet/shop/b", owned_by("a"))];
    assert_eq!(verdict(&all[0], &all, &[]), "pruned");

    all.push(live("/Secret/shop/key", owned_by("b")));
    assert!(verdict(&all[0], &all, &[]).contains("Secret shop/key"));
}

#[test]
fn the_server_of_a_webhook_and_the_parameters_of_a_policy_are_kept() {
    let webhook =
        json!({"webhooks": [{"clientConfig": {"service": {"namespace": "guard", "name": "hook"}}}]});
    let binding = json!({"spec": {"paramRef": {"name": "limits"}}});
    let all = [
        live("admissionregistration.k8s.io/ValidatingWebhookConfiguration//w", webhook),
        live("admissionregistration.k8s.io/ValidatingAdmissionPolicyBinding//b", binding),
    ];
    let removed = [
        live("/Service/guard/hook", annotated(SOURCE, "guard.yaml")),
        live("rbac.authorization.k8s.io/ClusterRole//role", annotated(SOURCE, "guard.yaml")),
        live("apps/Deployment/guard/server", annotated(SOURCE, "other.yaml")),
        live("/ConfigMap/shop/limits", annotated(SOURCE, "other.yaml")),
        live("/ConfigMap/shop/unrelated", annotated(SOURCE, "other.yaml")),
    ];

    let listed = BTreeSet::new();
    let graph = Graph::new(&all, &listed, &removed).unwrap();
    let pruned: Vec<_> =
        removed.iter().filter(|it| graph.check(it).is_ok()).map(|it| it.object.name()).collect();
    assert_eq!(pruned, ["unrelated"]);
}

/// Returns the names of the objects that are pruned beside these policies.
fn pruned_beside(policies: &[Live]) -> Vec<String> {
    let removed =
        ["/ConfigMap/shop/limits", "/ConfigMap/shop/other", "rbac.authorization.k8s.io/Role/shop/role"]
            .map(|id| live(id, json!({})));
    let listed = BTreeSet::new();
    let graph = Graph::new(policies, &listed, &removed).unwrap();
    removed.iter().filter(|it| graph.check(it).is_ok()).map(|it| it.object.name().to_owned()).collect()
}

#[test]
fn a_parameter_of_any_kind_is_kept() {
    let kind = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role"});
    let binding = json!({"spec": {"policyName": "p", "paramRef": {"name": "role"}}});
    let policies = [
        live(
            "admissionregistration.k8s.io/ValidatingAdmissionPolicy//p",
            json!({"spec": {"paramKind": kind}}),
        ),
        live("admissionregistration.k8s.io/ValidatingAdmissionPolicyBinding//b", binding),
    ];
    assert_eq!(pruned_beside(&policies), ["limits", "other"]);
}

#[test]
fn the_context_of_a_custom_plugin_is_kept() {
    let pruned = |context: Value| {
        let status = json!({"kind": "admission", "needs": [{"resources": ["configmaps"]}], "activeRevision": 1,
            "admission": {"revision": 1, "context": context}});
        pruned_beside(&[live("orlop.dev/Plugin//p", json!({"status": status}))])
    };
    let maps = |name: Value| json!([{"apiVersion": "v1", "resource": "configmaps", "objectName": name}]);
    let role =
        json!([{"apiVersion": "rbac.authorization.k8s.io/v1", "resource": "roles", "objectName": "role"}]);

    assert_eq!(pruned(maps("limits".into())), ["other", "role"]);
    assert_eq!(pruned(maps("{name}".into())), ["role"]);
    assert_eq!(pruned(maps(Value::Null)), ["role"]);
    assert_eq!(pruned(role), ["limits", "other"]);
    // Release 0.2.0 records no context.
    assert_eq!(pruned(Value::Null), ["role"]);
}
