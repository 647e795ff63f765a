//! `image` queries, against the responses that `testdata/generate.py` has recorded.

use super::*;
use orlop_queries::Image;
use sha2::{Digest, Sha256};
use std::sync::LazyLock;

pub(super) static FIXTURE: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../testdata/registry.json")).unwrap());

fn hash(content: &str) -> String {
    hex::encode(Sha256::digest(content))
}

fn hash_of_tag(tag: &str) -> String {
    hash(FIXTURE["paths"][format!("manifests/{tag}")].as_str().unwrap())
}

/// Serves the recorded repository under any name of two components.
pub(super) fn registry(path: &str) -> Option<String> {
    let wanted = path.splitn(5, '/').last().unwrap().split('?').next().unwrap();
    for (name, content) in FIXTURE["paths"].as_object().unwrap() {
        let content = content.as_str().unwrap();
        let digest = format!("sha256:{}", hash(content));
        if wanted == name || wanted.strip_prefix("manifests/") == Some(&digest) {
            return respond(200, &format!("docker-content-digest: {digest}\r\n"), content);
        }
    }
    respond(404, "", "")
}

fn endpoint(server: &Server) -> Endpoint {
    Endpoint { url: server.url(""), images: "docker.io/library".into(), ..server.endpoint("api") }
}

async fn host_with(handler: impl Fn(&str) -> Option<String> + Send + 'static) -> Host {
    Host::new(&[endpoint(&Server::start(move |path, _| handler(path)).await)])
}

impl Host {
    async fn image(&self, reference: &str, keys: &[&str]) -> Result<Value, String> {
        let public_keys =
            keys.iter().map(|name| FIXTURE["keys"][name].as_str().unwrap_or(name).into()).collect();
        into_result(self.outbound.image(&Image { reference: reference.into(), public_keys }, SHOP).await)
    }

    async fn is_verified(&self, tag: &str, keys: &[&str]) -> bool {
        self.image(&format!("app:{tag}"), keys).await.unwrap()["verified"].as_bool().unwrap()
    }
}

#[tokio::test]
async fn tags_resolve_once_and_only_within_the_grant() {
    let server = Server::start(|path, _| registry(path)).await;
    let host = Host::new(&[endpoint(&server)]);
    let digest = format!("sha256:{}", hash_of_tag("unsigned"));

    let names = ["app:unsigned", "library/app:unsigned", "index.docker.io/library/app:unsigned"];
    for result in futures::future::join_all(names.map(|name| host.image(name, &[]))).await {
        assert_eq!(result.unwrap(), json!({ "digest": digest }));
    }
    assert_eq!(server.take_requests().len(), 2);

    assert_eq!(host.image(&format!("app:attested@{digest}"), &[]).await.unwrap()["digest"], digest);
    assert_fails(host.image("app", &[]).await, "not found");
    assert_fails(host.image("library2/app", &[]).await, "--registry docker.io");
    assert_fails(host.image("app:unsigned", &["invalid"]).await, "publicKeys[0]");
    assert_eq!(host.reasons(), "");
    assert!(host.gateway.client("mine", "api").is_err());

    host.gateway.set_endpoints("mine", &[]);
    assert_fails(host.image("app:unsigned", &[]).await, "not granted");
}

#[tokio::test]
async fn the_choice_of_an_image_is_not_an_outage() {
    let host = host_with(|path| respond(path.rsplit('/').next()?.parse().ok()?, "", "")).await;
    let look_up = async |reference: &str| {
        host.outbound.image(&Image { reference: reference.into(), public_keys: Vec::new() }, SHOP).await
    };

    for reference in ["not valid", "other/app", "app:404", "app:403", "app:200"] {
        assert!(matches!(look_up(reference).await, Outcome::Refused(_)), "{reference}");
    }
    assert!(matches!(look_up("app:500").await, Outcome::Error(_)));
}

#[tokio::test]
async fn signatures_of_cosign_are_verified() {
    let host = host_with(registry).await;
    for (key, other) in [("p256", "p384"), ("p384", "rsa"), ("rsa", "p256")] {
        for tag in [format!("{key}-tag"), format!("{key}-bundle")] {
            assert!(host.is_verified(&tag, &[other, key]).await, "{tag}");
            assert!(!host.is_verified(&tag, &[other]).await, "{tag}");
        }
    }

    assert!(!host.is_verified("unsigned", &["p256"]).await);
    assert!(!host.is_verified("attested", &["p256"]).await);
}

#[tokio::test]
async fn bundles_are_found_through_the_referrers_api() {
    let host = host_with(|path| match path.contains("sha256-") {
        true => respond(404, "", ""),
        false => registry(&path.replace("referrers/sha256:", "manifests/sha256-")),
    });
    assert!(host.await.is_verified("p256-bundle", &["p256"]).await);
}

#[tokio::test]
async fn the_tag_is_used_if_the_referrers_api_returns_no_index() {
    for page in ["<html>", "{}"] {
        let host =
            host_with(
                move |path| if path.contains("referrers") { respond(200, "", page) } else { registry(path) },
            );
        assert!(host.await.is_verified("p256-bundle", &["p256"]).await);
    }
}

