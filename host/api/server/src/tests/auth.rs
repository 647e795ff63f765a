//! Authentication, authorization and their error messages.

use super::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

#[test]
fn anonymous_users_can_read_only_health() {
    run(async {
        let f = start().await;
        for path in ["/healthz", "/livez", "/readyz", "/version", "/livez?verbose", "/readyz/etcd"] {
            assert_eq!(f.call(Caller::Nobody, "GET", path, &[], "").await.code, 200, "{path}");
        }
        let pods = f.call(Caller::Nobody, "GET", PODS, &[], "").await.refused(403);
        assert_eq!(
            pods,
            "pods is forbidden: User \"system:anonymous\" cannot list resource \"pods\" in API group \"\" in the namespace \"default\""
        );
        let nodes = f.call(Caller::Nobody, "GET", "/api/v1/nodes/a", &[], "").await.refused(403);
        assert_eq!(
            nodes,
            "nodes \"a\" is forbidden: User \"system:anonymous\" cannot get resource \"nodes\" in API group \"\" at the cluster scope"
        );
        let path = f.call(Caller::Nobody, "GET", "/metrics", &[], "").await.refused(403);
        assert_eq!(path, "forbidden: User \"system:anonymous\" cannot get path \"/metrics\"");
        assert_eq!(f.call(Caller::Token("x"), "GET", "/healthz", &[], "").await.refused(401), "Unauthorized");
        assert!(f.get("/metrics").await.text.contains("apiserver_request_total"));
    });
}

#[test]
fn tokens_are_valid_while_their_account_and_pod_exist() {
    run(async {
        let f = start().await;
        let accounts = "/api/v1/namespaces/default/serviceaccounts";
        f.post(accounts, &json!({"metadata":{"name":"bot"}})).await.ok();
        let mut p = pod("p");
        p["spec"]["serviceAccountName"] = json!("bot");
        let p = f.post(PODS, &p).await.ok();
        let request = |bound: Value| {
            json!({"apiVersion":"authentication.k8s.io/v1","kind":"TokenRequest",
            "spec":{"expirationSeconds":3600,"boundObjectRef":bound}})
        };
        let reference = json!({"apiVersion":"v1","kind":"Pod","name":"p","uid":p["metadata"]["uid"]});
        let made = f.post(&format!("{accounts}/bot/token"), &request(reference)).await;
        assert_eq!(made.code, 201);
        let made = made.ok();
        let token = made["status"]["token"].as_str().unwrap();
        let me = f
            .call(
                Caller::Token(token),
                "POST",
                "/apis/authentication.k8s.io/v1/selfsubjectreviews",
                &[],
                "{}",
            )
            .await
            .ok();
        let user = &me["status"]["userInfo"];
        assert_eq!(user["username"], "system:serviceaccount:default:bot");
        assert_eq!(user["extra"]["authentication.kubernetes.io/pod-name"], json!(["p"]));
        let refused = f.call(Caller::Token(token), "GET", "/api/v1/pods", &[], "").await.refused(403);
        assert!(
            refused.contains("User \"system:serviceaccount:default:bot\" cannot list resource \"pods\""),
            "{refused}"
        );
        let review = json!({"spec":{"token":token}});
        let seen = f.post("/apis/authentication.k8s.io/v1/tokenreviews", &review).await.ok();
        assert_eq!(seen["status"]["authenticated"], true);
        let short = json!({"spec":{"expirationSeconds":60}});
        let words = f.post(&format!("{accounts}/bot/token"), &short).await.refused(422);
        assert!(words.contains("may not specify a duration less than 10 minutes"), "{words}");
        f.delete(&format!("{PODS}/p"), None).await.ok();
        f.call(Caller::Token(token), "GET", "/version", &[], "").await.refused(401);
        let mut forged = token.to_owned();
        forged.truncate(token.len() - 4);
        forged.push_str("AAAA");
        f.call(Caller::Token(&forged), "GET", "/version", &[], "").await.refused(401);
    });
}

