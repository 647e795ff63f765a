use super::*;
use crate::authz::Attributes;
use orlop_apimachinery::UserInfo;
use serde_json::Value;

#[tokio::test]
async fn a_panic_is_told() {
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

#[test]
fn the_last_address_is_the_one_that_nobody_made_up() {
    let mut headers = HeaderMap::new();
    let peer = Some("::ffff:10.0.0.9".parse().unwrap());
    assert_eq!(source_ips(&headers, peer), ["10.0.0.9"]);
    headers.insert("x-forwarded-for", HeaderValue::from_static("1.2.3.4, no, 10.0.0.9"));
    headers.insert("x-real-ip", HeaderValue::from_static("5.6.7.8"));
    assert_eq!(source_ips(&headers, peer), ["1.2.3.4", "10.0.0.9", "5.6.7.8", "10.0.0.9"]);
}
