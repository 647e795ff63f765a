//! Starts the audit record of an HTTP request, and completes it with the response.

use crate::audit::{Auditor, Event, Record};
use crate::body::{Chain, ResponseBody};
use crate::path::Route;
use crate::request::HttpRequest;
use crate::response::StatusText;
use http::{HeaderMap, HeaderValue, Response, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame};
use orlop_admission::context::new_uid;
use orlop_admission::query::encode_path;
use std::net::IpAddr;
use std::sync::Arc;

const ID: &str = "audit-id";

/// The length limit of a logged user agent, in bytes.
const MAX_AGENT: usize = 1024;

/// Creates the record of a new HTTPS request. `is_stream` is set for long-running requests.
pub(crate) fn receive(
    auditor: &Arc<Auditor>,
    id: &str,
    request: &HttpRequest,
    route: &Route,
    is_stream: bool,
) -> Arc<Record> {
    let mut uri = encode_path(&crate::pages::without_secret(&request.path));
    if !request.raw_query.is_empty() {
        uri = format!("{uri}?{}", request.raw_query);
    }
    let agent = request.header(header::USER_AGENT).unwrap_or_default();
    let agent = match agent.get(..MAX_AGENT) {
        Some(beginning) if agent.len() > MAX_AGENT => format!("{beginning}...TRUNCATED"),
        _ => agent.to_owned(),
    };
    let source_ips = source_ips(&request.headers, request.peer);
    let event = Event { user_agent: agent, source_ips, ..Event::new(id, uri) };
    let is_log = matches!(route, Route::Resource(path) if path.subresource == "log");
    Record::new(auditor.clone(), event, is_stream || is_log)
}

/// Returns the client's audit ID, or generates one and adds it to the headers for proxied servers.
pub(crate) fn id(headers: &mut HeaderMap) -> String {
    if let Some(id) = headers.get(ID).and_then(|id| id.to_str().ok()).filter(|id| !id.is_empty()) {
        return id.to_owned();
    }
    let id = new_uid();
    if let Ok(value) = HeaderValue::from_str(&id) {
        headers.insert(ID, value);
    }
    id
}

/// Records the response.
pub(crate) fn answered(record: &Record, response: &Response<ResponseBody>) {
    let status = response.extensions().get::<StatusText>();
    record.answered(response.status().as_u16(), status.map(|StatusText(text)| &**text));
}

/// Keeps a record open until a stream has ended.
pub(crate) fn attach(record: Arc<Record>, response: Response<ResponseBody>) -> Response<ResponseBody> {
    if !record.is_long || response.body().size_hint().exact().is_some() {
        return response;
    }
    let held = move |frame: Frame<Chain>| {
        let _open = &record;
        frame
    };
    response.map(|body| body.map_frame(held).boxed_unsync())
}

/// Returns the source IPs of a request, including those that proxies report. Only the last one cannot be forged.
fn source_ips(headers: &HeaderMap, peer: Option<IpAddr>) -> Vec<String> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let forwarded = text("x-forwarded-for").split(',');
    let mut found: Vec<IpAddr> = forwarded.filter_map(|ip| ip.trim().parse().ok()).collect();
    if let Ok(real) = text("x-real-ip").parse()
        && !found.contains(&real)
    {
        found.push(real);
    }
    if let Some(peer) = peer.map(|peer| peer.to_canonical())
        && found.last() != Some(&peer)
    {
        found.push(peer);
    }
    found.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_source_ip_is_the_peer_address() {
        let mut headers = HeaderMap::new();
        let peer = Some("::ffff:10.0.0.9".parse().unwrap());
        assert_eq!(source_ips(&headers, peer), ["10.0.0.9"]);
        headers.insert("x-forwarded-for", HeaderValue::from_static("1.2.3.4, no, 10.0.0.9"));
        headers.insert("x-real-ip", HeaderValue::from_static("5.6.7.8"));
        assert_eq!(source_ips(&headers, peer), ["1.2.3.4", "10.0.0.9", "5.6.7.8", "10.0.0.9"]);
    }
}
