use super::*;
use orlop_apimachinery::UserInfo;

fn with<T>(f: impl FnOnce(&Context<'_>) -> T) -> T {
    let user = UserInfo::master("admin");
    f(&Context { now: "2026-01-01T01:00:00Z".parse().unwrap(), user: &user, random: 0 })
}

fn ingress(spec: Value) -> Value {
    json!({"metadata": {"name": "web", "creationTimestamp": "2026-01-01T00:50:00Z"}, "spec": spec})
}

fn said(errors: Vec<Cause>) -> Vec<String> {
    errors.iter().map(|f| format!("{}: {}", f.field, f.message)).collect()
}

#[track_caller]
fn errors(spec: Value, expected: &[&str]) {
    assert_eq!(said(with(|cx| Ingresses.validate(cx, &ingress(spec)))), expected);
}

fn service() -> Value {
    json!({"service": {"name": "web", "port": {"number": 80}}})
}

fn rule(host: &str, path: Value) -> Value {
    json!({"rules": [{"host": host, "http": {"paths": [path]}}]})
}

#[test]
fn backends_are_services_or_objects() {
    errors(json!({"defaultBackend": service()}), &[]);
    errors(json!({}), &["spec: Invalid value: null: either `defaultBackend` or `rules` must be specified"]);
    let at = "spec.defaultBackend";
    for (backend, expected) in [
        (json!({}), vec![": Invalid value: \"\": resource or service backend is required"]),
        (
            json!({"service": {"name": "a"}, "resource": {"kind": "Bucket", "name": "b"}}),
            vec![": Invalid value: \"\": cannot set both resource and service backends"],
        ),
        (
            json!({"service": {}}),
            vec![".service.name: Required value", ": Required value: port name or number is required"],
        ),
        (json!({"service": {"name": "1a", "port": {"name": "http"}}}), vec![]),
        (
            json!({"service": {"name": "a", "port": {"name": "http", "number": 80}}}),
            vec![": Invalid value: \"\": cannot set both port name & port number"],
        ),
        (
            json!({"service": {"name": "a", "port": {"number": 70000}}}),
            vec![".service.port.number: Invalid value: 70000: must be between 1 and 65535, inclusive"],
        ),
        (
            json!({"resource": {"apiGroup": "example.com", "kind": "a/b"}}),
            vec![
                ".resource.kind: Invalid value: \"a/b\": may not contain '/'",
                ".resource.name: Required value",
            ],
        ),
    ] {
        let expected: Vec<String> = expected.iter().map(|e| format!("{at}{e}")).collect();
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        errors(json!({"defaultBackend": backend}), &expected);
    }
}

#[test]
fn the_path_type_determines_valid_paths() {
    let at = "spec.rules[0].http.paths[0]";
    for (kind, path, expected) in [
        (json!("Prefix"), "/a", vec![]),
        (json!("ImplementationSpecific"), "", vec![]),
        (json!("ImplementationSpecific"), "a", vec!["path: Invalid value: \"a\": must be an absolute path"]),
        (json!("Exact"), "", vec!["path: Invalid value: \"\": must be an absolute path"]),
        (
            json!("Exact"),
            "/a//b/..",
            vec![
                "path: Invalid value: \"/a//b/..\": must not contain '//'",
                "path: Invalid value: \"/a//b/..\": cannot end with '/..'",
            ],
        ),
        (Value::Null, "/", vec!["pathType: Required value: pathType must be specified"]),
        (
            json!("Regex"),
            "/",
            vec![
                "pathType: Unsupported value: \"Regex\": supported values: \"Exact\", \"ImplementationSpecific\", \"Prefix\"",
            ],
        ),
    ] {
        let expected: Vec<String> = expected.iter().map(|e| format!("{at}.{e}")).collect();
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        errors(
            rule("a.example.com", json!({"pathType": kind, "path": path, "backend": service()})),
            &expected,
        );
    }
    errors(json!({"rules": [{"http": {"paths": []}}]}), &["spec.rules[0].http.paths: Required value"]);
}

#[test]
fn hosts_are_names() {
    let path = json!({"pathType": "Prefix", "path": "/", "backend": service()});
    errors(rule("*.example.com", path.clone()), &[]);
    errors(
        rule("010.0.0.1", path.clone()),
        &["spec.rules[0].host: Invalid value: \"010.0.0.1\": must be a DNS name, not an IP address"],
    );
    for wrong in ["*", "*.*.example.com", "a.*.com", "*example.com", "*.-a.com"] {
        let found = said(with(|cx| Ingresses.validate(cx, &ingress(rule(wrong, path.clone())))));
        assert_eq!(found.len(), 1, "{wrong}: {found:?}");
        assert!(found[0].contains("a wildcard DNS-1123 subdomain must start with '*.'"), "{found:?}");
    }
    let tls = json!({"defaultBackend": service(), "tls": [{"hosts": ["A"], "secretName": "B"}]});
    let found = said(with(|cx| Ingresses.validate(cx, &ingress(tls))));
    assert!(found[0].starts_with("spec.tls[0].hosts[0]: Invalid value: \"A\""), "{found:?}");
    assert!(found[1].starts_with("spec.tls[0].secretName: Invalid value: \"B\""), "{found:?}");
}

#[test]
fn stored_invalid_values_may_stay() {
    let old = ingress(json!({"tls": [{"secretName": "B"}], "rules": [{"host": "*.a.com", "http": {}}]}));
    assert_eq!(said(with(|cx| Ingresses.validate_update(cx, &old, &old))), [""; 0]);
    assert_eq!(with(|cx| Ingresses.validate(cx, &old)).len(), 2);
}

#[test]
fn the_old_annotation_must_agree() {
    let mut object = ingress(json!({"defaultBackend": service()}));
    object["metadata"]["annotations"] = json!({"kubernetes.io/ingress.class": "nginx"});
    let warnings = |object: &Value, old: Option<&Value>| with(|cx| Ingresses.warnings(cx, object, old));
    assert_eq!(
        warnings(&object, None),
        [
            "annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead"
        ]
    );
    assert_eq!(warnings(&object, Some(&object)), [""; 0]);
    object["spec"]["ingressClassName"] = json!("nginx");
    assert_eq!((warnings(&object, None).len(), with(|cx| Ingresses.validate(cx, &object)).len()), (0, 0));
    object["spec"]["ingressClassName"] = json!("other");
    assert_eq!(
        said(with(|cx| Ingresses.validate(cx, &object))),
        [
            "annotations.kubernetes.io/ingress.class: Invalid value: \"nginx\": must match `ingressClassName` when both are specified"
        ]
    );
    assert_eq!(with(|cx| Ingresses.validate_update(cx, &object, &object)).len(), 0);
}

#[test]
fn the_status_has_addresses() {
    let old = ingress(json!({"defaultBackend": service()}));
    let status = |points: Value| {
        let mut new = old.clone();
        new["status"] = json!({"loadBalancer": {"ingress": points}});
        new
    };
    let found = |new: &Value, old: &Value| said(with(|cx| Ingresses.validate_status_update(cx, new, old)));
    let at = "status.loadBalancer.ingress[0]";
    for (point, expected) in [
        (json!({"ip": "FE80::0abc"}), String::new()),
        (
            json!({"ip": "1.2.3.04"}),
            format!("{at}.ip: Invalid value: \"1.2.3.04\": must not have leading 0s"),
        ),
        (
            json!({"ip": "::ffff:1.2.3.4"}),
            format!("{at}.ip: Invalid value: \"::ffff:1.2.3.4\": must not be an IPv4-mapped IPv6 address"),
        ),
        (
            json!({"ip": "x"}),
            format!(
                "{at}.ip: Invalid value: \"x\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
            ),
        ),
        (
            json!({"hostname": "1.2.3.4"}),
            format!("{at}.hostname: Invalid value: \"1.2.3.4\": must be a DNS name, not an IP address"),
        ),
    ] {
        let new = status(json!([point]));
        assert_eq!(found(&new, &old).concat(), expected);
    }
    let wrong = status(json!([{"ip": "1.2.3.04"}]));
    assert_eq!(found(&wrong, &wrong), [""; 0]);
    let mut emptied = wrong.clone();
    emptied["status"] = json!({});
    with(|cx| Ingresses.prepare_for_status_update(cx, &mut emptied, &wrong));
    assert_eq!(emptied["status"], json!({"loadBalancer": {}}));
}

#[test]
fn the_table_matches_kubectl() {
    let cells = |spec: Value, status: Value| {
        let mut object = ingress(spec);
        object["status"] = status;
        let cells = with(|cx| Ingresses.cells(cx, &object));
        cells.iter().map(|cell| cell.as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(cells(json!({}), json!({})), ["web", "<none>", "*", "", "80", "10m"]);
    let rules = |hosts: &[&str]| hosts.iter().map(|host| json!({"host": host})).collect::<Vec<_>>();
    let points =
        json!({"loadBalancer": {"ingress": [{"ip": "9.9.9.9"}, {"hostname": "a"}, {"ip": "1.1.1.1"}]}});
    let spec = json!({"ingressClassName": "nginx", "tls": [{}], "rules": rules(&["a", "b", "c", "d", "e"])});
    let expected = ["web", "nginx", "a,b,c + 2 more...", "1.1.1.1,9.9.9.9,a", "80, 443", "10m"];
    assert_eq!(cells(spec, points), expected);
    assert_eq!(cells(json!({"rules": rules(&["a", "b", "c"])}), json!({}))[2], "a,b,c");
}
