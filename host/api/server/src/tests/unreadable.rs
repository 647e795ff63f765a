//! Stored objects that cannot be decrypted or decoded, and a store that was rolled back.

use super::*;
use orlop_store::{Op, Txn};

const ENCRYPTED: &str = "orl:enc:1:other:sealed";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

impl Fixture {
    /// Writes directly to the store, as another master or etcdctl does.
    async fn write_raw(&self, key: &'static str, value: Option<&'static str>) {
        let key = Bytes::from(key);
        let op = match value {
            Some(value) => Op::Put { key, value: value.into() },
            None => Op::Delete { key },
        };
        self.store.txn(Txn::of([op])).await.unwrap();
        self.server.cache.wait_current().await.unwrap();
    }
}

fn named(kind: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}})
}

#[test]
fn an_unreadable_object_fails_only_the_reads_that_include_it() {
    run(async {
        let f = start().await;
        f.post(SECRETS, &named("Secret", "plain")).await.ok();
        let created = f.post(SECRETS, &named("Secret", "sealed")).await.ok();
        let since = created["metadata"]["resourceVersion"].as_str().unwrap();
        let resume = format!("{SECRETS}?watch=1&resourceVersion={since}");
        let mut events = f.watch(&resume, &[]).await;
        f.write_raw("/registry/secrets/default/sealed", Some(ENCRYPTED)).await;

        assert_eq!(events.next().await, None, "it must not look deleted");
        for path in [SECRETS, "/api/v1/secrets?resourceVersion=0", &format!("{SECRETS}/sealed")] {
            assert!(f.get(path).await.refused(500).contains("--encryption-provider-config"), "{path}");
        }
        assert_eq!(f.watch(&format!("{SECRETS}?watch=1"), &[]).await.code, 500);
        f.delete(SECRETS, None).await.refused(500);
        f.get(&format!("{SECRETS}/plain")).await.ok();
        f.get("/api/v1/namespaces/kube-system/secrets").await.ok();
        f.post(MAPS, &named("ConfigMap", "later")).await.ok();
        f.get(&format!("{MAPS}/later")).await.ok();
        assert!(f.get("/readyz").await.text.contains("[-]objects-readable failed"));
        assert_eq!(f.get("/livez").await.code, 200);
        let slis = f.get("/metrics/slis").await.text;
        assert!(
            slis.contains("kubernetes_healthcheck{name=\"objects-readable\",type=\"readyz\"} 0\n"),
            "{slis}"
        );
        assert!(f.server.unreadable_objects().is_some_and(|it| it.count == 1 && it.lacks_key));

        f.write_raw("/registry/secrets/default/sealed", None).await;
        assert_eq!(f.get(SECRETS).await.ok()["items"].as_array().unwrap().len(), 1);
        assert_eq!(f.watch(&resume, &[]).await.next().await.unwrap()["object"]["code"], 410);
        assert_eq!(f.get("/readyz").await.code, 200);
        assert!(f.server.unreadable_objects().is_none());
    });
}

#[test]
fn an_unreadable_policy_rejects_writes_also_after_a_restart() {
    run(async {
        let f = start().await;
        for key in ["/registry/validatingwebhookconfigurations/guard", "/registry/namespaces/team"] {
            f.write_raw(key, Some("damaged")).await;
            assert!(f.post(MAPS, &named("ConfigMap", "a")).await.refused(503).contains(key));
            f.delete("/api/v1/namespaces/kube-public/configmaps/cluster-info", None).await.refused(503);
            f.get(MAPS).await.ok();
            assert_eq!(f.get("/readyz").await.code, 500);
            assert!(f.second().await.cache.unreadable_policy().is_some());
            f.write_raw(key, None).await;
        }
        f.post(MAPS, &named("ConfigMap", "a")).await.ok();

        // All masters have the same damaged object, so none is taken out of service for an ordinary one.
        f.write_raw("/registry/configmaps/default/a", Some("damaged")).await;
        assert_eq!(f.get("/readyz").await.code, 200);
        assert!(f.server.unreadable_objects().is_some_and(|it| !it.lacks_key));
    });
}

#[test]
fn a_node_that_is_ahead_of_the_store_must_list_again() {
    run(async {
        let f = start().await;
        let path = "/api/v1/services?watch=1&resourceVersion=1000000";
        assert_eq!(f.watch(path, &[]).await.code, 200);
        assert_eq!(f.server.take_lost_revision(), None, "only nodes are trusted");
        let answer = f.call(Caller::Node, "GET", path, &[], "").await;
        assert_eq!(answer.body["object"]["code"], 410, "{}", answer.text);
        assert_eq!(f.server.take_lost_revision(), Some(1_000_000));
    });
}
