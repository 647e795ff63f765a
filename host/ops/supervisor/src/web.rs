//! The supervisor's web server: its page, and the API that `orlop login` calls.

mod logins;
mod page;

pub(crate) use logins::Logins;

use crate::Supervisor;
use crate::client::{LOGIN_PATH, OIDC_PATH};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use logins::{Identity, Refusal, WaitingCli};
use orlop_serving::Limits;
use std::collections::HashMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const CALLBACK_PATH: &str = "/login/oidc/back";
const SESSION: &str = "__Host-orlop-supervisor";
/// The cookie that ties an OIDC login to the browser that started it.
const STATE: &str = "__Host-orlop-state";
const MAX_BODY: usize = 8 << 10;
const POLICY: &str = "default-src 'none'; style-src 'self'; form-action 'self'; frame-ancestors 'none'";

type WebResponse = Response<Full<Bytes>>;

struct WebRequest {
    headers: HeaderMap,
    /// The query parameters of a GET, or the form fields of a POST.
    fields: HashMap<String, String>,
    from: Option<IpAddr>,
}

impl WebRequest {
    fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    fn cookie(&self, name: &str) -> &str {
        let all = self
            .headers
            .get_all(header::COOKIE)
            .iter()
            .filter_map(|it| it.to_str().ok())
            .flat_map(|it| it.split(';'));
        { all }.find_map(|it| it.trim().strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
    }
}

pub(crate) async fn serve(
    own: Arc<Supervisor>,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    tasks: TaskTracker,
    cancel: CancellationToken,
) {
    let limits = Limits {
        connections: 512,
        authentication_timeout: Some(Duration::from_secs(120)),
        idle: Duration::from_secs(20),
        streams: 8,
        ..Limits::default()
    };
    orlop_serving::serve(listener, tls, limits, tasks, cancel, move |peer| {
        let (own, from) = (own.clone(), peer.address.map(|ip| ip.to_canonical()));
        hyper::service::service_fn(move |request| {
            // Run to completion even if the client disconnects, so that every failed attempt is counted.
            let answer = tokio::spawn(answer(own.clone(), from, request));
            async {
                Ok::<_, Infallible>(answer.await.unwrap_or_else(|_| text(500, "text/plain", String::new())))
            }
        })
    })
    .await;
}

fn text(code: u16, kind: &'static str, body: String) -> WebResponse {
    let mut answer = Response::new(Full::from(body));
    *answer.status_mut() = StatusCode::from_u16(code).unwrap_or_default();
    for (name, value) in [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        answer.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    answer
}

fn with(mut answer: WebResponse, name: header::HeaderName, value: &str) -> WebResponse {
    answer.headers_mut().extend(HeaderValue::from_str(value).ok().map(|value| (name, value)));
    answer
}

fn redirect(to: &str) -> WebResponse {
    with(text(303, "text/plain", String::new()), header::LOCATION, to)
}

fn with_cookie(answer: WebResponse, name: &str, value: &str) -> WebResponse {
    with(answer, header::SET_COOKIE, &format!("{name}={value}; Path=/; Secure; HttpOnly; SameSite=Lax"))
}

async fn answer(own: Arc<Supervisor>, from: Option<IpAddr>, request: Request<Incoming>) -> WebResponse {
    let (parts, body) = request.into_parts();
    let (is_post, path) = (parts.method == http::Method::POST, parts.uri.path());
    let body = tokio::time::timeout(Duration::from_secs(10), Limited::new(body, MAX_BODY).collect()).await;
    let Ok(Ok(body)) = body else {
        return text(413, "text/plain", "the request is too large or too slow".to_owned());
    };
    let form =
        if is_post { body.to_bytes() } else { Bytes::from(parts.uri.query().unwrap_or_default().to_owned()) };
    let host = parts
        .uri
        .authority()
        .map(|it| it.as_str().as_bytes())
        .or(parts.headers.get(header::HOST).map(HeaderValue::as_bytes));
    if is_post
        && parts
            .headers
            .get(header::ORIGIN)
            .is_some_and(|origin| origin.as_bytes().strip_prefix(b"https://") != host)
    {
        return text(403, "text/plain", "this form was submitted from another site".to_owned());
    }
    let incoming = WebRequest {
        fields: form_urlencoded::parse(&form).into_owned().collect(),
        headers: parts.headers,
        from,
    };
    match route(&own, is_post, path, &incoming).await {
        Ok(answer) => answer,
        Err(Refusal(code, why)) if path == LOGIN_PATH => text(code, "text/plain; charset=utf-8", why),
        Err(Refusal(code, why)) => text(code, page::HTML, page::login(&own, &why)),
    }
}

async fn route(
    own: &Supervisor,
    is_post: bool,
    path: &str,
    incoming: &WebRequest,
) -> Result<WebResponse, Refusal> {
    let by_password = || {
        own.by_password(
            incoming.field("user"),
            incoming.field("password"),
            incoming.field("code"),
            incoming.from,
        )
    };
    let to_page = |identity: Identity| {
        own.begin_session(identity, incoming.from).map(|secret| with_cookie(redirect("/"), SESSION, &secret))
    };
    let back = format!("{}{CALLBACK_PATH}", own.url);
    Ok(match (is_post, path) {
        (false, "/") => match own.session(incoming.cookie(SESSION)) {
            Ok(identity) => text(200, page::HTML, page::overview(own, &identity).await),
            Err(_) => text(200, page::HTML, page::login(own, "")),
        },
        (false, "/style.css") => text(200, "text/css", page::STYLE.to_owned()),
        (false, "/healthz") => text(200, "text/plain", "ok".to_owned()),
        (false, "/ca.crt") => text(200, "text/plain", own.link.authorities()),
        (true, "/login") => to_page(by_password().await?)?,
        (true, "/logout") => {
            own.logins.sessions.take(incoming.cookie(SESSION));
            with_cookie(redirect("/"), SESSION, "")
        }
        (true, "/kubeconfig") => {
            let file = text(
                200,
                "application/yaml",
                own.kubeconfig(&own.session(incoming.cookie(SESSION))?, incoming.from).await?,
            );
            with(file, header::CONTENT_DISPOSITION, "attachment; filename=orlop.kubeconfig")
        }
        (true, LOGIN_PATH) => {
            let identity = match incoming.field("ticket") {
                "" => by_password().await?,
                ticket => own.by_ticket(ticket, incoming.field("verifier"))?,
            };
            text(200, "application/yaml", own.kubeconfig(&identity, incoming.from).await?)
        }
        // The issuer redirects the browser to the first host name, so the cookie must be set there.
        (false, OIDC_PATH) if incoming.field("here").is_empty() => {
            let mut query = form_urlencoded::Serializer::new(String::new());
            let query = query.extend_pairs(["port", "challenge"].map(|name| (name, incoming.field(name))));
            redirect(&format!("{}{OIDC_PATH}?here=1&{}", own.url, query.finish()))
        }
        (false, OIDC_PATH) => {
            let waiting = incoming
                .field("port")
                .parse()
                .ok()
                .map(|port| WaitingCli { port, challenge: incoming.field("challenge").to_owned() });
            let (url, state) = own.begin_oidc(&back, waiting).await?;
            with_cookie(redirect(&url), STATE, &state)
        }
        (false, CALLBACK_PATH) => {
            let state = Some(incoming.field("state"))
                .filter(|state| *state == incoming.cookie(STATE))
                .unwrap_or_default();
            match own.by_oidc(&back, state, incoming.field("code"), incoming.from).await? {
                (identity, None) => to_page(identity)?,
                (identity, Some(WaitingCli { port, challenge })) => redirect(&format!(
                    "http://127.0.0.1:{port}/?ticket={}",
                    own.logins.tickets.issue((identity, challenge))
                )),
            }
        }
        _ => text(404, "text/plain", "there is no such page".to_owned()),
    })
}
