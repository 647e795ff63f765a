use super::policy::input::AdmissionInput;
use super::*;
use crate::replay::replay;
use crate::workbench::{ConfigRejection, Host, PlanRejection};
use orlop_plugin_set::record::{Entry, Outcome};
use orlop_plugin_set::vocabulary::NameError;
use orlop_scheduler::framework::PluginError;
use serde_json::json;
use std::io::Read;

/// Loads a prebuilt plugin from the fixtures.
fn frozen(workbench: &Workbench, name: &str) -> Compiled {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/fixtures/frozen").join(name);
    let mut wasm = Vec::new();
    flate2::read::GzDecoder::new(fs::File::open(path).unwrap()).read_to_end(&mut wasm).unwrap();
    workbench.load(&wasm).unwrap()
}

/// A host without scheduler plugins or schemas that accepts everything.
const HOST: Host = Host {
    scheduler_plugins: crate::host::HOST.scheduler_plugins,
    interpreters: &[],
    precompiled: None,
    open_scheduler: |_, _, _, _| {
        Err(PluginError::Refused { message: "no scheduler plugins here".to_owned() })
    },
    check_config: |_, _| Ok(()),
    check_plan: |_, _| Ok(()),
    check_object: |_, _, _| Ok(()),
};

fn workbench() -> Workbench {
    Workbench::deterministic(HOST, None).unwrap()
}

fn golden(input: Value) -> Golden {
    Golden { path: PathBuf::from("input.json"), input }
}

#[test]
fn an_admission_plugin_receives_requests_and_its_patch_is_applied() {
    let workbench = workbench();
    let plugin = frozen(&workbench, "0.4.0/default-toleration-seconds.wasm.gz");
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "p", "namespace": "n" }, "spec": {} });
    let node = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "x" } });
    let test = golden(json!({ "requests": [
        { "operation": "CREATE", "resource": "pods", "object": pod },
        { "operation": "CREATE", "resource": "nodes", "object": node },
    ] }));
    let out = test.run(&workbench, &plugin).unwrap();
    let first = &out["requests"][0];
    assert_eq!(first["title"], "CREATE pods/p");
    assert_eq!(first["allowed"], true);
    assert_eq!(first["object"]["spec"]["tolerations"].as_array().unwrap().len(), 2, "{first}");
    assert_eq!(first["object"]["spec"].as_object().unwrap().len(), 1, "defaults are not shown: {first}");
    assert_eq!(out["requests"][1], json!({ "title": "CREATE nodes/x", "asked": false }));
    assert_eq!(test.run(&workbench, &plugin).unwrap(), out, "it is deterministic");
}

#[test]
fn a_controller_plugin_plans_and_an_invalid_configuration_is_a_failure() {
    let workbench = workbench();
    let plugin = frozen(&workbench, "root-ca-certificate-publisher.wasm.gz");
    let requests = json!([{ "title": "new", "key": { "name": "shop" }, "object": { "metadata": { "name": "shop" } }, "inputs": { "published": [] } }]);
    let config = json!({ "rootCA": "-----BEGIN CERTIFICATE-----" });
    let out = golden(json!({ "config": config, "requests": requests })).run(&workbench, &plugin).unwrap();
    assert_eq!(out["requests"][0]["title"], "new");
    assert_eq!(out["requests"][0]["plan"]["writes"][0]["op"], "create", "{out}");
    let out = golden(json!({ "config": { "rootCA": "no" }, "requests": requests }))
        .run(&workbench, &plugin)
        .unwrap();
    assert_eq!(out["failure"]["reason"], "Refused", "{out}");
}

#[test]
fn a_number_in_place_of_an_optional_text_is_ignored() {
    let workbench = workbench();
    let plugin = frozen(&workbench, "0.4.0/default-toleration-seconds.wasm.gz");
    let node = json!({ "metadata": { "name": "x" } });
    let request =
        json!({ "title": 404, "name": 7, "operation": "CREATE", "resource": "nodes", "object": node });

    let output = golden(json!({ "requests": [request] })).run(&workbench, &plugin).unwrap();
    assert_eq!(output["requests"][0]["title"], "CREATE nodes/x");
}

