//! Which objects are recorded as a tenant's, and who can use an external IP.

use super::*;
use orlop_pod_security::TENANT;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const WIDGETS: &str = "/apis/tenancy.example/v1/namespaces/default/widgets";

fn tenant(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][TENANT].as_str()
}

fn owned_by(owner: &Value, mut object: Value) -> Value {
    object["metadata"]["ownerReferences"] = json!([{
        "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": owner["metadata"]["name"],
        "uid": owner["metadata"]["uid"], "controller": true}]);
    object
}

impl Fixture {
    /// An empty `namespace` grants the rule in all namespaces.
    async fn allow(&self, user: &str, namespace: &str, rule: Value) {
        let role = json!({"metadata": {"generateName": "role-"}, "rules": [rule]});
        let role = self.post(&format!("{RBAC}/clusterroles"), &role).await.ok();
        self.bind(namespace, role["metadata"]["name"].as_str().unwrap(), user).await;
    }

    async fn patch_as(&self, user: &str, path: &str, patch: Value) -> Value {
        let headers = [("impersonate-user", user), ("content-type", "application/merge-patch+json")];
        self.call(Caller::Admin, "PATCH", path, &headers, patch.to_string()).await.ok()
    }
}

/// Jane can write anything in `default`, and an operator can create pods and Services everywhere.
async fn with_jane_and_an_operator() -> Fixture {
    let f = start_with(|config| config.virtual_ip = Some(IpAddr::from([192, 0, 2, 9]))).await;
    f.allow("jane", "default", json!({"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]})).await;
    let rule = json!({"apiGroups": [""], "resources": ["pods", "services"], "verbs": ["create"]});
    f.allow("operator", "", rule).await;
    f
}

#[test]
fn a_tenant_cannot_forge_or_remove_the_record() {
    run(async {
        let f = with_jane_and_an_operator().await;
        let mut forged = deployment("web");
        forged["metadata"]["annotations"] = json!({TENANT: "joe"});
        assert_eq!(tenant(&f.r#as("jane", "POST", DEPLOYMENTS, &forged).await.ok()), Some("jane"));

        let web = format!("{DEPLOYMENTS}/web");
        let removal = json!({"metadata": {"annotations": {TENANT: ""}}});
        for path in [&web, &format!("{web}/status")] {
            assert_eq!(tenant(&f.patch_as("jane", path, removal.clone()).await), Some("jane"), "{path}");
        }

        let replaced = f.r#as("jane", "PUT", &web, &deployment("web")).await.ok();
        assert_eq!(tenant(&replaced), Some("jane"));

        // An administrator's change leaves the rest of the template as the tenant wrote it.
        let change = json!({"spec": {"template": {"spec": {"hostname": "web"}}}});
        assert_eq!(tenant(&f.patch(&web, "merge-patch+json", &change).await.ok()), Some("jane"));
        assert_eq!(tenant(&f.patch(&web, "merge-patch+json", &removal).await.ok()), None);
    });
}

#[test]
fn an_administrators_workload_becomes_the_tenants_when_she_changes_its_template() {
    run(async {
        let f = with_jane_and_an_operator().await;
        assert_eq!(tenant(&f.post(DEPLOYMENTS, &deployment("web")).await.ok()), None);

        let web = format!("{DEPLOYMENTS}/web");
        assert_eq!(tenant(&f.patch_as("jane", &web, json!({"spec": {"replicas": 2}})).await), None);

        let change = json!({"spec": {"template": {"spec": {"hostname": "web"}}}});
        assert_eq!(tenant(&f.patch_as("jane", &web, change).await), Some("jane"));
    });
}

#[test]
fn an_operators_pod_belongs_to_the_author_of_its_owner() {
    run(async {
        let f = with_jane_and_an_operator().await;
        let schema =
            json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let definition = json!({"metadata": {"name": "widgets.tenancy.example"}, "spec": {
            "group": "tenancy.example", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
        f.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await.ok();
        crds::until(&f, WIDGETS, 200).await;

        let widget =
            |name| json!({"apiVersion": "tenancy.example/v1", "kind": "Widget", "metadata": {"name": name}});
        let hers = f.r#as("jane", "POST", WIDGETS, &widget("hers")).await.ok();
        let ours = f.post(WIDGETS, &widget("ours")).await.ok();
        let mut deleted = ours.clone();
        deleted["metadata"]["uid"] = "another".into();
        let map = f.post(MAPS, &config_map("map", json!({}), "v")).await.ok();

        for (name, owner, expected) in [
            ("a", &hers, Some("jane")),
            ("b", &ours, None),
            ("c", &deleted, Some("the author of Widget ours")),
            ("d", &map, Some("the author of ConfigMap map")),
        ] {
            let created = f.r#as("operator", "POST", PODS, &owned_by(owner, pod(name))).await.ok();
            assert_eq!(tenant(&created), expected, "{name}");
        }

        let borrowed = f.r#as("jane", "POST", PODS, &owned_by(&ours, pod("e"))).await.ok();
        assert_eq!(tenant(&borrowed), Some("jane"));
    });
}

#[test]
fn a_cached_pod_is_not_copied_for_another_author() {
    run(async {
        let f = with_jane_and_an_operator().await;
        f.server.set_admission(Arc::new(templates::Numbers::default()));
        let owner = f.post(DEPLOYMENTS, &deployment("web")).await.ok();
        let body = owned_by(&owner, templates::unnamed());
        for _ in 0..3 {
            assert_eq!(tenant(&f.post(PODS, &body).await.ok()), None);
        }
        assert_eq!(tenant(&f.r#as("jane", "POST", PODS, &body).await.ok()), Some("jane"));
        assert_eq!(tenant(&f.post(PODS, &body).await.ok()), None);

        let change = json!({"spec": {"template": {"spec": {"hostname": "web"}}}});
        f.patch_as("jane", &format!("{DEPLOYMENTS}/web"), change).await;
        assert_eq!(tenant(&f.post(PODS, &body).await.ok()), Some("jane"));
    });
}

#[test]
fn an_outside_address_needs_an_administrator() {
    run(async {
        let f = with_jane_and_an_operator().await;
        let addresses = json!([{"type": "InternalIP", "address": "192.0.2.1"}]);
        f.post("/api/v1/nodes", &json!({"metadata": {"name": "n"}, "status": {"addresses": addresses}}))
            .await
            .ok();
        f.settled().await;
        let service = |name: &str, ip: &str| json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}], "externalIPs": [ip]}});

        f.r#as("jane", "POST", SERVICES, &service("node", "192.0.2.1")).await.ok();
        f.r#as("jane", "POST", SERVICES, &service("virtual", "192.0.2.9")).await.ok();
        let outside = service("outside", "198.51.100.1");
        let message = f.r#as("jane", "POST", SERVICES, &outside).await.refused(403);
        assert!(message.contains("198.51.100.1 is not an address of this cluster"), "{message}");

        let hers = f.r#as("jane", "POST", DEPLOYMENTS, &deployment("hers")).await.ok();
        f.r#as("operator", "POST", SERVICES, &owned_by(&hers, outside.clone())).await.refused(403);

        // She can still edit a Service that an administrator has given the address.
        f.r#as("operator", "POST", SERVICES, &outside).await.ok();
        f.patch_as("jane", &format!("{SERVICES}/outside"), json!({"spec": {"selector": {"a": "b"}}})).await;

        let rule = json!({"apiGroups": [""], "resources": ["services/externalips"], "verbs": ["create"]});
        f.allow("jane", "", rule).await;
        f.r#as("jane", "POST", SERVICES, &service("granted", "198.51.100.2")).await.ok();
    });
}
