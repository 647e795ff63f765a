//! Behaviour of kube-apiserver that real manifests and clients rely on. The acceptance part `differential` compares the rest.

use super::*;

impl Fixture {
    async fn apply_as(&self, manager: &str, path: &str, config: &Value) -> TestResponse {
        self.patch(&format!("{path}?fieldManager={manager}"), "apply-patch+yaml", config).await
    }
}

#[test]
fn unset_fields_are_shown_and_list_items_have_no_kind() {
    run(async {
        let f = start().await;
        let events = "/api/v1/namespaces/default/events";
        let mut watch = f.watch(&format!("{events}?watch=1"), &[]).await;
        let event = json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}});
        let created = f.post(events, &event).await.ok();
        let listed = f.get(events).await.ok()["items"][0].take();
        assert_eq!((listed.get("kind"), listed.get("apiVersion")), (None, None));
        let (read, watched) =
            (f.get(&format!("{events}/e")).await.ok(), watch.next().await.unwrap()["object"].take());
        for seen in [&created, &listed, &read, &watched] {
            for time in ["eventTime", "firstTimestamp", "lastTimestamp"] {
                assert_eq!(seen.get(time), Some(&Value::Null), "{time} of {seen}");
            }
        }
        assert_eq!(f.put(&format!("{events}/e"), &read).await.ok(), read, "sending it back changes nothing");

        // Nodes get the stored form.
        let stored =
            f.call(Caller::Admin, "GET", events, &[("user-agent", "orlop-agent/0.5.0")], "").await.ok();
        assert_eq!(
            (&stored["items"][0]["kind"], stored["items"][0].get("eventTime")),
            (&json!("Event"), None)
        );

        let replace = json!([{"op": "replace", "path": "/lastTimestamp", "value": "2026-01-01T00:00:00Z"}]);
        let patched = f.patch(&format!("{events}/e"), "json-patch+json", &replace).await.ok();
        assert_eq!(patched["lastTimestamp"], "2026-01-01T00:00:00Z");
    });
}

#[test]
fn a_protobuf_404_has_its_own_length() {
    run(async {
        let f = start().await;
        for path in ["/apis/none.example/v1", "/apis/none.example", "/none", "/api/v1/none"] {
            let answer =
                f.call(Caller::Admin, "GET", path, &[("accept", crate::negotiate::PROTOBUF)], "").await;
            assert!(answer.code == 404 && answer.text.starts_with("k8s\0"), "{path}: {}", answer.text);
            assert!(answer.text.ends_with("\x1a\0\"\0"), "{path} is cut off");
        }
    });
}

#[test]
fn a_dry_run_returns_what_the_write_would() {
    run(async {
        let f = start().await;
        let (path, config) = (format!("{DEPLOYMENTS}/d"), deployment("d"));
        let stored = f.apply_as("m", &path, &config).await.ok();
        assert_eq!(f.apply_as("m&dryRun=All", &path, &config).await.ok(), stored);
        let annotation = json!({"metadata": {"annotations": {"a": "b"}}});
        let changed = f.patch(&format!("{path}?dryRun=All"), "merge-patch+json", &annotation).await.ok();
        assert_eq!(changed["metadata"]["resourceVersion"], stored["metadata"]["resourceVersion"]);
        assert_eq!(changed["metadata"]["generation"], 2, "annotations of a Deployment count");
        f.post(&format!("{DEPLOYMENTS}?dryRun=All"), &config).await.refused(409);
    });
}

#[test]
fn a_service_account_without_a_namespace_is_in_that_of_its_binding() {
    run(async {
        let f = start().await;
        let rbac = "/apis/rbac.authorization.k8s.io/v1";
        // The namespace of a cluster-scoped object is ignored.
        let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["list"]}]);
        let role = json!({"metadata": {"name": "reader", "namespace": "default"}, "rules": rules});
        assert_eq!(
            f.post(&format!("{rbac}/clusterroles"), &role).await.ok()["metadata"].get("namespace"),
            None
        );
        let binding = json!({"metadata": {"name": "b"}, "roleRef": {"kind": "ClusterRole", "name": "reader"},
            "subjects": [{"kind": "ServiceAccount", "name": "app"}]});
        f.post(&format!("{rbac}/clusterrolebindings"), &binding).await.refused(422);
        f.post(&format!("{rbac}/namespaces/default/rolebindings"), &binding).await.ok();
        f.get(&format!("{rbac}/namespaces/default/rolebindings/b")).await.ok();
        for (namespace, code) in [("default", 200), ("kube-system", 403)] {
            let user = format!("system:serviceaccount:{namespace}:app");
            assert_eq!(
                f.call(Caller::Admin, "GET", MAPS, &[("impersonate-user", &user)], "").await.code,
                code
            );
        }
    });
}

