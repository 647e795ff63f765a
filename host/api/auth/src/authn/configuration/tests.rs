use super::*;
use serde_json::{Map, Value, json};

fn of_file(jwt: &Value) -> Result<Issuers, IssuersError> {
    let body = serde_json::from_value(json!({"jwt": [jwt]})).unwrap();
    Issuers::new(body, &[Algorithm::RS256], "https://own")
}

#[test]
fn invalid_configurations_are_reported_with_their_path() {
    let good = json!({"issuer": {"url": "https://a", "audiences": ["x"]},
        "claimMappings": {"username": {"claim": "sub", "prefix": ""}}});
    assert_eq!(of_file(&good).map(|issuers| issuers.all.len()), Ok(1));
    let with = |path: &str, value: Value| {
        let mut changed = good.clone();
        let (parent, field) = path.rsplit_once('/').unwrap();
        let parent = if parent.is_empty() { &mut changed } else { changed.pointer_mut(parent).unwrap() };
        parent[field] = value;
        of_file(&changed).err().unwrap().to_string()
    };
    assert_eq!(
        with("/issuer/url", json!("http://a")),
        "jwt[0].issuer.url: Invalid value: \"http://a\": URL scheme must be https"
    );
    assert!(with("/issuer/url", json!("https://own")).contains("must not overlap with disallowed issuers"));
    assert!(with("/issuer/audiences", json!(["a", "b"])).contains("must be MatchAny for multiple audiences"));
    assert!(
        with("/claimMappings/username", json!({"claim": "sub"})).contains("username.prefix: Required value")
    );
    let unverified =
        with("/claimMappings/username", json!({"expression": "claims.email + 'claims.email_verified'"}));
    assert!(unverified.contains("claims.email_verified must be used"), "{unverified}");
    let rule = with("/claimValidationRules", json!([{"expression": "claims.hd"}]));
    assert!(
        rule.ends_with(
            "claimValidationRules[0].expression: Invalid value: \"claims.hd\": must evaluate to bool"
        ),
        "{rule}"
    );
    let rule = with("/userValidationRules", json!([{"expression": "user.name == 'a'"}]));
    assert!(rule.contains("undefined field 'name'"), "{rule}");
    let extra = with("/claimMappings/extra", json!([{"key": "a.k8s.io/b", "valueExpression": "'c'"}]));
    assert!(extra.contains("reserved for Kubernetes use"), "{extra}");
}

#[test]
fn claims_are_mapped_to_a_user_if_all_rules_hold() {
    let issuers = of_file(&json!({
        "issuer": {"url": "https://a", "audiences": ["x"]},
        "claimValidationRules": [{"claim": "hd", "requiredValue": "example.org"},
            {"expression": "claims.?email_verified.orValue(false) == true", "message": "verify it"}],
        "claimMappings": {"username": {"expression": "claims.email.split('@')[0]"},
            "groups": {"claim": "roles", "prefix": "oidc:"}, "uid": {"claim": "sub"},
            "extra": [{"key": "example.org/team", "valueExpression": "claims.team.name"},
                {"key": "example.org/none", "valueExpression": "''"}]},
        "userValidationRules": [{"expression": "!user.username.startsWith('system:')", "message": "reserved"}]}))
    .unwrap();
    let user = |changes: Value| {
        let mut claims: Map<String, Value> = serde_json::from_value(json!({"email": "jane@example.org",
            "email_verified": true, "hd": "example.org", "roles": "dev", "sub": "1", "jti": "7", "team": {"name": "t"}}))
        .unwrap();
        claims.extend(changes.as_object().unwrap().clone());
        issuers.all[0].map(claims)
    };
    let jane = user(json!({})).unwrap();
    assert_eq!((jane.name.as_str(), jane.uid.as_str()), ("jane", "1"));
    assert_eq!(jane.groups, ["oidc:dev", "system:authenticated"]);
    let extra = json!({"authentication.kubernetes.io/credential-id": ["JTI=7"], "example.org/team": ["t"]});
    assert_eq!(json!(jane.extra), extra);
    let refused = |changes: Value| orlop_apimachinery::ErrorChain(&user(changes).unwrap_err()).to_string();
    assert!(refused(json!({"hd": "b"})).contains("value does not match"));
    assert!(refused(json!({"email_verified": false})).ends_with("failed: verify it"));
    assert!(refused(json!({"email": "system:admin@b"})).ends_with("failed: reserved"));
    assert!(refused(json!({"email": "@b"})).contains("empty username"));
    assert!(refused(json!({"roles": [1]})).contains("parse groups claim"));
}

#[test]
fn oidc_flags_define_an_issuer() {
    let flags = |claim: &str, prefix: &str| OidcConfig {
        issuer_url: "https://a".to_owned(),
        client_id: "x".to_owned(),
        username_claim: claim.to_owned(),
        username_prefix: prefix.to_owned(),
        groups_claim: "groups".to_owned(),
        required_claims: vec![("hd".to_owned(), "b".to_owned())],
        signing_algs: vec!["RS256".to_owned()],
        ..OidcConfig::default()
    };
    let read = |flags| TokenIssuers::Oidc(Box::new(flags)).read("https://own");
    let name = |claim, prefix| {
        let claims = json!({"sub": "1", "email": "j@b", "hd": "b", "groups": ["dev"]});
        let issuers = read(flags(claim, prefix)).unwrap();
        issuers.all[0].map(claims.as_object().unwrap().clone()).unwrap().name
    };
    assert_eq!(name("sub", ""), "https://a#1");
    assert_eq!((name("sub", "-"), name("email", "")), ("1".to_owned(), "j@b".to_owned()));
    let odd = OidcConfig { signing_algs: vec!["HS256".to_owned()], ..flags("sub", "") };
    assert!(read(odd).err().unwrap().to_string().contains("unsupported signing alg: \"HS256\""));
}
