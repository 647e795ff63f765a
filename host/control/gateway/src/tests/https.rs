//! `https` queries.

use super::*;
use orlop_queries::Https;
use orlop_telemetry::metrics::Exposition;
use orlop_types::resources::SERVICES;
use std::time::Duration;

fn query(method: &str, url: &str) -> Https {
    serde_json::from_value(json!({ "endpoint": "api", "method": method, "url": url })).unwrap()
}

impl Host {
    /// Returns the result with its body decoded.
    async fn send(&self, query: Https, origin: Origin<'_>) -> Result<Value, String> {
        let mut result = into_result(self.outbound.https(&query, origin).await)?;
        result["body"] =
            String::from_utf8(STANDARD.decode(result["body"].as_str().unwrap()).unwrap()).unwrap().into();
        Ok(result)
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        self.send(query("GET", url), SHOP).await
    }

    /// Returns a request that the server has received and will not answer.
    async fn stall(&self, server: &Server) -> impl Future<Output = Result<Value, String>> {
        let mut request = Box::pin(self.get("/silent"));
        tokio::select! {
            result = &mut request => panic!("{result:?}"),
            result = orlop_testkit::eventually("the request", || !server.take_requests().is_empty()) => result.unwrap(),
        }
        request
    }
}

async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn urls_stay_below_a_declared_and_granted_endpoint() {
    let server = Server::start(echo).await;
    let host = Host::new(&[server.endpoint("api"), server.endpoint("undeclared")]);

    for url in ["../admin", &server.url("/v10")] {
        assert_fails(host.get(url).await, "not at or below");
    }
    for url in ["/shop/../bank", "/shop/%2E./bank", "/shop/.\t.\\bank"] {
        assert_fails(host.get(url).await, "no `..`");
    }
    for url in ["/www.bank#.shop", "/shop/.", "/shop/%2E?a", "/shop/. "] {
        assert_fails(host.get(url).await, "percent-encode");
    }
    let to = |name: &str| host.send(Https { endpoint: name.into(), ..query("GET", "") }, SHOP);
    assert_fails(to("undeclared").await, "does not declare");
    assert_fails(to("other").await, "`orlop plugin grant mine --endpoint other=URL`");
    assert!(server.take_requests().is_empty());

    for (url, path) in [
        ("", "/v1"),
        ("?a=b://c", "/v1?a=b://c"),
        ("/zones/a.", "/v1/zones/a."),
        (&server.url("/v1/a"), "/v1/a"),
    ] {
        assert_eq!(host.get(url).await.unwrap()["headers"]["location"], path);
    }
}

#[tokio::test]
async fn the_headers_of_acme_pass() {
    let server = Server::start(echo).await;
    let response = Host::new(&[server.endpoint("api")]).send(query("HEAD", "nonce"), SHOP).await.unwrap();

    assert_eq!(response["headers"]["replay-nonce"], "n");
    assert_eq!(response["headers"]["link"], "<a>, <b>");
    assert!(server.take_requests()[0].contains("user-agent: orlop/"));
}

#[tokio::test]
async fn a_secret_must_name_the_plugin_and_can_be_rotated() {
    let server = Server::start(echo).await;
    let host = Host::new(&[Endpoint { secret_name: "key".into(), ..server.endpoint("api") }]);
    host.set_secret(&[("hosts", &server.host), ("token", TOKEN)]);
    assert_fails(host.get("").await, "the plugin mine may not use it");
    assert_eq!(host.reasons(), "InvalidSecret");

    for token in [TOKEN, "another-s3cret"] {
        host.set_secret(&[
            ("plugins", "mine"),
            ("hosts", &server.host),
            ("token", token),
            ("header", "X-API-Key"),
        ]);
        let headers = [("X-Api-Key".into(), "own".into())].into();
        assert_fails(host.send(Https { headers, ..query("GET", "") }, SHOP).await, "is withheld");

        let request = &server.take_requests()[0];
        assert!(request.contains(&format!("x-api-key: {token}")) && !request.contains("own"), "{request}");
    }
}

#[tokio::test]
async fn a_response_is_not_altered() {
    let server = Server::start(echo).await;
    let response = Host::new(&[server.endpoint("api")]).get("").await.unwrap();

    assert_eq!(response["headers"]["x-auth-token"], "session");
    assert_eq!(response["headers"]["set-cookie"], "a=b");
    assert!(server.take_requests()[0].contains("accept-encoding: identity"));
}

#[tokio::test]
async fn credentials_are_sent_without_tls_only_if_their_secret_allows_it() {
    let url = "http://localhost:1".to_owned();
    let host =
        Host::new(&[Endpoint { name: "api".into(), url, secret_name: "key".into(), ..Endpoint::default() }]);

    host.set_secret(&[("plugins", "mine"), ("hosts", "localhost:1"), ("token", TOKEN)]);
    assert_fails(host.get("").await, "http://localhost:1");
    assert_eq!(host.reasons(), "InvalidSecret");
}

