//! Client certificates, and the information that aggregated API servers need to verify them.

use super::*;

#[test]
fn the_trusted_cas_are_published_for_aggregated_servers() {
    run(async {
        let f = start().await;
        let map = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
        let data = f.get(map).await.ok()["data"].take();
        assert_eq!(data["client-ca-file"], f.pki.ca.certificate);
        let front = data["requestheader-client-ca-file"].as_str().unwrap();
        assert!(front.starts_with("-----BEGIN CERTIFICATE-----") && front != f.pki.ca.certificate);
        assert_eq!(data["requestheader-allowed-names"], r#"["front-proxy-client"]"#);
        assert_eq!(data["requestheader-username-headers"], r#"["X-Remote-User"]"#);
        for (user, code) in
            [("system:kube-scheduler", 200), ("system:kube-controller-manager", 200), ("jane", 403)]
        {
            let answer = f.call(Caller::Admin, "GET", map, &[("impersonate-user", user)], "").await;
            assert_eq!(answer.code, code, "{user}");
        }
    });
}

/// Starts an agent with a self-signed certificate.
async fn stranger() -> u16 {
    let listener = TcpListener::bind((IpAddr::from([127, 0, 0, 1]), 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let key = rcgen::KeyPair::generate().unwrap();
    let own = rcgen::CertificateParams::new(vec!["n2".to_owned()]).unwrap().self_signed(&key).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(Arc::new(orlop_pki::crypto_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.der().clone()], key)
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
    tokio::task::spawn_local(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let service = hyper::service::service_fn(|_| async {
                Ok::<_, std::convert::Infallible>(http::Response::new(Full::new(Bytes::from_static(b"ok"))))
            });
            let _ = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .await;
        }
    });
    port
}

#[test]
fn third_party_kubelets_may_use_self_signed_certificates() {
    run(async {
        let f = start().await;
        let port = stranger().await;
        // `n1` is this server's own node, so its certificate is verified.
        for (node, code) in [("n2", 200), ("n1", 503)] {
            f.post("/api/v1/nodes", &json!({"metadata":{"name":node}})).await.ok();
            let status = json!({"status":{"addresses":[{"type":"InternalIP","address":"127.0.0.1"}],
                "daemonEndpoints":{"kubeletEndpoint":{"Port":port}}}});
            f.patch(&format!("/api/v1/nodes/{node}/status"), "merge-patch+json", &status).await.ok();
            let answer = f.get(&format!("/api/v1/nodes/{node}/proxy/healthz")).await;
            assert_eq!(answer.code, code, "{node}: {}", answer.text);
        }
    });
}
