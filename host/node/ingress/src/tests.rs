//! End-to-end tests from API objects to responses, over real sockets.

use crate::backends::Backends;
use crate::gateway_api::GATEWAY_API;
use crate::pattern::Patterns;
use crate::report::Findings;
use crate::routes::Builder;
use crate::secrets::Secrets;
use crate::server::{self, Served};
use crate::settings::Settings;
use crate::table::Table;
use crate::watches::{Watcher, Watches};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{Informer, ListOptions, ResourceRef};
use orlop_testkit::{MemoryApi, eventually, eventually_async};
use orlop_types::resources::{
    CUSTOM_RESOURCE_DEFINITIONS, ENDPOINT_SLICES, GATEWAY_CLASSES, INGRESS_CLASSES, INGRESSES, SECRETS,
    SERVICES,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub(crate) struct Built(pub(crate) Table, pub(crate) Findings, Secrets, pub(crate) MemoryApi);

/// Objects are created in order, so their names sort by age too.
pub(crate) async fn build(objects: Vec<(&Gvr, Value)>) -> Built {
    let api = MemoryApi::new();
    let fixed = [
        (
            &CUSTOM_RESOURCE_DEFINITIONS,
            json!({"metadata": {"name": format!("gatewayclasses.{GATEWAY_API}")}}),
        ),
        (
            &INGRESS_CLASSES,
            json!({"metadata": {"name": "orlop"}, "spec": {"controller": "orlop.dev/ingress"}}),
        ),
        (
            &GATEWAY_CLASSES,
            json!({"metadata": {"name": "orlop"}, "spec": {"controllerName": "orlop.dev/ingress"}}),
        ),
    ];
    for (gvr, object) in objects {
        api.put(gvr, object).unwrap();
    }
    for (gvr, object) in fixed {
        // A test may supply its own version of an object.
        _ = api.put(gvr, object);
    }
    let watcher = Watcher {
        client: api.client(),
        changed: Arc::default(),
        tasks: Default::default(),
        cancel: Default::default(),
    };
    let mut watches = Watches::new(&watcher);
    let mut known = || {
        watches.update_watches(&watcher, "") && watches.gateway_api.as_ref().is_some_and(|api| api.is_known())
    };
    eventually("the objects are known", &mut known).await.unwrap();
    let services = watcher.watch_with(&SERVICES, "", "", |_| false);
    let by_service = |slice: &Object| vec![format!("a/{}", slice.name().trim_end_matches(char::is_numeric))];
    let (slices, following) = Informer::new(api.client(), ENDPOINT_SLICES.clone(), ListOptions::default())
        .with_index("service", Box::new(by_service))
        .start(watcher.cancel.clone());
    tokio::spawn(following);
    assert!(services.synced().await && slices.synced().await);
    let (mut table, mut findings, mut secrets) = (Table::default(), Findings::default(), Secrets::default());
    table.settings = Settings::of(&watches.classes.get("", "orlop").unwrap()).unwrap();
    Builder {
        watcher: &watcher,
        backends: &mut Backends::new(orlop_client::ServiceCaches { services, slices }),
        secrets: &mut secrets,
        patterns: &mut Patterns::default(),
        cluster_domain: "cluster.local",
        counts: &mut BTreeMap::new(),
        named: &Mutex::default(),
        addresses: Vec::new(),
        table: &mut table,
        findings: &mut findings,
    }
    .build(&watches);
    eventually("the Secrets are known", || secrets.are_known()).await.unwrap();
    Built(table, findings, secrets, api)
}

/// Annotations of ingress-nginx, from `name=value | name=value`.
pub(crate) fn annotations(list: &str) -> Value {
    let pairs = list.split(" | ").filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (format!("nginx.ingress.kubernetes.io/{name}"), value)).collect()
}