#[test]
fn host_rejections_appear_in_the_output() {
    let request = json!({ "key": { "name": "shop" }, "object": { "metadata": { "name": "shop" } }, "inputs": { "published": [] } });
    let input = json!({ "config": { "rootCA": "-----BEGIN CERTIFICATE-----" }, "requests": [request] });
    let run = |host: Host| {
        let workbench = Workbench::deterministic(host, None).unwrap();
        let plugin = frozen(&workbench, "root-ca-certificate-publisher.wasm.gz");
        golden(input.clone()).run(&workbench, &plugin).unwrap()
    };
    let out = run(Host { check_config: |_, _| Err(ConfigRejection::NotAnObject), ..HOST });
    assert_eq!(
        out,
        json!({ "failure": { "reason": "InvalidSpec", "message": "spec.config: must be an object" } })
    );
    let out =
        run(Host { check_plan: |_, _| Err(PlanRejection::Refused("writes[0]: no".to_owned())), ..HOST });
    let first = &out["requests"][0];
    assert_eq!(first["failure"], json!({ "reason": "Forbidden", "message": "writes[0]: no" }));
    assert_eq!(first["plan"]["writes"][0]["op"], "create", "what it planned is shown all the same");
    let out = run(Host { check_plan: |_, _| Err(PlanRejection::Invalid("no plan".to_owned())), ..HOST });
    let first = &out["requests"][0];
    assert_eq!(first["failure"]["reason"], "BadOutput");
    assert!(first["plan"].is_null() && first["nonsense"]["plans"].is_array(), "{first}");
}

#[test]
fn invalid_inputs_are_reported_with_their_path() {
    let workbench = workbench();
    let controller = frozen(&workbench, "root-ca-certificate-publisher.wasm.gz");
    let admission = frozen(&workbench, "0.4.0/default-toleration-seconds.wasm.gz");
    let config = json!({ "rootCA": "-----BEGIN CERTIFICATE-----" });
    for (plugin, input, expected) in [
        (&controller, json!({ "request": [] }), "the input has the unknown field `request`"),
        (
            &controller,
            json!({ "config": config, "requests": [{ "key": { "name": "a" }, "objekt": null }] }),
            "requests[0] has the unknown field `objekt`; valid fields are title, key, object",
        ),
        (
            &admission,
            json!({ "requests": [{ "operation": "CREATE", "key": {} }] }),
            "requests[0] has the unknown field `key`",
        ),
        (&admission, json!({ "requests": [1] }), "requests[0] must be an object"),
        (&controller, json!({ "config": config, "requests": [{}] }), "requests[0].key.name is missing"),
        (&controller, json!({ "config": config, "requests": 1 }), "requests must be a list"),
        (
            &admission,
            json!({ "requests": [{ "operation": "MAKE" }] }),
            "invalid operation `MAKE`; expected CREATE",
        ),
        (&admission, json!({ "requests": [{ "operation": "CREATE" }] }), "resource must be a plural"),
        (&admission, json!([]), "the input must be an object"),
    ] {
        let error = ErrorChain(&golden(input).run(&workbench, plugin).unwrap_err()).to_string();
        assert!(error.contains(expected) && error.contains("input.json"), "{error} / {expected}");
    }
}

