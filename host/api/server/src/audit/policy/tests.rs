use super::*;
use orlop_apimachinery::ErrorChain;

fn read(text: &str) -> Result<Policy, ConfigurationError> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("policy.yaml");
    std::fs::write(&path, text).unwrap();
    Policy::read(&path)
}

const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
omitManagedFields: true
rules:
- {level: None, users: ['system:kube-proxy'], verbs: [watch], resources: [{group: '', resources: [endpoints, services]}]}
- {level: None, userGroups: ['system:authenticated'], nonResourceURLs: ['/api*', /version]}
- {level: Request, resources: [{resources: [configmaps], resourceNames: [known]}], namespaces: [kube-system], omitManagedFields: false}
- {level: Metadata, resources: [{resources: [pods/log, '*/status']}, {group: apps, resources: ['deployments/*']}], omitStages: [Panic]}
- {level: RequestResponse, resources: [{group: batch}]}
";

#[test]
fn the_first_matching_rule_applies() {
    let policy = read(POLICY).unwrap();
    let user = UserInfo::new("jane", ["devs"]);
    let level = |user: &UserInfo, a: Attributes<'_>| policy.apply(Some(user), &a).map(|a| a.level);
    let of = |resource| Attributes { verb: "watch", resource, ..Attributes::default() };
    let proxy = UserInfo::new("system:kube-proxy", Vec::<String>::new());
    assert_eq!(level(&proxy, of("services")), None);
    assert_eq!(level(&user, Attributes { verb: "get", path: "/apis/apps", ..Attributes::default() }), None);
    let maps = Attributes { namespace: "kube-system", name: "known", ..of("configmaps") };
    assert_eq!(level(&user, maps), Some(Level::Request));
    assert_eq!(level(&user, Attributes { name: "other", ..maps }), None);
    assert_eq!(level(&user, of("pods")), None);
    assert_eq!(level(&user, Attributes { subresource: "log", ..of("pods") }), Some(Level::Metadata));
    assert_eq!(level(&user, Attributes { subresource: "status", ..of("nodes") }), Some(Level::Metadata));
    let scale = Attributes { group: "apps", subresource: "scale", ..of("deployments") };
    assert_eq!(level(&user, scale), Some(Level::Metadata));
    assert_eq!(level(&user, Attributes { group: "batch", ..of("jobs") }), Some(Level::RequestResponse));

    let applied = policy.apply(None, &scale).unwrap();
    assert_eq!(applied.omitted, [Stage::RequestReceived, Stage::Panic]);
    assert!(applied.omits_managed_fields && !policy.apply(Some(&user), &maps).unwrap().omits_managed_fields);
}

#[test]
fn invalid_policies_are_reported_with_the_field_path() {
    let of = |rules: &str| {
        let text = format!("{{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{rules}]}}");
        let error = read(&text).err().map(|e| ErrorChain(&e).to_string()).unwrap();
        error.split_once(".yaml: ").unwrap().1.to_owned()
    };
    assert_eq!(of(""), "loaded illegal policy with 0 rules");
    assert_eq!(of("{users: [a]}"), "rules[0].level: Required value");
    assert_eq!(
        of("{level: All}"),
        "rules[0].level: Unsupported value: \"All\": supported values: \"None\", \"Metadata\", \"Request\", \"RequestResponse\""
    );
    assert_eq!(
        of("{level: None, nonResourceURLs: [a]}"),
        "rules[0].nonResourceURLs[0]: Invalid value: \"a\": non-resource URL rules must begin with a '/' character"
    );
    let both = of("{level: None, namespaces: [a], nonResourceURLs: [/a]}");
    assert!(both.ends_with("rules cannot apply to both regular resources and non-resource URLs"), "{both}");
    let stage = of("{level: None, omitStages: [Now]}");
    assert!(
        stage.starts_with("rules[0].omitStages[0]: Invalid value: \"Now\": allowed stages are Req"),
        "{stage}"
    );
    let other = read("{apiVersion: v1, kind: Policy}").err().map(|e| ErrorChain(&e).to_string()).unwrap();
    assert!(other.contains("expected a Policy of audit.k8s.io/v1"), "{other}");
}
