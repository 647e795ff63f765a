//! Request bodies: YAML 1.1, incomplete bodies, duplicate fields and malicious input.

use super::*;

async fn yaml(f: &Fixture, method: &str, path: &str, text: impl Into<Bytes>) -> TestResponse {
    f.call(Caller::Admin, method, path, &[("content-type", "application/yaml")], text).await
}

fn warnings(answer: &TestResponse) -> Vec<String> {
    let texts = answer.headers.get_all("warning").iter().map(|w| w.to_str().unwrap());
    let inner = texts.map(|w| {
        let text = w.strip_prefix("299 - \"").and_then(|w| w.strip_suffix('"'));
        text.unwrap_or(w).replace("\\\"", "\"")
    });
    inner.collect()
}

#[test]
fn yaml_is_read_as_kubernetes_reads_it() {
    run(async {
        let f = start().await;
        let pod = "\u{feff}# A pod.\r\n---\r\napiVersion: v1\r\nkind: Pod\r\nmetadata: {name: p}\r\nspec:\r\n  \
            terminationGracePeriodSeconds: 3.0\r\n  automountServiceAccountToken: no\r\n  containers:\r\n  \
            - &c {name: a, image: b, stdin: on}\r\n  - {<<: *c, name: z}\r\n  volumes:\r\n  \
            - {name: v, secret: {secretName: s, defaultMode: 0400, optional: yes}}\r\n---\r\n";
        let made = yaml(&f, "POST", PODS, pod).await.ok();
        let spec = &made["spec"];
        assert_eq!(spec["terminationGracePeriodSeconds"], 3);
        assert_eq!(spec["automountServiceAccountToken"], false);
        assert_eq!(spec["volumes"][0]["secret"]["defaultMode"], 256);
        assert_eq!(
            (&spec["containers"][1]["name"], &spec["containers"][1]["stdin"]),
            (&json!("z"), &json!(true))
        );
        for value in ["yes", "5", "0400", "1.5"] {
            let map = format!("metadata: {{name: m}}\ndata: {{k: {value}}}");
            let refused = yaml(&f, "POST", MAPS, map).await.refused(400);
            assert!(refused.contains("Go struct field ConfigMap.data of type string"), "{refused}");
        }
        let utf_16: Vec<u8> = "\u{feff}metadata: {name: wide}\ndata: {k: \u{e4}}\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(yaml(&f, "POST", MAPS, utf_16).await.ok()["data"]["k"], "\u{e4}");
        // The output is read back correctly by a YAML 1.1 parser.
        let data = json!({"a": "yes", "b": "0400", "c": "2001-01-01", "d": "x\ny\n", "e": "1:30"});
        f.post(MAPS, &json!({"metadata": {"name": "out"}, "data": data})).await.ok();
        let path = format!("{MAPS}/out");
        let shown = f.call(Caller::Admin, "GET", &path, &[("accept", "application/yaml")], "").await.text;
        let lines =
            ["  a: \"yes\"\n", "  b: \"0400\"\n", "  c: \"2001-01-01\"\n", "  d: |\n", "  e: \"1:30\"\n"];
        assert!(lines.iter().all(|line| shown.contains(line)), "{shown}");
        assert_eq!(yaml(&f, "PUT", &path, shown).await.ok()["data"], data);
    });
}

#[test]
fn a_body_without_the_name_of_its_object_changes_nothing() {
    run(async {
        let f = start().await;
        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        f.post(DEPLOYMENTS, &deployment("d")).await.ok();
        let (map, deployment) = (format!("{MAPS}/a"), format!("{DEPLOYMENTS}/d"));
        let before = (f.get(&map).await.ok(), f.get(&deployment).await.ok());
        let typed = json!({"apiVersion": "v1", "kind": "ConfigMap"});
        for body in
            [json!({}), typed.clone(), json!({"metadata": {"labels": {"a": "b"}}}), json!({"data": {}})]
        {
            let refused = f.put(&map, &body).await.refused(400);
            assert!(refused.contains("name must be provided"), "{refused}");
        }
        for text in ["", "{}", "# nothing\n", "---\n", "~", "data: {}"] {
            yaml(&f, "PUT", &map, text).await.refused(400);
            yaml(&f, "PUT", &format!("{deployment}/status"), text).await.refused(400);
            yaml(&f, "PUT", &format!("{deployment}/scale"), text).await.refused(400);
            yaml(&f, "PUT", "/api/v1/namespaces/default/finalize", text).await.refused(400);
        }
        f.post(PODS, &pod("p")).await.ok();
        for subresource in ["eviction", "binding"] {
            f.post(&format!("{PODS}/p/{subresource}"), &json!({"target": {"name": "n"}})).await.refused(400);
        }
        assert_eq!(f.get(&format!("{PODS}/p")).await.code, 200);
        f.patch(&map, "merge-patch+json", &json!({"metadata": {"name": null}})).await.refused(400);
        let emptied = json!([{"op": "replace", "path": "", "value": typed}]);
        f.patch(&map, "json-patch+json", &emptied).await.refused(400);
        assert_eq!((f.get(&map).await.ok(), f.get(&deployment).await.ok()), before);
    });
}

