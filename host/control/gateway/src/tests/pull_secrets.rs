//! `image` queries with image pull secrets: the endpoint's, and those of pods.

use super::images::{FIXTURE, registry};
use super::*;
use orlop_apimachinery::Status;
use orlop_queries::{Image, PullSecrets};
use orlop_types::resources::SERVICE_ACCOUNTS;

const PASSWORD: &str = "s3cret-of-the-robot";
const CONFIG: &str = ".dockerconfigjson";

fn basic(password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("robot:{password}")))
}

fn entries(scope: &str, password: &str) -> Value {
    json!({ scope: { "auth": STANDARD.encode(format!("robot:{password}")) } })
}

fn config(scope: &str, password: &str) -> String {
    json!({ "auths": entries(scope, password) }).to_string()
}

/// A registry behind [`PASSWORD`]. A password that is a number gets that status.
async fn private_registry() -> Server {
    Server::start(|path, request| {
        let status = [429, 500, 503].into_iter().find(|status| request.contains(&basic(&status.to_string())));
        match status {
            Some(status) => respond(status, "retry-after: 200\r\n", ""),
            None if request.contains(&basic(PASSWORD)) => registry(path),
            None => respond(401, "www-authenticate: Basic\r\n", ""),
        }
    })
    .await
}

fn endpoint(server: &Server, secret_name: &str) -> Endpoint {
    let images = server.host.clone();
    Endpoint { url: server.url(""), images, secret_name: secret_name.into(), ..server.endpoint("api") }
}

fn query(registry: &str) -> Image {
    let key = FIXTURE["keys"]["p256"].as_str().unwrap();
    Image { reference: format!("{registry}/team/app:p256-tag"), public_keys: vec![key.into()] }
}

impl Host {
    fn add_pull_secret(&self, namespace: &str, name: &str, config: &str) {
        let metadata = json!({ "namespace": namespace, "name": name });
        let data = json!({ CONFIG: STANDARD.encode(config) });
        self.api.put(&SECRETS, json!({ "metadata": metadata, "data": data })).unwrap();
    }

    /// All look-ups are charged to one namespace, as in an audit.
    async fn pod_outcome(&self, registry: &str, namespace: &str, names: &[&str]) -> Outcome {
        let secrets = PullSecrets {
            namespace: namespace.into(),
            names: names.iter().map(ToString::to_string).collect(),
            service_account: "default".into(),
        };
        self.outbound.pod_image(&query(registry), SHOP, &secrets).await
    }

    async fn pod_image(&self, registry: &str, namespace: &str, names: &[&str]) -> Result<Value, String> {
        into_result(self.pod_outcome(registry, namespace, names).await)
    }
}

#[tokio::test]
async fn the_secret_of_a_grant_can_be_a_pull_secret() {
    let server = private_registry().await;
    let look_up = async |keys: &[(&str, &str)]| {
        let host = Host::new(&[endpoint(&server, "key")]);
        let permissions = [("plugins", "mine"), ("hosts", server.host.as_str())];
        host.set_secret(&[permissions.as_slice(), keys].concat());
        host.outbound.image(&query(&server.host), SHOP).await
    };
    let with = async |keys: &[(&str, &str)]| into_result(look_up(keys).await);

    let valid = config(&server.host, PASSWORD);
    assert_eq!(with(&[(CONFIG, &valid)]).await.unwrap()["verified"], true);
    with(&[(".dockercfg", &entries(&server.host, PASSWORD).to_string())]).await.unwrap();
    with(&[(CONFIG, "{}"), ("username", "robot"), ("password", PASSWORD)]).await.unwrap();

    let token = json!({ "auths": { &server.host: { "identitytoken": PASSWORD } } }).to_string();
    assert_fails(with(&[(CONFIG, &token)]).await, "must have a username and a password");
    assert_fails(with(&[(CONFIG, &valid), ("plugins", "other")]).await, "may not use it");
    assert_fails(with(&[(CONFIG, &valid), ("hosts", "other.test")]).await, "may not be sent to");
    assert_fails(with(&[(CONFIG, &config("other.test", PASSWORD))]).await, "has no entry for");
    assert_fails(with(&[(CONFIG, PASSWORD)]).await, "not a valid Docker configuration");
    assert_fails(with(&[]).await, "must be an image pull secret");

    let other_path = config(&format!("{}/other", server.host), PASSWORD);
    assert!(matches!(look_up(&[(CONFIG, &other_path)]).await, Outcome::Refused(_)));
}

#[tokio::test]
async fn the_secrets_of_a_pod_and_its_service_account_are_tried_in_turn() {
    let server = private_registry().await;
    let host = Host::new(&[endpoint(&server, "")]);
    host.add_pull_secret("shop", "malformed", PASSWORD);
    host.add_pull_secret("shop", "expired", &config(&server.host, "s3cret-old"));
    host.add_pull_secret("shop", "valid", &config(&server.host, PASSWORD));

    let useless = ["missing", "../valid", "malformed", "expired"];
    let error = host.pod_image(&server.host, "shop", &useless).await;
    assert_fails(error.clone(), "cannot use the pull Secret malformed");
    assert_fails(error.clone(), "denied access with the pull Secret expired");
    assert!(!error.unwrap_err().contains("missing"));

    let all = [&useless[..], &["valid"]].concat();
    assert_eq!(host.pod_image(&server.host, "shop", &all).await.unwrap()["verified"], true);

    let metadata = json!({ "namespace": "shop", "name": "default" });
    let account = json!({ "metadata": metadata, "imagePullSecrets": [{ "name": "valid" }] });
    host.api.put(&SERVICE_ACCOUNTS, account).unwrap();
    host.pod_image(&server.host, "shop", &[]).await.unwrap();
}

