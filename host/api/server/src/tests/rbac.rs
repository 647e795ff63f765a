//! RBAC: access through roles and bindings, and escalation prevention.

use super::*;
use orlop_apimachinery::UserInfo;
use orlop_types::resources;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

impl Fixture {
    pub(super) async fn r#as(&self, user: &str, method: &str, path: &str, body: &Value) -> TestResponse {
        let headers = [("impersonate-user", user), ("content-type", "application/json")];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.call(Caller::Admin, method, path, &headers, body).await
    }

    /// Waits until the cache has seen everything that was written.
    pub(super) async fn settled(&self) {
        self.server.cache.wait_current().await.unwrap();
    }

    pub(super) async fn bind(&self, namespace: &str, role: &str, user: &str) {
        let subject = json!([{"kind": "User", "name": user}]);
        let body = json!({"metadata": {"name": format!("{user}-{role}")}, "subjects": subject,
            "roleRef": {"kind": "ClusterRole", "name": role}});
        let path = match namespace {
            "" => format!("{RBAC}/clusterrolebindings"),
            _ => format!("{RBAC}/namespaces/{namespace}/rolebindings"),
        };
        self.post(&path, &body).await.ok();
        self.settled().await;
    }
}

#[test]
fn a_binding_grants_access_until_it_is_deleted() {
    run(async {
        let f = start().await;
        f.r#as("jane", "GET", PODS, &Value::Null).await.refused(403);
        f.bind("default", "view", "jane").await;
        f.r#as("jane", "GET", PODS, &Value::Null).await.ok();
        f.r#as("jane", "GET", "/api/v1/pods", &Value::Null).await.refused(403);
        f.r#as("jane", "GET", "/api/v1/namespaces/default/secrets", &Value::Null).await.refused(403);
        f.r#as("jane", "POST", PODS, &pod("p")).await.refused(403);
        let rules = json!({"spec": {"namespace": "default"}});
        let path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
        let seen = f.r#as("jane", "POST", path, &rules).await.ok();
        let pods = |r: &Value| r["resources"].as_array().unwrap().contains(&json!("pods"));
        assert!(seen["status"]["resourceRules"].as_array().unwrap().iter().any(pods));
        let ask = json!({"spec": {"user": "jane", "resourceAttributes": {"verb": "get", "resource": "pods", "namespace": "default"}}});
        let reason = f.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &ask).await.ok();
        assert_eq!(
            reason["status"]["reason"],
            "RBAC: allowed by RoleBinding \"jane-view/default\" of ClusterRole \"view\" to User \"jane\""
        );
        f.delete(&format!("{RBAC}/namespaces/default/rolebindings/jane-view"), None).await.ok();
        f.settled().await;
        f.r#as("jane", "GET", PODS, &Value::Null).await.refused(403);
    });
}