/// Responds with its port and the head of the request. `/auth` is an authentication service.
async fn mirror(stream: impl AsyncRead + AsyncWrite + Unpin, port: u16) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), Vec::new());
    while !head.ends_with(b"\r\n\r\n") && stream.read_until(b'\n', &mut head).await? > 0 {}
    let text = String::from_utf8_lossy(&head).into_owned();
    let is_auth = text.starts_with("GET /auth");
    let (status, headers) = match header(&text, "cookie") {
        _ if text.contains("upgrade: ") => {
            ("101 Switching", "Connection: upgrade\r\nUpgrade: accepted\r\n".to_owned())
        }
        "user=ann" if is_auth => (
            "202 Accepted",
            format!("X-User: ann\r\nX-Url: {}\r\nSet-Cookie: fresh=1\r\n", header(&text, "x-original-url")),
        ),
        "user=bob" if is_auth => ("403 Forbidden", String::new()),
        "user=odd" if is_auth => ("302 Found", String::new()),
        _ if is_auth => ("401 Unauthorized", "WWW-Authenticate: Bearer\r\n".to_owned()),
        "many" => ("200 OK", "Set-Cookie: a=\r\n".repeat(110)),
        _ => ("200 OK", String::new()),
    };
    if text.starts_with("PUT") {
        while !head.ends_with(b"\r\n0\r\n") && stream.read_until(b'\n', &mut head).await? > 0 {}
    }
    let response = format!(
        "HTTP/1.1 {status}\r\n{headers}port: {port}\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
        head.len()
    );
    stream.write_all(&[response.as_bytes(), &head].concat()).await?;
    stream.shutdown().await
}

/// Creates the Service `a/NAME` with an echo server for each endpoint. Port 443 uses TLS.
async fn service(name: &str, port: u16, endpoints: usize) -> Vec<(&'static Gvr, Value)> {
    let spec = json!({"ipFamilies": ["IPv4"], "ports": [{"name": "web", "port": port, "protocol": "TCP"}]});
    let mut objects = vec![(&SERVICES, json!({"metadata": {"namespace": "a", "name": name}, "spec": spec}))];
    let key = Arc::new(rustls::sign::SingleCertAndKey::from(crate::tls::self_signed().unwrap()));
    _ = orlop_pki::crypto_provider().install_default();
    let tls = rustls::ServerConfig::builder_with_provider(Arc::new(orlop_pki::crypto_provider()));
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = TlsAcceptor::from(Arc::new(tls.with_cert_resolver(key)));
    for _ in 0..endpoints {
        let (listener, tls) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tls.clone());
        let own = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let tls = tls.clone();
                tokio::spawn(async move {
                    if port == 443 {
                        mirror(tls.accept(stream).await?, own).await
                    } else {
                        mirror(stream, own).await
                    }
                });
            }
        });
        objects.push((
            &ENDPOINT_SLICES,
            json!({
                "metadata": {"namespace": "a", "name": format!("{name}{own}")}, "addressType": "IPv4",
                "ports": [{"name": "web", "port": own}], "endpoints": [{"addresses": ["127.0.0.1"]}],
            }),
        ));
    }
    objects
}

/// An Ingress with one rule for the Service `web`. `url` is its host and path.
fn ingress(name: &str, url: &str, list: &str) -> Value {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let backend = json!({"service": {"name": "web", "port": {"name": "web"}}});
    let rule =
        json!({"host": host, "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}});
    json!({"metadata": {"namespace": "a", "name": name, "annotations": annotations(list)}, "spec": {"rules": [rule]}})
}

fn to_service(mut ingress: Value, name: &str) -> Value {
    ingress["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"] = name.into();
    ingress
}

fn header<'a>(message: &'a str, name: &str) -> &'a str {
    message.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
}

async fn talk(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &[u8]) -> Vec<u8> {
    stream.write_all(request).await.unwrap();
    let mut response = Vec::new();
    _ = stream.read_to_end(&mut response).await;
    response
}

struct Site {
    http: SocketAddr,
    https: SocketAddr,
    secrets: Secrets,
    api: MemoryApi,
    _ports: Vec<server::OpenPort>,
}

