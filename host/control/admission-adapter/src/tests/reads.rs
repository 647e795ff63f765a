//! Gets and lists, and the confinement of a plugin.

use super::candidates::Fixture;
use super::rounds::{FIRST_ROUND, ON_ERROR, pod, policy};
use super::*;
use crate::decision::Decision;
use crate::resolver::QueryContext;
use orlop_client::{DeleteOptions, PatchType, ResourceRef, WriteOptions};
use orlop_queries::{Origin, SideEffects};
use orlop_testkit::eventually;
use orlop_types::resources::{NAMESPACES, PLUGINS, PODS};
use serde_json::Value;

const BY_HOST: &str = r#"{"queries":[{"list":{"apiVersion":"v1","resource":"pods","index":{"path":"spec.hosts[]","value":"www"}}}]}"#;
/// Denies a request if a pod has the host `www`.
pub(super) const UNIQUE: [(&str, &str); 3] =
    [(FIRST_ROUND, BY_HOST), ON_ERROR, (r#""result":[{"#, r#"{"message":"the host is taken"}"#)];

impl Fixture {
    pub(super) fn store(&self, request: AdmissionRequest) {
        self.api.put(&PODS, request.object.unwrap()).unwrap();
    }

    pub(super) async fn delete_pod(&self, namespace: &str, name: &str) {
        self.api.delete(ResourceRef::new(&PODS, namespace, name), &DeleteOptions::default()).await.unwrap();
    }

    /// Returns the answer as the plugin receives it. The default resource is pods.
    async fn query(&self, kind: &str, fields: Value) -> Value {
        let decision = self.query_within(waiting::TIMEOUT, kind, fields).await;
        serde_json::from_slice::<Value>(&decision.round().attributes).unwrap()["answers"][0].take()
    }

    async fn query_within(&self, timeout: Duration, kind: &str, fields: Value) -> Decision {
        let mut query = json!({ "apiVersion": "v1", "resource": "pods" });
        json_patch::merge(&mut query, &fields);
        let queries = serde_json::from_value(json!([{ kind: query }])).unwrap();

        let link = self.door.chain().readers()[0].clone();
        let request = &create("shop", anybody());
        let origin = Origin { namespace: "shop", side_effects: SideEffects::Allowed };
        let deadline = Instant::now() + timeout;
        let context =
            QueryContext { request, origin, deadline, hides_object: false, is_enforced: true, replay: &[] };

        let mut decision =
            Decision::new("policy", "1", wire::request(link.manifest().unwrap(), request, Vec::new()));
        link.resolver.as_ref().unwrap().answer(&mut decision, queries, context).await.unwrap();
        decision
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_uses_up_its_time_is_not_an_outage() {
    let fixture = Fixture::with_policy(&policy(&UNIQUE), json!({})).await;
    let decision = fixture.query_within(Duration::ZERO, "list", json!({})).await;

    assert!(decision.is_overdue && !decision.may_be_outage());
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lookup_sees_every_earlier_write_even_across_a_broken_watch() {
    let fixture = Fixture::with_policy(&policy(&UNIQUE), json!({})).await;
    let attempt = || fixture.validate(AdmissionRequest { dry_run: true, ..pod("blog", "web", "www") });

    for round in 0..4 {
        assert_eq!(denied(&attempt().await), "");
        for i in 0..300 {
            fixture.store(pod("shop", &format!("other-{round}-{i}"), "other"));
        }
        fixture.store(pod("shop", "web", "www"));
        assert_eq!(denied(&attempt().await), "the host is taken");

        if round == 1 {
            fixture.api.disconnect();
        }
        fixture.delete_pod("shop", "web").await;
    }
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_of_several_concurrent_requests_takes_a_value() {
    let fixture = Fixture::with_policy(&policy(&UNIQUE), json!({})).await;
    let requests = (0..8).map(|i| pod(&format!("tenant-{i}"), "web", "www"));

    let create = async |request: AdmissionRequest| {
        let verdict = fixture.validate(request.clone()).await;
        if verdict.denied.is_none() {
            fixture.store(request);
        }
        verdict
    };
    let verdicts = futures::future::join_all(requests.map(&create)).await;

    assert_eq!(fixture.api.peek_all(&PODS).len(), 1);
    assert_eq!(verdicts.iter().filter(|verdict| denied(verdict) == "the host is taken").count(), 7);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_cannot_fill_a_list_that_all_depend_on() {
    let all = r#"{"queries":[{"list":{"apiVersion":"v1","resource":"pods"}}]}"#;
    let unlabelled = r#"{"queries":[{"list":{"apiVersion":"v1","resource":"pods","labelSelector":"!a"}}]}"#;

    for (query, askers) in [(all, &["a"][..]), (unlabelled, &["a", "b", "c"])] {
        let mut fixture = Fixture::with_policy(&policy(&[(FIRST_ROUND, query)]), json!({})).await;
        let large =
            AdmissionRequest { operation: Operation::Update, ..pod("greedy", "web", &"x".repeat(200_000)) };

        for asker in askers {
            assert_eq!(denied(&fixture.validate(large.clone()).await), "");
            assert_eq!(denied(&fixture.validate(pod(asker, "web", "a")).await), "");
        }
        assert!(denied(&fixture.validate(large.clone()).await).contains("of its share"));

        // This activates a new revision, which has made no query.
        fixture.connect();
        assert!(denied(&fixture.validate(large).await).contains("of its share"));
        fixture.cancel.cancel();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_starts_later_applies_the_learned_shares() {
    let query = r#"{"queries":[{"list":{"apiVersion":"v1","resource":"pods","labelSelector":"!a"}}]}"#;
    let fixture = Fixture::with_policy(&policy(&[(FIRST_ROUND, query)]), json!({})).await;
    let start = || {
        let tasks = TaskTracker::new();
        let admission = PluginAdmission::start(
            fixture.door.runtime.clone(),
            &*fixture.manager,
            fixture.door.policy.clone(),
            fixture.api.client(),
            tasks.clone(),
            fixture.cancel.clone(),
        );
        let admission = Arc::new(admission.unwrap());
        tasks.spawn(admission.clone().sync_learned_lists(fixture.api.client()));
        admission
    };

    start().validate(&mut ["a", "b", "c"].map(|asker| pod(asker, "web", "a"))).await;
    eventually("the list is recorded", || fixture.plugin_status("sharedLists").is_object()).await.unwrap();

    let later = start();
    let large = AdmissionRequest { dry_run: true, ..pod("greedy", "web", &"x".repeat(200_000)) };
    eventually("the shares apply", || later.context.charge(&later.chain(), &large).is_err()).await.unwrap();

    let at = ResourceRef::new(&PLUGINS, "", "policy");
    let disable = json!({ "spec": { "enabled": false } }).to_string();
    fixture.api.patch(at, PatchType::Merge, disable.into(), &WriteOptions::default()).await.unwrap();
    eventually("the record is removed", || fixture.plugin_status("sharedLists").is_null()).await.unwrap();
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_declared_list_has_shares_before_its_first_use() {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Policy")).unwrap();
    manifest["queries"] = json!({ "reads": [{ "apiVersion": "v1", "resource": "pods", "shared": true }] });
    let fixture = Fixture::with_policy(&admission::scripted(&manifest.to_string(), &[]), json!({})).await;

    let large = pod("greedy", "web", &"x".repeat(200_000));
    assert!(denied(&fixture.validate(large).await).contains("of its share"));
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confined_plugin_reads_only_its_namespaces_and_declared_fields() {
    let fixture = Fixture::with_policy(&policy(&UNIQUE), json!({ "namespaces": ["shop", "wiki"] })).await;
    for namespace in ["blog", "shop", "wiki"] {
        let mut request = pod(namespace, "web", "www");
        request.object.as_mut().unwrap()["metadata"]["labels"] = json!({ "team": namespace });
        fixture.store(request);
    }

    let found = fixture.query("get", json!({ "namespace": "shop", "name": "web" })).await["result"].take();
    assert!(
        found["kind"] == "Pod" && found["apiVersion"] == "v1" && found["spec"]["hosts"][0] == "www",
        "{found}"
    );
    assert!(found["metadata"]["labels"].is_null());

    let index = json!({ "path": "spec.hosts[]", "value": "www" });
    for (list, expected) in [
        (json!({}), &["shop", "wiki"][..]),
        (json!({ "index": index }), &["shop", "wiki"]),
        (json!({ "index": index, "namespace": "shop" }), &["shop"]),
        (json!({ "labelSelector": "team!=shop" }), &["wiki"]),
    ] {
        let answer = fixture.query("list", list).await;
        let pods = answer["result"].as_array().unwrap();
        assert_eq!(pods.iter().map(|pod| &pod["metadata"]["namespace"]).collect::<Vec<_>>(), expected);
    }

    for (kind, query, expected) in [
        ("get", json!({ "namespace": "blog", "name": "web" }), "spec.namespaces"),
        ("get", json!({ "name": "web" }), "needs a namespace"),
        ("list", json!({ "namespace": "blog" }), "spec.namespaces"),
        ("list", json!({ "resource": "secrets" }), "not declared"),
        ("list", json!({ "index": { "path": "spec", "value": "" } }), "not declared"),
        ("list", json!({ "labelSelector": "a in" }), "invalid label selector"),
    ] {
        let answer = fixture.query(kind, query).await;
        assert!(answer["error"].as_str().is_some_and(|error| error.contains(expected)), "{answer}");
    }

    assert_eq!(denied(&fixture.validate(pod("shop", "new", "www")).await), "the host is taken");
    assert_eq!(denied(&fixture.validate(pod("blog", "new", "www")).await), "");
    assert_eq!(fixture.plugin_status("admission.namespaces"), json!(["shop", "wiki"]));
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_contexts_of_a_confined_plugin_omit_other_namespaces() {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Policy")).unwrap();
    manifest["admission"]["context"] = json!([
        { "name": "pods", "apiVersion": "v1", "resource": "pods", "clusterScoped": true },
        { "name": "some", "apiVersion": "v1", "resource": "namespaces", "clusterScoped": true, "most": 1 },
        { "name": "one", "apiVersion": "v1", "resource": "namespaces", "clusterScoped": true, "objectName": "blog" },
    ]);
    let wasm = admission::scripted(&manifest.to_string(), &[]);
    let fixture = Fixture::with_policy(&wasm, json!({ "namespaces": ["shop"] })).await;
    for namespace in ["blog", "shop"] {
        fixture.api.put(&NAMESPACES, json!({ "metadata": { "name": namespace } })).unwrap();
        fixture.store(pod(namespace, "web", "www"));
    }

    let chain = fixture.door.chain();
    let source = &fixture.door.context;
    let link = chain.links().last().unwrap();
    let is_synced = || source.seen(link.manifest().unwrap().context.iter()).is_some();
    orlop_testkit::eventually("the caches are filled", is_synced).await.unwrap();

    let request = create("shop", anybody());
    let prefetched = source.prefetch(&chain, Phase::Mutate, &request, &mut Lists::default()).await;
    let mut contexts = prefetched.into_values().map(|(_, fetched)| fetched);
    for list in contexts.by_ref().take(2) {
        let list = String::from_utf8(list.unwrap().into()).unwrap();
        assert!(list.contains("shop") && !list.contains("blog"), "{list}");
    }
    assert_eq!(contexts.next().unwrap().unwrap_err().reason(), "ContextConfined");
    fixture.cancel.cancel();
}
