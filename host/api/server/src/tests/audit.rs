//! The content of the audit log.

use super::*;
use crate::{AuditConfig, AuditLogLimits};
use orlop_apimachinery::UserInfo;
use orlop_client::ResourceRef;
use orlop_types::resources;
use std::path::Path;

const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
rules:
- {level: None, users: ['system:apiserver']}
- {level: RequestResponse, resources: [{resources: [configmaps]}], omitManagedFields: true}
- {level: RequestResponse, resources: [{resources: [serviceaccounts/token]}, {group: authentication.k8s.io}]}
- {level: Metadata, omitStages: [RequestReceived]}
";

async fn audited(directory: &Path) -> Fixture {
    let (policy_file, log_path) = (directory.join("policy.yaml"), directory.join("audit.log"));
    std::fs::write(&policy_file, POLICY).unwrap();
    let audit = AuditConfig { policy_file, log_path, limits: AuditLogLimits::default() };
    start_with(|config| config.audit = Some(audit)).await
}

/// Returns the events of a request once the given stage has been logged.
async fn events(directory: &Path, id: &str, last: &str) -> Vec<Value> {
    let polling = async {
        loop {
            let text = std::fs::read_to_string(directory.join("audit.log")).unwrap();
            let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let events: Vec<Value> = events.filter(|event| event["auditID"] == id).collect();
            if events.last().is_some_and(|event| event["stage"] == last) {
                return events;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.expect("the event was not logged")
}

#[test]
fn the_log_records_user_action_and_result() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let (directory, f) = (directory.path(), audited(directory.path()).await);
        let headers = [("audit-id", "made"), ("content-type", "application/yaml"), ("user-agent", "test/1")];
        let body = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {k: v}\n";
        let made = f.call(Caller::Admin, "POST", &format!("{MAPS}?fieldManager=me"), &headers, body).await;
        assert_eq!((made.code, &made.headers["audit-id"]), (201, &http::HeaderValue::from_static("made")));
        let told = events(directory, "made", "ResponseComplete").await;
        assert_eq!(told.len(), 2);
        assert_eq!((&told[0]["stage"], told[0].get("responseStatus")), (&json!("RequestReceived"), None));
        let event = &told[1];
        assert_eq!((&event["kind"], &event["apiVersion"]), (&json!("Event"), &json!("audit.k8s.io/v1")));
        assert_eq!((&event["level"], &event["verb"]), (&json!("RequestResponse"), &json!("create")));
        assert_eq!(event["requestURI"], format!("{MAPS}?fieldManager=me"));
        assert_eq!((&event["sourceIPs"], &event["userAgent"]), (&json!(["127.0.0.1"]), &json!("test/1")));
        assert!(event["user"]["groups"].as_array().unwrap().contains(&json!("system:masters")), "{event}");
        let object =
            json!({"resource": "configmaps", "namespace": "default", "name": "a", "apiVersion": "v1"});
        assert_eq!(event["objectRef"], object);
        assert_eq!(event["responseStatus"], json!({"metadata": {}, "code": 201}));
        assert_eq!(event["requestObject"]["data"], json!({"k": "v"}));
        assert_eq!(event["responseObject"]["data"], json!({"k": "v"}));
        assert_eq!(event["responseObject"]["metadata"].get("managedFields"), None);
        assert_eq!(event["annotations"]["authorization.k8s.io/decision"], "allow");

        let secret = json!({"metadata": {"name": "s"}, "stringData": {"k": "hidden"}}).to_string();
        let headers = [("audit-id", "secret"), ("content-type", "application/json")];
        f.call(Caller::Admin, "POST", "/api/v1/namespaces/default/secrets", &headers, secret).await.ok();
        let told = events(directory, "secret", "ResponseComplete").await;
        assert_eq!((told.len(), &told[0]["objectRef"]["name"]), (1, &json!("s")));
        assert!(!std::fs::read_to_string(directory.join("audit.log")).unwrap().contains("hidden"));

        let jane = [("audit-id", "jane"), ("impersonate-user", "jane")];
        f.call(Caller::Admin, "GET", PODS, &jane, "").await.refused(403);
        let told = &events(directory, "jane", "ResponseComplete").await[0];
        assert_eq!(told["impersonatedUser"]["username"], "jane");
        assert_eq!(told["responseStatus"]["reason"], "Forbidden");
        assert_eq!(told["annotations"]["authorization.k8s.io/decision"], "forbid");

        f.call(Caller::Token("x"), "GET", PODS, &[("audit-id", "who")], "").await.refused(401);
        let told = events(directory, "who", "ResponseStarted").await;
        assert_eq!((&told[0]["user"], &told[0]["responseStatus"]["code"]), (&json!({}), &json!(401)));
        assert!(f.get("/metrics").await.text.contains("apiserver_audit_error_total{plugin=\"log\"} 0"));
    });
}

