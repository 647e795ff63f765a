//! Aggregated API servers, tested with a mock.

use super::crds::until;
use super::webhooks::{Certificates, certificates};
use super::*;
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::service::service_fn;
use orlop_pki::FRONT_PROXY_CLIENT;
use parking_lot::Mutex;
use rustls::server::WebPkiClientVerifier;
use std::convert::Infallible;
use std::rc::Rc;

const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const NAME: &str = "v1alpha1.wardle.example.com";
const FLUNDERS: &str = "/apis/wardle.example.com/v1alpha1/namespaces/default/flunders";

type Pieces = futures::stream::BoxStream<'static, Result<Frame<Bytes>, Infallible>>;

/// The mock server and the requests that it received.
struct Extension {
    address: SocketAddr,
    bundle: String,
    asked: Requests,
}

/// Paths and headers.
type Requests = Rc<Mutex<Vec<(String, http::HeaderMap)>>>;

fn answer(path: &str, is_watch: bool) -> http::Response<StreamBody<Pieces>> {
    let flunder = |name: &str| json!({"kind": "Flunder", "metadata": {"name": name}});
    let body = match path {
        "/apis/wardle.example.com/v1alpha1" => {
            json!({"kind": "APIResourceList", "groupVersion": "wardle.example.com/v1alpha1",
            "resources": [{"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder",
                "verbs": ["get", "list", "watch"], "shortNames": ["fl"]}]})
        }
        "/openapi/v3" => json!({"paths": {"apis/wardle.example.com/v1alpha1":
            {"serverRelativeURL": "/openapi/v3/apis/wardle.example.com/v1alpha1?hash=1"}}}),
        "/openapi/v3/apis/wardle.example.com/v1alpha1" => {
            json!({"openapi": "3.0.0", "info": {"title": "wardle"}})
        }
        "/openapi/v2" => json!({"paths": {"/apis/wardle.example.com/v1alpha1/flunders": {}, "/apis/": {}},
            "definitions": {"com.example.Flunder": {"type": "object"}}}),
        FLUNDERS if is_watch => {
            let events =
                ["a", "b"].map(|name| json!({"type": "ADDED", "object": flunder(name)}).to_string() + "\n");
            let pieces = events.map(|event| Ok(Frame::data(Bytes::from(event))));
            // The response never ends, so the client sees only what is forwarded immediately.
            let endless =
                futures::StreamExt::chain(futures::stream::iter(pieces), futures::stream::pending());
            return http::Response::new(StreamBody::new(Box::pin(endless)));
        }
        FLUNDERS => {
            json!({"kind": "FlunderList", "apiVersion": "wardle.example.com/v1alpha1", "metadata": {"resourceVersion": "1"},
            "items": [flunder("a")]})
        }
        _ => json!({"kind": "Status", "code": 404}),
    };
    let whole: Pieces = Box::pin(futures::stream::iter([Ok(Frame::data(Bytes::from(body.to_string())))]));
    http::Response::builder().header("content-type", "application/json").body(StreamBody::new(whole)).unwrap()
}

