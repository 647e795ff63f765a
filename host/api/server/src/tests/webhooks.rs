//! Admission webhooks, tested with mock HTTPS servers.

mod failures;
mod matching;
mod mutating;

use super::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::service::service_fn;
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A CA and a serving certificate signed by it.
pub(super) struct Certificates {
    /// In the format of `caBundle`.
    pub(super) bundle: String,
    pub(super) tls: Arc<rustls::ServerConfig>,
}

/// `clients` specifies which client certificates the server requests.
pub(super) fn certificates(
    names: &[&str],
    clients: Option<Arc<dyn rustls::server::danger::ClientCertVerifier>>,
) -> Certificates {
    let key = KeyPair::generate().unwrap();
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let bundle = STANDARD.encode(ca.self_signed(&key).unwrap().pem());
    let issuer = Issuer::new(ca, key);
    let key = KeyPair::generate().unwrap();
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let leaf = CertificateParams::new(names).unwrap().signed_by(&key, &issuer).unwrap();
    Certificates { bundle, tls: tls(leaf.der().clone(), &key, clients) }
}

fn tls(
    certificate: CertificateDer<'static>,
    key: &KeyPair,
    clients: Option<Arc<dyn rustls::server::danger::ClientCertVerifier>>,
) -> Arc<rustls::ServerConfig> {
    let key = PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap();
    let provider = Arc::new(orlop_pki::crypto_provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let builder = match clients {
        Some(clients) => builder.with_client_cert_verifier(clients),
        None => builder.with_no_client_auth(),
    };
    Arc::new(builder.with_single_cert(vec![certificate], key).unwrap())
}

/// A mock webhook server. `answer` computes its response from the path and the review's request.
pub(super) struct Mock {
    pub(super) address: SocketAddr,
    pub(super) bundle: String,
    asked: Rc<Mutex<Vec<Value>>>,
    connections: Arc<AtomicUsize>,
}

type Reply = http::Response<Full<Bytes>>;

/// The response to a review.
fn respond(request: &Value, response: Value) -> Reply {
    let mut response = response;
    response["uid"] = request["uid"].clone();
    let review =
        json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response});
    let body = Full::new(Bytes::from(review.to_string()));
    http::Response::builder().header("content-type", "application/json").body(body).unwrap()
}

fn allow(request: &Value) -> Reply {
    respond(request, json!({"allowed": true}))
}

fn deny(request: &Value, status: Value) -> Reply {
    respond(request, json!({"allowed": false, "status": status}))
}

fn patch(request: &Value, patch: Value) -> Reply {
    let patch = STANDARD.encode(patch.to_string());
    respond(request, json!({"allowed": true, "patchType": "JSONPatch", "patch": patch}))
}

async fn mock(answer: impl Fn(&str, &Value) -> Reply + 'static) -> Mock {
    mock_of(certificates(&["127.0.0.1"], None), answer).await
}

/// Starts a mock whose handler returns whole reviews.
pub(super) async fn reviewer(answer: impl Fn(&str, &Value) -> Value + 'static) -> Mock {
    let reply = move |path: &str, review: &Value| {
        let body = Full::new(Bytes::from(answer(path, review).to_string()));
        http::Response::builder().header("content-type", "application/json").body(body).unwrap()
    };
    serve(certificates(&["127.0.0.1"], None), reply).await
}

async fn mock_of(certificates: Certificates, answer: impl Fn(&str, &Value) -> Reply + 'static) -> Mock {
    serve(certificates, move |path, review| answer(path, &review["request"])).await
}