#[test]
fn templates_are_validated_less_strictly_than_pods() {
    run(async {
        let f = start().await;
        let mut workload = deployment("d");
        let spec = &mut workload["spec"]["template"]["spec"];
        spec["hostNetwork"] = true.into();
        spec["containers"][0] = json!({"name": "c", "image": " ", "ports": [{"containerPort": 9100}]});
        let refused = f.post(PODS, &json!({"metadata": {"name": "p"}, "spec": spec})).await.refused(422);
        assert!(refused.contains("whitespace") && !refused.contains("hostPort"), "{refused}");
        let created = f.post(DEPLOYMENTS, &workload).await.ok();
        assert_eq!(created.pointer("/spec/template/spec/containers/0/ports/0/hostPort"), None);
        workload["spec"]["template"]["spec"]["containers"][0]["ports"][0]["hostPort"] = 9101.into();
        let refused = f.put(&format!("{DEPLOYMENTS}/d"), &workload).await.refused(422);
        assert!(refused.contains("must match `containerPort`"), "{refused}");
    });
}

#[test]
fn subresources_are_applied_with_ownership_of_their_own_fields_only() {
    run(async {
        let f = start().await;
        let path = format!("{DEPLOYMENTS}/d");
        f.apply_as("author", &path, &deployment("d")).await.ok();
        let mut config = deployment("d");
        (config["spec"]["replicas"], config["status"]) = (json!(7), json!({"replicas": 1}));
        let applied = f.apply_as("controller", &format!("{path}/status"), &config).await.ok();
        let entries = applied["metadata"]["managedFields"].as_array().unwrap();
        let owned = &entries.iter().find(|entry| entry["manager"] == "controller").unwrap()["fieldsV1"];
        assert_eq!(*owned, json!({"f:status": {"f:replicas": {}}}));

        let scale = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "d"}, "spec": {"replicas": 2}});
        f.apply_as("scaler", &format!("{path}/scale"), &scale).await.refused(409);
        assert_eq!(
            f.apply_as("scaler&force=true", &format!("{path}/scale"), &scale).await.ok()["spec"]["replicas"],
            2
        );
        let refused = f.apply_as("author", &path, &deployment("d")).await.refused(409);
        assert!(refused.ends_with("\"scaler\" with subresource \"scale\": .spec.replicas"), "{refused}");
    });
}