/// Starts a mock that trusts only the front proxy.
async fn extension(f: &Fixture) -> Extension {
    let provider = Arc::new(orlop_pki::crypto_provider());
    let mut roots = rustls::RootCertStore::empty();
    let ca = f.pki.front_proxy().ca().ca();
    roots.add(CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
    let Certificates { bundle, tls } = certificates(&["api.default.svc"], Some(verifier));
    let listener = TcpListener::bind((IpAddr::from([127, 0, 0, 1]), 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let asked = Requests::default();
    let (acceptor, seen) = (tokio_rustls::TlsAcceptor::from(tls), asked.clone());
    tokio::task::spawn_local(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let (acceptor, seen) = (acceptor.clone(), seen.clone());
            tokio::task::spawn_local(async move {
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let service = service_fn(|request: http::Request<Incoming>| {
                    seen.lock().push((request.uri().path().to_owned(), request.headers().clone()));
                    let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
                    let answer = answer(request.uri().path(), is_watch);
                    async move { Ok::<_, Infallible>(answer) }
                });
                let connection = hyper::server::conn::http1::Builder::new();
                drop(connection.serve_connection(TokioIo::new(stream), service).await);
            });
        }
    });
    Extension { address, bundle, asked }
}

fn service(bundle: &str) -> Value {
    json!({"metadata": {"name": NAME}, "spec": {"group": "wardle.example.com", "version": "v1alpha1",
        "groupPriorityMinimum": 2000, "versionPriority": 10, "caBundle": bundle,
        "service": {"namespace": "default", "name": "api"}}})
}

/// Waits until the condition has this reason, and returns its message.
async fn available(f: &Fixture, reason: &str) -> String {
    let polling = async {
        loop {
            let service = f.get(&format!("{SERVICES}/{NAME}")).await.ok();
            let condition = &service["status"]["conditions"][0];
            if condition["reason"] == reason {
                return condition["message"].as_str().unwrap().to_owned();
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.expect(reason)
}

#[test]
fn an_aggregated_server_serves_its_types() {
    run(async {
        let f = start().await;
        let server = extension(&f).await;
        f.server.pipeline.aggregation.places.lock().push(server.address);
        f.post(SERVICES, &service(&server.bundle)).await.ok();
        assert_eq!(available(&f, "ServiceNotFound").await, "service/api in \"default\" is not present");
        assert_eq!(f.get(FLUNDERS).await.code, 503);
        let ports = json!([{"name": "https", "port": 443}]);
        let api = json!({"metadata": {"name": "api"}, "spec": {"ports": ports}});
        f.post("/api/v1/namespaces/default/services", &api).await.ok();
        assert_eq!(
            available(&f, "EndpointsNotFound").await,
            "cannot find endpointslices for service/api in \"default\""
        );
        let slice = json!({"metadata": {"name": "api-1", "labels": {"kubernetes.io/service-name": "api"}},
            "addressType": "IPv4", "ports": ports, "endpoints": [{"addresses": ["10.0.0.1"]}]});
        f.post("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", &slice).await.ok();
        assert_eq!(available(&f, "Passed").await, "all checks passed");

        server.asked.lock().clear();
        let headers = [("authorization", "Bearer x"), ("x-remote-user", "somebody")];
        let list = f.call(Caller::Admin, "GET", FLUNDERS, &headers, "").await.ok();
        assert_eq!(list["items"][0]["metadata"]["name"], "a");
        let (path, seen) = server.asked.lock().pop().unwrap();
        assert_eq!((path.as_str(), &seen["x-remote-user"]), (FLUNDERS, &"kubernetes-admin".parse().unwrap()));
        assert!(seen.get_all("x-remote-group").iter().any(|group| group == "system:masters"));
        assert!(!seen.contains_key("authorization"));
        let jane = [("impersonate-user", "jane")];
        f.call(Caller::Admin, "GET", FLUNDERS, &jane, "").await.refused(403);

        let mut events = f.watch(&format!("{FLUNDERS}?watch=true"), &[]).await;
        assert_eq!(events.brief().await, ("ADDED".into(), "a".into()));
        assert_eq!(events.brief().await, ("ADDED".into(), "b".into()));

        // The garbage collector and the namespace controller can reach it too.
        let own = f.server.loopback(orlop_apimachinery::UserInfo::master("collector"));
        let found = own.resources().await.unwrap().into_iter().find(|one| one.aggregated).unwrap();
        assert!(found.gvk.kind == "Flunder" && found.namespaced && found.preferred);
        let options = orlop_client::ListOptions { namespace: "default".into(), ..Default::default() };
        assert_eq!(own.list(&found.gvr, &options).await.unwrap().items[0].name(), "a");
        assert_eq!(server.asked.lock().pop().unwrap().1["x-remote-user"], "collector");
        // The autoscaler queries metrics adapters in this way.
        let flunders = orlop_client::ResourceRef::new(&found.gvr, "default", "");
        assert!(own.query(flunders, &[("labelSelector", "a=b")]).await.unwrap().starts_with(b"{"));
        assert_eq!(server.asked.lock().pop().unwrap().0, FLUNDERS);
        let jane = f.server.loopback(orlop_apimachinery::UserInfo::new("jane", ["devs"]));
        assert!(jane.query(flunders, &[]).await.unwrap_err().to_string().contains("forbidden"));
        assert!(jane.list(&found.gvr, &options).await.unwrap_err().to_string().contains("forbidden"));
    });
}

#[test]
fn discovery_and_openapi_include_aggregated_servers() {
    run(async {
        let f = start().await;
        let server = extension(&f).await;
        f.server.pipeline.aggregation.places.lock().push(server.address);
        let api =
            json!({"metadata": {"name": "api"}, "spec": {"type": "NodePort", "ports": [{"port": 443}]}});
        f.post("/api/v1/namespaces/default/services", &api).await.ok();
        f.post(SERVICES, &service(&server.bundle)).await.ok();
        available(&f, "Passed").await;

        let groups = f.get("/apis").await.ok();
        let names: Vec<&str> =
            groups["groups"].as_array().unwrap().iter().map(|g| g["name"].as_str().unwrap()).collect();
        assert_eq!(names[..2], ["apiregistration.k8s.io", "apps"]);
        assert!(names.contains(&"wardle.example.com"));
        assert_eq!(f.get("/apis/wardle.example.com").await.ok()["preferredVersion"]["version"], "v1alpha1");
        let list = f.get("/apis/wardle.example.com/v1alpha1").await.ok();
        assert_eq!(list["resources"][0]["name"], "flunders");
        let accept = [("accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")];
        let all = f.call(Caller::Admin, "GET", "/apis", &accept, "").await.ok();
        let own =
            all["items"].as_array().unwrap().iter().find(|g| g["metadata"]["name"] == "wardle.example.com");
        let version = &own.unwrap()["versions"][0];
        assert_eq!(
            (&version["freshness"], &version["resources"][0]["shortNames"]),
            (&"Current".into(), &json!(["fl"]))
        );

        let index = f.get("/openapi/v3").await.ok();
        let place = index["paths"]["apis/wardle.example.com/v1alpha1"]["serverRelativeURL"].as_str().unwrap();
        assert_eq!(f.get(place).await.ok()["info"]["title"], "wardle");
        let v2 = f.get("/openapi/v2").await.ok();
        assert!(v2["definitions"]["com.example.Flunder"].is_object());
        assert!(v2["definitions"]["io.k8s.api.core.v1.Pod"].is_object());
        assert!(v2["paths"]["/apis/wardle.example.com/v1alpha1/flunders"].is_object());
    });
}

#[test]
fn local_groups_have_apiservices() {
    run(async {
        let f = start().await;
        let apps = until(&f, &format!("{SERVICES}/v1.apps"), 200).await;
        assert_eq!(
            apps["spec"],
            json!({"group": "apps", "version": "v1", "groupPriorityMinimum": 17800, "versionPriority": 15})
        );
        assert_eq!(apps["metadata"]["labels"]["kube-aggregator.kubernetes.io/automanaged"], "onstart");
        assert_eq!(apps["status"]["conditions"][0]["reason"], "Local");
        until(&f, &format!("{SERVICES}/v1."), 200).await;
        let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
        let table = f.call(Caller::Admin, "GET", &format!("{SERVICES}/v1.apps"), &table, "").await.ok();
        assert_eq!(
            table["rows"][0]["cells"].as_array().unwrap()[..3],
            [json!("v1.apps"), json!("Local"), json!("True")]
        );

        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let crd = json!({"metadata": {"name": "things.own.example.com"}, "spec": {"group": "own.example.com", "scope": "Cluster",
            "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}});
        f.post(super::crds::CRDS, &crd).await.ok();
        let own = until(&f, &format!("{SERVICES}/v1.own.example.com"), 200).await;
        assert_eq!(own["spec"]["groupPriorityMinimum"], 1000);
        f.delete(&format!("{}/things.own.example.com", super::crds::CRDS), None).await.ok();
        until(&f, &format!("{SERVICES}/v1.own.example.com"), 404).await;
    });
}

#[test]
fn front_proxies_authenticate_their_clients() {
    run(async {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut ca = rcgen::CertificateParams::default();
        ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let pem = ca.self_signed(&key).unwrap().pem();
        let issuer = rcgen::Issuer::new(ca, key);
        let f = start_with(|config| {
            config.request_header = Some(crate::RequestHeader {
                client_ca: pem.clone(),
                allowed_names: vec!["gate".to_owned()],
                ..crate::RequestHeader::default()
            });
        })
        .await;
        let map = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
        let data = f.get(map).await.ok()["data"].take();
        assert!(data["requestheader-client-ca-file"].as_str().unwrap().contains(pem.trim()));
        assert_eq!(data["requestheader-allowed-names"], json!([FRONT_PROXY_CLIENT, "gate"]).to_string());

        let pair = |name: &str| {
            let key = rcgen::KeyPair::generate().unwrap();
            let mut leaf = rcgen::CertificateParams::default();
            leaf.distinguished_name = rcgen::DistinguishedName::new();
            leaf.distinguished_name.push(rcgen::DnType::CommonName, name);
            leaf.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
            let certificate = leaf.signed_by(&key, &issuer).unwrap().pem();
            orlop_pki::Pair { certificate, key: key.serialize_pem() }
        };
        let (gate, other) = (pair("gate"), pair("other"));
        let who = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let jane = [
            ("x-remote-user", "jane"),
            ("x-remote-group", "devs"),
            ("x-remote-extra-team%2fname", "a"),
            ("content-type", "application/json"),
        ];
        let answer = f.call(Caller::Certificate(&gate), "POST", who, &jane, "{}").await.ok();
        let user = &answer["status"]["userInfo"];
        assert_eq!((&user["username"], &user["extra"]["team/name"]), (&"jane".into(), &json!(["a"])));
        assert_eq!(user["groups"], json!(["devs", "system:authenticated"]));
        // The proxy is not authenticated without a user header, or if its certificate has another name.
        f.call(Caller::Certificate(&gate), "GET", "/version", &[], "").await.refused(401);
        f.call(Caller::Certificate(&other), "POST", who, &jane, "{}").await.refused(401);
    });
}
