use super::*;
use orlop_apimachinery::UserInfo;
use orlop_auth::authz::Attributes;
use serde_json::Value;

#[tokio::test]
async fn a_panic_is_logged() {
    let directory = tempfile::tempdir().unwrap();
    let (policy_file, log_path) = (directory.path().join("policy"), directory.path().join("log"));
    std::fs::write(&policy_file, "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}")
        .unwrap();
    let config = AuditConfig { policy_file, log_path, limits: AuditLogLimits::default() };
    let auditor = Arc::new(Auditor::new(&config, Duration::ZERO).unwrap());
    let record = Record::new(auditor.clone(), Event::new("id", "/version".to_owned()), false);
    let attributes = Attributes { verb: "get", path: "/version", ..Attributes::default() };
    record.begin(Some(&UserInfo::anonymous()), &attributes).await;
    let handler = move || {
        let _record = record;
        panic!("as a handler does that has a bug");
    };
    std::thread::spawn(handler).join().unwrap_err();
    let cancel = CancellationToken::new();
    cancel.cancel();
    auditor.run(cancel).await;
    let text = std::fs::read_to_string(&config.log_path).unwrap();
    let events: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let stages: Vec<&Value> = events.iter().map(|event| &event["stage"]).collect();
    assert_eq!(stages, ["RequestReceived", "Panic"]);
    assert_eq!(events[1]["responseStatus"]["code"], 500);
}