#[tokio::test]
async fn a_secret_url_is_used_but_never_shown() {
    let server = Server::start(echo).await;
    let endpoint = Endpoint { secret_name: "key".into(), ..server.endpoint("api") };
    let host = Host::new(std::slice::from_ref(&endpoint));
    host.set_secret(&[("plugins", "mine"), ("url", &server.url("/v1/T1/s3cret?sig=s3cret%2F2"))]);

    for (url, sent) in [("", "/v1/T1/s3cret?sig=s3cret%2F2 "), ("/a?b", "/v1/T1/s3cret/a?sig=s3cret%2F2&b ")]
    {
        assert_fails(host.send(query("POST", url), SHOP).await, "is withheld");
        assert!(server.take_requests()[0].contains(sent));
    }

    host.gateway.set_endpoints("mine", &[Endpoint { certificate_authority: String::new(), ..endpoint }]);
    assert_fails(host.get("").await, "invalid peer certificate");

    let other = Server::start(echo).await;
    host.gateway.set_endpoints("mine", &[Endpoint { secret_name: "key".into(), ..other.endpoint("api") }]);
    assert_fails(host.get("").await, "its key `url`");
}

#[tokio::test]
async fn a_dry_run_only_reads() {
    let server = Server::start(echo).await;
    let host = Host::new(&[server.endpoint("api")]);
    let dry_run =
        |method| host.send(query(method, ""), Origin { side_effects: SideEffects::Forbidden, ..SHOP });

    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        assert_fails(dry_run(method).await, "not sent in a dry run");
    }
    assert!(server.take_requests().is_empty());
    assert!(dry_run("GET").await.is_ok());

    host.gateway.set_endpoints(
        "mine",
        &[Endpoint { side_effects: Some(SideEffectClass::None), ..server.endpoint("api") }],
    );
    assert!(dry_run("POST").await.is_ok());
}

#[tokio::test]
async fn only_localhost_resolves_to_loopback() {
    let server = Server::start(echo).await;
    let named = |name| Endpoint { url: server.url("").replace("127.0.0.1", name), ..server.endpoint("api") };
    assert!(Host::new(&[named("localhost")]).get("").await.is_ok());

    let host = Host::new(&[named("web.shop.svc")]);
    let service =
        json!({ "metadata": { "namespace": "shop", "name": "web" }, "spec": { "clusterIP": "127.0.0.1" } });
    host.api.put(&SERVICES, service).unwrap();
    assert_fails(host.get("").await, "resolves only to loopback");
}

#[tokio::test]
async fn a_full_endpoint_delays_no_other_and_its_queue_is_revoked_with_it() {
    let server = Server::start(echo).await;
    let limits = Limits { concurrency: Some(1), ..Limits::default() };
    let host = Host::new(&[Endpoint { limits, ..server.endpoint("api") }, server.endpoint("other")]);

    let stalled = host.stall(&server).await;
    let mut queued = Box::pin(host.get(""));
    assert!(futures::poll!(&mut queued).is_pending());
    assert!(host.send(Https { endpoint: "other".into(), ..query("GET", "") }, SHOP).await.is_ok());

    host.gateway.set_endpoints("mine", &[]);
    drop(stalled);
    assert_fails(queued.await, "revoked");
    assert_eq!(server.take_requests().len(), 1);
}

#[tokio::test]
async fn problems_are_reported_until_a_request_succeeds() {
    let server = Server::start(echo).await;
    let host = Host::new(&[server.endpoint("api")]);

    let cancelled = host.stall(&server).await;
    skip(2).await;
    drop(cancelled);
    assert_eq!(host.reasons(), "Slow");

    let stalled = host.stall(&server).await;
    skip(11).await;
    assert_fails(stalled.await, "did not respond within 10 s");

    assert_eq!(host.get("500").await.unwrap()["status"], 500);
    assert_eq!(host.reasons(), "Failing");
    host.get("").await.unwrap();
    assert_eq!(host.reasons(), "");

    let mut metrics = Exposition::default();
    host.gateway.expose(&mut metrics);
    assert!(metrics.text().contains(r#"requests_total{plugin="mine",endpoint="api",result="Slow"} 2"#));
}

#[tokio::test]
async fn retry_after_pauses_a_namespace_or_the_endpoint() {
    let server = Server::start(echo).await;
    let host = Host::new(&[server.endpoint("api")]);
    let from_lab = || host.send(query("GET", ""), Origin { namespace: "lab", ..SHOP });

    host.get("202").await.unwrap();
    host.get("429").await.unwrap();
    assert_fails(host.get("").await, "Retry-After");
    from_lab().await.unwrap();

    skip(200).await;
    host.get("503").await.unwrap();
    assert_fails(from_lab().await, "Retry-After");
    assert_eq!(server.take_requests().len(), 4);
}