#[tokio::test]
async fn results_and_failures_are_cached_for_one_namespace_and_its_credentials() {
    let server = private_registry().await;
    let host = Host::new(&[endpoint(&server, "")]);
    host.add_pull_secret("shop", "pull", &config(&server.host, PASSWORD));
    host.add_pull_secret("copy", "pull", &config(&server.host, PASSWORD));
    host.add_pull_secret("blog", "pull", &config(&server.host, "s3cret-old"));
    let look_up = async |namespace| {
        let result = host.pod_image(&server.host, namespace, &["pull"]).await;
        (result.is_ok(), server.take_requests().len())
    };

    assert!(!look_up("blog").await.0);
    let first = look_up("shop").await;
    assert!(first.0);
    assert_eq!(look_up("shop").await, (true, 0));
    assert_eq!(look_up("copy").await, first);

    assert!(!look_up("blog").await.0 && !look_up("empty").await.0);
    assert_fails(host.pod_image(&server.host, "shop", &[]).await, "denied access");
    assert_fails(into_result(host.outbound.image(&query(&server.host), SHOP).await), "denied access");
}

#[tokio::test]
async fn a_bad_secret_is_no_problem_of_the_endpoint() {
    let server = private_registry().await;
    let host = Host::new(&[endpoint(&server, "")]);
    host.add_pull_secret("shop", "pull", &config(&server.host, PASSWORD));

    // After the first, the anonymous failure is cached, so no later request hides a problem.
    for password in ["old", "429", "500", "503"] {
        host.add_pull_secret("blog", password, &config(&server.host, password));
        let outcome = host.pod_outcome(&server.host, "blog", &[password]).await;
        assert!(matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        assert_eq!(host.reasons(), "", "{password}");
    }
    host.pod_image(&server.host, "shop", &["pull"]).await.unwrap();
}

#[tokio::test]
async fn credentials_go_only_to_their_own_registry_if_it_is_granted() {
    let server = private_registry().await;
    let host = Host::new(&[Endpoint { images: "origin.test".into(), ..endpoint(&server, "") }]);
    host.add_pull_secret("shop", "origin", &config("origin.test", PASSWORD));
    host.add_pull_secret("shop", "mirror", &config(&server.host, PASSWORD));

    assert_fails(host.pod_image(&server.host, "shop", &["mirror"]).await, "not granted");
    assert_fails(host.pod_image("origin.test", "shop", &["origin"]).await, "denied access");
    assert!(server.take_requests().iter().all(|request| !request.contains("authorization")));

    host.pod_image("origin.test", "shop", &["mirror"]).await.unwrap();
}

#[tokio::test]
async fn a_token_service_gets_the_credentials_of_a_pod_only_if_it_is_granted() {
    let tokens = Server::start(|_, request| match request.contains(&basic(PASSWORD)) {
        true => respond(200, "", r#"{"token": "s3cret-pull"}"#),
        false => respond(401, "", ""),
    });
    let tokens = tokens.await;
    let challenge = format!("www-authenticate: Bearer realm=\"{}\"\r\n", tokens.url("/"));
    let server = Server::start(move |path, request| match request.contains("Bearer s3cret-pull") {
        true => registry(path),
        false => respond(401, &challenge, ""),
    });
    let server = server.await;

    let host_with = |allowed_hosts| {
        let certificate_authority = [&*server.certificate, &tokens.certificate].concat();
        let host = Host::new(&[Endpoint { certificate_authority, allowed_hosts, ..endpoint(&server, "") }]);
        host.add_pull_secret("shop", "pull", &config(&server.host, PASSWORD));
        host
    };

    assert_fails(host_with(Vec::new()).pod_image(&server.host, "shop", &["pull"]).await, "not granted");
    assert!(tokens.take_requests().is_empty());

    let host = host_with(vec![tokens.host.clone()]);
    host.pod_image(&server.host, "shop", &["pull"]).await.unwrap();
    assert_fails(host.pod_image(&server.host, "blog", &["pull"]).await, "denied access");
}

#[tokio::test]
async fn without_the_permission_to_read_secrets_only_the_grant_is_used() {
    let server = private_registry().await;
    let look_up = async |secret_name| {
        let host = Host::new(&[endpoint(&server, secret_name)]);
        let config = config(&server.host, PASSWORD);
        host.set_secret(&[("plugins", "mine"), ("hosts", &server.host), (CONFIG, &config)]);
        host.add_pull_secret("shop", "pull", &config);
        host.api.intercept(|call| match call.namespace == "shop" {
            true => Err(Status::forbidden(&SECRETS, "pull", "no role allows it").into()),
            false => Ok(()),
        });
        host.pod_image(&server.host, "shop", &["pull"]).await
    };

    look_up("key").await.unwrap();
    assert_fails(look_up("").await, "permission to get secrets and serviceaccounts in the namespace shop");
}