#[test]
fn objects_and_the_names_of_inputs_are_checked() {
    let host = Host {
        check_object: |at, resource, _| Err(NameError::Scalar { path: format!("{at}/{resource}") }),
        ..HOST
    };
    let workbench = Workbench::deterministic(host, None).unwrap();
    let controller = frozen(&workbench, "root-ca-certificate-publisher.wasm.gz");
    let admission = frozen(&workbench, "0.4.0/default-toleration-seconds.wasm.gz");
    let config = json!({ "rootCA": "-----BEGIN CERTIFICATE-----" });
    let reconcile = |fields: Value| {
        let mut request = json!({ "key": { "name": "a" } });
        request.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        json!({ "config": config, "requests": [request] })
    };
    for (plugin, input, expected) in [
        (
            &controller,
            reconcile(json!({ "key": { "nam": "a" } })),
            "requests[0].key has the unknown field `nam`",
        ),
        (&controller, reconcile(json!({ "object": {} })), "requests[0].object: `v1/namespaces`"),
        (
            &controller,
            reconcile(json!({ "inputs": { "publishd": [] } })),
            "requests[0].inputs has `publishd`, but the manifest declares published; did you mean `published`?",
        ),
        (
            &controller,
            reconcile(json!({ "inputs": { "published": [{}] } })),
            "requests[0].inputs.published[0]: `v1/configmaps`",
        ),
        (
            &admission,
            json!({ "requests": [{ "operation": "CREATE", "resource": "pod", "object": {} }] }),
            "requests[0].object: `v1/pod`",
        ),
        (
            &admission,
            json!({ "requests": [{ "operation": "CREATE", "resource": "pods", "context": { "quota": null } }] }),
            "requests[0].context has `quota`, but the manifest declares none",
        ),
        (
            &admission,
            json!({ "requests": [{ "operation": "CREATE", "resource": "pods", "user": { "name": "x" } }] }),
            "requests[0].user has the unknown field `name`; valid fields are username, uid, groups, extra",
        ),
    ] {
        let error = ErrorChain(&golden(input).run(&workbench, plugin).unwrap_err()).to_string();
        assert!(error.contains(expected), "{error} / {expected}");
    }
}

#[test]
fn changes_must_be_possible() {
    let workbench = workbench();
    let plugin = frozen(&workbench, "root-ca-certificate-publisher.wasm.gz");
    let config = json!({ "rootCA": "-----BEGIN CERTIFICATE-----" });
    let run = |changes: Value| {
        let namespace = json!({ "metadata": { "name": "there" } });
        let input =
            json!({ "config": config, "objects": { "v1/namespaces": [namespace] }, "changes": changes });
        golden(input).run(&workbench, &plugin).map_err(|e| ErrorChain(&e).to_string())
    };
    let namespace = |name: &str| json!({ "metadata": { "name": name } });
    let out = run(json!([
        { "resource": "v1/namespaces", "delete": namespace("there") },
        { "resource": "v1/namespaces", "add": namespace("there"), "title": "again" },
    ]));
    let changes = json!([{ "title": "delete v1/namespaces there", "keys": [{ "name": "there" }] }, { "title": "again", "keys": [{ "name": "there" }] }]);
    assert_eq!(out.unwrap()["changes"], changes);
    for (change, expected) in [
        (
            json!({ "resource": "v1/namespaces", "add": namespace("there") }),
            "changes[0].add: v1/namespaces there already exists",
        ),
        (
            json!({ "resource": "v1/namespaces", "update": namespace("x") }),
            "changes[0].update: v1/namespaces x does not exist",
        ),
        (json!({ "resource": "v1/namespaces" }), "changes[0] must have one of add, update and delete"),
        (json!({ "add": namespace("x") }), "changes[0].resource is missing"),
        (json!({ "resource": "v1/namespaces", "added": namespace("x") }), "did you mean `add`?"),
        (json!({ "resource": "v1/namespaces", "add": {} }), "changes[0].add.metadata.name is missing"),
    ] {
        let error = run(json!([change])).unwrap_err();
        assert!(error.contains(expected), "{error} / {expected}");
    }
}

#[test]
fn the_writes_of_a_plan_are_performed() {
    let workbench = workbench();
    let plugin = frozen(&workbench, "root-ca-certificate-publisher.wasm.gz");
    let published = json!({ "metadata": { "name": "kube-root-ca.crt", "namespace": "shop", "resourceVersion": "77" }, "data": { "ca.crt": "old" } });
    let run = |published: &Value| {
        let request = json!({ "key": { "name": "shop" }, "object": { "metadata": { "name": "shop" } }, "inputs": { "published": [published] } });
        let input = json!({ "config": { "rootCA": "-----BEGIN CERTIFICATE-----" }, "requests": [request] });
        golden(input).run(&workbench, &plugin).unwrap()["requests"][0].take()
    };

    assert_eq!(run(&published).get("failure"), None);

    let mut immutable = published;
    immutable["immutable"] = true.into();
    let result = run(&immutable);
    assert!(result["failure"]["message"].as_str().is_some_and(|it| it.contains("immutable")), "{result}");
}