impl Site {
    /// Starts an ingress with the Services `web` (three endpoints), `canary` and `tls`.
    async fn start(ingresses: Vec<Value>, mut objects: Vec<(&'static Gvr, Value)>) -> Self {
        for (name, port, endpoints) in [("web", 80, 3), ("canary", 80, 1), ("tls", 443, 1)] {
            objects.extend(service(name, port, endpoints).await);
        }
        objects.extend(ingresses.into_iter().map(|ingress| (&INGRESSES, ingress)));
        let (Built(table, _, secrets, api), served) = (build(objects).await, Arc::new(Served::default()));
        served.table.store(Arc::new(table));
        let (mut addresses, mut ports) = (Vec::new(), Vec::new());
        for port in [80, 443] {
            let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(socket.local_addr().unwrap());
            ports.push(server::listen(
                socket,
                served.clone(),
                port,
                &Default::default(),
                &Default::default(),
            ));
        }
        Self { http: addresses[0], https: addresses[1], secrets, api, _ports: ports }
    }

    /// `line` is the method, if not GET, then host and path; `headers` are separated by ` | `.
    async fn send(&self, line: &str, headers: &str) -> String {
        let (method, url) = line.split_once(' ').unwrap_or(("GET", line));
        let plain = url.strip_prefix("https://").unwrap_or(url);
        let (host, path) = plain.split_at(plain.find('/').unwrap());
        let headers: String =
            headers.split(" | ").filter(|line| !line.is_empty()).flat_map(|line| [line, "\r\n"]).collect();
        let request =
            format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n");
        let response = if plain == url {
            talk(TcpStream::connect(self.http).await.unwrap(), request.as_bytes()).await
        } else {
            let (connector, stream) = (
                TlsConnector::from(crate::tls::client(false).unwrap()),
                TcpStream::connect(self.https).await,
            );
            talk(
                connector.connect(host.to_owned().try_into().unwrap(), stream.unwrap()).await.unwrap(),
                request.as_bytes(),
            )
            .await
        };
        String::from_utf8_lossy(&response).into_owned()
    }

    /// Each row is a request, its headers, and the parts that the response has. It must not have those that start with `!`.
    async fn check(&self, rows: &[(&str, &str, &str)]) {
        for (line, headers, expected) in rows {
            let response = self.send(line, headers).await;
            for part in expected.split(" | ") {
                let is_right = part
                    .strip_prefix('!')
                    .map_or_else(|| response.contains(part), |part| !response.contains(part));
                assert!(is_right, "{line} with `{headers}` must give `{part}`:\n{response}");
            }
        }
    }
}

#[tokio::test]
async fn requests_are_rewritten_and_redirected() {
    let cors = "enable-cors=true | cors-allow-origin=https://*.app.test | whitelist-source-range=10.0.0.0/8";
    let site = Site::start(
        vec![
            ingress(
                "a",
                "a.test/api(/|$)(.*)",
                "rewrite-target=/$2 | x-forwarded-prefix=/api | upstream-vhost=$service_name.$namespace",
            ),
            ingress(
                "b",
                "b.test/files(.*)",
                "rewrite-target=/public/$1 | app-root=/files | from-to-www-redirect=true",
            ),
            ingress("c", "c.test/", "permanent-redirect=https://new.test$request_uri"),
            ingress("d", "d.test/", cors),
            to_service(ingress("e", "e.test/", "backend-protocol=HTTPS"), "tls"),
        ],
        Vec::new(),
    )
    .await;
    site.check(&[
        ("a.test/api/users?x=1", "", "GET /users?x=1 HTTP | x-forwarded-prefix: /api | \nhost: web.a\r"),
        ("b.test/files../secret", "", "HTTP/1.1 400"),
        ("b.test/", "", "HTTP/1.1 302 | location: http://b.test/files"),
        ("www.b.test/x?y", "", "HTTP/1.1 308 | location: http://b.test/x?y"),
        ("c.test/x?q=\"", "", "HTTP/1.1 301 | location: https://new.test/x?q=%22"),
        (
            "OPTIONS d.test/",
            "Origin: https://x.app.test",
            "HTTP/1.1 204 | allow-origin: https://x.app.test | max-age: 1728000",
        ),
        (
            "d.test/",
            "Origin: https://x.app.test",
            "HTTP/1.1 403 | allow-origin: https://x.app.test | vary: Origin",
        ),
        ("OPTIONS d.test/", "Origin: https://x.y.app.test", "HTTP/1.1 403 | !allow-origin"),
        ("e.test/", "", "HTTP/1.1 200"),
    ])
    .await;
}

#[tokio::test]
async fn https_works_before_the_first_certificate() {
    let with_tls = |name: &str, class: &str, list| {
        let mut it = ingress(name, &format!("{name}.test/"), list);
        it["spec"]["tls"] = json!([{"hosts": [format!("{name}.test")], "secretName": "missing"}]);
        it["spec"]["ingressClassName"] = class.into();
        it
    };
    let class = json!({"metadata": {"name": "nginx"}, "spec": {"controller": "orlop.dev/ingress"}});
    let ingresses = vec![
        with_tls("a", "nginx", ""),
        with_tls("b", "nginx", "ssl-redirect=false"),
        with_tls("c", "orlop", ""),
        ingress("d", "d.test/", "ssl-redirect=true"),
        ingress("e", "e.test/", "force-ssl-redirect=true"),
    ];
    let site = Site::start(ingresses, vec![(&INGRESS_CLASSES, class)]).await;
    site.check(&[
        ("a.test:80/x?y", "X-Forwarded-Proto: https", "HTTP/1.1 308 | location: https://a.test/x?y"),
        ("a.test/.well-known/acme-challenge/token", "", "HTTP/1.1 200"),
        ("https://a.test/", "", "HTTP/1.1 200 | x-forwarded-proto: https | x-request-id"),
        ("b.test/", "", "HTTP/1.1 200"),
        ("c.test/", "", "HTTP/1.1 200"),
        ("d.test/", "", "HTTP/1.1 200"),
        ("e.test/", "", "HTTP/1.1 308"),
    ])
    .await;
}

#[tokio::test]
async fn a_trusted_proxy_reports_the_client() {
    let trust = json!({"orlop.dev/forwarded-headers-from": "127.0.0.1"});
    let class = json!({"metadata": {"name": "orlop", "annotations": trust}, "spec": {"controller": "orlop.dev/ingress"}});
    let lists =
        "force-ssl-redirect=true | whitelist-source-range=192.0.2.0/24 | denylist-source-range=192.0.2.9";
    let site = Site::start(vec![ingress("a", "a.test/", lists)], vec![(&INGRESS_CLASSES, class)]).await;
    let from = |chain: &str| format!("X-Forwarded-Proto: https | X-Forwarded-For: {chain}");
    site.check(&[
        (
            "a.test/",
            &from("192.0.2.1"),
            "HTTP/1.1 200 | x-real-ip: 192.0.2.1 | x-forwarded-proto: https | x-forwarded-port: 443",
        ),
        ("a.test/", &from("192.0.2.1, 198.51.100.1"), "HTTP/1.1 403"),
        ("a.test/", &from("192.0.2.9"), "HTTP/1.1 403"),
        ("a.test/", "X-Forwarded-For: 192.0.2.1", "HTTP/1.1 308"),
    ])
    .await;
}

#[tokio::test]
async fn basic_authentication_follows_its_secret() {
    let secret = |name: &str, key: &str, text: &str| {
        (
            &SECRETS,
            json!({"metadata": {"namespace": "a", "name": name}, "data": {key: STANDARD.encode(text)}}),
        )
    };
    let basic = "auth-type=basic | auth-secret=users | auth-realm=Staff";
    let ingresses = vec![
        ingress("a", "a.test/", basic),
        ingress("acme", "a.test/.well-known/acme-challenge/token", basic),
        ingress("b", "b.test/", "auth-type=basic | auth-secret=a/map | auth-secret-type=auth-map"),
        ingress("c", "c.test/", "auth-type=basic | auth-secret=token"),
        ingress("d", "d.test/", &format!("{basic} | satisfy=any | whitelist-source-range=127.0.0.0/8")),
        ingress("e", "e.test/", &format!("{basic} | satisfy=any | whitelist-source-range=10.0.0.0/8")),
        ingress("f", "f.test/", &format!("{basic} | whitelist-source-range=10.0.0.0/8")),
    ];
    let secrets = vec![
        secret("users", "auth", "ann:{PLAIN}pw\n"),
        secret("map", "ann", "{PLAIN}pw"),
        secret("token", "auth", "ann:pw"),
    ];
    let site = Site::start(ingresses, secrets).await;
    let (right, wrong) = ("Authorization: Basic YW5uOnB3", "Authorization: Basic YW5uOg==");
    site.check(&[
        ("a.test/", "", "HTTP/1.1 401 | www-authenticate: Basic realm=\"Staff\""),
        ("a.test/", right, "HTTP/1.1 200 | !authorization"),
        ("a.test/", wrong, "HTTP/1.1 401"),
        ("a.test/.well-known/acme-challenge/token", "", "HTTP/1.1 200"),
        ("a.test/.well-known/acme-challenge/other", "", "HTTP/1.1 401"),
        ("b.test/", right, "HTTP/1.1 200"),
        ("c.test/", right, "HTTP/1.1 503"),
        ("d.test/", "", "HTTP/1.1 200"),
        ("e.test/", "", "HTTP/1.1 401"),
        ("e.test/", right, "HTTP/1.1 200"),
        ("f.test/", right, "HTTP/1.1 403"),
    ])
    .await;
    assert_eq!(
        site.secrets.needed().iter().map(|(_, name)| name.as_str()).collect::<Vec<_>>(),
        ["map", "users"]
    );
    let (changed, at) =
        (secret("users", "auth", "ann:{PLAIN}new").1, ResourceRef::new(&SECRETS, "a", "users"));
    site.api.client().update(at, changed.to_string().into(), &Default::default()).await.unwrap();
    let is_revoked = || async { site.send("a.test/", right).await.starts_with("HTTP/1.1 401") };
    eventually_async("the old password is rejected", is_revoked).await.unwrap();
}

#[tokio::test]
async fn no_password_is_asked_for_over_http_if_the_host_has_tls() {
    let basic = "auth-type=basic | auth-secret=users";
    let with_tls = |mut it: Value| {
        it["spec"]["tls"] = json!([{"hosts": [it["spec"]["rules"][0]["host"]]}]);
        it
    };
    let ingresses = vec![
        with_tls(ingress("a", "a.test/", basic)),
        ingress("acme", "a.test/.well-known/acme-challenge/token", basic),
        with_tls(ingress("b", "b.test/", "")),
        ingress("b-admin", "b.test/admin", "auth-url=http://web.a.svc/auth"),
        with_tls(ingress("c", "c.test/", &format!("{basic} | ssl-redirect=false"))),
    ];
    let data = json!({"auth": STANDARD.encode("ann:{PLAIN}pw")});
    let secret = json!({"metadata": {"namespace": "a", "name": "users"}, "data": data});
    let site = Site::start(ingresses, vec![(&SECRETS, secret)]).await;
    site.check(&[
        ("a.test/", "", "HTTP/1.1 308 | !www-authenticate"),
        ("https://a.test/", "", "HTTP/1.1 401"),
        ("a.test/.well-known/acme-challenge/token", "", "HTTP/1.1 200"),
        ("a.test/.well-known/acme-challenge/other", "", "HTTP/1.1 308"),
        ("b.test/", "", "HTTP/1.1 200"),
        ("b.test/admin", "", "HTTP/1.1 308"),
        ("c.test/", "", "HTTP/1.1 401"),
    ])
    .await;
}

#[tokio::test]
async fn the_global_lists_of_ingress_nginx_apply() {
    let config = json!({"nginx": {"whitelist-source-range": "10.0.0.0/8", "block-cidrs": "10.0.0.9"}});
    let settings = json!({"orlop.dev/forwarded-headers-from": "127.0.0.1", "orlop.dev/ingress-nginx-config": config.to_string()});
    let class = |metadata| {
        (&INGRESS_CLASSES, json!({"metadata": metadata, "spec": {"controller": "orlop.dev/ingress"}}))
    };
    let classes =
        vec![class(json!({"name": "orlop", "annotations": settings})), class(json!({"name": "nginx"}))];
    let mut ingresses =
        vec![ingress("a", "a.test/", ""), ingress("b", "b.test/", "whitelist-source-range=0.0.0.0/0")];
    ingresses.iter_mut().for_each(|it| it["spec"]["ingressClassName"] = "nginx".into());
    let site = Site::start(ingresses, classes).await;
    site.check(&[
        ("a.test/", "X-Forwarded-For: 10.0.0.1", "HTTP/1.1 200"),
        ("a.test/", "X-Forwarded-For: 192.0.2.1", "HTTP/1.1 403"),
        ("b.test/", "X-Forwarded-For: 192.0.2.1", "HTTP/1.1 200"),
        ("b.test/", "X-Forwarded-For: 10.0.0.9", "HTTP/1.1 403"),
    ])
    .await;
}

#[tokio::test]
async fn an_authentication_service_decides() {
    let own = "auth-url=https://$host/oauth2/auth | auth-signin=https://$host/oauth2/start";
    let site = Site::start(
        vec![
            ingress(
                "a",
                "a.test/",
                "auth-url=http://web.a.svc.cluster.local/auth | auth-response-headers=X-User, X-Url, X-Group",
            ),
            ingress("b", "b.test/", own),
            ingress("b-login", "b.test/oauth2/(.*)", "rewrite-target=/$1"),
            ingress("c", "c.test/", own),
            ingress("d", "d.test/", "auth-url=http://missing.a.svc/auth"),
            ingress("f", "f.test/", "auth-url=https://tls.a.svc/auth"),
            ingress("g", "/private", own),
            ingress("h", "open.test/oauth2", ""),
        ],
        Vec::new(),
    )
    .await;
    let claims = "Cookie: user=ann | X-User: claimed | X-Group: claimed | X_User: claimed";
    site.check(&[
        (
            "a.test/x?y",
            claims,
            "HTTP/1.1 200 | x-user: ann | x-url: http://a.test/x?y | set-cookie: fresh=1 | !claimed",
        ),
        ("a.test/", "", "HTTP/1.1 401 | www-authenticate: Bearer"),
        ("a.test/", "Cookie: user=bob", "HTTP/1.1 403"),
        ("a.test/", "Cookie: user=odd", "HTTP/1.1 500"),
        (
            "b.test/x?y&z",
            "",
            "HTTP/1.1 302 | location: https://b.test/oauth2/start?rd=http://b.test%2Fx%3Fy%26z",
        ),
        ("b.test/", claims, "HTTP/1.1 200"),
        ("c.test/", claims, "HTTP/1.1 500"),
        ("d.test/", claims, "HTTP/1.1 500"),
        ("f.test/", claims, "HTTP/1.1 200"),
        // The Host header must not divert the check to a server that responds to everything with 200.
        ("open.test/private", "", "HTTP/1.1 500"),
    ])
    .await;
}

#[tokio::test]
async fn clients_stay_with_an_endpoint() {
    let site = Site::start(
        vec![
            ingress("a", "a.test/app", "affinity=cookie | session-cookie-name=route | session-cookie-max-age=60 | session-cookie-expires=60"),
            ingress("b", "b.test/", "upstream-hash-by=$arg_user"),
            to_service(ingress("c-canary", "c.test/", "canary=true | canary-by-header=X-Canary | canary-weight=100"), "canary"),
            ingress("c-main", "c.test/", ""),
        ],
        Vec::new(),
    )
    .await;
    let ports = async |url, headers: &str| {
        let mut ports = BTreeSet::new();
        for _ in 0..3 {
            ports.insert(header(&site.send(url, headers).await, "port").to_owned());
        }
        ports
    };
    let first = site.send("a.test/app", "Cookie: route=stale").await;
    let (cookie, attributes) = header(&first, "set-cookie").split_once("; ").unwrap();
    assert!(
        attributes.starts_with("Path=/app; Max-Age=60; HttpOnly; Expires=") && attributes.ends_with("GMT"),
        "{first}"
    );
    let cookie = format!("Cookie: a=b; {cookie}");
    assert_eq!(ports("a.test/app", &cookie).await, BTreeSet::from([header(&first, "port").to_owned()]));
    site.check(&[("a.test/app", &cookie, "!set-cookie")]).await;
    assert_eq!(ports("b.test/?user=ann", "").await.len(), 1);
    assert_eq!((ports("c.test/", "").await.len(), ports("c.test/", "X-Canary: never").await.len()), (1, 3));
}

#[tokio::test]
async fn unusual_messages_pass() {
    let site = Site::start(vec![ingress("a", "a.test/", "proxy-body-size=1k")], Vec::new()).await;
    let send = async |request: &[u8]| talk(TcpStream::connect(site.http).await.unwrap(), request).await;
    let line = b"GET /<a>?q={b=\"c\"}&d=%22\xe9 HTTP/1.1\r\n";
    let response = send(
        &[&line[..], b"Host: a.test\r\n\r\n", line, b"Host: a.test\r\nConnection: close\r\n\r\n"].concat(),
    )
    .await;
    assert_eq!(response.windows(line.len()).filter(|window| window == line).count(), 2);

    for (size, status) in [(1024, "HTTP/1.1 200"), (1025, "HTTP/1.1 413")] {
        let head =
            "PUT / HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n";
        let response = send(format!("{head}{size:x}\r\n{}\r\n0\r\n\r\n", "x".repeat(size)).as_bytes()).await;
        assert!(response.starts_with(status.as_bytes()), "{}", String::from_utf8_lossy(&response));
    }
    site.check(&[
        ("PUT a.test/", "Content-Length: 1025 | Expect: 100-continue", "HTTP/1.1 413 | !Continue"),
        (
            "POST a.test/",
            "Connection: upgrade | Upgrade: SPDY/3.1",
            "HTTP/1.1 101 | upgrade: accepted | upgrade: SPDY/3.1",
        ),
        ("a.test/", "Connection: upgrade | Upgrade: websocket, H2C", "HTTP/1.1 200"),
        ("a.test/", &["Cookie: a=b"; 150].join(" | "), "HTTP/1.1 200"),
    ])
    .await;
    assert_eq!(site.send("a.test/", "Cookie: many").await.matches("set-cookie").count(), 110);

    let stream = hyper_util::rt::TokioIo::new(TcpStream::connect(site.http).await.unwrap());
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(hyper_util::rt::TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = http::Request::get("http://a.test/")
        .header("cookie", "v".repeat(40_000))
        .body(String::new())
        .unwrap();
    assert_eq!(sender.send_request(request).await.unwrap().status(), 200);
}

#[tokio::test]
async fn connections_to_an_endpoint_are_reused_until_it_closes_them() {
    use http_body_util::BodyExt;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut objects = service("echo", 80, 1).await;
    objects[1].1["ports"][0]["port"] = listener.local_addr().unwrap().port().into();
    let site = Site::start(vec![to_service(ingress("a", "a.test/", ""), "echo")], objects).await;
    // Responds with the number of the connection and the request's body, and closes the connection after `/last`.
    tokio::spawn(async move {
        for number in 1.. {
            let stream = hyper_util::rt::TokioIo::new(listener.accept().await.unwrap().0);
            let echo =
                hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| async move {
                    let connection = if request.uri() == "/last" { "close" } else { "keep-alive" };
                    let body = request.into_body().collect().await.unwrap().to_bytes();
                    let text = format!("{number} {}.", String::from_utf8_lossy(&body));
                    http::Response::builder().header("connection", connection).body(text)
                });
            tokio::spawn(hyper::server::conn::http1::Builder::new().serve_connection(stream, echo));
        }
    });
    let mut client = BufReader::new(TcpStream::connect(site.http).await.unwrap());
    for (line, rest, expected) in [
        ("GET /", "\r\n", "1 ."),
        ("POST /", "Content-Length: 2\r\n\r\nab", "1 ab."),
        ("GET /last", "Transfer-Encoding: chunked\r\n\r\n2\r\ncd\r\n0\r\n\r\n", "1 cd."),
        ("POST /", "Content-Length: 2\r\n\r\nef", "2 ef."),
    ] {
        client.write_all(format!("{line} HTTP/1.1\r\nHost: a.test\r\n{rest}").as_bytes()).await.unwrap();
        let mut response = String::new();
        while !response.ends_with("\r\n\r\n") {
            assert_ne!(client.read_line(&mut response).await.unwrap(), 0);
        }
        let mut body = vec![0; header(&response, "content-length").parse().unwrap()];
        client.read_exact(&mut body).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&body), expected, "{line}");
    }
}
