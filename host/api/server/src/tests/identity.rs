//! External authentication: token issuers and webhooks.

use super::*;
use crate::{AuthenticationConfig, AuthorizationWebhookConfig, TokenIssuers, TokenWebhookConfig};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::path::{Path, PathBuf};

const ME: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

/// Waits until a token authenticates as a user that satisfies `is_expected`, and returns the user.
async fn user(f: &Fixture, token: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
    let polling = async {
        loop {
            let me = f.call(Caller::Token(token), "POST", ME, &[], "{}").await;
            let user = &me.body["status"]["userInfo"];
            if me.code == 201 && is_expected(user) {
                return user.clone();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.expect("the token was not authenticated")
}

fn configure(path: &Path, issuer: &Fixture, prefix: &str) {
    let jwt = json!({
        "issuer": {"url": format!("https://{}", issuer.address), "audiences": ["other"],
            "certificateAuthority": issuer.pki.ca.certificate},
        "claimMappings": {"username": {"claim": "sub", "prefix": prefix},
            "groups": {"expression": "[claims['kubernetes.io'].namespace]"}},
    });
    let anonymous = json!({"enabled": true, "conditions": [{"path": "/livez"}]});
    let whole = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
        "jwt": [jwt], "anonymous": anonymous});
    std::fs::write(path, whole.to_string()).unwrap();
}

#[test]
fn tokens_of_an_external_issuer_are_accepted_as_configured() {
    run(async {
        // A cluster issues tokens like any OpenID Connect provider.
        let issuer = start_with(|config| {
            config.service_account_issuer = format!("https://127.0.0.1:{}", config.secure_port);
        })
        .await;
        let everybody = json!({"metadata": {"name": "everybody"},
            "subjects": [{"kind": "Group", "apiGroup": "rbac.authorization.k8s.io", "name": "system:unauthenticated"}],
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole",
                "name": "system:service-account-issuer-discovery"}});
        issuer.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &everybody).await.ok();
        let accounts = "/api/v1/namespaces/default/serviceaccounts";
        issuer.post(accounts, &json!({"metadata": {"name": "bot"}})).await.ok();
        let token = async |audience: &str| {
            let wanted = json!({"spec": {"audiences": [audience], "expirationSeconds": 3600}});
            let made = issuer.post(&format!("{accounts}/bot/token"), &wanted).await.ok();
            made["status"]["token"].as_str().unwrap().to_owned()
        };
        let good = token("other").await;

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("authentication.yaml");
        configure(&path, &issuer, "a:");
        let period = Duration::from_millis(20);
        let issuers = TokenIssuers::File { path: path.clone(), period };
        let authentication = AuthenticationConfig { issuers, webhook: None };
        let f = start_with(|config| config.authentication = authentication).await;
        let bot = user(&f, &good, |_| true).await;
        assert_eq!(bot["username"], "a:system:serviceaccount:default:bot");
        assert_eq!(bot["groups"], json!(["default", "system:authenticated"]));
        f.call(Caller::Token(&token("nobody").await), "POST", ME, &[], "{}").await.refused(401);
        let mut forged = good.clone();
        forged.truncate(good.len() - 4);
        forged.push_str("AAAA");
        f.call(Caller::Token(&forged), "POST", ME, &[], "{}").await.refused(401);
        assert_eq!(f.call(Caller::Nobody, "GET", "/livez", &[], "").await.code, 200);
        f.call(Caller::Nobody, "GET", "/version", &[], "").await.refused(401);

        configure(&path, &issuer, "b:");
        user(&f, &good, |user| user["username"] == "b:system:serviceaccount:default:bot").await;
    });
}

/// Writes a kubeconfig that points to a server's review endpoint.
fn kubeconfig(directory: &Path, of: &Fixture, review: &str) -> PathBuf {
    let (ca, admin) = (&of.pki.ca.certificate, &of.pki.leaves.admin);
    let settings = json!({"current-context": "a", "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "clusters": [{"name": "a", "cluster": {"certificate-authority-data": STANDARD.encode(ca),
            "server": format!("https://{}/apis/{review}", of.address)}}],
        "users": [{"name": "a", "user": {"client-certificate-data": STANDARD.encode(&admin.certificate),
            "client-key-data": STANDARD.encode(&admin.key)}}]});
    let path = directory.join(review.replace('/', "-"));
    std::fs::write(&path, settings.to_string()).unwrap();
    path
}

#[test]
fn webhooks_authenticate_and_authorize_users() {
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let tokens = directory.path().join("tokens.csv");
        std::fs::write(&tokens, "known,jane,42,\"devs,ops\"\n").unwrap();
        let asked = start_with(|config| config.token_file = Some(tokens)).await;
        let rbac = "/apis/rbac.authorization.k8s.io/v1";
        let role = json!({"metadata": {"name": "r"},
            "rules": [{"verbs": ["list"], "apiGroups": [""], "resources": ["pods"]}]});
        asked.post(&format!("{rbac}/clusterroles"), &role).await.ok();
        let binding = json!({"metadata": {"name": "r"}, "subjects": [{"kind": "Group", "name": "devs"}],
            "roleRef": {"kind": "ClusterRole", "name": "r"}});
        asked.post(&format!("{rbac}/clusterrolebindings"), &binding).await.ok();

        let ttl = Duration::from_secs(120);
        let webhook = TokenWebhookConfig {
            kubeconfig: kubeconfig(directory.path(), &asked, "authentication.k8s.io/v1/tokenreviews"),
            cache_ttl: ttl,
        };
        let authorization = AuthorizationWebhookConfig {
            kubeconfig: kubeconfig(directory.path(), &asked, "authorization.k8s.io/v1/subjectaccessreviews"),
            authorized_ttl: ttl,
            unauthorized_ttl: ttl,
        };
        let f = start_with(|config| {
            config.authentication =
                AuthenticationConfig { issuers: TokenIssuers::None, webhook: Some(webhook) };
            config.authorization_webhook = Some(authorization);
        })
        .await;
        let jane = user(&f, "known", |_| true).await;
        assert_eq!((&jane["username"], &jane["uid"]), (&json!("jane"), &json!("42")));
        assert_eq!(jane["groups"], json!(["devs", "ops", "system:authenticated"]));
        f.call(Caller::Token("unknown"), "POST", ME, &[], "{}").await.refused(401);
        f.call(Caller::Token("known"), "GET", PODS, &[], "").await.ok();
        f.call(Caller::Token("known"), "GET", MAPS, &[], "").await.refused(403);
        // The responses are cached for a while.
        asked.cancel.cancel();
        f.call(Caller::Token("known"), "GET", PODS, &[], "").await.ok();
    });
}