#[test]
fn streams_are_logged_at_start_and_end() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let (directory, f) = (directory.path(), audited(directory.path()).await);
        let watch = f.watch(&format!("{PODS}?watch=true"), &[("audit-id", "watch")]).await;
        assert_eq!(events(directory, "watch", "ResponseStarted").await.len(), 1);
        drop(watch);
        assert_eq!(events(directory, "watch", "ResponseComplete").await.len(), 2);
        // In-process components are audited too.
        let maps = resources::CONFIG_MAPS.clone();
        let client = f.server.loopback(UserInfo::master("system:part"));
        client.get(ResourceRef::new(&maps, "default", "none")).await.unwrap_err();
        let own = async {
            while !std::fs::read_to_string(directory.join("audit.log")).unwrap().lines().any(|line| {
                let event: Value = serde_json::from_str(line).unwrap_or_default();
                event["user"]["username"] == "system:part" && event["responseStatus"]["code"] == 404
            }) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, own).await.expect("the request was not logged");
    });
}

#[test]
fn policy_annotations_are_logged() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let (directory, f) = (directory.path(), audited(directory.path()).await);
        let group = "/apis/admissionregistration.k8s.io/v1";
        let rules = json!([{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}]);
        let spec = json!({"matchConstraints": {"resourceRules": rules},
            "validations": [{"expression": "object.data.k == 'x'", "message": "m"}],
            "auditAnnotations": [{"key": "k", "valueExpression": "'is ' + object.data.k"}]});
        let policy = json!({"metadata": {"name": "noted"}, "spec": spec});
        f.post(&format!("{group}/validatingadmissionpolicies"), &policy).await.ok();
        let binding = json!({"metadata": {"name": "noted"},
            "spec": {"policyName": "noted", "validationActions": ["Audit"]}});
        f.post(&format!("{group}/validatingadmissionpolicybindings"), &binding).await.ok();
        f.server.cache.wait_current().await.unwrap();
        let headers = [("audit-id", "noted"), ("content-type", "application/json")];
        let map = config_map("a", json!({}), "1").to_string();
        f.call(Caller::Admin, "POST", MAPS, &headers, map).await.ok();
        let told = &events(directory, "noted", "ResponseComplete").await[1]["annotations"];
        assert_eq!(told["noted/k"], "is 1");
        let failure = told["validation.policy.admission.k8s.io/validation_failure"].as_str().unwrap();
        assert!(failure.contains("\"policy\":\"noted\""), "{failure}");
    });
}

#[test]
fn no_policy_logs_the_token_of_a_token_request_or_review() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let f = audited(directory.path()).await;
        let accounts = "/api/v1/namespaces/default/serviceaccounts";
        f.post(accounts, &json!({"metadata": {"name": "bot"}})).await.ok();
        let post = async |id: &str, path: &str, body: String| {
            let answer = f.call(Caller::Admin, "POST", path, &[("audit-id", id)], body).await;
            (answer.body, events(directory.path(), id, "ResponseComplete").await.pop().unwrap())
        };
        let (made, issued) = post("issued", &format!("{accounts}/bot/token"), "{}".to_owned()).await;
        assert!(issued["responseObject"]["status"]["expirationTimestamp"].is_string(), "{issued}");
        let token = made["status"]["token"].as_str().unwrap();
        let reviews = "/apis/authentication.k8s.io/v1/tokenreviews";
        let review = json!({"metadata": {"annotations": {"applied": token}}, "spec": {"token": token, "Token": token}});
        let (_, reviewed) = post("reviewed", reviews, review.to_string()).await;
        assert_eq!(
            reviewed["responseObject"]["status"]["user"]["username"],
            "system:serviceaccount:default:bot"
        );
        let (_, malformed) = post("malformed", reviews, format!("{token:?}")).await;
        assert_eq!(malformed["responseStatus"]["code"], 400);
        assert!(!std::fs::read_to_string(directory.path().join("audit.log")).unwrap().contains(token));
    });
}
