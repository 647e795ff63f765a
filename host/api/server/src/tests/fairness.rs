//! A client that floods the server is queued, and other clients are not affected.

use super::crds::until;
use super::*;
use std::time::Instant;

const FLOW: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";

#[test]
fn responses_name_their_flow_schema_and_priority_level() {
    run(async {
        let f = start().await;
        let schema = until(&f, &format!("{FLOW}/flowschemas/exempt"), 200).await;
        let level = until(&f, &format!("{FLOW}/prioritylevelconfigurations/exempt"), 200).await;
        let answer = f.get("/version").await;
        assert_eq!(
            answer.headers["x-kubernetes-pf-flowschema-uid"],
            *schema["metadata"]["uid"].as_str().unwrap()
        );
        assert_eq!(
            answer.headers["x-kubernetes-pf-prioritylevel-uid"],
            *level["metadata"]["uid"].as_str().unwrap()
        );
        let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
        let row = f
            .call(Caller::Admin, "GET", &format!("{FLOW}/prioritylevelconfigurations/system"), &table, "")
            .await;
        assert_eq!(
            row.ok()["rows"][0]["cells"].as_array().unwrap()[..6],
            [json!("system"), json!("Limited"), json!(30), json!(64), json!(6), json!(50)]
        );
        // The level that a schema refers to may be missing.
        let mut other = json!({"metadata": {"name": "mine"}, "spec": schema["spec"].clone()});
        other["spec"]["matchingPrecedence"] = 5.into();
        other["spec"]["priorityLevelConfiguration"]["name"] = "nowhere".into();
        f.post(&format!("{FLOW}/flowschemas"), &other).await.ok();
        let polling = async {
            while f.get(&format!("{FLOW}/flowschemas/mine")).await.ok()["status"]["conditions"][0]["status"]
                != "True"
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, polling).await.unwrap();
        let fixed = json!({"spec": {"matchingPrecedence": 7}});
        let refusal =
            f.patch(&format!("{FLOW}/flowschemas/catch-all"), "merge-patch+json", &fixed).await.refused(422);
        assert!(refusal.contains("spec of 'catch-all' must equal the fixed value"), "{refusal}");
    });
}

#[test]
fn a_full_level_rejects_requests_and_others_continue() {
    run(async {
        let f = start().await;
        until(&f, &format!("{FLOW}/flowschemas/global-default"), 200).await;
        // One seat and no queues for anonymous users.
        let level = json!({"metadata": {"name": "tight"}, "spec": {"type": "Limited",
            "limited": {"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}}}});
        f.post(&format!("{FLOW}/prioritylevelconfigurations"), &level).await.ok();
        let rule = json!({"subjects": [{"kind": "User", "user": {"name": "system:anonymous"}}],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}]});
        let schema = json!({"metadata": {"name": "tight"}, "spec": {"matchingPrecedence": 3,
            "priorityLevelConfiguration": {"name": "tight"}, "rules": [rule]}});
        let made = f.post(&format!("{FLOW}/flowschemas"), &schema).await.ok();
        let user = orlop_apimachinery::UserInfo::anonymous();
        let asked = orlop_auth::authz::Attributes { verb: "get", path: "/version", ..Default::default() };
        let server = &f.server;
        server.cache.wait_for(made["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()).await;
        let (_, seat) = server.pipeline.fairness.enter(&user, &asked, || 1).await;
        let refused = f.call(Caller::Nobody, "GET", "/version", &[], "").await;
        assert_eq!((&refused.headers["retry-after"], refused.code), (&"1".parse().unwrap(), 429));
        assert!(refused.headers.contains_key("x-kubernetes-pf-flowschema-uid"));
        let began = Instant::now();
        f.get("/version").await.ok();
        assert!(began.elapsed() < Duration::from_secs(5));
        drop(seat);
        f.call(Caller::Nobody, "GET", "/version", &[], "").await.ok();
    });
}
