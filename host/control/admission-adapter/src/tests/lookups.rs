//! Context objects that are unavailable or delayed, and requests that user plugins never see.

use super::candidates::Fixture;
use super::*;
use async_trait::async_trait;
use bytes::Bytes;
use orlop_apimachinery::Object;
use orlop_client::{
    ApiError, DeleteOptions, ListOptions, ObjectList, PatchType, ResourceRef, WatchOptions, WatchStream,
    WriteOptions,
};
use orlop_testkit::eventually;
use orlop_types::resources::{PODS, SERVICES};
use serde_json::Value;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// An API that serves no `quotas`.
struct Contexts {
    api: MemoryApi,
    /// Whether requests for `quotas` fail as unavailable.
    ill: AtomicBool,
    /// The number of requests for single objects.
    asked: AtomicUsize,
}

impl Contexts {
    fn check(&self, gvr: &Gvr) -> Result<(), ApiError> {
        if gvr.resource != "quotas" {
            return Ok(());
        }
        let (reason, message) = if self.ill.load(Ordering::SeqCst) {
            (Reason::ServiceUnavailable, "the store has no leader")
        } else {
            (Reason::NotFound, "the server could not find the requested resource")
        };
        Err(Status::failure(reason, message).into())
    }

    fn refuse<T>() -> Result<T, ApiError> {
        Err(Status::internal("this API is read-only").into())
    }
}

#[async_trait]
impl ApiClient for Contexts {
    async fn get(&self, at: ResourceRef<'_>) -> Result<Arc<Object>, ApiError> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        self.check(at.gvr)?;
        self.api.get(at).await
    }

    async fn list(&self, gvr: &Gvr, options: &ListOptions) -> Result<ObjectList, ApiError> {
        self.check(gvr)?;
        self.api.list(gvr, options).await
    }

    async fn watch(&self, gvr: &Gvr, options: &WatchOptions) -> Result<WatchStream, ApiError> {
        self.check(gvr)?;
        self.api.watch(gvr, options).await
    }

    async fn create(&self, _: ResourceRef<'_>, _: Bytes, _: &WriteOptions) -> Result<Arc<Object>, ApiError> {
        Self::refuse()
    }

    async fn update(&self, _: ResourceRef<'_>, _: Bytes, _: &WriteOptions) -> Result<Arc<Object>, ApiError> {
        Self::refuse()
    }

    async fn patch(
        &self,
        _: ResourceRef<'_>,
        _: PatchType,
        _: Bytes,
        _: &WriteOptions,
    ) -> Result<Arc<Object>, ApiError> {
        Self::refuse()
    }

    async fn delete(&self, _: ResourceRef<'_>, _: &DeleteOptions) -> Result<(), ApiError> {
        Self::refuse()
    }
}

async fn fixture(wasm: Vec<u8>, plugins: &str) -> (Fixture, Arc<Contexts>) {
    let mut contexts = None;
    let fixture = Fixture::over(wasm, plugins, |api| {
        let (ill, asked) = (AtomicBool::default(), AtomicUsize::default());
        contexts.insert(Arc::new(Contexts { api: api.clone(), ill, asked })).clone()
    });
    let fixture = fixture.await;
    (fixture, contexts.unwrap())
}

/// Builds a plugin with a modified `admission` section.
pub(super) fn declaring(name: &str, body: &str, change: impl FnOnce(&mut Value)) -> Vec<u8> {
    let mut manifest: Value = serde_json::from_str(&admission::manifest(name)).unwrap();
    change(&mut manifest["admission"]);
    admission::build(&manifest.to_string(), "", "(i32.const 32)", body)
}

fn reads_quotas(name: &str) -> Vec<u8> {
    declaring(name, admission::ALLOW, |admission| {
        let quotas = json!({ "name": "quotas", "apiVersion": "example.com/v1", "resource": "quotas" });
        admission["context"] = json!([quotas]);
    })
}