#[test]
fn tests_are_loaded_and_expected_outputs_are_written() {
    let directory = tempfile::tempdir().unwrap();
    let error = load(&directory.path().join("tests")).unwrap_err().to_string();
    assert!(error.contains("there are no golden tests") && error.contains("--update"), "{error}");
    fs::write(directory.path().join("b.yaml"), "pods: []\nconfig: {a: 1}\n").unwrap();
    fs::write(directory.path().join("a.json"), "{}").unwrap();
    fs::write(directory.path().join("a.expected.json"), "{}").unwrap();
    let tests = load(directory.path()).unwrap();
    assert_eq!(tests.iter().map(Golden::name).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(tests[1].config(), json!({ "a": 1 }));
    assert_eq!(tests[1].expected().unwrap(), None);
    tests[1].update(&json!({ "pods": [] })).unwrap();
    assert_eq!(tests[1].expected().unwrap(), Some(json!({ "pods": [] })));
    fs::write(directory.path().join("c.json"), "{").unwrap();
    assert!(load(directory.path()).unwrap_err().to_string().contains("c.json"));
}

#[test]
fn replay_detects_a_changed_response() {
    let workbench = workbench();
    let plugin = frozen(&workbench, "root-ca-certificate-publisher.wasm.gz");
    let config = json!({ "rootCA": "-----BEGIN CERTIFICATE-----" });
    let request = json!({ "key": { "name": "shop" }, "object": { "metadata": { "name": "shop" } } });
    let request = format::read::<ControllerRequest>("request", &request).unwrap().to_batch(None);
    let call = orlop_plugin_set::record::Call::Reconcile { request };
    let outcome = workbench.open(&plugin, &config).unwrap().perform(&call);
    assert!(matches!(&outcome, Outcome::Answer(a) if a["plans"][0]["writes"].is_array()), "{outcome:?}");
    let opened = Entry::Opened { instance: 0, digest: plugin.digest().to_string(), config };
    let called = |outcome: &Outcome| Entry::Called {
        instance: 0,
        call: call.clone(),
        outcome: outcome.clone(),
        seed: None,
        now: None,
    };
    let same = [opened.clone(), called(&outcome), called(&outcome)];
    let result = replay(&workbench, &plugin, same.into_iter().map(Ok)).unwrap();
    assert_eq!((result.calls(), result.different(), result.is_same()), (2, 0, true));
    let other = Outcome::Answer(json!({ "plans": [{}] }));
    let result =
        replay(&workbench, &plugin, [opened, called(&outcome), called(&other)].into_iter().map(Ok)).unwrap();
    assert_eq!((result.calls(), result.different(), result.is_same()), (2, 1, false));
    assert_eq!(result.differences[0].number, 2);
    let lost = replay(&workbench, &plugin, [called(&outcome)].into_iter().map(Ok)).unwrap();
    assert!(!lost.is_same(), "a call of an instance that was never opened");
}

/// Returns an input as a plugin with this manifest section receives it.
fn prepared<T: TestInput>(kind: &str, section: Value, input: Value) -> Result<T, String> {
    let version = if kind == "scheduler" { "2.0.0" } else { "1.0.0" };
    let manifest = json!({ "manifestVersion": 1, "name": "m", "kind": kind,
        "world": format!("orlop:{kind}/{kind}@{version}"), kind: section });
    let manifest = Manifest::parse(manifest.to_string().as_bytes()).unwrap();
    golden(input).prepared(&workbench(), &manifest).map_err(|error| ErrorChain(&error).to_string())
}

#[test]
fn objects_get_the_defaults_of_the_api_server() {
    let pod = json!({ "metadata": { "name": "p", "labels": { "app": "a" } }, "spec": {
        "containers": [{ "name": "c", "resources": { "limits": { "example.com/gpu": 2, "cpu": 0.5 } } }],
        "topologySpreadConstraints": [{ "labelSelector": {}, "matchLabelKeys": ["app"] }],
    } });
    let requests = |pod: &Value| pod["spec"]["containers"][0]["resources"]["requests"].clone();
    let expected = json!({ "example.com/gpu": "2", "cpu": "500m" });

    let node = json!({ "metadata": { "name": "a" }, "status": { "capacity": { "cpu": 4 } } });
    let scheduler = |input| prepared::<SchedulerInput>("scheduler", json!({ "hooks": ["filter"] }), input);
    let input = scheduler(
        json!({ "nodes": [node], "pods": [pod], "placed": [pod], "objects": { "v1/pods": [pod] } }),
    )
    .unwrap();
    for pods in [&input.pods, &input.placed, &input.objects["v1/pods"]] {
        assert_eq!(requests(&pods[0]), expected);
    }
    assert_eq!(input.nodes[0]["status"]["allocatable"], json!({ "cpu": "4" }));
    let selector = &input.pods[0]["spec"]["topologySpreadConstraints"][0]["labelSelector"];
    assert_eq!(selector["matchExpressions"][0]["values"], json!(["a"]));
    let error = scheduler(json!({ "nodes": [{ "metadata": { "labels": { "tier": 3 } } }] })).err().unwrap();
    assert!(error.contains("nodes[0]") && error.contains("labels"), "{error}");

    let all = json!({ "name": "all", "apiVersion": "v1", "resource": "pods", "by": "namespace" });
    let mut few = all.clone();
    (few["name"], few["fields"]) = (json!("few"), json!(["spec.restartPolicy"]));
    let counts = json!({ "name": "counts", "apiVersion": "v1", "resource": "pods", "by": "ownedCounts",
        "groupBy": ["spec.restartPolicy"] });
    let section = json!({ "name": "m", "primary": { "apiVersion": "v1", "resource": "pods" }, "watches": [],
        "inputs": [all, few, counts] });
    let inputs = json!({ "all": [pod], "few": [pod], "counts": [pod, pod] });
    let request = json!({ "key": { "name": "p" }, "object": pod, "inputs": inputs });
    let input: ControllerInput = prepared("controller", section, json!({ "requests": [request] })).unwrap();
    let request = json!(input.requests[0]);
    assert_eq!(
        [requests(&request["object"]), requests(&request["inputs"]["all"][0])],
        [expected.clone(), expected.clone()]
    );
    let projected = json!([{ "metadata": { "name": "p" }, "spec": { "restartPolicy": "Always" } }]);
    assert_eq!(request["inputs"]["few"], projected);
    let counted = json!([{ "count": 2, "object": { "spec": { "restartPolicy": "Always" } } }]);
    assert_eq!(request["inputs"]["counts"], counted);

    let rule = json!({ "operations": ["UPDATE"], "apiGroups": [""], "resources": ["pods"] });
    let request = json!({ "operation": "UPDATE", "resource": "pods", "object": pod, "oldObject": pod });
    let section = json!({ "phases": ["validate"], "rules": [rule] });
    let input: AdmissionInput = prepared("admission", section, json!({ "requests": [request] })).unwrap();
    let request = &input.requests[0];
    assert_eq!([requests(&request.object), requests(&request.old_object)], [expected.clone(), expected]);
}

#[test]
fn inputs_and_expected_outputs_may_have_a_byte_order_mark() {
    let directory = tempfile::tempdir().unwrap();
    let text = "\u{feff}{\"config\": {\"a\": 1}}\r\n";
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, bytes) in [("a.json", text.as_bytes()), ("b.json", &wide), ("c.yaml", &wide)] {
        let path = directory.path().join(name);
        fs::write(&path, bytes).unwrap();
        fs::write(path.with_extension("expected.json"), bytes).unwrap();
    }
    let tests = load(directory.path()).unwrap();
    assert_eq!(tests.len(), 3);
    for test in tests {
        assert_eq!(test.config(), json!({ "a": 1 }));
        assert_eq!(test.expected().unwrap(), Some(json!({ "config": { "a": 1 } })));
    }
}