#[test]
fn users_cannot_grant_permissions_they_do_not_hold() {
    run(async {
        let f = start().await;
        f.bind("default", "admin", "jane").await;
        let roles = format!("{RBAC}/namespaces/default/roles");
        let role = |name: &str, resource: &str| json!({"metadata": {"name": name}, "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": [resource]}]});
        f.r#as("jane", "POST", &roles, &role("mine", "pods")).await.ok();
        let words = f.r#as("jane", "POST", &roles, &role("more", "nodes")).await.refused(403);
        assert_eq!(
            words,
            "roles.rbac.authorization.k8s.io \"more\" is forbidden: user \"jane\" (groups=[\"system:authenticated\"]) is attempting to grant RBAC permissions not currently held:\n{APIGroups:[\"\"], Resources:[\"nodes\"], Verbs:[\"get\"]}"
        );
        let words =
            f.r#as("jane", "PUT", &format!("{roles}/mine"), &role("mine", "nodes")).await.refused(403);
        assert!(words.contains("Resources:[\"nodes\"]"), "{words}");
        let bindings = format!("{RBAC}/namespaces/default/rolebindings");
        let binding = |name: &str, role: &str| {
            json!({"metadata": {"name": name}, "roleRef": {"kind": "ClusterRole", "name": role},
                "subjects": [{"kind": "User", "name": "joe"}]})
        };
        f.r#as("jane", "POST", &bindings, &binding("b", "edit")).await.ok();
        f.r#as("jane", "POST", &bindings, &binding("c", "cluster-admin")).await.refused(403);
        let absent = f.r#as("jane", "POST", &bindings, &binding("d", "nothing")).await.refused(404);
        assert_eq!(absent, "clusterroles.rbac.authorization.k8s.io \"nothing\" not found");

        // A label can aggregate a role, so only what garbage collection changes is exempt.
        f.post(&roles, &role("strong", "nodes")).await.ok();
        f.bind("default", "cluster-admin", "root").await;
        let headers = [("impersonate-user", "jane"), ("content-type", "application/merge-patch+json")];
        for path in [format!("{roles}/strong"), format!("{bindings}/root-cluster-admin")] {
            for (metadata, code) in [
                (json!({"labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}}), 403),
                (json!({"annotations": {"a": "b"}}), 403),
                (json!({"finalizers": ["example.com/a"]}), 200),
            ] {
                let patch = json!({"metadata": metadata}).to_string();
                assert_eq!(
                    f.call(Caller::Admin, "PATCH", &path, &headers, patch).await.code,
                    code,
                    "{metadata}"
                );
            }
        }

        // A user who may bind or escalate does not need to hold the permissions.
        let special = json!({"metadata": {"name": "special"}, "rules": [
            {"verbs": ["bind"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"], "resourceNames": ["cluster-admin"]},
            {"verbs": ["escalate"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles"]}]});
        f.post(&format!("{RBAC}/clusterroles"), &special).await.ok();
        f.bind("default", "special", "jane").await;
        f.r#as("jane", "POST", &bindings, &binding("c", "cluster-admin")).await.ok();
        f.r#as("jane", "POST", &roles, &role("more", "nodes")).await.ok();
    });
}

#[test]
fn an_aggregated_role_requires_all_permissions() {
    run(async {
        let f = start().await;
        let manager = json!({"metadata": {"name": "manager"}, "rules": [
            {"verbs": ["*"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterrolebindings"]},
            {"verbs": ["create", "update"], "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"]}]});
        f.post(&format!("{RBAC}/clusterroles"), &manager).await.ok();
        f.bind("", "manager", "jane").await;
        let all = json!({"metadata": {"name": "all"}, "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]}});
        let words = f.r#as("jane", "POST", &format!("{RBAC}/clusterroles"), &all).await.refused(403);
        assert!(words.contains("must have cluster-admin privileges to use the aggregationRule"), "{words}");
        f.post(&format!("{RBAC}/clusterroles"), &all).await.ok();
    });
}

#[test]
fn plugins_have_only_the_granted_permissions() {
    run(async {
        let f = start().await;
        let client = f.server.loopback(UserInfo::plugin("mine"));
        let pods = resources::PODS.clone();
        let everything = orlop_client::ListOptions::default();
        let list = || client.list(&pods, &everything);
        let refused = list().await.unwrap_err().to_string();
        assert!(refused.contains("User \"system:plugin:mine\" cannot list resource \"pods\""), "{refused}");
        let body = json!({"metadata": {"name": "plugins"}, "roleRef": {"kind": "ClusterRole", "name": "view"},
            "subjects": [{"kind": "Group", "name": "system:plugins"}]});
        f.post(&format!("{RBAC}/clusterrolebindings"), &body).await.ok();
        f.settled().await;
        list().await.unwrap();
    });
}

#[test]
fn a_plugin_cannot_be_pinned_to_a_revision_that_escalates() {
    run(async {
        let f = start().await;
        let api = "/apis/orlop.dev/v1";
        let authors = json!({"metadata": {"name": "authors"}, "rules": [
            {"verbs": ["*"], "apiGroups": ["orlop.dev"], "resources": ["plugins", "pluginrevisions"]}]});
        f.post(&format!("{RBAC}/clusterroles"), &authors).await.ok();
        f.bind("", "authors", "jane").await;
        let grants = json!([{"verbs": ["list"], "apiGroups": [""], "resources": ["secrets"]}]);
        let revision = |number: u64, grants: &Value| {
            json!({"metadata": {"name": format!("mine-{number}")},
                "spec": {"plugin": "mine", "revision": number, "source": {"inline": ""}, "grants": grants}})
        };
        let revisions = format!("{api}/pluginrevisions");
        f.post(&revisions, &revision(1, &json!([]))).await.ok();
        f.post(&revisions, &revision(2, &grants)).await.ok();
        f.r#as("jane", "POST", &revisions, &revision(3, &grants)).await.refused(403);

        let plugins = format!("{api}/plugins");
        let plugin = json!({"metadata": {"name": "mine"}, "spec": {"source": {"inline": ""}}});
        f.r#as("jane", "POST", &plugins, &plugin).await.ok();
        let headers = [("impersonate-user", "jane"), ("content-type", "application/merge-patch+json")];
        let path = format!("{plugins}/mine");
        let pin = |number: u64| {
            let patch = json!({"spec": {"revision": number}}).to_string();
            f.call(Caller::Admin, "PATCH", &path, &headers, patch)
        };
        pin(1).await.ok();
        let words = pin(2).await.refused(403);
        assert!(words.contains("Resources:[\"secrets\"], Verbs:[\"list\"]"), "{words}");
        assert_eq!(pin(9).await.refused(404), "pluginrevisions.orlop.dev \"mine-9\" not found");

        // A promotion, and the end of a rollback, put the spec's grants into effect.
        let granted = json!({"spec": {"grants": grants}}).to_string();
        f.call(Caller::Admin, "PATCH", &path, &headers[1..], granted).await.ok();
        for annotation in ["orlop.dev/promoted", "orlop.dev/rollback"] {
            let patch = json!({"metadata": {"annotations": {annotation: "1/1"}}}).to_string();
            f.call(Caller::Admin, "PATCH", &path, &headers, patch).await.refused(403);
        }
        f.bind("", "cluster-admin", "jane").await;
        pin(2).await.ok();
    });
}

#[test]
fn the_grants_of_a_confined_plugin_cannot_be_widened() {
    run(async {
        let f = start().await;
        let api = "/apis/orlop.dev/v1";
        let authors = json!({"metadata": {"name": "authors"}, "rules": [
            {"verbs": ["*"], "apiGroups": ["orlop.dev"], "resources": ["plugins"]}]});
        f.post(&format!("{RBAC}/clusterroles"), &authors).await.ok();
        f.bind("", "authors", "jane").await;
        f.bind("default", "cluster-admin", "jane").await;

        let grants = json!([{"verbs": ["list"], "apiGroups": [""], "resources": ["secrets"]}]);
        let plugin = json!({"metadata": {"name": "mine"},
            "spec": {"source": {"inline": ""}, "grants": grants, "namespaces": ["default"]}});
        f.r#as("jane", "POST", &format!("{api}/plugins"), &plugin).await.ok();

        let path = format!("{api}/plugins/mine");
        let as_jane = [("content-type", "application/merge-patch+json"), ("impersonate-user", "jane")];
        let as_admin = [as_jane[0]];
        let patch =
            |spec: Value| f.call(Caller::Admin, "PATCH", &path, &as_jane, json!({"spec": spec}).to_string());
        let message = patch(json!({"namespaces": ["default", "kube-system"]})).await.refused(403);
        assert!(message.contains("in namespace \"kube-system\""), "{message}");
        patch(json!({"namespaces": null})).await.refused(403);
        patch(json!({"namespaces": []})).await.refused(400);
        let crds = json!([{"verbs": ["create"], "apiGroups": ["apiextensions.k8s.io"], "resources": ["*"]}]);
        patch(json!({"grants": crds})).await.refused(403);

        // The active revision was recorded before the plugin was confined.
        let revision = json!({"metadata": {"name": "mine-1"},
            "spec": {"plugin": "mine", "revision": 1, "source": {"inline": ""}, "grants": grants}});
        f.post(&format!("{api}/pluginrevisions"), &revision).await.ok();
        let status = json!({"status": {"activeRevision": 1}}).to_string();
        f.call(Caller::Admin, "PATCH", &format!("{path}/status"), &as_admin, status).await.ok();
        patch(json!({"grants": null})).await.ok();
        for spec in
            [json!({"namespaces": null}), json!({"namespaces": ["kube-system"]}), json!({"revision": 1})]
        {
            patch(spec).await.refused(403);
        }

        // Replacing the module needs the grants too.
        let unconfined = json!({"spec": {"namespaces": null, "grants": grants}}).to_string();
        f.call(Caller::Admin, "PATCH", &path, &as_admin, unconfined).await.ok();
        let module = json!({"metadata": {"annotations": {"orlop.dev/module": "AAAA"}}}).to_string();
        f.call(Caller::Admin, "PATCH", &path, &as_jane, module).await.refused(403);
    });
}

#[test]
fn extending_a_confined_plugin_needs_the_permission_to_escalate() {
    run(async {
        let f = start().await;
        let allow = async |verb: &str| {
            let name = format!("{verb}-mine");
            let role = json!({"metadata": {"name": name}, "rules": [
                {"verbs": [verb], "apiGroups": ["orlop.dev"], "resources": ["plugins", "plugins/status"], "resourceNames": ["mine"]}]});
            f.post(&format!("{RBAC}/clusterroles"), &role).await.ok();
            f.bind("", &name, "jane").await;
        };
        allow("patch").await;

        let plugin = json!({"metadata": {"name": "mine"}, "spec": {"source": {"inline": ""},
            "namespaces": ["a", "b"], "endpoints": [{"name": "dns", "url": "https://dns.example/zones/a"}]}});
        f.post("/apis/orlop.dev/v1/plugins", &plugin).await.ok();
        let unconfined = json!({"metadata": {"name": "mine-1"},
            "spec": {"plugin": "mine", "revision": 1, "source": {"inline": ""}}});
        f.post("/apis/orlop.dev/v1/pluginrevisions", &unconfined).await.ok();

        let path = "/apis/orlop.dev/v1/plugins/mine";
        let as_jane = [("content-type", "application/merge-patch+json"), ("impersonate-user", "jane")];
        let patch =
            |spec: Value| f.call(Caller::Admin, "PATCH", path, &as_jane, json!({"spec": spec}).to_string());
        let extensions = [
            json!({"endpoints": [{"name": "dns", "url": "https://dns.example"}]}),
            json!({"source": {"inline": null, "file": "/srv/mine.wasm"}}),
            json!({"source": {"inline": null, "file": null, "image": "oci://registry.example:5000/mine:1"}}),
            json!({"revisionHistoryLimit": 11}),
            json!({"revision": 1}),
            json!({"namespaces": ["kube-system"]}),
            json!({"namespaces": null}),
        ];
        for spec in extensions.clone() {
            let message = patch(spec).await.refused(403);
            assert!(message.contains("escalate"), "{message}");
        }
        for (subresource, body) in [
            ("", json!({"metadata": {"finalizers": ["example.org/keep"]}})),
            ("/status", json!({"status": {"activeRevision": 9}})),
        ] {
            let path = format!("{path}{subresource}");
            let message =
                f.call(Caller::Admin, "PATCH", &path, &as_jane, body.to_string()).await.refused(403);
            assert!(message.contains("escalate"), "{message}");
        }
        patch(json!({"namespaces": ["a"], "config": {}})).await.ok();
        patch(json!({"endpoints": []})).await.ok();

        // The team can publish a new version in the repository that an administrator has chosen.
        let image = |name: &str| json!({"source": {"inline": null, "image": format!("oci://registry.example:5000/{name}")}});
        f.call(Caller::Admin, "PATCH", path, &as_jane[..1], json!({"spec": image("mine:1")}).to_string())
            .await
            .ok();
        patch(image("mine:2")).await.ok();
        patch(image("other:2")).await.refused(403);

        // A grant for one namespace needs the permission there.
        let rule = json!({"verbs": ["list"], "apiGroups": [""], "resources": ["secrets"]});
        f.post(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": "keys"}, "rules": [rule]}))
            .await
            .ok();
        f.bind("default", "keys", "jane").await;
        let grants = |namespace: &str| {
            let mut rule = rule.clone();
            rule["namespace"] = namespace.into();
            json!({"grants": [rule]})
        };
        patch(grants("kube-system")).await.refused(403);
        patch(grants("")).await.refused(403);
        patch(grants("default")).await.ok();
        patch(json!({"grants": null})).await.ok();

        allow("escalate").await;
        for spec in extensions {
            patch(spec).await.ok();
        }
    });
}

#[test]
fn only_the_control_plane_records_the_module_of_an_image() {
    run(async {
        let f = start().await;
        let authors = json!({"metadata": {"name": "authors"}, "rules": [
            {"verbs": ["*"], "apiGroups": ["orlop.dev"], "resources": ["pluginrevisions"]}]});
        f.post(&format!("{RBAC}/clusterroles"), &authors).await.ok();
        f.bind("", "authors", "jane").await;
        let revisions = "/apis/orlop.dev/v1/pluginrevisions";
        let revision = |number: u64, source: &Value, module: &str| {
            json!({"metadata": {"name": format!("mine-{number}")},
                "spec": {"plugin": "mine", "revision": number, "source": source, "module": module}})
        };
        let gzip = "H4sIAAAAAAAAAwMAAAAAAAAAAAA=";
        for source in [json!({"image": "registry.example/mine:1"}), json!({"file": "/srv/mine.wasm"})] {
            let words = f.r#as("jane", "POST", revisions, &revision(1, &source, gzip)).await.refused(403);
            assert!(words.ends_with("as that of spec.source.file or spec.source.image"), "{words}");
        }
        let image = json!({"image": "registry.example/mine:1"});
        f.r#as("jane", "POST", revisions, &revision(1, &image, "")).await.ok();
        f.r#as("jane", "POST", revisions, &revision(2, &json!({"inline": ""}), gzip)).await.ok();
        f.post(revisions, &revision(3, &image, gzip)).await.ok();
    });
}

#[test]
fn a_restart_restores_the_default_roles_and_leaves_others_alone() {
    run(async {
        let f = start().await;
        let path = format!("{RBAC}/clusterroles/system:discovery");
        let made = f.get(&path).await.ok();
        assert_eq!(made["metadata"]["labels"]["kubernetes.io/bootstrapping"], "rbac-defaults");
        assert_eq!(made["metadata"]["annotations"]["rbac.authorization.kubernetes.io/autoupdate"], "true");
        let extra = json!({"verbs": ["get"], "nonResourceURLs": ["/mine"]});
        f.patch(&path, "merge-patch+json", &json!({"rules": [extra]})).await.ok();
        let kept = format!("{RBAC}/clusterroles/system:monitoring");
        let off = json!({"metadata": {"annotations": {"rbac.authorization.kubernetes.io/autoupdate": "false"}}, "rules": []});
        f.patch(&kept, "merge-patch+json", &off).await.ok();
        f.delete(&format!("{RBAC}/clusterrolebindings/system:basic-user"), None).await.ok();
        let _second = f.second().await;
        f.settled().await;
        let rules = f.get(&path).await.ok()["rules"].clone();
        assert_eq!(rules[0], extra);
        assert!(rules.as_array().unwrap().len() > 1, "{rules}");
        assert!(f.get(&kept).await.ok()["rules"].as_array().is_none_or(Vec::is_empty));
        f.get(&format!("{RBAC}/clusterrolebindings/system:basic-user")).await.ok();
    });
}

#[test]
fn an_update_that_creates_needs_the_create_permission() {
    run(async {
        let f = start().await;
        let rule = json!({"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["patch", "update"]});
        f.post(&format!("{RBAC}/clusterroles"), &json!({"metadata": {"name": "renew"}, "rules": [rule]}))
            .await
            .ok();
        f.bind("default", "renew", "jane").await;
        let path = "/apis/coordination.k8s.io/v1/namespaces/default/leases/l";
        let lease =
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "l"}});
        let headers = [("impersonate-user", "jane"), ("content-type", "application/apply-patch+yaml")];
        let apply = async || {
            f.call(Caller::Admin, "PATCH", &format!("{path}?fieldManager=m"), &headers, lease.to_string())
                .await
        };
        for response in [f.r#as("jane", "PUT", path, &lease).await, apply().await] {
            assert!(response.refused(403).contains("cannot create resource \"leases\""));
        }
        f.put(path, &lease).await.ok();
        apply().await.ok();
    });
}

#[test]
fn a_role_binding_does_not_cover_cluster_scoped_objects_in_process() {
    use orlop_apimachinery::UserInfo;
    use orlop_client::ResourceRef;

    run(async {
        let f = start().await;
        f.bind("default", "cluster-admin", "jane").await;
        let client = f.server.loopback(UserInfo { name: "jane".into(), ..UserInfo::default() });
        let namespaces = resources::NAMESPACES.clone();
        let roles = resources::CLUSTER_ROLES.clone();

        client.get(ResourceRef::new(&namespaces, "default", "default")).await.unwrap();
        for (gvr, name) in [(&namespaces, "kube-system"), (&roles, "view")] {
            let error = client.get(ResourceRef::new(gvr, "default", name)).await.unwrap_err();
            assert!(error.to_string().contains("at the cluster scope"), "{error}");
        }
    });
}

async fn may(f: &Fixture, user: &str, verb: &str, group: &str, resource: &str) -> bool {
    f.settled().await;
    let attributes = json!({"verb": verb, "group": group, "resource": resource, "namespace": "default"});
    let review = json!({"spec": {"user": user, "resourceAttributes": attributes}});
    f.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &review).await.ok()["status"]["allowed"]
        == true
}

#[test]
fn components_of_kubernetes_have_only_their_own_roles_also_after_an_upgrade() {
    let account = |name: &str| format!("system:serviceaccount:kube-system:{name}");
    let scheduler = "system:kube-scheduler";
    let check = async |f: &Fixture| {
        for (user, verb, group, resource, is_allowed) in [
            ("system:kube-proxy", "list", "", "services", true),
            ("system:kube-proxy", "get", "", "secrets", false),
            (scheduler, "create", "", "bindings", true),
            (scheduler, "create", "coordination.k8s.io", "leases", true),
            (scheduler, "list", "coordination.k8s.io", "leases", false),
            (scheduler, "patch", "", "pods", false),
            (scheduler, "create", "rbac.authorization.k8s.io", "clusterrolebindings", false),
            ("system:kube-controller-manager", "list", "", "pods", true),
            ("system:kube-controller-manager", "create", "", "pods", false),
            (&account("replicaset-controller"), "create", "", "pods", true),
            (&account("node-controller"), "get", "", "secrets", false),
            (&account("route-controller"), "get", "", "secrets", false),
            (&account("service-controller"), "get", "", "secrets", false),
            (&account("token-cleaner"), "get", "", "secrets", false),
        ] {
            assert_eq!(may(f, user, verb, group, resource).await, is_allowed, "{user} {verb} {resource}");
        }
    };

    run(async {
        let f = start().await;
        check(&f).await;

        // What a master of 0.4.0 stores, and an addition of the operator.
        let controllers = format!("{RBAC}/clusterrolebindings/system:orlop:controllers");
        let subjects = ["node-controller", "token-cleaner", "own"]
            .map(|name| json!({"kind": "ServiceAccount", "namespace": "kube-system", "name": name}));
        f.patch(&controllers, "merge-patch+json", &json!({"subjects": subjects})).await.ok();
        let batch = json!({
            "metadata": {"name": "system:orlop:batch-scheduler",
                "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"}},
            "roleRef": {"kind": "ClusterRole", "name": "edit"}, "subjects": [{"kind": "User", "name": scheduler}],
        });
        f.post(&format!("{RBAC}/clusterrolebindings"), &batch).await.ok();
        let leases = json!({"rules": [
            {"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["create", "list", "watch"]},
        ]});
        f.patch(&format!("{RBAC}/clusterroles/{scheduler}"), "merge-patch+json", &leases).await.ok();
        assert!(may(&f, &account("node-controller"), "get", "", "secrets").await);

        f.second().await;
        check(&f).await;
        let subjects = f.get(&controllers).await.ok()["subjects"].take();
        let names: Vec<&Value> = subjects.as_array().unwrap().iter().map(|it| &it["name"]).collect();
        assert_eq!(names, ["own", "system:orlop:controllers"]);
    });
}
