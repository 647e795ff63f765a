//! Webhooks that are unreachable or return invalid responses.

use super::*;
use orlop_admission::webhook_client::HookClient;

fn plain(code: u16, body: impl Into<Bytes>) -> Reply {
    http::Response::builder()
        .status(code)
        .header("location", "/elsewhere")
        .body(Full::new(body.into()))
        .unwrap()
}

#[test]
fn failures_are_reported_with_upstream_messages_or_ignored() {
    run(async {
        let f = start().await;
        let mock = mock(|path, request| match path {
            "/broken" => plain(500, "out of cheese"),
            "/missing" => plain(404, ""),
            "/moved" => plain(302, ""),
            "/large" => plain(200, vec![b' '; 9 << 20]),
            "/other" => respond(&json!({"uid": "other"}), json!({"allowed": true})),
            _ => allow(request),
        })
        .await;
        // A port that this test owns and does not listen on.
        let nobody = tokio::net::TcpSocket::new_v4().unwrap();
        nobody.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let nobody = (nobody.local_addr().unwrap(), nobody);
        let large = format!("https://{}/large?timeout=10s", mock.address);
        let closed = format!("https://{}/closed?timeout=10s", nobody.0);
        let cases = [
            ("/broken", "failed to call webhook: an error on the server (\"out of cheese\") has prevented the request from succeeding".to_owned()),
            ("/missing", "failed to call webhook: the server could not find the requested resource".to_owned()),
            ("/moved", "failed to call webhook: the server responded with the status code 302 but did not return more information".to_owned()),
            ("/large", format!("failed to call webhook: Post \"{large}\": the response is larger than 8388608 bytes")),
            ("/other", "received invalid webhook response: expected response.uid=".to_owned()),
            ("/closed", format!("failed to call webhook: Post \"{closed}\": dial tcp {}: connect: connection refused", nobody.0)),
        ];
        for (path, why) in cases {
            let mut hook = mock.hook(path, &["CREATE"], &["configmaps"]);
            if path == "/closed" {
                hook["clientConfig"]["url"] = format!("https://{}/closed", nobody.0).into();
            }
            configure(&f, VALIDATING, "a", json!([hook])).await;
            let message = f.post(MAPS, &config_map("m", json!({}), "1")).await.refused(500);
            let name = format!("{}.hooks.test", &path[1..]);
            let expected = format!("Internal error occurred: failed calling webhook \"{name}\": {why}");
            assert!(message.starts_with(&expected), "{message}\n{expected}");
            let ignore = json!([{"op": "add", "path": "/webhooks/0/failurePolicy", "value": "Ignore"}]);
            f.patch(&format!("{VALIDATING}/a"), "json-patch+json", &ignore).await.ok();
            f.server.cache.wait_current().await.unwrap();
            f.post(MAPS, &config_map("m", json!({}), "1")).await.ok();
            f.delete(&format!("{MAPS}/m"), None).await.ok();
            f.delete(&format!("{VALIDATING}/a"), None).await.ok();
        }
        assert!(mock.asked().len() >= 10, "each webhook was called, and no other path");
    });
}

#[test]
fn webhooks_are_called_concurrently_and_time_out() {
    run(async {
        let f = start().await;
        // Accepts a connection and never responds.
        let silent = TcpListener::bind((IpAddr::from([127, 0, 0, 1]), 0)).await.unwrap();
        let address = silent.local_addr().unwrap();
        let mock = mock(|_, request| allow(request)).await;
        let hook = |name: &str| {
            let mut hook = mock.hook(name, &["CREATE"], &["configmaps"]);
            hook["clientConfig"]["url"] = format!("https://{address}").into();
            hook["timeoutSeconds"] = 1.into();
            hook
        };
        let hooks = json!([hook("/a"), hook("/b"), hook("/c"), hook("/d")]);
        configure(&f, VALIDATING, "a", hooks).await;
        let began = std::time::Instant::now();
        let message = f.post(MAPS, &config_map("m", json!({}), "1")).await.refused(500);
        assert_eq!(
            message,
            format!(
                "Internal error occurred: failed calling webhook \"a.hooks.test\": failed to call webhook: Post \"https://{address}/?timeout=1s\": context deadline exceeded"
            )
        );
        assert!(began.elapsed() < Duration::from_secs(3), "one after the other: {:?}", began.elapsed());
    });
}

