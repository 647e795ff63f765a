//! Pulls from mock registries that behave like those that `docker-registry` cannot imitate.

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;
use crate::cri::AuthConfig;
use crate::error::RuntimeError;
use crate::image::credentials::Keyring;
use crate::image::pull::Puller;
use crate::image::reference::ImageName;
use crate::image::registries::Registries;
use crate::image::store::ImageStore;

/// `u:p`
const BASIC: &str = "authorization: Basic dTpw";

/// Answers each request, given as text, with raw bytes and closes the connection.
struct Server {
    address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    async fn start(respond: impl Fn(&str) -> Vec<u8> + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self { address: listener.local_addr().unwrap().to_string(), requests: Arc::default() };
        let requests = server.requests.clone();
        tokio::spawn(async move {
            loop {
                let (mut stream, mut request) =
                    (BufReader::new(listener.accept().await.unwrap().0), String::new());
                while stream.read_line(&mut request).await.unwrap() > 2 {}
                let length = number_after(&request, "content-length: ");
                (&mut stream).take(length as u64).read_to_string(&mut request).await.unwrap();
                let response = respond(&request);
                requests.lock().push(request);
                let _ = stream.write_all(&response).await;
            }
        });
        server
    }

    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock())
    }
}

fn number_after(request: &str, prefix: &str) -> usize {
    let rest = request.split_once(prefix).map_or("0", |(_, rest)| rest);
    rest.split(['-', '\r']).next().unwrap().parse().unwrap()
}

fn target(request: &str) -> &str {
    request.split(' ').nth(1).unwrap()
}

fn response(status: u16, headers: &[&str], body: &[u8]) -> Vec<u8> {
    let mut head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
    headers.iter().for_each(|header| write!(head, "{header}\r\n").unwrap());
    [head.as_bytes(), b"\r\n", body].concat()
}

/// A layer of about 100 kB, a configuration, a manifest, and two nested indexes.
fn documents(version: u8) -> Vec<Vec<u8>> {
    let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_ustar());
    header.set_size(100_000);
    builder.append_data(&mut header, "file", &vec![version; 100_000][..]).unwrap();
    let layer = builder.into_inner().unwrap();
    let describe = |bytes: &[u8]| json!({"digest": digest_of(bytes), "size": bytes.len()});
    let encode = |value: Value| value.to_string().into_bytes();
    let config = encode(json!({"rootfs": {"diff_ids": [digest_of(&layer)]}}));
    let manifest = encode(json!({"config": describe(&config), "layers": [describe(&layer)]}));
    let inner = encode(json!({"manifests": [describe(&manifest)]}));
    let outer = encode(json!({"manifests": [describe(&inner)]}));
    vec![layer, config, manifest, inner, outer]
}

/// A registry without peculiarities, in which every tag names this version.
fn serve(request: &str, version: u8) -> Vec<u8> {
    let all = documents(version);
    let body = all.iter().find(|bytes| request.contains(&digest_of(bytes))).unwrap_or(&all[4]);
    match number_after(request, "range: bytes=") {
        0 => response(200, &[&format!("docker-content-digest: {}", digest_of(body))], body),
        start => {
            response(206, &[&format!("content-range: bytes {start}-{}/*", body.len() - 1)], &body[start..])
        }
    }
}

fn puller(registries: Registries) -> (Puller, Arc<ImageStore>, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let store = Arc::new(ImageStore::open(directory.path()).unwrap());
    (Puller::new(store.clone(), registries), store, directory)
}

/// `login` is an entry of Docker's `config.json`.
async fn pull(server: &Server, login: Value) -> std::result::Result<String, RuntimeError> {
    let name = format!("{}/app", server.address);
    let keyring = Keyring::parse(json!({"auths": {&server.address: login}}).to_string().as_bytes()).unwrap();
    let auth: Option<AuthConfig> = keyring.lookup(&ImageName::parse(&name).unwrap()).pop();
    let (puller, _, _directory) = puller(Registries::default());
    puller.pull(&name, auth).await
}