#[test]
fn invalid_delete_options_are_rejected() {
    run(async {
        let f = start().await;
        f.post(MAPS, &config_map("a", json!({}), "1")).await.ok();
        let path = format!("{MAPS}/a");
        for options in [
            json!({"dryRun": "All"}),
            json!({"preconditions": "none"}),
            json!({"preconditions": {"uid": 5}}),
            json!({"propagationPolicy": ["Orphan"]}),
            json!({"orphanDependents": "true"}),
            json!({"gracePeriodSeconds": "0"}),
            json!({"kind": "Pod"}),
            json!([]),
            json!("x"),
        ] {
            f.delete(&path, Some(options)).await.refused(400);
            f.delete(MAPS, Some(json!({"dryRun": "All"}))).await.refused(400);
        }
        yaml(&f, "DELETE", &path, "dryRun: [All]\npreconditions: {resourceVersion: \"1\"}")
            .await
            .refused(409);
        let misspelt = f.delete(&path, Some(json!({"dryrun": ["All"], "dryRun": ["All"]}))).await;
        assert_eq!(warnings(&misspelt), ["unknown field \"dryrun\""]);
        assert_eq!(f.get(&path).await.code, 200);
        yaml(&f, "DELETE", &path, "gracePeriodSeconds: 0x0\n").await.ok();
        assert_eq!(f.get(&path).await.code, 404);
    });
}

#[test]
fn duplicate_fields_are_reported_in_every_format() {
    run(async {
        let f = start().await;
        let text = "metadata: {name: a}\ndata:\n  k: a\n  k: b\nimmutable: false\nimmutable: true\nnope: 1\n";
        let strict = yaml(&f, "POST", &format!("{MAPS}?fieldValidation=Strict"), text).await.refused(400);
        assert!(
            strict.ends_with(
                "strict decoding error: yaml: unmarshal errors:\n  line 4: key \"k\" already set in map\n  \
                 line 6: key \"immutable\" already set in map, unknown field \"nope\""
            ),
            "{strict}"
        );
        let warned = yaml(&f, "POST", MAPS, text).await;
        let expected = [
            "line 4: key \"k\" already set in map",
            "line 6: key \"immutable\" already set in map",
            "unknown field \"nope\"",
        ];
        assert_eq!(warnings(&warned), expected);
        assert_eq!((&warned.body["data"]["k"], &warned.body["immutable"]), (&json!("b"), &json!(true)));
        let mistakes = "{\"metadata\": {\"name\": \"a\"}, \"nope\": 1, \"data\": {\"k\": \"a\", \"k\": \"b\"}, \"no\": 1, \"no\": 2}";
        let json = [("content-type", "application/json")];
        let strict = format!("{MAPS}?fieldValidation=Strict");
        let strict = f.call(Caller::Admin, "POST", &strict, &json, mistakes).await.refused(400);
        let words =
            "strict decoding error: unknown field \"nope\", duplicate field \"data.k\", unknown field \"no\"";
        assert!(strict.ends_with(words), "{strict}");
        let path = format!("{MAPS}/b");
        let apply = |query: &str, text: &'static str| {
            let path = format!("{path}?fieldManager=m{query}");
            let f = &f;
            async move {
                let kind = [("content-type", "application/apply-patch+yaml")];
                f.call(Caller::Admin, "PATCH", &path, &kind, text).await
            }
        };
        let text = "{\"apiVersion\": \"v1\", \"kind\": \"ConfigMap\", \"metadata\": {\"name\": \"b\"},\n\"data\": {\"k\": \"a\", \"k\": \"b\"}}";
        let strict = apply("&fieldValidation=Strict", text).await.refused(400);
        let words = "error strict decoding YAML: error converting YAML to JSON: yaml: unmarshal errors:\n  line 2: key \"k\" already set in map";
        assert_eq!(strict, words);
        assert_eq!(warnings(&apply("", text).await), ["line 2: key \"k\" already set in map"]);
        // Unknown fields are rejected regardless of the field validation mode, because no manager could own them.
        let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: b, nmae: c}\ndatas: {}\n";
        let refused = apply("&fieldValidation=Ignore", text).await.refused(400);
        assert_eq!(
            refused,
            "failed to create typed patch object (/b; v1, Kind=ConfigMap): errors:\n  \
             .datas: field not declared in schema\n  .metadata.nmae: field not declared in schema"
        );
        let merge = |query: &str, kind: &'static str, text: &'static str| {
            let path = format!("{path}{query}");
            let f = &f;
            async move { f.call(Caller::Admin, "PATCH", &path, &[("content-type", kind)], text).await }
        };
        let text = "{\"data\": {\"k\": \"c\", \"k\": \"d\"}}";
        for kind in ["application/merge-patch+json", "application/strategic-merge-patch+json"] {
            let strict = merge("?fieldValidation=Strict", kind, text).await.refused(400);
            assert!(strict.ends_with("strict decoding error: duplicate field \"data.k\""), "{strict}");
            assert_eq!(warnings(&merge("", kind, text).await), ["duplicate field \"data.k\""]);
        }
        let text = "[{\"op\": \"add\", \"path\": \"/data/x\", \"path\": \"/data/y\", \"value\": \"1\"}]";
        let patched = merge("", "application/json-patch+json", text).await;
        assert_eq!(warnings(&patched), ["json patch duplicate field \"[0].path\""]);
    });
}