/// Returns the client for a Service. Other tests cover which endpoints the API allows.
fn of_service(bundle: &str) -> HookClient {
    let service = json!({"namespace": "shop", "name": "hooks", "path": "/check", "port": 443});
    HookClient::read(&json!({"service": service, "caBundle": bundle})).unwrap()
}

#[test]
fn a_service_must_present_a_certificate_for_its_name() {
    run(async {
        let f = start().await;
        let good = mock_of(certificates(&["hooks.shop.svc"], None), |_, request| allow(request)).await;
        let other = mock_of(certificates(&["hooks.other.svc"], None), |_, request| allow(request)).await;
        let ask = async |mock: &Mock, bundle: &str| {
            let (client, body) = (of_service(bundle), Bytes::from_static(b"{\"request\": {}}"));
            client.exchange(&f.server.tasks, &[mock.address], body, TIMEOUT).await.map(|answer| answer.status)
        };
        assert_eq!(ask(&good, &good.bundle).await.unwrap(), 200);
        assert_eq!(
            ask(&good, &other.bundle).await.unwrap_err().to_string(),
            "tls: failed to verify certificate: x509: certificate signed by unknown authority"
        );
        assert_eq!(
            ask(&other, &other.bundle).await.unwrap_err().to_string(),
            "tls: failed to verify certificate: x509: certificate is valid for hooks.other.svc, not hooks.shop.svc"
        );
    });
}

/// The output of `openssl req -x509`: a self-signed CA that is also the serving certificate.
#[test]
fn a_certificate_that_is_its_own_bundle_is_trusted() {
    run(async {
        let f = start().await;
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let own = params.self_signed(&key).unwrap();
        let own =
            Certificates { bundle: STANDARD.encode(own.pem()), tls: tls(own.der().clone(), &key, None) };
        let mock = mock_of(own, |_, request| allow(request)).await;
        configure(&f, VALIDATING, "a", json!([mock.hook("/a", &["CREATE"], &["configmaps"])])).await;
        f.post(MAPS, &config_map("m", json!({}), "1")).await.ok();
        assert_eq!(mock.asked().len(), 1);
    });
}

#[test]
fn no_endpoint_leads_to_the_master_itself() {
    run(async {
        let f = start().await;
        let mock = mock(|_, request| allow(request)).await;
        let service = json!({"metadata": {"name": "hooks"}, "spec": {"ports": [{"port": 443}]}});
        f.post("/api/v1/namespaces/default/services", &service).await.ok();
        let slice = json!({"metadata": {"name": "hooks", "labels": {"kubernetes.io/service-name": "hooks"}},
            "addressType": "IPv4", "ports": [{"port": mock.address.port()}], "endpoints": [{"addresses": ["127.0.0.1"]}]});
        // Whether the endpoint is stored or rejected, no request is sent to it.
        f.post("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", &slice).await;
        let mut hook = mock.hook("/a", &["CREATE"], &["configmaps"]);
        hook["clientConfig"] =
            json!({"service": {"namespace": "default", "name": "hooks"}, "caBundle": mock.bundle});
        configure(&f, VALIDATING, "a", json!([hook])).await;
        let message = f.post(MAPS, &config_map("m", json!({}), "1")).await.refused(500);
        assert_eq!(
            message,
            "Internal error occurred: failed calling webhook \"a.hooks.test\": failed to call webhook: Post \"https://hooks.default.svc:443/?timeout=10s\": no endpoints available for service \"hooks\""
        );
        assert_eq!(mock.connections.load(Ordering::SeqCst), 0);
    });
}
