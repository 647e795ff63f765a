//! The store refuses a write that outdated plugins have admitted, and the server admits it again.

use super::*;
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::admission::{Admission, AdmissionRequest, Grounds, Operation, PolicyVersion, Verdict};
use parking_lot::Mutex;

const PLUGINS: &str = "/apis/orlop.dev/v1/plugins";
const POLICIES: &str = "/apis/orlop.dev/v1/pluginpolicies";
const MERGE: &str = "merge-patch+json";

/// Plugins that learn of a change only when they are told to catch up.
#[derive(Default)]
struct Lagging(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    version: PolicyVersion,
    /// The operation and subresource that are denied now, and after the next catching up.
    denied: Option<(Operation, &'static str)>,
    denied_later: Option<(Operation, &'static str)>,
    catch_ups: usize,
}

struct Unchanged(Arc<Mutex<State>>, usize);

impl Grounds for Unchanged {
    fn hold(&self) -> bool {
        self.0.lock().catch_ups == self.1
    }
}

#[async_trait::async_trait]
impl Admission for Lagging {
    fn handles(&self, _operation: Operation, gvr: &Gvr, _subresource: &str) -> bool {
        gvr.resource == "pods"
    }

    fn grounds(&self, _operation: Operation, _gvr: &Gvr, _subresource: &str) -> Option<Arc<dyn Grounds>> {
        Some(Arc::new(Unchanged(self.0.clone(), self.0.lock().catch_ups)))
    }

    fn policy_version(&self) -> Option<PolicyVersion> {
        Some(self.0.lock().version)
    }

    async fn catch_up(&self, version: PolicyVersion) {
        let mut state = self.0.lock();
        *state = State { version, denied: state.denied_later, catch_ups: state.catch_ups + 1, ..*state };
    }

    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        requests.iter().map(|_| Verdict::allow()).collect()
    }

    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        let denied = self.0.lock().denied;
        let decide = |request: &AdmissionRequest| match denied {
            Some((operation, subresource))
                if operation == request.operation && subresource == request.subresource =>
            {
                Verdict::deny(Status::failure(Reason::Forbidden, "the new revision denies it"))
            }
            _ => Verdict::allow(),
        };
        requests.iter().map(decide).collect()
    }
}

/// Starts a server with an active admission plugin, which it has caught up with.
async fn start_lagging() -> (Fixture, Arc<Lagging>) {
    let f = start().await;
    let plugin = json!({"metadata": {"name": "door"}, "spec": {"source": {"builtin": "door"}}});
    f.post(PLUGINS, &plugin).await.ok();
    activate(&f, 1).await;

    let revision = f.store.revision();
    let version = PolicyVersion { plugins: revision, policy: revision, exceptions: revision };
    let admission = Arc::new(Lagging(Arc::new(Mutex::new(State { version, ..State::default() }))));
    f.server.set_admission(admission.clone());
    (f, admission)
}

async fn activate(f: &Fixture, revision: usize) {
    let status = json!({"status": {"kind": "admission", "activeRevision": revision}});
    f.patch(&format!("{PLUGINS}/door/status"), MERGE, &status).await.ok();
}

#[test]
fn no_kind_of_write_is_stored_against_an_active_revision() {
    let generated = json!({"metadata": {"generateName": "web-"}, "spec": pod("")["spec"]});
    let binding = json!({"metadata": {"name": "a"}, "target": {"name": "n1"}});
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "a"}});
    let a = format!("{PODS}/a");
    let writes = [
        (Operation::Create, "", "POST", PODS.to_owned(), pod("b")),
        (Operation::Create, "", "POST", PODS.to_owned(), generated.clone()),
        (Operation::Update, "", "PATCH", a.clone(), json!({"metadata": {"labels": {"a": "b"}}})),
        (Operation::Update, "status", "PATCH", format!("{a}/status"), json!({"status": {"message": "m"}})),
        (Operation::Update, "binding", "POST", format!("{a}/binding"), binding),
        (Operation::Create, "eviction", "POST", format!("{a}/eviction"), eviction),
        (Operation::Delete, "", "DELETE", a, json!({})),
        (Operation::Delete, "", "DELETE", PODS.to_owned(), json!({})),
    ];

    run(async {
        let (f, admission) = start_lagging().await;
        f.post(PODS, &pod("a")).await.ok();

        for (number, (operation, subresource, method, path, body)) in writes.into_iter().enumerate() {
            // The last of these pods comes from the template cache.
            admission.0.lock().denied = None;
            for _ in 0..3 {
                f.post(PODS, &generated).await.ok();
            }
            let before = f.get(PODS).await.ok();

            admission.0.lock().denied_later = Some((operation, subresource));
            activate(&f, number + 2).await;
            let kind = if method == "PATCH" { MERGE } else { "json" };
            let kind = format!("application/{kind}");
            let response =
                f.call(Caller::Admin, method, &path, &[("content-type", &kind)], body.to_string()).await;

            assert!(response.refused(403).contains("the new revision denies it"), "{method} {path}");
            assert_eq!(f.get(PODS).await.ok()["items"], before["items"], "{method} {path}");
        }
    });
}

