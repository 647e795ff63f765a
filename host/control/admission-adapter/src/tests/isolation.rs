//! A plugin's failure affects only the request that caused it.

use super::candidates::Fixture;
use super::*;
use orlop_client::{DeleteOptions, ResourceRef};
use orlop_testkit::eventually;
use orlop_types::resources::{LEASES, NODES, PLUGINS, PODS, SECRETS};
use serde_json::Value;

/// Traps if the name of the first request has six letters, and otherwise does `then`.
fn picky(name: &str, then: &str) -> Vec<u8> {
    let trap = "(if (i32.eq (i32.load offset=56 (local.get $ptr)) (i32.const 6)) (then unreachable))";
    let (locals, rest) =
        then.split_once("(block").map_or(("", then.to_owned()), |(a, b)| (a, format!("(block{b}")));
    admission::plugin(name, &format!("{locals} {trap} {rest}"))
}

fn poison(namespace: &str, user: UserInfo) -> AdmissionRequest {
    AdmissionRequest { name: "poison".into(), ..create(namespace, user) }
}

/// Builds a request that exceeds the fixtures' memory.
fn oversized(namespace: &str, user: UserInfo) -> AdmissionRequest {
    AdmissionRequest { object: Some(json!({ "spec": "x".repeat(1 << 20) })), ..create(namespace, user) }
}

fn node() -> UserInfo {
    UserInfo::new("system:node:w1", ["system:nodes"])
}

fn controller() -> UserInfo {
    UserInfo::new("system:serviceaccount:kube-system:replicaset-controller", Vec::<String>::new())
}

async fn ask(fixture: &Fixture, request: AdmissionRequest) -> String {
    denied(&fixture.door.mutate(&mut [request]).await[0]).to_owned()
}

