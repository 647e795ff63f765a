//! Plugins that query an endpoint.

use super::candidates::Fixture;
use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_plugin_set::{ActivePlugin, PluginSet};
use orlop_queries::{Https, Image, Origin, Outbound, Outcome, SideEffects};
use orlop_testkit::eventually;
use orlop_types::resources::{LEASES, NAMESPACES, PLUGINS, PODS};
use parking_lot::Mutex;
use serde_json::Value;

pub(super) const FIRST_ROUND: &str = r#""answers":[]"#;
pub(super) const ON_ERROR: (&str, &str) = (r#""error":"#, r#"{"error":"a query failed"}"#);
const POST: &str = r#"{"queries":[{"https":{"endpoint":"scanner","method":"POST"}}]}"#;
const SCANNER: [(&str, &str); 4] =
    [("trusted", ""), (FIRST_ROUND, POST), ON_ERROR, (r#""result":"infected""#, r#"{"message":"infected"}"#)];

/// Answers with the request's namespace. It fails for `down` and `kube-system`, and hangs for `kube-node-lease` and
/// `slow`.
#[derive(Default)]
pub(super) struct Endpoint(Mutex<Vec<SideEffects>>);

#[async_trait]
impl Outbound for Endpoint {
    async fn https(&self, _: &Https, origin: Origin<'_>) -> Outcome {
        self.0.lock().push(origin.side_effects);
        match origin.namespace {
            "slow" | "kube-node-lease" => std::future::pending().await,
            "down" | "kube-system" => Outcome::Error("connection refused".into()),
            namespace => Outcome::Result(namespace.into()),
        }
    }

    async fn image(&self, _: &Image, _: Origin<'_>) -> Outcome {
        Outcome::Refused("no registry is granted".into())
    }
}

/// A plugin that validates pods and Leases.
pub(super) fn policy(script: &[(&str, &str)]) -> Vec<u8> {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Policy")).unwrap();
    let pods =
        json!({ "apiVersion": "v1", "resource": "pods", "indexes": ["spec.hosts[]"], "fields": ["spec"] });
    manifest["queries"] = json!({ "reads": [pods], "endpoints": ["scanner"] });
    manifest["admission"] = json!({ "phases": ["validate"], "memoize": true,
        "rules": [{ "operations": ["CREATE"], "apiGroups": ["*"], "resources": ["pods", "leases"] }] });
    admission::scripted(&manifest.to_string(), script)
}

pub(super) fn pod(namespace: &str, name: &str, host: &str) -> AdmissionRequest {
    let object = json!({ "metadata": { "namespace": namespace, "name": name }, "spec": { "hosts": [host] } });
    AdmissionRequest { name: name.into(), object: Some(object), ..create(namespace, anybody()) }
}

impl Fixture {
    /// Activates the plugin `policy`, with these fields in its spec.
    pub(super) async fn with_policy(wasm: &[u8], mut spec: Value) -> Self {
        let fixture = Self::over(admission::plugin("It", admission::ALLOW), "{}", |api| {
            api.serve(vec![
                MemoryApi::describe(&PODS, "Pod", true),
                MemoryApi::describe(&NAMESPACES, "Namespace", false),
            ]);
            api.client()
        })
        .await;

        spec["source"] = json!({ "inline": STANDARD.encode(wasm) });
        spec["grants"] =
            json!([{ "apiGroups": [""], "resources": ["pods", "namespaces"], "verbs": ["list", "watch"] }]);
        fixture
            .api
            .put(&PLUGINS, json!({ "metadata": { "name": "policy", "generation": 1 }, "spec": spec }))
            .unwrap();

        let is_active =
            || fixture.plugin_status("state") == "Active" && fixture.plugin_status("activeRevision") == 1;
        eventually("the policy is active", is_active).await.unwrap();
        fixture
    }

    pub(super) fn plugin_status(&self, path: &str) -> Value {
        self.api.peek(&PLUGINS, "", "policy").unwrap().value_at(&format!("status.{path}"))
    }

    pub(super) async fn validate(&self, request: AdmissionRequest) -> Verdict {
        self.door.validate(&mut [request]).await.remove(0)
    }

    fn health(&self) -> orlop_plugin_set::health::Report {
        self.door.sets.borrow().plugins["policy"].health.report()
    }

    /// Freezes the set of plugins, and connects the active revision to a mock endpoint.
    pub(super) fn connect(&mut self) -> Arc<Endpoint> {
        let endpoint = Arc::new(Endpoint::default());
        let mut set = PluginSet::clone(&self.manager.sets().borrow());
        let plugin =
            ActivePlugin { outbound: Some(endpoint.clone()), ..self.manager.renew(&set.plugins["policy"]) };

        set.plugins.insert("policy".into(), Arc::new(plugin));
        self.door.sets = watch::channel(Arc::new(set)).1;
        endpoint
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_requests_delay_no_others_and_answers_are_never_memoized() {
    let mut fixture = Fixture::with_policy(&policy(&SCANNER), json!({})).await;
    let endpoint = fixture.connect();

    let slow = futures::future::join_all((0..8).map(|_| fixture.validate(pod("slow", "web", "a"))));
    let others = async {
        eventually("all are waiting at once", || endpoint.0.lock().len() == 8).await.unwrap();
        let mut batch = [pod("shop", "web", "a"), pod("shop", "trusted", "a"), pod("infected", "web", "a")];
        fixture.door.validate(&mut batch).await
    };
    tokio::select! {
        _ = slow => panic!("the slow requests finished first"),
        verdicts = others => assert_eq!(verdicts.iter().map(denied).collect::<Vec<_>>(), ["", "", "infected"]),
    }

    endpoint.0.lock().clear();
    fixture.validate(pod("shop", "web", "a")).await;
    fixture.validate(AdmissionRequest { dry_run: true, ..pod("shop", "web", "a") }).await;
    assert_eq!(*endpoint.0.lock(), [SideEffects::Allowed, SideEffects::Forbidden]);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_denies_tenants_but_neither_suspends_the_policy_nor_stops_the_cluster() {
    let mut fixture = Fixture::with_policy(&policy(&SCANNER), json!({})).await;
    let endpoint = fixture.connect();

    for namespace in ["down", "down", "down", "kube-system"] {
        let verdict = fixture.validate(pod(namespace, "web", "a")).await;
        assert!(denied(&verdict).ends_with("could not decide: a query failed"), "{verdict:?}");
    }

    let controller =
        orlop_plugin_set::access::user_info("system:serviceaccount:kube-system:replicaset-controller");
    let heartbeat = AdmissionRequest {
        gvr: LEASES.clone(),
        ..create("kube-node-lease", UserInfo::new("system:node:w1", ["system:nodes"]))
    };
    for request in [create("kube-system", controller), heartbeat] {
        let verdict = fixture.validate(request).await;
        assert_eq!(denied(&verdict), "");
        assert_eq!(verdict.audit_annotations[0].1, "Undecided");
    }

    let health = fixture.health();
    assert!(health.failures == 6 && health.budgeted() == 0 && !health.open, "{health:?}");
    assert_eq!(endpoint.0.lock().len(), 6);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_image_exempts_no_system_pod() {
    let queries =
        r#"{"queries":[{"https":{"endpoint":"scanner","method":"GET"}},{"image":{"reference":"a"}}]}"#;
    let mut fixture = Fixture::with_policy(&policy(&[(FIRST_ROUND, queries), ON_ERROR]), json!({})).await;
    fixture.connect();

    let controller =
        orlop_plugin_set::access::user_info("system:serviceaccount:kube-system:replicaset-controller");
    assert!(denied(&fixture.validate(create("kube-system", controller)).await).ends_with("a query failed"));
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_probe_sends_nothing_and_endless_queries_fail_only_their_request() {
    let script = [("poison", r#"{"error":"KeyError"}"#), ("", POST)];
    let mut fixture = Fixture::with_policy(&policy(&script), json!({})).await;
    let endpoint = fixture.connect();

    for _ in 0..4 {
        assert!(denied(&fixture.validate(pod("shop", "poison", "a")).await).ends_with("KeyError"));
    }
    assert!(endpoint.0.lock().is_empty());

    let verdict = fixture.validate(pod("shop", "web", "a")).await;
    assert!(denied(&verdict).contains("could not decide"), "{verdict:?}");
    assert!(endpoint.0.lock().len() <= orlop_queries::MAX_QUERIES && !fixture.health().open);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_never_decides_or_asks_is_suspended() {
    let fixture = Fixture::with_policy(&policy(&[("", r#"{"error":"NameError"}"#)]), json!({})).await;
    for _ in 0..orlop_plugin_set::health::FAILURES {
        fixture.validate(pod("kube-system", "web", "a")).await;
    }

    assert!(fixture.health().open);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_gets_the_answers_of_the_active_revision() {
    let mut fixture = Fixture::with_policy(&policy(&SCANNER), json!({})).await;
    let rollout = json!({ "shadow": { "minimumRequests": 1000 } });
    let candidate = fixture.propose("policy", &policy(&SCANNER[1..]), rollout).await;
    let endpoint = fixture.connect();

    assert_eq!(denied(&fixture.validate(pod("infected", "web", "a")).await), "infected");
    eventually("it is compared", || candidate.comparison.numbers().compared == 1).await.unwrap();
    assert!(candidate.comparison.examples().is_empty());
    assert_eq!(endpoint.0.lock().len(), 1);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_canary_whose_query_fails_falls_back_to_the_active_revision() {
    let mut fixture = Fixture::with_policy(&policy(&SCANNER), json!({})).await;
    let rollout = json!({ "canary": { "percent": 99, "minimumRequests": 1000 } });
    let candidate = fixture.propose("policy", &policy(&SCANNER[1..]), rollout).await;
    fixture.connect();

    let name =
        (0..100).map(|i| i.to_string()).find(|name| candidate.decides(&format!("pods/infected/{name}")));
    assert_eq!(denied(&fixture.validate(pod("infected", &name.unwrap(), "a")).await), "infected");

    let health = candidate.plugin.health.report();
    assert!(health.failures == 1 && health.budgeted() == 0, "{health:?}");
    fixture.cancel.cancel();
}