/// Builds a plugin that matches every request.
fn sees_all(name: &str, body: &str) -> Vec<u8> {
    declaring(name, body, |admission| {
        admission["rules"] = json!([{ "operations": ["*"], "apiGroups": ["*"], "resources": ["*/*"] }]);
    })
}

const NOT_FOUND: &str = "failed calling admission plugin \"It\": the context object \"quotas\" cannot be looked \
                         up: the server could not find the requested resource";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_that_fails_is_a_failure_like_any_other() {
    let (fixture, contexts) = fixture(reads_quotas("It"), "{}").await;
    let health = fixture.manager.sets().borrow().plugins["it"].health.clone();
    assert!(denied(&fixture.ask("web").await).ends_with(NOT_FOUND));
    assert_eq!(health.report().last.unwrap().0, "Denied");
    let passed = fixture.door.mutate(&mut [create("kube-system", UserInfo::master("admin"))]).await;
    assert!(passed[0].denied.is_none());
    assert_eq!(passed[0].warnings[0], NOT_FOUND);
    assert_eq!(passed[0].audit_annotations[0].1, "ContextRefused");
    // An unavailable API is not the plugin's fault.
    contexts.ill.store(true, Ordering::SeqCst);
    let failures = health.report().failures;
    for _ in 0..5 {
        assert!(
            denied(&fixture.ask("web").await).ends_with("cannot be looked up now: the store has no leader")
        );
    }
    assert_eq!((health.report().failures, health.report().open), (failures, false));
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_optional_plugin_whose_lookup_fails_is_skipped() {
    let (fixture, _contexts) = fixture(reads_quotas("It"), "{It: {failurePolicy: Ignore}}").await;
    let passed = fixture.ask("web").await;
    assert!(passed.denied.is_none());
    assert_eq!(passed.warnings, [NOT_FOUND]);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_whose_lookup_fails_is_abandoned() {
    for rollout in [
        json!({ "canary": { "percent": 100, "minimumRequests": 100_000 } }),
        json!({ "shadow": { "minimumRequests": 100_000 } }),
    ] {
        let (fixture, contexts) = fixture(admission::plugin("It", admission::ALLOW), "{}").await;
        let candidate = fixture.propose("it", &reads_quotas("It"), rollout.clone()).await;
        contexts.ill.store(true, Ordering::SeqCst);
        assert!(fixture.ask("early").await.denied.is_none());
        assert_eq!(candidate.plugin.health.report().failures, 0, "{rollout}");
        contexts.ill.store(false, Ordering::SeqCst);
        for i in 0..5 {
            assert!(fixture.ask(&format!("web-{i}")).await.denied.is_none(), "{rollout}");
        }
        let gone = || fixture.manager.sets().borrow().candidates.is_empty();
        eventually("it is given up", gone).await.unwrap();
        let report = candidate.plugin.health.report();
        assert_eq!(report.last.unwrap().0, "Denied", "{rollout}");
        assert!(fixture.manager.sets().borrow().plugins["it"].builtin);
        fixture.cancel.cancel();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_canary_that_waits_for_an_object_delays_no_other_request() {
    let (fixture, contexts) = fixture(admission::plugin("It", admission::ALLOW), "{}").await;
    let waits = declaring("It", admission::ALLOW, |admission| {
        admission["context"] = json!([{ "name": "token", "apiVersion": "v1", "resource": "secrets",
            "objectName": "late", "live": true, "waitFor": ["late"] }]);
    });
    let canary = json!({ "canary": { "percent": 50, "minimumRequests": 100_000 } });
    let candidate = fixture.propose("it", &waits, canary).await;
    let names: Vec<String> = (0..100).map(|i| format!("web-{i}")).collect();
    let (its, others): (Vec<&String>, Vec<&String>) =
        names.iter().partition(|name| candidate.decides(&format!("pods/shop/{name}")));
    // As many as there are workers.
    let held = async { tokio::join!(fixture.ask(its[0]), fixture.ask(its[1])) };
    let other = async {
        let both = || contexts.asked.load(Ordering::SeqCst) >= 2;
        eventually("both are looked up", both).await.unwrap();
        fixture.ask(others[0]).await
    };
    tokio::select! {
        _ = held => panic!("those that wait were answered first"),
        verdict = other => assert!(verdict.denied.is_none()),
    }
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_plugins_do_not_see_requests_about_plugins() {
    let about = |resource: &'static str| AdmissionRequest {
        gvr: Gvr::new("orlop.dev", "v1", resource),
        gvk: Gvk::new("orlop.dev", "v1", "Plugin"),
        ..create("", anybody())
    };
    for body in [admission::DENY, "unreachable"] {
        let (fixture, _contexts) = fixture(admission::plugin("It", admission::ALLOW), "{}").await;
        fixture.install("mine", &sees_all("Mine", body)).await;
        assert!(fixture.ask("web").await.denied.is_some());
        for resource in ["plugins", "pluginrevisions"] {
            let passed = fixture.door.mutate(&mut [about(resource)]).await;
            assert!(passed[0].denied.is_none() && passed[0].warnings.is_empty(), "{passed:?}");
            assert!(!fixture.door.handles(Operation::Delete, &about(resource).gvr, ""));
        }
        assert!(fixture.door.handles(Operation::Delete, &Gvr::new("orlop.dev", "v1", "others"), ""));
        fixture.cancel.cancel();
    }
    // Built-in plugins do see them.
    let (fixture, _contexts) = fixture(sees_all("It", admission::DENY), "{}").await;
    assert!(fixture.door.mutate(&mut [about("plugins")]).await[0].denied.is_some());
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_wide_context_has_the_objects_of_other_namespaces() {
    // The plugin denies, but is called only if its context is not empty.
    let wasm = declaring("It", admission::DENY, |admission| {
        admission["memoize"] = true.into();
        admission["context"] = json!([{ "name": "all", "apiVersion": "v1", "resource": "services",
            "clusterScoped": true, "required": true }]);
    });
    let fixture = Fixture::over(wasm, "{}", |api| {
        let service = json!({ "metadata": { "namespace": "other", "name": "a" } });
        api.put(&SERVICES, service).unwrap();
        api.client()
    })
    .await;

    let is_cached = || fixture.door.grounds(Operation::Create, &PODS, "").is_some();
    eventually("the context is cached", is_cached).await.unwrap();
    assert!(denied(&fixture.ask("web").await).contains("denied by an admission plugin"));
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_cannot_fill_a_cluster_wide_context() {
    let services = SERVICES.clone();
    let wasm = declaring("It", admission::ALLOW, |admission| {
        admission["context"] =
            json!([{ "name": "all", "apiVersion": "v1", "resource": "services", "clusterScoped": true }]);
    });
    let (fixture, _contexts) = fixture(wasm, "{It: {failurePolicy: Ignore}}").await;

    // The plugin checks only pods.
    assert!(fixture.door.handles(Operation::Update, &services, ""));
    assert!(fixture.door.grounds(Operation::Create, &services, "").is_none());

    let service = |namespace: &str, name: &str, size: usize| json!({ "metadata": { "namespace": namespace, "name": name }, "spec": "x".repeat(size) });
    let write = async |object: Value, old: Option<Value>| {
        let mut request = create(object["metadata"]["namespace"].as_str().unwrap(), anybody());
        request.gvr = services.clone();
        request.object = Some(object);
        if let Some(old) = old {
            request.operation = Operation::Update;
            request.old_object = Some(Arc::new(Object::from_value(&old).unwrap()));
        }
        denied(&fixture.door.validate(&mut [request]).await[0]).to_owned()
    };

    // The capacity is 400 KiB. Admitted writes count before they are stored.
    assert_eq!(write(service("greedy", "a", 100_000), None).await, "");
    let denial = write(service("greedy", "b", 100_000), None).await;
    assert!(denial.contains("namespace \"greedy\" would use"), "{denial}");
    assert_eq!(write(service("shop", "a", 50_000), None).await, "");

    // So do objects that were stored without admission. They can still shrink.
    let large = service("earlier", "a", 500_000);
    fixture.api.put(&services, large.clone()).unwrap();
    while write(service("earlier", "b", 1), None).await.is_empty() {
        tokio::task::yield_now().await;
    }
    assert_ne!(write(service("earlier", "a", 500_001), Some(large.clone())).await, "");
    assert_eq!(write(service("earlier", "a", 400_000), Some(large)).await, "");
    assert_eq!(write(service("small", "a", 1000), None).await, "");
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_in_a_cluster_wide_context_cannot_get_a_plugin_suspended() {
    // Traps unless the first request's first context is `[]`.
    let list_length = "(i32.load offset=4 (i32.load offset=80 (local.get $ptr)))";
    let body = format!("(local $unused i32) (if (i32.gt_u {list_length} (i32.const 2)) (then unreachable))");
    let wasm =
        declaring("It", &admission::ALLOW.replacen("(block", &format!("{body} (block"), 1), |admission| {
            admission["context"] =
                json!([{ "name": "all", "apiVersion": "v1", "resource": "services", "clusterScoped": true }]);
        });
    let services = SERVICES.clone();
    let fixture = Fixture::over(wasm, "{}", |api| {
        api.put(&services, json!({ "metadata": { "namespace": "tenant", "name": "odd" } })).unwrap();
        api.client()
    })
    .await;

    let health = fixture.manager.sets().borrow().plugins["it"].health.clone();
    for _ in 0..20 {
        assert!(denied(&fixture.ask("web").await).contains("failed calling admission plugin"));
    }
    assert!(health.report().degraded && !health.is_open());

    fixture
        .api
        .client()
        .delete(ResourceRef::new(&services, "tenant", "odd"), &DeleteOptions::default())
        .await
        .unwrap();
    while !denied(&fixture.ask("web").await).is_empty() {
        tokio::task::yield_now().await;
    }
    assert!(!health.report().degraded);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_cluster_wide_context_does_not_excuse_a_broken_plugin() {
    let wasm = declaring("It", "unreachable", |admission| {
        admission["context"] =
            json!([{ "name": "all", "apiVersion": "v1", "resource": "services", "clusterScoped": true }]);
    });
    let fixture = Fixture::over(wasm, "{}", |api| {
        let large = json!({ "metadata": { "namespace": "a", "name": "a" }, "spec": "x".repeat(150_000) });
        api.put(&SERVICES, large).unwrap();
        api.client()
    })
    .await;

    let health = fixture.manager.sets().borrow().plugins["it"].health.clone();
    for _ in 0..3 {
        assert!(fixture.door.mutate(&mut [create("kube-system", anybody())]).await[0].denied.is_some());
    }
    assert!(health.is_open());
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_is_not_called_without_its_required_context() {
    let wasm = declaring("It", admission::DENY, |admission| {
        admission["context"] =
            json!([{ "name": "all", "apiVersion": "v1", "resource": "services", "required": true }]);
    });
    for rollout in [
        json!({ "canary": { "percent": 100, "minimumRequests": 100_000 } }),
        json!({ "shadow": { "minimumRequests": 100_000 } }),
    ] {
        let (fixture, _contexts) = fixture(admission::plugin("It", admission::ALLOW), "{}").await;
        let candidate = fixture.propose("it", &wasm, rollout.clone()).await;

        assert_eq!(denied(&fixture.ask("web").await), "");
        if rollout["shadow"].is_object() {
            eventually("it is compared", || candidate.comparison.numbers().compared == 1).await.unwrap();
        }
        assert_eq!(candidate.plugin.health.calls(), 0, "{rollout}");
        fixture.cancel.cancel();
    }
}