#[test]
fn custom_resources_keep_empty_sections_and_lose_nulls() {
    run(async {
        let f = start().await;
        let pool =
            json!({"type": "object", "properties": {"mode": {"type": "string", "default": "session"}}});
        let labels = json!({"type": "object", "additionalProperties": {"type": "string"}});
        let spec = json!({"type": "object", "required": ["pool"], "properties": {"pool": pool, "labels": labels,
            "size": {"type": "integer"}, "note": {"type": "string", "nullable": true}}});
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
        let definition = json!({"metadata": {"name": "poolers.example.com"}, "spec": {"group": "example.com",
            "scope": "Cluster", "names": {"plural": "poolers", "kind": "Pooler"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
        let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        let mut watch = f.watch(&format!("{definitions}?watch=1"), &[]).await;
        f.post(definitions, &definition).await.ok();
        while !orlop_registry::apiextensions::has_condition(
            &watch.next().await.unwrap()["object"],
            "Established",
        ) {}

        let config = json!({"apiVersion": "example.com/v1", "kind": "Pooler", "metadata": {"name": "a"},
            "spec": {"pool": {}, "size": null, "note": null, "labels": {"a": null}}});
        let first = f.apply_as("m", "/apis/example.com/v1/poolers/a", &config).await.ok();
        assert_eq!(first["spec"], json!({"pool": {"mode": "session"}, "note": null, "labels": {}}));
        assert_eq!(f.apply_as("m", "/apis/example.com/v1/poolers/a", &config).await.ok(), first);
    });
}

#[test]
fn node_ports_are_kept_by_name_even_if_they_share_a_number() {
    run(async {
        let f = start().await;
        let services = "/api/v1/namespaces/default/services";
        let service = |port: u16, node_port: Value| {
            let ports = ["TCP", "UDP"].map(|protocol| {
                json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": port, "nodePort": node_port})
            });
            json!({"metadata": {"name": "1st"}, "spec": {"type": "NodePort", "ports": ports}})
        };
        f.post(services, &service(53, 30053.into())).await.ok();
        let updated = f.put(&format!("{services}/1st"), &service(54, Value::Null)).await.ok();
        assert!(
            updated["spec"]["ports"].as_array().unwrap().iter().all(|port| port["nodePort"] == 30053),
            "{updated}"
        );
    });
}

#[test]
fn unusual_objects_are_accepted_and_rejected_as_by_kubernetes() {
    run(async {
        let f = start().await;
        let secrets = "/api/v1/namespaces/default/secrets";
        let secret =
            |kind: &str, data: Value| json!({"type": format!("kubernetes.io/{kind}"), "stringData": data});
        let with = |field: &str, value: Value| {
            let mut workload = deployment("d");
            workload["spec"]["template"]["spec"][field] = value;
            workload
        };
        let preference =
            json!({"matchExpressions": [{"key": "a", "operator": "In", "values": ["no label"]}]});
        let preferred = json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": preference}]});
        let file = json!({"fileKeyRef": {"volumeName": "missing", "path": "env", "key": "A"}});
        let mut recursive = with("volumes", json!([{"name": "v"}]));
        recursive["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] =
            json!([{"name": "v", "mountPath": "/v", "recursiveReadOnly": "Enabled"}]);
        let mut confined = deployment("d");
        confined["spec"]["template"]["metadata"]["annotations"] =
            json!({"container.apparmor.security.beta.kubernetes.io/c": "x"});
        let mut set = json!({"spec": deployment("d")["spec"]});
        set["spec"]["updateStrategy"] = json!({"type": "RollingUpdate"});
        for (path, mut object, code) in [
            (secrets, secret("dockerconfigjson", json!({".dockerconfigjson": "{}"})), 201),
            (secrets, secret("dockerconfigjson", json!({".dockerconfigjson": "no"})), 422),
            (secrets, secret("basic-auth", json!({"password": "p"})), 201),
            (secrets, secret("basic-auth", json!({})), 422),
            (MAPS, json!({"binaryData": {"a": "A".repeat(1_200_000)}}), 201),
            (DEPLOYMENTS, with("affinity", json!({"nodeAffinity": preferred})), 201),
            (DEPLOYMENTS, with("hostnameOverride", "No host".into()), 422),
            (
                DEPLOYMENTS,
                with(
                    "containers",
                    json!([{"name": "c", "image": "i", "env": [{"name": "A", "valueFrom": file}]}]),
                ),
                422,
            ),
            (DEPLOYMENTS, recursive, 422),
            (DEPLOYMENTS, confined, 422),
            ("/apis/apps/v1/namespaces/default/statefulsets", set, 201),
        ] {
            object["metadata"] = json!({"name": "o"});
            let answer = f.post(&format!("{path}?dryRun=All"), &object).await;
            assert_eq!(answer.code, code, "{}", answer.body["message"]);
            assert_eq!(answer.body.pointer("/spec/updateStrategy/rollingUpdate"), None);
        }

        let schema =
            json!({"type": "object", "properties": {"a": {"type": "string"}}, "additionalProperties": true});
        let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": schema}}});
        let columns = json!([{"name": "A", "type": "string", "jsonPath": ".a[1:3"}]);
        let definition = json!({"metadata": {"name": "things.example.com"}, "spec": {"group": "example.com",
            "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"}, "versions": [{"name": "v1",
            "served": true, "storage": true, "schema": schema, "additionalPrinterColumns": columns}]}});
        let answer = f.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await;
        assert!(answer.headers["warning"].to_str().unwrap().contains("stays empty"), "{}", answer.text);
        answer.ok();
    });
}
