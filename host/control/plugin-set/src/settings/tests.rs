use super::*;
use crate::object::StageError;
use orlop_apimachinery::{Gvk, Gvr, UserInfo};
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_types::resources::{NAMESPACES, NODES, PODS};
use serde_json::json;

fn manifest(policy: Value) -> Manifest {
    let rules = json!([{ "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"] }]);
    let manifest = json!({
        "manifestVersion": 1, "name": "Mine", "kind": "admission", "world": "orlop:admission/admission@2.0.0",
        "configSchema": { "properties": { "skip": { "default": ["kube-system"] } } },
        "admission": { "phases": ["validate"], "rules": rules, "policy": policy },
    });
    Manifest::parse(manifest.to_string().as_bytes()).unwrap()
}

fn spec(spec: Value) -> PluginSpec {
    serde_json::from_value(spec).unwrap()
}

fn request(gvr: &Gvr, namespace: &str, name: &str, labels: Value) -> AdmissionRequest {
    AdmissionRequest {
        uid: String::new(),
        operation: Operation::Create,
        gvr: gvr.clone(),
        gvk: Gvk::new("", "v1", "Any"),
        subresource: String::new(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        object: Some(json!({ "metadata": { "labels": labels } })),
        old_object: None,
        user: UserInfo::plugin("other"),
        options: Value::Null,
        dry_run: false,
    }
}

#[test]
fn a_field_of_the_spec_replaces_the_declared_value() {
    let manifest = manifest(json!({
        "mode": "Warn", "workloads": "Deny", "existingViolations": "Allow", "namespaces": ["team-*"],
        "exemptNamespaces": ["team-a"], "namespaceSelector": "env=prod", "objectSelector": "app=web",
    }));

    let declared = PolicySettings {
        mode: Mode::Warn,
        workloads: Workloads::Deny,
        existing_violations: ExistingViolations::Allow,
        namespace_selector: Some(json!({ "matchLabels": { "env": "prod" } })),
        object_selector: Some(json!({ "matchLabels": { "app": "web" } })),
        namespaces: NamespacePatterns { included: vec!["team-*".into()], exempt: vec!["team-a".into()] },
    };
    assert_eq!(PolicySettings::new(&PluginSpec::default(), &manifest, b"{}"), declared);

    let spec = spec(json!({
        "mode": "Deny", "workloads": "Warn", "existingViolations": "Deny", "namespaces": ["shop"],
        "exemptNamespaces": [], "namespaceSelector": {}, "objectSelector": {},
    }));
    let everything = Some(json!({}));
    assert_eq!(
        PolicySettings::new(&spec, &manifest, b"{}"),
        PolicySettings {
            namespace_selector: everything.clone(),
            object_selector: everything,
            ..Default::default()
        }
    );
}

#[test]
fn exemptions_come_from_the_configuration_or_its_default() {
    let manifest = manifest(json!({ "exemptNamespacesFrom": "skip" }));
    let exempt = |given: Value, config: &str| {
        PolicySettings::new(&spec(given), &manifest, config.as_bytes()).namespaces.exempt
    };

    for config in ["", "{}", r#"{"skip":null}"#] {
        assert_eq!(exempt(json!({}), config), ["kube-system"]);
    }
    assert_eq!(exempt(json!({}), r#"{"skip":["a-*"]}"#), ["a-*"]);
    assert_eq!(exempt(json!({ "exemptNamespaces": ["b"] }), r#"{"skip":["a-*"]}"#), ["b"]);
    assert!(exempt(json!({}), r#"{"skip":[]}"#).is_empty());
    assert!(exempt(json!({}), r#"{"skip":["*", "a,b"]}"#).is_empty());
}

#[test]
fn an_invalid_exemption_is_an_error_of_the_configuration() {
    let manifest = manifest(json!({ "exemptNamespacesFrom": "skip" }));

    for (config, expected) in [
        (r#"{"skip":["a, b"]}"#, "spec.config: skip: `a, b` must be one name or pattern"),
        (r#"{"skip":["prod-"]}"#, "spec.config: skip: `prod-` must be one name or pattern"),
        (r#"{"skip":"a"}"#, "spec.config: skip: must be a list"),
    ] {
        let error = StageError::from(check_config(&manifest, config.as_bytes()).unwrap_err());
        assert!(error.refuses_config() && error.to_string().starts_with(expected), "{error}");
    }
}

#[test]
fn the_failure_policy_is_the_first_of_spec_operator_source_and_mode() {
    use FailurePolicy::{Fail, Ignore};
    let failing = |value: &str| json!({ "failurePolicy": value });
    let warning = || json!({ "mode": "Warn" });
    let nothing = || json!({});

    for (given, ruled, declared, expected) in [
        (nothing(), nothing(), nothing(), Fail),
        (warning(), nothing(), nothing(), Ignore),
        (nothing(), nothing(), warning(), Ignore),
        (json!({ "mode": "Deny" }), nothing(), warning(), Fail),
        (warning(), nothing(), failing("Fail"), Fail),
        (nothing(), nothing(), failing("Ignore"), Ignore),
        (warning(), failing("Fail"), failing("Ignore"), Fail),
        (failing("Ignore"), failing("Fail"), failing("Fail"), Ignore),
    ] {
        let case = format!("{given} {ruled} {declared}");
        let policy = format!("apiVersion: orlop.dev/v1\nkind: PluginPolicy\nplugins: {{Mine: {ruled}}}");
        let policy = PluginPolicy::parse(&policy).unwrap();

        assert_eq!(
            policy.effective_failure_policy("mine", &spec(given), &manifest(declared)),
            expected,
            "{case}"
        );
    }
}

#[test]
fn patterns_select_namespaces_and_their_contents_but_no_other_cluster_scoped_object() {
    let manifest = manifest(
        json!({ "namespaces": ["team-*"], "exemptNamespaces": ["*-dev"], "objectSelector": "!skip" }),
    );
    let spec = PluginSpec::default();
    let selection = Selection::of(&spec, &PolicySettings::new(&spec, &manifest, b"{}")).unwrap();

    for (gvr, namespace, name, expected) in [
        (&PODS, "team-a", "p", true),
        (&PODS, "team-dev", "p", false),
        (&PODS, "shop", "team-a", false),
        (&NAMESPACES, "", "team-a", true),
        (&NAMESPACES, "", "team-dev", false),
        (&NAMESPACES, "shop", "shop", false),
        (&NODES, "", "node-dev", true),
    ] {
        let request = request(gvr, namespace, name, json!({}));
        assert_eq!(selection.takes_request(&request), expected, "{} {namespace}/{name}", gvr.resource);
    }
    assert!(!selection.takes_request(&request(&PODS, "team-a", "p", json!({ "skip": "yes" }))));
}

#[test]
fn a_selection_by_name_hides_requests_but_a_confinement_does_not() {
    assert!(!spec(json!({ "exemptNamespaces": ["a"] })).selection().unwrap().is_everything());

    let confined = spec(json!({ "namespaces": ["a"], "exemptNamespaces": [] })).selection().unwrap();
    assert!(confined.is_everything());
    assert!(!confined.takes_request(&request(&PODS, "b", "p", json!({}))));
}

#[test]
fn a_setting_without_effect_is_refused() {
    let selector = json!({ "matchLabels": { "a": "b" } });
    for (name, value) in [
        ("mode", json!("Warn")),
        ("workloads", json!("Deny")),
        ("existingViolations", json!("Allow")),
        ("exemptNamespaces", json!(["a"])),
        ("audit", json!({})),
        ("namespaceSelector", selector.clone()),
        ("objectSelector", selector),
    ] {
        let spec = spec(json!({ name: value }));
        check_applicable(&spec, Kind::Admission).unwrap();

        let error = check_applicable(&spec, Kind::Controller).unwrap_err().to_string();
        assert!(error.starts_with(&format!("spec.{name}: may only be set for")), "{error}");
    }

    let builtin = PluginSpec { mode: Some(Mode::Warn), ..PluginSpec::builtin("node-restriction") };
    assert!(check_applicable(&builtin, Kind::Admission).is_err());
}
