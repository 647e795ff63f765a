//! Shadows and canaries of handlers.

use crate::queries::pods;
use crate::scripted::{Scripted, child, https};
use orlop_controller_manager::{ControllerCandidate, ControllerPlugin, Difference};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

struct Candidate {
    plugin: Scripted,
    is_shadow: bool,
    compared: Mutex<BTreeMap<String, Option<Difference>>>,
}

impl ControllerCandidate for Candidate {
    fn plugin(&self) -> Arc<dyn ControllerPlugin> {
        Arc::new(self.plugin.clone())
    }

    fn is_shadow(&self) -> bool {
        self.is_shadow
    }

    fn decides(&self, key: &str) -> bool {
        !self.is_shadow && key.starts_with("canary/")
    }

    fn compared(&self, key: &str, difference: Option<Difference>) {
        self.compared.lock().insert(key.to_owned(), difference);
    }
}

fn propose(active: &Scripted, plugin: &Scripted, is_shadow: bool) -> Arc<Candidate> {
    let candidate = Arc::new(Candidate { plugin: plugin.clone(), is_shadow, compared: Mutex::default() });
    active.candidate.send_replace(Some(candidate.clone()));
    candidate
}

#[tokio::test]
async fn a_shadow_reuses_answers_and_has_no_side_effects() {
    let [mut old, new] = ["v1", "v2"].map(Scripted::handler);
    old.declaration.queries.reads.clear();
    let cluster = old.start();
    let request =
        |method, url| json!({"https": {"endpoint": "fast", "method": method, "url": url, "body": url}});
    let secret = child("Secret", "s", json!({"data": {"password": "SEED-REVISION"}}));

    cluster.script("deployments/same", &[request("POST", "SEED")], json!({"status": {"random": "SEED"}}));
    cluster.script("deployments/reads", &[pods("list", json!({})), request("GET", "REVISION")], json!({}));
    cluster.script("deployments/posts", &[request("POST", "REVISION")], json!({}));
    cluster.script("deployments/secret", &[], json!({"children": [secret]}));
    cluster.drain().await;
    let shadow = propose(&old, &new, true);
    cluster.until("all are compared", || shadow.compared.lock().len() == 5).await;

    let shown =
        |name: &str| shadow.compared.lock()[&format!("default/{name}")].clone().map(|it| it.candidate);
    assert_eq!([shown("same"), shown("reads")], [None, None]);
    assert_eq!(shown("posts").unwrap(), "would send POST to the endpoint fast; a shadow stops there");
    assert_eq!(shown("secret").unwrap(), "child (Secret default/s).data.password: not shown");
    assert_eq!(new.sent(), ["GET fast"]);
    assert_eq!(new.decisions("reads")[0]["answers"][0]["result"], json!([]));
    cluster.stop().await;
}

#[tokio::test]
async fn a_new_plugin_in_shadow_mode_sees_every_object_and_writes_nothing() {
    let mut new = Scripted::handler("v1");
    new.declaration.owns.clear();
    let none = Scripted { is_active: false, candidate: tokio::sync::watch::Sender::default(), ..new.clone() };
    let shadow = propose(&none, &new, true);
    let cluster = none.start();
    let writes = cluster.record_writes();

    for i in 0..100 {
        cluster.script(&format!("statefulsets/s{i}"), &[], json!({"status": {"a": "SEED"}}));
    }
    cluster.until("all are compared", || shadow.compared.lock().len() == 100).await;
    let expected =
        Difference { active: "status: none".into(), candidate: r#"status: {"a":"(seed)"}"#.into() };
    assert_eq!(shadow.compared.lock()["default/s0"], Some(expected));
    assert!(writes.lock().is_empty());
    cluster.stop().await;
}

#[tokio::test]
async fn a_decision_stays_on_one_revision_when_a_canary_starts_or_ends() {
    let [old, new] = ["v1", "v2"].map(Scripted::handler);
    let cluster = old.start();
    let plan = json!({"status": {"by": "REVISION"}});
    cluster.script("deployments/canary/slow", &[https("GET", "slow"), https("POST", "fast")], plan.clone());
    cluster.until("the active revision waits", || old.sent().len() == 1).await;

    propose(&old, &new, false);
    cluster.script("deployments/canary/quick", &[], plan.clone());
    cluster.becomes("deployments/canary/quick", "/status/by", "v2").await;
    cluster.set("deployments/canary/traps", json!({"spec": {"trapIn": "v2", "plan": plan}}));
    cluster.becomes("deployments/canary/traps", "/status/by", "v1").await;

    old.release.cancel();
    cluster.becomes("deployments/canary/slow", "/status/by", "v1").await;
    cluster.until("the canary waits", || new.sent().len() == 1).await;

    old.candidate.send_replace(None);
    cluster.becomes("deployments/canary/quick", "/status/by", "v1").await;
    new.release.cancel();
    old.decided(&cluster, "slow", 2).await;
    assert_eq!(new.sent(), ["GET slow"]);
    cluster.stop().await;
}