#[test]
fn nodes_may_do_what_their_agent_needs() {
    run(async {
        let f = start().await;
        let json = [("content-type", "application/json")];
        let node = json!({"metadata":{"name":"n1"}}).to_string();
        f.call(Caller::Node, "POST", "/api/v1/nodes", &json, node).await.ok();
        let secrets = "/api/v1/namespaces/default/secrets";
        for name in ["used", "other"] {
            f.post(secrets, &json!({"metadata":{"name":name}})).await.ok();
        }
        f.call(Caller::Node, "GET", &format!("{secrets}/used"), &[], "").await.refused(403);
        let mut p = pod("p");
        p["spec"]["nodeName"] = json!("n1");
        p["spec"]["volumes"] = json!([{"name":"v","secret":{"secretName":"used"}}]);
        f.post(PODS, &p).await.ok();
        f.call(Caller::Node, "GET", &format!("{secrets}/used"), &[], "").await.ok();
        f.call(Caller::Node, "GET", &format!("{secrets}/other"), &[], "").await.refused(403);
        f.call(Caller::Node, "GET", secrets, &[], "").await.refused(403);
        f.call(Caller::Node, "GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1", &[], "").await.ok();
        let status = json!({"status":{"phase":"Running"}}).to_string();
        let merge = [("content-type", "application/merge-patch+json")];
        f.call(Caller::Node, "PATCH", &format!("{PODS}/p/status"), &merge, status).await.ok();
        f.call(Caller::Node, "DELETE", "/api/v1/nodes/n2", &[], "").await.refused(403);
    });
}

#[test]
fn reviews_use_the_real_authorizer() {
    run(async {
        let f = start().await;
        let ask = |user: &str, verb: &str| json!({"spec":{"user":user,"resourceAttributes":{"namespace":"default","verb":verb,"resource":"pods","version":"v1"}}});
        let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        let allowed = f.post(path, &ask("system:kube-scheduler", "list")).await;
        assert_eq!((allowed.code, &allowed.body["status"]["allowed"]), (201, &json!(true)));
        assert_eq!(f.post(path, &ask("jane", "list")).await.ok()["status"]["allowed"], false);
        let own = json!({"spec":{"nonResourceAttributes":{"path":"/metrics","verb":"get"}}});
        let mine = f.post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &own).await.ok();
        assert_eq!(mine["status"]["allowed"], true);
        let rules = f
            .post(
                "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews",
                &json!({"spec":{"namespace":"default"}}),
            )
            .await
            .ok();
        assert_eq!(rules["status"]["resourceRules"][0]["verbs"], json!(["*"]));
    });
}

#[test]
fn permitted_users_can_impersonate() {
    run(async {
        let f = start().await;
        let jane = [("impersonate-user", "jane"), ("impersonate-group", "devs")];
        let refused = f.call(Caller::Admin, "GET", PODS, &jane, "").await.refused(403);
        assert!(refused.contains("User \"jane\" cannot list resource \"pods\""), "{refused}");
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let me = f.call(Caller::Admin, "POST", path, &jane, "{}").await.ok();
        assert_eq!(me["status"]["userInfo"]["groups"], json!(["devs", "system:authenticated"]));
        let account = [("impersonate-user", "system:serviceaccount:kube-system:coredns")];
        f.call(Caller::Admin, "GET", PODS, &account, "").await.refused(403);
        let account = [("impersonate-user", "system:serviceaccount:kube-system:replicaset-controller")];
        f.call(Caller::Admin, "GET", PODS, &account, "").await.ok();
        let master = [("impersonate-user", "root"), ("impersonate-group", "system:masters")];
        let refused = f.call(Caller::Node, "GET", PODS, &master, "").await.refused(403);
        assert!(refused.contains("cannot impersonate resource \"users\""), "{refused}");
        f.call(Caller::Admin, "GET", PODS, &[("impersonate-group", "devs")], "").await.refused(400);
    });
}