async fn serve(certificates: Certificates, answer: impl Fn(&str, &Value) -> Reply + 'static) -> Mock {
    let listener = TcpListener::bind((IpAddr::from([127, 0, 0, 1]), 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let (asked, connections) = (Rc::new(Mutex::new(Vec::new())), Arc::new(AtomicUsize::new(0)));
    let acceptor = tokio_rustls::TlsAcceptor::from(certificates.tls);
    let (seen, count, answer) = (asked.clone(), connections.clone(), Rc::new(answer));
    tokio::task::spawn_local(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            count.fetch_add(1, Ordering::SeqCst);
            let (acceptor, seen, answer) = (acceptor.clone(), seen.clone(), answer.clone());
            tokio::task::spawn_local(async move {
                // A client that does not trust the certificate disconnects.
                let Ok(stream) = acceptor.accept(stream).await else { return };
                let service = service_fn(|request: http::Request<Incoming>| {
                    let (seen, answer) = (seen.clone(), answer.clone());
                    async move {
                        let path = request.uri().path().to_owned();
                        let body = request.into_body().collect().await.unwrap().to_bytes();
                        let review: Value = serde_json::from_slice(&body).unwrap();
                        seen.lock().push(review["request"].clone());
                        Ok::<_, Infallible>(answer(&path, &review))
                    }
                });
                let connection = hyper::server::conn::http1::Builder::new();
                drop(connection.serve_connection(TokioIo::new(stream), service).await);
            });
        }
    });
    Mock { address, bundle: certificates.bundle, asked, connections }
}

impl Mock {
    /// Returns a webhook that is called at `path` for requests to `resources`.
    fn hook(&self, path: &str, operations: &[&str], resources: &[&str]) -> Value {
        json!({
            "name": format!("{}.hooks.test", path.trim_start_matches('/')),
            "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": format!("https://{}{path}", self.address), "caBundle": self.bundle},
            "rules": [{"operations": operations, "apiGroups": ["*"], "apiVersions": ["*"], "resources": resources}],
        })
    }

    /// Returns the requests received since the last call.
    pub(super) fn asked(&self) -> Vec<Value> {
        std::mem::take(&mut self.asked.lock())
    }
}

const MUTATING: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
const VALIDATING: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