async fn fixture(wasm: Vec<u8>) -> Fixture {
    Fixture::over(wasm, "{}", |api| api.client()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_make_a_plugin_fail_are_denied_and_suspend_nothing() {
    let fixture = fixture(picky("It", admission::ALLOW)).await;
    for user in [anybody(), node(), controller(), UserInfo::master("admin")] {
        for request in [poison("kube-system", user.clone()), oversized("kube-system", user)] {
            assert!(ask(&fixture, request).await.contains("failed calling admission plugin \"It\""));
        }
        assert_eq!(ask(&fixture, create("shop", anybody())).await, "");
    }
    let health = fixture.manager.sets().borrow().plugins["it"].health.clone();
    assert_eq!((health.report().failures, health.report().oversized, health.is_open()), (8, 4, false));
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_cannot_roll_a_policy_back_to_a_laxer_revision() {
    let fixture = fixture(admission::plugin("It", admission::ALLOW)).await;
    fixture.install("it", &picky("It", admission::DENY)).await;
    let strict = fixture.manager.sets().borrow().plugins["it"].clone();
    for _ in 0..5 {
        assert!(ask(&fixture, oversized("shop", anybody())).await.contains("failed calling"));
        assert!(ask(&fixture, poison("shop", anybody())).await.contains("failed calling"));
    }
    let failures = || fixture.api.peek(&PLUGINS, "", "it").unwrap().to_value()["status"]["failures"] == 10;
    eventually("the manager has seen all failures", failures).await.unwrap();
    assert!(Arc::ptr_eq(&fixture.manager.sets().borrow().plugins["it"], &strict));
    assert!(ask(&fixture, create("shop", anybody())).await.ends_with("denied by an admission plugin"));
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_built_in_plugin_lets_no_node_or_controller_through() {
    let fixture = fixture(admission::plugin("It", "unreachable")).await;
    for user in [node(), controller(), node(), controller(), node()] {
        assert!(ask(&fixture, create("kube-system", user)).await.contains("failed calling"));
    }
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_user_plugin_stops_neither_heartbeats_nor_the_control_plane() {
    let fixture = fixture(admission::plugin("It", admission::ALLOW)).await;
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Mine")).unwrap();
    manifest["admission"]["rules"] =
        json!([{ "operations": ["*"], "apiGroups": ["*"], "resources": ["*/*"] }]);
    fixture
        .install("mine", &admission::build(&manifest.to_string(), "", "(i32.const 32)", "unreachable"))
        .await;
    let leases = LEASES.clone();
    assert_eq!(
        ask(&fixture, AdmissionRequest { gvr: leases, ..create("kube-node-lease", node()) }).await,
        ""
    );
    assert_eq!(ask(&fixture, AdmissionRequest { gvr: NODES.clone(), ..create("", node()) }).await, "");
    assert_eq!(ask(&fixture, create("kube-system", controller())).await, "");
    assert!(ask(&fixture, create("kube-system", node())).await.contains("failed calling"));
    assert!(ask(&fixture, create("shop", controller())).await.contains("failed calling"));
    fixture.cancel.cancel();
}

#[tokio::test(start_paused = true)]
async fn a_node_does_not_pass_before_the_built_in_plugins_are_loaded() {
    let runtime = Arc::new(Runtime::new(&RuntimeOptions::default()).unwrap());
    let policy = watch::Sender::new(Arc::new(PluginPolicy::parse(policy::DEFAULT).unwrap()));
    let manager = PluginManager::new(runtime.clone(), &[], policy.subscribe());
    let (client, tasks, cancel) = (MemoryApi::new().client(), TaskTracker::new(), CancellationToken::new());
    let door = PluginAdmission::start(runtime, &manager, policy.subscribe(), client, tasks, cancel).unwrap();
    let own = AdmissionRequest { gvr: NODES.clone(), ..create("", node()) };
    for request in [create("kube-system", node()), own, create("kube-system", controller())] {
        assert!(denied(&door.mutate(&mut [request]).await[0]).contains("loading its admission plugins"));
    }

    door.cancel.cancel();
    let stopped_at = tokio::time::Instant::now();
    assert!(denied(&door.mutate(&mut [create("kube-system", node())]).await[0]).contains("loading"));
    assert_eq!(stopped_at.elapsed().as_secs(), 0, "the request must not delay a shutdown");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_built_in_plugin_comes_back_with_its_configuration() {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("It")).unwrap();
    manifest["configSchema"] = json!({ "type": "object" });
    let fixture =
        fixture(admission::build(&manifest.to_string(), "", "(i32.const 32)", admission::ALLOW)).await;
    let object = || fixture.api.peek(&PLUGINS, "", "it");
    eventually("its object", || object().is_some()).await.unwrap();
    let uid = object().unwrap().uid().to_owned();
    fixture.api.modify(&PLUGINS, "", "it", |plugin| plugin["spec"]["config"] = json!({ "level": "strict" }));
    let is_strict =
        || fixture.manager.sets().borrow().plugins["it"].options.config == br#"{"level":"strict"}"#;
    eventually("the configuration takes effect", is_strict).await.unwrap();

    fixture
        .api
        .client()
        .delete(ResourceRef::new(&PLUGINS, "", "it"), &DeleteOptions::default())
        .await
        .unwrap();
    eventually("a new object", || object().is_some_and(|new| new.uid() != uid)).await.unwrap();
    assert_eq!(object().unwrap().to_value()["spec"]["config"], json!({ "level": "strict" }));
    assert!(is_strict());
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_validates_the_object_with_its_own_patch() {
    let fixture = fixture(admission::plugin("It", admission::ALLOW)).await;
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Mine")).unwrap();
    manifest["admission"]["phases"] = json!(["mutate", "validate"]);
    let patch = r#"[{"op":"add","path":"/metadata/labels","value":{"team":"nobody"}}]"#;
    let data = format!("(data (i32.const 1024) {patch:?})");
    let verdict = |is_denied: &str, patch: usize| {
        format!(
            "(i32.store8 (i32.const 8192) {is_denied})
             (i32.store (i32.const 8196) (i32.const 1024)) (i32.store (i32.const 8200) (i32.const {patch}))
             (i32.store (i32.const 64) (i32.const 8192)) (i32.store (i32.const 68) (i32.const 1)) (i32.const 64)"
        )
    };
    // The object has 27 bytes without the label.
    let lacks_label = "(i32.le_u (i32.load offset=68 (local.get $ptr)) (i32.const 40))";
    let (mutate, validate) = (verdict("(i32.const 0)", patch.len()), verdict(lacks_label, 0));
    let wasm = admission::with_phases(&manifest.to_string(), &data, "(i32.const 32)", &mutate, &validate);
    let candidate = fixture.propose("mine", &wasm, json!({ "shadow": {}, "paused": true })).await;

    let mut requests = [create("shop", anybody())];
    assert!(!fixture.door.mutate(&mut requests).await[0].changed);
    assert_eq!(denied(&fixture.door.validate(&mut requests).await[0]), "");
    eventually("both phases are compared", || candidate.comparison.numbers().compared == 2).await.unwrap();
    let examples: Vec<String> = candidate.comparison.examples().into_iter().map(|e| e.candidate).collect();
    assert_eq!(examples, [r#"allowed with /metadata/labels: {"team":"nobody"}"#]);
    fixture.cancel.cancel();
}

/// Handles only requests whose name has three letters.
fn fragile(resource: &str) -> Vec<u8> {
    let trap = "(if (i32.ne (i32.load offset=56 (local.get $ptr)) (i32.const 3)) (then unreachable))";
    let body = admission::ALLOW.replacen("(block", &format!("{trap} (block"), 1);
    super::lookups::declaring("It", &body, |admission| admission["rules"][0]["resources"] = json!([resource]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_has_handled_only_secrets_is_not_suspended() {
    let fixture = fixture(fragile("secrets")).await;
    let secret = |request: AdmissionRequest| AdmissionRequest { gvr: SECRETS.clone(), ..request };
    assert_eq!(ask(&fixture, secret(create("shop", anybody()))).await, "");

    for _ in 0..3 {
        assert!(ask(&fixture, secret(poison("kube-system", anybody()))).await.contains("failed calling"));
    }
    assert!(!fixture.manager.sets().borrow().plugins["it"].health.is_open());
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_object_shows_that_a_newly_loaded_plugin_works() {
    let fixture = fixture(fragile("pods")).await;
    let pod = json!({ "metadata": { "namespace": "default", "name": "web" } });
    fixture.api.put(&PODS, pod).unwrap();

    for _ in 0..3 {
        assert!(ask(&fixture, poison("kube-system", anybody())).await.contains("failed calling"));
    }
    assert!(!fixture.manager.sets().borrow().plugins["it"].health.is_open());
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_has_never_worked_is_suspended_only_by_failures_in_kube_system() {
    let fixture = fixture(fragile("pods")).await;
    let health = fixture.manager.sets().borrow().plugins["it"].health.clone();
    let pod = json!({ "metadata": { "namespace": "shop", "name": "poison" } });
    fixture.api.put(&PODS, pod).unwrap();

    for namespace in ["shop", "blog", "wiki"].repeat(3) {
        assert!(ask(&fixture, poison(namespace, anybody())).await.contains("failed calling"));
    }
    assert!(!health.is_open() && health.report().fails_probes);

    for _ in 0..3 {
        assert!(ask(&fixture, poison("kube-system", anybody())).await.contains("failed calling"));
    }
    assert!(health.is_open());
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_latency_baseline_needs_an_object_of_kube_system() {
    let fixture = fixture(fragile("pods")).await;
    let health = fixture.manager.sets().borrow().plugins["it"].health.clone();

    for (namespace, is_enough) in [("shop", false), ("blog", false), ("kube-system", true)] {
        let pod = json!({ "metadata": { "namespace": namespace, "name": "web" } });
        fixture.api.put(&PODS, pod).unwrap();

        health.request_baseline();
        assert_eq!(ask(&fixture, create("shop", anybody())).await, "");
        assert_eq!(health.has_baseline(), is_enough);
    }
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_connections_do_not_suspend_a_newly_loaded_plugin() {
    let wasm = super::lookups::declaring("It", "unreachable", |admission| {
        admission["rules"] = json!([{ "operations": ["*"], "apiGroups": ["*"], "resources": ["*/*"] }]);
    });
    let fixture = fixture(wasm).await;

    for _ in 0..3 {
        let attach = AdmissionRequest {
            operation: Operation::Connect,
            subresource: "attach".into(),
            ..create("kube-system", anybody())
        };
        assert!(ask(&fixture, attach).await.contains("failed calling"));
    }
    assert!(!fixture.manager.sets().borrow().plugins["it"].health.is_open());
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revision_that_has_worked_elsewhere_is_reported_but_not_suspended() {
    let fixture = fixture(fragile("pods")).await;
    let health = fixture.manager.sets().borrow().plugins["it"].health.clone();
    health.set_proven(Phase::Mutate);

    for _ in 0..3 {
        assert!(ask(&fixture, poison("kube-system", anybody())).await.contains("failed calling"));
    }
    assert!(!health.is_open() && health.report().fails_probes);

    assert_eq!(ask(&fixture, create("shop", anybody())).await, "");
    assert!(!health.report().fails_probes);
    fixture.cancel.cancel();
}