#[tokio::test]
async fn an_unchanged_image_costs_one_head_request() {
    let (moved, denied) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let state = (moved.clone(), denied.clone());
    let server = Server::start(move |request| {
        if state.1.load(SeqCst) {
            response(403, &[], b"")
        } else {
            serve(request, state.0.load(SeqCst).into())
        }
    })
    .await;
    let (puller, store, _directory) = puller(Registries::default());
    let name = format!("{}/app", server.address);
    let by_digest = format!("{name}@{}", digest_of(&documents(0)[4]));
    let first = puller.pull(&name, None).await.unwrap();
    server.take_requests();
    for name in [&name, &by_digest, &format!("{name}:other")] {
        assert_eq!(puller.pull(name, None).await.unwrap(), first);
        assert_eq!(store.find(name).unwrap().unwrap().id, first);
        assert!(matches!(&server.take_requests()[..], [only] if only.starts_with("HEAD ")));
    }
    moved.store(true, SeqCst);
    assert_ne!(puller.pull(&name, None).await.unwrap(), first);
    moved.store(false, SeqCst);
    puller.pull(&name, None).await.unwrap();
    assert_eq!(store.find(&name).unwrap().unwrap().id, first, "the tag moves back");
    denied.store(true, SeqCst);
    assert!(puller.pull(&by_digest, None).await.is_err(), "a stored image still needs permission");
}

fn manifest_gets(server: &Server) -> usize {
    server.take_requests().iter().filter(|request| request.starts_with("GET /v2/app/manifests/")).count()
}

#[tokio::test]
async fn concurrent_pulls_fetch_each_manifest_once() {
    // Without HEAD, each pull needs the first of the three documents to present its credentials.
    for (has_head, expected) in [(true, 3), (false, 12)] {
        let respond = move |r: &str| {
            if r.starts_with("HEAD") && !has_head { response(405, &[], b"") } else { serve(r, 0) }
        };
        let server = Server::start(respond).await;
        let (puller, _, _directory) = puller(Registries::default());
        let name = format!("{}/app", server.address);

        futures::future::try_join_all((0..10).map(|_| puller.pull(&name, None))).await.unwrap();
        assert_eq!(manifest_gets(&server), expected);

        puller.pull(&name, None).await.unwrap();
        assert_eq!(manifest_gets(&server), usize::from(!has_head));
    }
}

#[tokio::test]
async fn concurrent_pulls_share_no_credentials_and_no_failure() {
    let is_first = AtomicBool::new(true);
    let server = Server::start(move |request| {
        if !request.contains(BASIC) {
            response(401, &["www-authenticate: Basic"], b"")
        } else if request.starts_with("GET") && is_first.swap(false, SeqCst) {
            response(403, &[], b"")
        } else {
            serve(request, 0)
        }
    })
    .await;
    let (puller, _, _directory) = puller(Registries::default());
    let name = format!("{}/app", server.address);
    let login = AuthConfig { auth: "dTpw".into(), ..Default::default() };

    let pulls = |auth: Option<AuthConfig>| {
        futures::future::join_all(Vec::from_iter((0..5).map(|_| puller.pull(&name, auth.clone()))))
    };
    let (permitted, anonymous) = tokio::join!(pulls(Some(login)), pulls(None));
    assert_eq!(permitted.iter().filter(|result| result.is_ok()).count(), 4);
    assert!(anonymous.iter().all(std::result::Result::is_err));
}

#[tokio::test]
async fn a_cancelled_pull_leaves_the_manifest_to_the_next() {
    let fetching = Arc::new(tokio::sync::Notify::new());
    let report = fetching.clone();
    let server = Server::start(move |request| {
        if request.starts_with("GET") {
            report.notify_one();
        }
        serve(request, 0)
    })
    .await;
    let (puller, _, _directory) = puller(Registries::default());
    let name = format!("{}/app", server.address);

    let mut first = Box::pin(puller.pull(&name, None));
    tokio::select! {
        biased;
        () = fetching.notified() => {}
        _ = &mut first => panic!("the pull ended before it fetched a manifest"),
    }
    let mut second = Box::pin(puller.pull(&name, None));
    assert!(futures::poll!(&mut second).is_pending());

    drop(first);
    second.await.unwrap();
}

#[tokio::test]
async fn head_is_optional() {
    for status in [200, 404, 405, 501] {
        let respond =
            move |r: &str| if r.starts_with("HEAD") { response(status, &[], b"") } else { serve(r, 0) };
        pull(&Server::start(respond).await, json!({})).await.unwrap();
    }
}

