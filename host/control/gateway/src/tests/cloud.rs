//! The requests of cloud plugins.

use super::*;
use orlop_apimachinery::ErrorChain;

const LEADER: CloudOperation<'_> = CloudOperation { join_token: Some("abcdef.joins"), is_leader: &|| true };

fn get(server: &Server, path: &str) -> Request {
    Request { method: "GET".into(), url: server.url(path), headers: Vec::new(), body: Vec::new() }
}

/// Sends a request with a Secret that is meant for `server`.
async fn send_to(server: &Server, endpoint: Endpoint, request: Request) -> Result<Response, String> {
    let host = Host::new(&[]);
    host.set_secret(&[("plugins", "mine"), ("token", TOKEN), ("hosts", &server.host)]);
    let endpoints =
        host.gateway.cloud_endpoints("mine", &[Endpoint { secret_name: "key".into(), ..endpoint }]);
    endpoints.send(request, LEADER).await.map_err(|error| ErrorChain(&error).to_string())
}

async fn send(server: &Server, request: Request) -> Result<Response, String> {
    send_to(server, server.endpoint(""), request).await
}

#[tokio::test]
async fn the_server_gets_the_credentials_and_the_plugin_does_not() {
    let server = Server::start(echo).await;
    let request =
        Request { method: "POST".into(), body: b"join {{token}}!".to_vec(), ..get(&server, "/v1/echo") };
    let response = send(&server, request).await.unwrap();

    let sent = server.take_requests().concat();
    assert!(sent.contains(&format!("authorization: Bearer {TOKEN}")) && sent.ends_with("join abcdef.joins!"));

    let got = format!("{:?} {}", response.headers, String::from_utf8_lossy(&response.body));
    assert!(got.contains("Bearer [redacted]") && got.contains("join [redacted]!"), "{got}");
    assert!(["s3cret", "abcdef", "cookie", "session"].iter().all(|word| !got.contains(word)), "{got}");
}

#[tokio::test]
async fn forbidden_requests_are_never_sent() {
    let server = Server::start(echo).await;
    let other = Server::start(echo).await;
    let with = |name: &str| Request { headers: vec![(name.into(), "x".into())], ..get(&server, "/v1") };
    for (request, reason) in [
        (get(&other, "/v1"), "is not among spec.endpoints"),
        (get(&server, "/v1/../admin"), "is not among spec.endpoints"),
        (Request { method: "TRACE".into(), ..get(&server, "/v1") }, "TRACE is not allowed"),
        (Request { body: vec![0; (1 << 20) + 1], ..get(&server, "/v1") }, "more than 1048576 bytes"),
        (with("Host"), "is not allowed"),
        (with("Range"), "is not allowed"),
        (with("Authorization"), "is not allowed"),
        (with("a\r\nb"), "is not allowed"),
    ] {
        assert_fails(send(&server, request).await, reason);
    }
    assert_fails(
        send_to(&server, other.endpoint(""), get(&other, "/v1")).await,
        "kube-system/key: it may not be sent to",
    );

    let endpoints = Host::new(&[]).gateway.cloud_endpoints("mine", &[server.endpoint("")]);
    let result = endpoints.send(get(&server, "/v1"), CloudOperation { is_leader: &|| false, ..LEADER }).await;
    assert!(matches!(result, Err(GatewayError::NotLeader)));
    assert!(server.take_requests().is_empty() && other.take_requests().is_empty());
}

#[tokio::test]
async fn responses_are_bounded_and_redirects_are_not_followed() {
    let server = Server::start(echo).await;
    assert_eq!(send(&server, get(&server, "/v1/moved")).await.unwrap().status, 307);
    assert_eq!(server.take_requests().len(), 1);

    assert_fails(send(&server, get(&server, "/v1/large")).await, "more than 8388608 bytes");
    assert_fails(send(&server, get(&server, "/v1/gzip")).await, "compressed");
}

#[tokio::test]
async fn untrusted_servers_are_rejected() {
    let server = Server::start(echo).await;
    let other = Server::start(echo).await;
    let trusting = async |authority: &str, fingerprint: &str| {
        let endpoint = Endpoint {
            certificate_authority: authority.into(),
            fingerprint: fingerprint.into(),
            ..server.endpoint("")
        };
        send_to(&server, endpoint, get(&server, "/v1")).await
    };

    assert_fails(trusting("", "").await, "see certificateAuthority");
    assert!(trusting(&other.certificate, "").await.is_err());
    assert_fails(trusting("", &other.fingerprint).await, &server.fingerprint);
    assert!(server.take_requests().is_empty());
    assert_eq!(trusting("", &server.fingerprint).await.unwrap().status, 200);
}