#[test]
fn a_write_that_the_new_revision_allows_is_stored_and_charged_once() {
    run(async {
        let (f, admission) = start_lagging().await;
        let quotas = "/api/v1/namespaces/default/resourcequotas";
        f.post(quotas, &json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "2"}}})).await.ok();
        let status = json!({"status": {"hard": {"pods": "2"}, "used": {"pods": "0"}}});
        f.patch(&format!("{quotas}/q/status"), MERGE, &status).await.ok();

        activate(&f, 2).await;
        let mut stored = f.post(PODS, &pod("a")).await.ok();
        assert_eq!(f.get(&format!("{quotas}/q")).await.ok()["status"]["used"]["pods"], "1");

        // The client's resourceVersion is current, so this is no conflict.
        activate(&f, 3).await;
        stored["metadata"]["labels"] = json!({"a": "b"});
        f.put(&format!("{PODS}/a"), &stored).await.ok();
        assert_eq!(admission.0.lock().catch_ups, 2);
    });
}

#[test]
fn every_write_of_an_exception_makes_admission_catch_up() {
    const EXCEPTIONS: &str = "/apis/orlop.dev/v1/policyexceptions";

    run(async {
        let (f, admission) = start_lagging().await;
        let catch_ups = async |name: &str| {
            f.post(PODS, &pod(name)).await.ok();
            admission.0.lock().catch_ups
        };
        let spec = json!({"policies": ["door"], "namespaces": ["a"], "reason": "r", "expires": "2999-01-01T00:00:00Z"});
        let path = format!("{EXCEPTIONS}/e");

        f.post(EXCEPTIONS, &json!({"metadata": {"name": "e", "finalizers": ["a.b/c"]}, "spec": spec}))
            .await
            .ok();
        assert_eq!(catch_ups("created").await, 1);

        f.patch(&path, MERGE, &json!({"spec": {"namespaces": ["b"]}})).await.ok();
        assert_eq!(catch_ups("changed").await, 2);

        f.call(Caller::Admin, "DELETE", &path, &[], String::new()).await.ok();
        assert_eq!(catch_ups("terminating").await, 3);

        f.patch(&path, MERGE, &json!({"metadata": {"finalizers": null}})).await.ok();
        assert_eq!(catch_ups("deleted").await, 4);
    });
}

#[test]
fn only_reported_changes_of_admission_delay_a_write() {
    run(async {
        let (f, admission) = start_lagging().await;
        let scheduler = json!({"metadata": {"name": "rule"}, "spec": {"source": {"builtin": "rule"}}});
        f.post(PLUGINS, &scheduler).await.ok();
        f.post(POLICIES, &json!({"metadata": {"name": "default"}, "spec": {}})).await.ok();

        let accepted = json!({"observedGeneration": 1, "accepted": {}});
        let changes = [
            (format!("{PLUGINS}/door/status"), json!({"message": "a new counter"}), 0),
            (format!("{PLUGINS}/rule/status"), json!({"kind": "scheduler", "activeRevision": 1}), 0),
            (format!("{PLUGINS}/door/status"), json!({"state": "Active"}), 1),
            (format!("{POLICIES}/default/status"), accepted, 2),
        ];
        for (number, (path, status, catch_ups)) in changes.into_iter().enumerate() {
            f.patch(&path, MERGE, &json!({"status": status})).await.ok();
            f.post(PODS, &pod(&format!("p{number}"))).await.ok();
            assert_eq!(admission.0.lock().catch_ups, catch_ups, "{path} {status}");
        }
    });
}