#[tokio::test]
async fn a_download_continues_after_each_broken_connection() {
    let server = Server::start(|request| serve(request, 0).into_iter().take(10_000).collect()).await;
    pull(&server, json!({})).await.unwrap();
    assert_eq!(server.take_requests().iter().filter(|request| request.contains("range:")).count(), 10);

    let ignores_range = Server::start(|request| {
        let limit = if request.contains("range:") { usize::MAX } else { 10_000 };
        serve(&request.replace("range:", ""), 0).into_iter().take(limit).collect()
    });
    pull(&ignores_range.await, json!({})).await.unwrap();
}

#[tokio::test]
async fn the_next_pull_resumes_and_recovers_from_wrong_bytes() {
    for is_corrupt in [false, true] {
        let failing = Server::start(move |request| {
            let mut bytes =
                if request.contains("range:") { response(403, &[], b"") } else { serve(request, 0) };
            bytes.truncate(10_000);
            bytes.iter_mut().skip(9_000).for_each(|byte| *byte ^= u8::from(is_corrupt));
            bytes
        });
        let (failing, working) = (failing.await, Server::start(|request| serve(request, 0)).await);
        let (puller, store, _directory) = puller(Registries::default());
        puller.pull(&format!("{}/app", failing.address), None).await.unwrap_err();
        puller.pull(&format!("{}/app", working.address), None).await.unwrap();
        let layer = digest_of(&documents(0)[0]);
        let requests = working.take_requests();
        let ranges: Vec<_> =
            requests.iter().filter(|r| r.contains(&layer)).map(|r| r.contains("range:")).collect();
        assert_eq!(ranges, if is_corrupt { &[true, false][..] } else { &[true] });
        assert_eq!(std::fs::read_dir(store.root().join("tmp")).unwrap().count(), 0);
    }
}