#[test]
fn malicious_bodies_are_rejected() {
    run(async {
        let f = start().await;
        let levels: String = (1..12)
            .map(|i| format!("a{i}: &a{i} [{}]\n", vec![format!("*a{}", i - 1); 9].join(",")))
            .collect();
        for (text, words) in [
            (format!("a0: &a0 lol\n{levels}"), "excessive aliasing"),
            ("[".repeat(1_000_000), "exceeded max depth"),
            ("{a: ".repeat(200_000), "exceeded max depth"),
            ("- ".repeat(500_000), "exceeded max depth"),
        ] {
            let refused = yaml(&f, "POST", MAPS, text.clone()).await.refused(400);
            assert!(refused.contains(words), "{refused}");
            let kind = [("content-type", "application/apply-patch+yaml")];
            let path = format!("{MAPS}/a?fieldManager=m");
            f.call(Caller::Admin, "PATCH", &path, &kind, text.clone()).await.refused(400);
            yaml(&f, "DELETE", &format!("{MAPS}/a"), text).await.refused(400);
        }
        for kind in ["application/json", "application/merge-patch+json"] {
            let method = if kind.contains("patch") { "PATCH" } else { "PUT" };
            let path = format!("{MAPS}/a");
            let deep = format!("{}1{}", "{\"data\":".repeat(300_000), "}".repeat(300_000));
            let refused =
                f.call(Caller::Admin, method, &path, &[("content-type", kind)], deep).await.refused(400);
            assert!(refused.contains("recursion limit exceeded"), "{refused}");
        }
    });
}

#[test]
fn a_configuration_with_a_duplicate_item_is_not_applied() {
    run(async {
        let f = start().await;
        let mut twice = deployment("d");
        twice["spec"]["template"]["spec"]["containers"][0]["env"] =
            json!([{"name": "MODE", "value": "1"}, {"name": "MODE", "value": "2"}]);
        let path = format!("{DEPLOYMENTS}/d?fieldManager=m");
        let refused = f.patch(&path, "apply-patch+yaml", &twice).await.refused(400);
        assert!(refused.contains("env: duplicate entries for key [name=\"MODE\"]"), "{refused}");
        let written = f.post(DEPLOYMENTS, &twice).await;
        assert_eq!(
            warnings(&written),
            [
                "spec.template.spec.containers[0].env[1]: hides previous definition of \"MODE\", which may be dropped when using apply"
            ]
        );
        let label = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d", "labels": {"a": "b"}}});
        let labelled = f.patch(&path, "apply-patch+yaml", &label).await.ok();
        assert_eq!(labelled["spec"], written.body["spec"]);
    });
}