/// Stores a configuration and waits until it has taken effect.
async fn configure(f: &Fixture, path: &str, name: &str, webhooks: Value) {
    let made = f.post(path, &json!({"metadata": {"name": name}, "webhooks": webhooks})).await.ok();
    let revision = made["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
    assert!(f.server.cache.wait_for(revision).await);
}

#[test]
fn a_denial_is_returned_to_the_client() {
    run(async {
        let f = start().await;
        let mock = mock(|path, request| match path {
            "/warns" => respond(request, json!({"allowed": true, "warnings": ["old image"]})),
            _ => deny(request, json!({"code": 403, "reason": "Forbidden", "message": "no pods today"})),
        })
        .await;
        let hooks = json!([
            mock.hook("/warns", &["CREATE"], &["pods"]),
            mock.hook("/denies", &["CREATE"], &["pods"]),
        ]);
        configure(&f, VALIDATING, "a", hooks).await;
        let refused = f.post(PODS, &pod("p")).await;
        assert_eq!(refused.headers["warning"], "299 - \"old image\"");
        assert_eq!(refused.body["reason"], "Forbidden");
        assert_eq!(
            refused.refused(403),
            "admission webhook \"denies.hooks.test\" denied the request: no pods today"
        );
        f.get(&format!("{PODS}/p")).await.refused(404);
        assert_eq!(mock.asked().len(), 2);
        // The webhook is not called if no rule matches.
        f.post(MAPS, &config_map("m", json!({}), "1")).await.ok();
        f.delete(&format!("{VALIDATING}/a"), None).await.ok();
        assert!(mock.asked().is_empty());
    });
}

#[test]
fn a_review_has_the_same_fields_as_upstream() {
    run(async {
        let f = start().await;
        let mock = mock(|_, request| allow(request)).await;
        configure(&f, VALIDATING, "a", json!([mock.hook("/a", &["*"], &["configmaps"])])).await;
        f.post(&format!("{MAPS}?fieldManager=me"), &config_map("m", json!({}), "1")).await.ok();
        let made = &mock.asked()[0];
        assert_eq!(made["resource"], json!({"group": "", "version": "v1", "resource": "configmaps"}));
        assert_eq!(made["requestKind"], json!({"group": "", "version": "v1", "kind": "ConfigMap"}));
        assert_eq!(
            (&made["operation"], &made["name"], &made["namespace"]),
            (&json!("CREATE"), &json!("m"), &json!("default"))
        );
        assert_eq!((&made["object"]["data"], &made["oldObject"]), (&json!({"k": "1"}), &Value::Null));
        assert_eq!(
            made["options"],
            json!({"apiVersion": "meta.k8s.io/v1", "kind": "CreateOptions", "fieldManager": "me"})
        );
        assert_eq!(made["userInfo"]["groups"], json!(["system:masters", "system:authenticated"]));

        f.patch(&format!("{MAPS}/m"), "merge-patch+json", &json!({"data": {"k": "2"}})).await.ok();
        let changed = &mock.asked()[0];
        assert_eq!(changed["operation"], "UPDATE");
        assert_eq!(
            (&changed["object"]["data"]["k"], &changed["oldObject"]["data"]["k"]),
            (&json!("2"), &json!("1"))
        );

        f.delete(&format!("{MAPS}/m?dryRun=All"), None).await.ok();
        let deleted = &mock.asked()[0];
        assert_eq!((&deleted["operation"], &deleted["dryRun"]), (&json!("DELETE"), &json!(true)));
        assert_eq!((&deleted["object"], &deleted["oldObject"]["data"]["k"]), (&Value::Null, &json!("2")));
        assert_eq!(mock.connections.load(Ordering::SeqCst), 1, "the connection is reused");
    });
}

#[test]
fn a_webhook_for_everything_can_still_be_removed() {
    run(async {
        let f = start().await;
        let mock = mock(|_, request| deny(request, json!({}))).await;
        configure(&f, VALIDATING, "a", json!([mock.hook("/all", &["*"], &["*/*"])])).await;
        configure(&f, MUTATING, "b", json!([mock.hook("/all", &["*"], &["*/*"])])).await;
        let message = f.post(MAPS, &config_map("m", json!({}), "1")).await.refused(400);
        assert_eq!(message, "admission webhook \"all.hooks.test\" denied the request without explanation");
        // A server starts with such webhooks, too.
        drop(f.second().await);
        f.delete(&format!("{VALIDATING}/a"), None).await.ok();
        f.delete(&format!("{MUTATING}/b"), None).await.ok();
        // The servers themselves also write occasionally.
        let asked = mock.asked();
        assert!(asked.iter().all(|asked| asked["resource"]["group"] != "admissionregistration.k8s.io"));
        assert_eq!(asked.iter().filter(|asked| asked["name"] == "m").count(), 1);
        f.server.cache.wait_current().await.unwrap();
        f.post(MAPS, &config_map("m", json!({}), "1")).await.ok();
    });
}

#[test]
fn match_conditions_skip_requests() {
    run(async {
        let f = start().await;
        let mock = mock(|_, request| allow(request)).await;
        let mut hook = mock.hook("/sees", &["CREATE"], &["configmaps"]);
        hook["matchConditions"] = json!([
            {"name": "not-mine", "expression": "request.userInfo.username != 'nobody'"},
            {"name": "marked", "expression": "object.data.k == 'seen' && authorizer.requestResource.check('create').allowed()"}]);
        configure(&f, VALIDATING, "a", json!([hook])).await;
        f.post(MAPS, &config_map("a", json!({}), "unseen")).await.ok();
        assert!(mock.asked().is_empty());
        f.post(MAPS, &config_map("b", json!({}), "seen")).await.ok();
        assert_eq!(mock.asked().len(), 1);
        // A condition that fails to evaluate rejects the request, unless failures are ignored.
        hook["matchConditions"] = json!([{"name": "broken", "expression": "object.none == 1"}]);
        hook["name"] = "broken.hooks.test".into();
        configure(&f, VALIDATING, "b", json!([hook])).await;
        let refused = f.post(MAPS, &config_map("c", json!({}), "1")).await.refused(403);
        assert!(
            refused.ends_with("expression 'object.none == 1' resulted in error: no such key: none"),
            "{refused}"
        );
    });
}

#[test]
fn an_unchanged_object_and_a_dry_run_are_admitted_once() {
    run(async {
        let f = start().await;
        let mock = mock(|_, request| allow(request)).await;
        f.post(MAPS, &config_map("m", json!({}), "1")).await.ok();
        configure(&f, VALIDATING, "a", json!([mock.hook("/counts", &["UPDATE"], &["configmaps"])])).await;

        for (query, patch) in [("", json!({})), ("?dryRun=All", json!({"data": {"new": "2"}}))] {
            f.patch(&format!("{MAPS}/m{query}"), "merge-patch+json", &patch).await.ok();
            assert_eq!(mock.asked().len(), 1, "{query}");
        }
    });
}