/// Needs a token for everything but `/v2/`, and issues it for requests that contain all of `needed`.
async fn with_tokens(challenges: &'static [&'static str], needed: &'static [&'static str]) -> Server {
    Server::start(move |request| match target(request) {
        "/v2/" => response(200, &[], b""),
        path if path.starts_with("/token") && needed.iter().all(|part| request.contains(part)) => {
            response(200, &[], br#"{"token": "", "access_token": "t"}"#)
        }
        path if path.starts_with("/token") => response(401, &[], b""),
        _ if request.contains("authorization: Bearer t") => serve(request, 0),
        _ => response(401, challenges, b""),
    })
    .await
}

const BEARER: &[&str] = &[r#"www-authenticate: Bearer realm="/token",service="s""#];

#[tokio::test]
async fn challenges_are_read_in_every_form() {
    let forms: [&[&str]; 4] = [
        BEARER,
        &["www-authenticate: bearer Realm=/token, service = s"],
        &[
            r#"www-authenticate: Basic realm="a, \"b\"", Bearer realm="/token?x=1",service="s",scope="a:b:c,d""#,
        ],
        &[
            "www-authenticate: Negotiate",
            "www-authenticate: Basic",
            "www-authenticate: Bearer realm=/token,service=s",
        ],
    ];
    for form in forms {
        let server = with_tokens(form, &["GET /token?", "service=s", "scope=repository%3Aapp%3Apull"]).await;
        pull(&server, json!({})).await.unwrap();
        assert_eq!(server.take_requests().iter().filter(|request| request.contains("/token")).count(), 1);
    }
}

#[test]
fn parameters_belong_to_their_own_challenge() {
    let header =
        r#"Basic realm="a bearer b", bearer scope="pull,push", Realm="/token?a=b",service="My registry""#;
    let [(_, basic), (scheme, bearer)] = &parse_challenges(header)[..] else { panic!("two challenges") };
    assert_eq!([&basic["realm"], scheme], ["a bearer b", "bearer"]);
    assert_eq!([&bearer["realm"], &bearer["service"]], ["/token?a=b", "My registry"]);

    assert!(!parse_challenges(r#"Bearer error=x, Basic realm="a""#)[0].1.contains_key("realm"));
}

#[tokio::test]
async fn credentials_work_in_every_form() {
    let cases: [(Value, &[&str]); 6] = [
        (json!({"auth": "dTpw"}), &["GET ", BASIC]),
        (json!({"Username": "u", "Password": "p", "auth": null}), &["GET ", BASIC]),
        (json!({"auth": "dTpw"}), &["POST ", "grant_type=password&username=u&password=p"]),
        (
            json!({"auth": "dTo=", "identitytoken": "r"}),
            &["POST ", "grant_type=refresh_token&refresh_token=r"],
        ),
        (json!({"auth": "dTpw", "identitytoken": "expired"}), &["GET ", BASIC]),
        (json!({"registrytoken": "t"}), &["never"]),
    ];
    for (login, needed) in cases {
        let server = with_tokens(BEARER, needed).await;
        pull(&server, login).await.unwrap();
        let error = pull(&server, json!({"username": "u", "password": "secret"})).await.unwrap_err();
        assert!(
            matches!(&error, RuntimeError::ImagePull { message, .. } if !message.contains("secret")),
            "{error}"
        );
    }
    let hiding =
        Server::start(|r| if r.contains(BASIC) { serve(r, 0) } else { response(404, &[], b"") }).await;
    pull(&hiding, json!({"auth": "dTpw"})).await.unwrap();
}

#[tokio::test]
async fn an_expired_token_is_replaced() {
    let issued = Mutex::new((0, false));
    let server = Server::start(move |request| {
        let (token, is_fresh) = &mut *issued.lock();
        if request.starts_with("GET /token") {
            (*token, *is_fresh) = (*token + 1, true);
            response(200, &[], json!({"token": token.to_string()}).to_string().as_bytes())
        } else if std::mem::take(is_fresh) && request.contains(&format!("Bearer {token}\r")) {
            serve(request, 0)
        } else {
            response(401, BEARER, b"")
        }
    });
    pull(&server.await, json!({})).await.unwrap();
}

#[tokio::test]
async fn an_alias_gets_credentials_and_blob_storage_does_not() {
    let redirect = |to: &str, request: &str| {
        response(307, &[&format!("location: http://{to}{}?signature=secret", target(request))], b"")
    };
    let registry = with_tokens(BEARER, &[BASIC]).await;
    let to = registry.address.clone();
    pull(&Server::start(move |request| redirect(&to, request)).await, json!({"auth": "dTpw"})).await.unwrap();

    let to = registry.address.clone();
    let front = Server::start(move |request| match (request.contains(BASIC), request.contains("/blobs/")) {
        (false, _) => response(401, &["www-authenticate: Basic"], b""),
        (true, false) => serve(request, 0),
        (true, true) => redirect(&to, request),
    });
    registry.take_requests();
    let error = pull(&front.await, json!({"auth": "dTpw"})).await.unwrap_err();
    assert!(!error.to_string().contains("secret"), "{error}");
    assert!(registry.take_requests().iter().all(|request| !request.contains("authorization")));
}

#[tokio::test]
async fn a_mirror_is_told_the_registry() {
    let mirror = Server::start(|request| serve(request, 0)).await;
    let origin = Server::start(|_| response(404, &[], b"")).await;
    let mirrors = vec![format!("*=http://{}", mirror.address).parse().unwrap()];
    let (puller, _, _directory) = puller(Registries { mirrors, ..Registries::default() });
    puller.pull(&format!("{}/app", origin.address), None).await.unwrap();
    let query = format!("?ns={}", origin.address.replace(':', "%3A"));
    assert!(mirror.take_requests().iter().all(|request| target(request).ends_with(&query)));
}

#[tokio::test]
async fn unusable_manifests_are_explained() {
    let unknown = br#"{"errors": [{"code": "MANIFEST_UNKNOWN", "message": "no such tag"}]}"#;
    for (answer, expected) in [
        (response(200, &[], &vec![b' '; MAX_DOCUMENT_BYTES + 1]), "has more than 4194304 bytes"),
        (response(200, &[], br#"{"schemaVersion": 1, "fsLayers": []}"#), "schema 1"),
        (response(404, &[], unknown), "404 Not Found: MANIFEST_UNKNOWN: no such tag"),
        (response(307, &["location: /again"], b""), "too many redirects"),
    ] {
        let error = pull(&Server::start(move |_| answer.clone()).await, json!({})).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