#[test]
fn a_secret_keeps_the_token_of_its_account() {
    run(async {
        let f = start().await;
        let accounts = "/api/v1/namespaces/default/serviceaccounts";
        let made = f.post(accounts, &json!({"metadata":{"name":"bot"}})).await.ok();
        let uid = made["metadata"]["uid"].clone();
        let secrets = "/api/v1/namespaces/default/secrets";
        let path = format!("{secrets}/bot-token");
        let annotation = "kubernetes.io/service-account.name";
        let secret = json!({"type": "kubernetes.io/service-account-token",
            "metadata": {"name": "bot-token", "annotations": {annotation: "bot"}}});
        assert_eq!(f.post(secrets, &secret).await.ok().get("data"), None);
        // As the controller does it.
        let confirm =
            |uid: &Value| json!({"metadata": {"annotations": {"kubernetes.io/service-account.uid": uid}}});
        let other = f.patch(&path, "merge-patch+json", &confirm(&json!("other"))).await.ok();
        assert_eq!(other.get("data"), None, "the UID belongs to a different account");
        let kind = [("content-type", "application/merge-patch+json"), ("impersonate-user", "joe")];
        let role = json!({"metadata": {"name": "s"}, "rules": [{"verbs": ["patch"], "apiGroups": [""], "resources": ["secrets"]}]});
        f.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role).await.ok();
        let binding = json!({"metadata": {"name": "s"}, "subjects": [{"kind": "User", "name": "joe"}],
            "roleRef": {"kind": "ClusterRole", "name": "s"}});
        f.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await.ok();
        f.server.cache.wait_current().await.unwrap();
        let joe = f.call(Caller::Admin, "PATCH", &path, &kind, confirm(&uid).to_string()).await.ok();
        assert_eq!(joe.get("data"), None, "a user who may not request tokens must not get one");
        let filled = f.patch(&path, "merge-patch+json", &confirm(&uid)).await.ok();
        let token = STANDARD.decode(filled["data"]["token"].as_str().unwrap()).unwrap();
        let token = String::from_utf8(token).unwrap();

        let who = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let me = f.call(Caller::Token(&token), "POST", who, &[], "{}").await.ok();
        assert_eq!(me["status"]["userInfo"]["username"], "system:serviceaccount:default:bot");
        let used = async {
            while f.get(&path).await.ok()["metadata"]["labels"]["kubernetes.io/legacy-token-last-used"]
                .is_null()
            {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TIMEOUT, used).await.expect("the last use was not recorded");
        let mark = |since: Value| json!({"metadata": {"labels": {"kubernetes.io/legacy-token-invalid-since": since}}});
        f.patch(&path, "merge-patch+json", &mark(json!("2026-01-01"))).await.ok();
        f.call(Caller::Token(&token), "POST", who, &[], "{}").await.refused(401);
        f.patch(&path, "merge-patch+json", &mark(Value::Null)).await.ok();
        f.call(Caller::Token(&token), "POST", who, &[], "{}").await.ok();
        f.delete(&path, None).await.ok();
        f.call(Caller::Token(&token), "POST", who, &[], "{}").await.refused(401);
        let since = f.get(
            "/api/v1/namespaces/kube-system/configmaps/kube-apiserver-legacy-service-account-token-tracking",
        );
        assert_eq!(since.await.ok()["data"]["since"].as_str().unwrap().len(), 10);
    });
}

#[test]
fn a_node_can_access_only_the_objects_of_its_volumes() {
    run(async {
        let f = start().await;
        let space = "/api/v1/namespaces/default";
        let size = json!({"storage": "1"});
        for node in ["n1", "n2"] {
            let named = json!({"name": node, "labels": {"orlop.dev/remove-on": node}});
            f.post(&format!("{space}/secrets"), &json!({"metadata": named})).await.ok();
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": size}, "volumeName": node});
            let claim = f
                .post(&format!("{space}/persistentvolumeclaims"), &json!({"metadata": named, "spec": spec}))
                .await
                .ok();
            let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": size, "claimRef": {"uid": claim["metadata"]["uid"]},
                "csi": {"driver": "d", "volumeHandle": "h", "nodeStageSecretRef": {"namespace": "default", "name": node}}});
            f.post("/api/v1/persistentvolumes", &json!({"metadata": named, "spec": spec})).await.ok();
            let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}],
                "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": node}}]});
            f.post(PODS, &json!({"metadata": named, "spec": spec})).await.ok();
        }
        // The authorizer reads the cache, and a GET waits until the cache is current.
        f.get(PODS).await.ok();
        let merge = [("content-type", "application/merge-patch+json")];
        for (of, code) in [("n1", 200), ("n2", 403)] {
            assert_eq!(
                f.call(Caller::Node, "GET", &format!("{space}/secrets/{of}"), &[], "").await.code,
                code
            );
            for at in [format!("{space}/persistentvolumeclaims"), "/api/v1/persistentvolumes".to_owned()] {
                assert_eq!(
                    f.call(Caller::Node, "PATCH", &format!("{at}/{of}/status"), &merge, "{}").await.code,
                    code,
                    "{at}"
                );
            }
        }
    });
}