#[tokio::test]
async fn a_signature_that_was_copied_from_another_image_is_invalid() {
    for signed in ["p256-tag", "p256-bundle"] {
        let tag = |image| format!("sha256-{}", hash_of_tag(image));
        let host = host_with(move |path| registry(&path.replace(&tag("unsigned"), &tag(signed)))).await;
        assert!(!host.is_verified("unsigned", &["p256"]).await);
    }
}

#[tokio::test]
async fn outages_and_wrong_content_are_errors() {
    for (tag, broken, response, expected) in [
        ("app:p256-tag", ".sig", respond(503, "", ""), "503"),
        ("app:p256-tag", ".sig", respond(200, "", "{}"), "invalid manifest"),
        ("app:p256-tag", "blobs", respond(200, "", "{}"), "does not match"),
        ("app:p256-bundle", "referrers", respond(500, "", ""), "500"),
        ("app:unsigned", "sha256:", respond(200, "", r#"{"schemaVersion": 2}"#), "does not match"),
        ("app:unsigned", "manifests", respond(200, "", "<html>"), "invalid manifest"),
        ("app:unsigned", "manifests", respond(302, "location: again\r\n", ""), "redirects"),
    ] {
        let host =
            host_with(move |path| if path.contains(broken) { response.clone() } else { registry(path) })
                .await;
        assert_fails(host.image(tag, &["p256"]).await, expected);
        assert_eq!(host.reasons(), "Failing");
    }
}

#[tokio::test]
async fn a_missing_token_service_is_not_a_missing_signature() {
    let host = host_with(|path| match path.contains(".sig") {
        true => respond(401, "www-authenticate: Bearer realm=\"/token\"\r\n", ""),
        false if path.starts_with("/token") => respond(404, "", r#"{"error": "s3cret"}"#),
        false => registry(path),
    });
    let error = host.await.image("app:unsigned", &["p256"]).await.unwrap_err();
    assert!(error.contains("responded with 404") && !error.contains("s3cret"), "{error}");
}

#[tokio::test]
async fn a_failed_request_is_not_repeated() {
    for status in [403, 404, 503] {
        let server = Server::start(move |_, _| respond(status, "", "")).await;
        Host::new(&[endpoint(&server)]).image("app", &[]).await.unwrap_err();
        assert_eq!(server.take_requests().len(), 1, "{status}");
    }
}

#[tokio::test]
async fn the_target_of_a_redirect_cannot_ask_for_the_secret() {
    let other = Server::start(|_, _| respond(401, "www-authenticate: Basic\r\n", "")).await;
    let location = format!("location: {}\r\n", other.url("/manifest"));
    let server = Server::start(move |_, _| respond(307, &location, "")).await;

    let host = Host::new(&[Endpoint {
        secret_name: "key".into(),
        certificate_authority: [&*server.certificate, &other.certificate].concat(),
        allowed_hosts: vec![other.host.clone()],
        ..endpoint(&server)
    }]);
    host.set_secret(&[("plugins", "mine"), ("hosts", &other.host), ("username", "u"), ("password", "p")]);

    assert_fails(host.image("app", &[]).await, "denied access");
    assert!(matches!(&other.take_requests()[..], [only] if !only.contains("authorization")));
}

#[tokio::test]
async fn token_services_and_redirects_must_be_granted() {
    let tokens = Server::start(|_, _| respond(200, "", r#"{"token": "s3cret-pull"}"#)).await;
    let storage = Server::start(|path, _| registry(path)).await;
    let challenge =
        format!("www-authenticate: Bearer realm=\"{}\",service=\"hub\",scope=\"push\"\r\n", tokens.url("/"));
    let storage_url = storage.url("");
    let server = Server::start(move |path, request| match request.contains("Bearer s3cret-pull") {
        false => respond(401, &challenge, ""),
        true if path.contains("blobs") => {
            respond(307, &format!("location: {storage_url}{path}?s3cret\r\n"), "")
        }
        true => registry(path),
    });
    let server = server.await;

    let look_up = async |allowed: &[&Server], secret_host: &str| {
        let host = Host::new(&[Endpoint {
            secret_name: "key".into(),
            certificate_authority: [&*server.certificate, &tokens.certificate, &storage.certificate].concat(),
            allowed_hosts: allowed.iter().map(|server| server.host.clone()).collect(),
            ..endpoint(&server)
        }]);
        host.set_secret(&[("plugins", "mine"), ("hosts", secret_host), ("username", "u"), ("password", "p")]);
        host.image("app:p256-tag", &["p256"]).await
    };

    assert_fails(look_up(&[], &tokens.host).await, &format!("{}, which is not granted", tokens.host));
    assert_fails(look_up(&[&tokens], &server.host).await, "it may not be sent to");
    assert!(tokens.take_requests().is_empty());
    assert_fails(look_up(&[&tokens], &tokens.host).await, &format!("{}, which is not granted", storage.host));
    assert!(storage.take_requests().is_empty());

    assert_eq!(look_up(&[&tokens, &storage], &tokens.host).await.unwrap()["verified"], true);
    let login = &tokens.take_requests()[0];
    assert!(
        login.contains("?service=hub&scope=repository%3Alibrary%2Fapp%3Apull ")
            && login.contains("Basic dTpw")
    );
    assert!(!storage.take_requests()[0].contains("authorization"));
}
