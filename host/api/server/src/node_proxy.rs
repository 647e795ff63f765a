//! Proxies streams to a node's agent: logs, exec, attach and port-forward.
//!
//! The request is forwarded over HTTPS with the server's client certificate. An upgrade (WebSocket or SPDY) becomes a
//! byte pipe once the node accepts it, so any protocol that the client and the node share works. Only the WebSocket of
//! a log may terminate at this server.

use crate::body::{self, Chain, ResponseBody};
use crate::proxy::{self, Backend, Proxy};
use crate::request::HttpRequest;
use crate::response::respond;
use crate::simulated;
use crate::tunnels::Tunnels;
use crate::websocket;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::ready;
use futures::stream::{Stream, StreamExt, once};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::body::{Frame, Incoming};
use orlop_admission::context::RequestCx;
use orlop_admission::query::Query;
use orlop_admission::target::Target;
use orlop_admission::tasks::Tasks;
use orlop_apimachinery::node_network::BEHIND_NAT;
use orlop_apimachinery::{Reason, Status};
use orlop_auth::authz::{Attributes, UnionAuthorizer};
use orlop_cacher::status;
use orlop_client::POD_UID_HEADER;
use orlop_pki::NodeTls;
use orlop_registry::{NodeStream, at, find};
use orlop_rest::builtin::kubelet_version;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::ServerName;
use serde_json::{Map, Value};
use std::net::IpAddr;
use tokio_tungstenite::tungstenite::Message;

/// The size limit of an error message from a node.
const MAX_ERROR: usize = 64 * 1024;

/// Forwards a streaming request to the node.
pub(crate) async fn stream(
    proxy: &Proxy,
    cx: &RequestCx,
    mut request: HttpRequest,
    target: &Target<'_>,
    stream: NodeStream,
) -> Result<Response<ResponseBody>, Status> {
    let enters = stream != NodeStream::Log;
    if enters {
        if request.method != Method::POST {
            // A WebSocket starts with a GET, but entering a pod needs more than read access.
            may_create(&proxy.authorizer, cx, target).await?;
        }
        let options = connect_options(target, stream, &request.query);
        proxy.admission.admit_connect(cx, target, options).await?;
    }
    let pod = proxy.reader.get(&Target { subresource: None, ..*target }, None).await?.to_value();
    let node_name = at(&pod, &["spec", "nodeName"]).and_then(Value::as_str).unwrap_or_default();
    if node_name.is_empty() && !enters {
        return Ok(respond(204, "text/plain", body::full(Bytes::new())));
    }
    if node_name.is_empty() {
        return Err(Status::bad_request(format!("pod {} does not have a host assigned", target.name)));
    }
    let path = pod_path(target, stream, &pod, &request.query)?;
    if enters && request.upgrade.is_none() {
        return Err(Status::bad_request("Upgrade request required"));
    }
    let nodes = find("", "v1", "nodes").ok_or_else(status::no_such_path)?;
    let node = Target { row: nodes, namespace: "", name: node_name, subresource: None };
    let node = proxy.reader.get(&node, Some(0)).await?.to_value();
    if simulated::is_node(&node) {
        if enters {
            return Err(simulated::refusal(&format!("pod {}", target.name)));
        }
        let container = container(target, &pod, request.query.get("container"))?;
        let frames = simulated::log(proxy, &pod, &container, &request.query)?;
        if websocket::is_requested(&request.headers) {
            return log_messages(&proxy.tasks, &mut request, frames);
        }
        return Ok(respond(200, "text/plain", body::frames(frames)));
    }

    let agent = agent(proxy.nodes.as_deref(), &proxy.tunnels, node_name, &node)?;
    let uid = at(&pod, &["metadata", "uid"]).and_then(Value::as_str).unwrap_or_default();
    let uid = HeaderValue::from_str(uid).map_err(|e| Status::internal(e.to_string()))?;
    request.headers.insert(POD_UID_HEADER, uid);
    forward(&proxy.tasks, request, node_name, &agent, stream, &path).await
}

/// Checks that the user may also `create` the subresource, in addition to `get`.
async fn may_create(authorizer: &UnionAuthorizer, cx: &RequestCx, target: &Target<'_>) -> Result<(), Status> {
    let attributes = Attributes {
        verb: "create",
        group: &target.row.gvr.group,
        version: &target.row.gvr.version,
        resource: &target.row.gvr.resource,
        subresource: target.subresource_name(),
        namespace: target.namespace,
        name: target.name,
        path: "",
    };
    authorizer.require(&cx.user, &attributes).await
}

/// Returns the address of a node's agent.
///
/// # Errors
/// 500 if the node has no address, or this server has no client certificate for nodes. 503 if the node is behind NAT
/// and has no tunnel.
pub(crate) fn agent(
    tls: Option<&NodeTls>,
    tunnels: &Tunnels,
    name: &str,
    node: &Value,
) -> Result<Backend, Status> {
    let addresses = at(node, &["status", "addresses"]).and_then(Value::as_array);
    let find = |kind: &str| {
        addresses.into_iter().flatten().find_map(|a| {
            let is = a.get("type").and_then(Value::as_str) == Some(kind);
            is.then(|| a.get("address").and_then(Value::as_str).and_then(|t| t.parse::<IpAddr>().ok()))
                .flatten()
        })
    };
    let ip = find("InternalIP").or_else(|| find("ExternalIP"));
    let port = at(node, &["status", "daemonEndpoints", "kubeletEndpoint", "Port"]).and_then(Value::as_u64);
    let port = port.and_then(|p| u16::try_from(p).ok()).filter(|p| *p != 0).unwrap_or(10_250);
    let ip = ip.ok_or_else(|| {
        Status::internal(format!("no preferred addresses found for node {name:?}; known addresses: []"))
    })?;

    let tls =
        tls.ok_or_else(|| Status::internal("this server has no client certificate for connecting to nodes"))?;
    // The address of a node behind NAT may belong to an unrelated host here, so it is never dialed.
    let tunnel = at(node, &["metadata", "labels", BEHIND_NAT]).map(|_| {
        let why = format!(
            "node {name} is behind NAT and has no tunnel to this master; run `orlop doctor` on the node"
        );
        tunnels.get(name).ok_or_else(|| Status::failure(Reason::ServiceUnavailable, why))
    });
    let tunnel = tunnel.transpose()?;

    let kubelet = Backend {
        ip,
        port,
        tls: Some(tls.of(name).clone()),
        name: None,
        node: Some(name.to_owned()),
        tunnel,
    };
    if !kubelet_version::is_orlop(node) {
        return Ok(kubelet);
    }
    // Verify by name, because a node chooses the address that it reports, and the address may change.
    Ok(Backend {
        tls: Some(tls.verified().clone()),
        name: ServerName::try_from(name.to_owned()).ok(),
        ..kubelet
    })
}

fn containers(pod: &Value) -> Vec<(&'static str, String)> {
    let mut out = Vec::new();
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for container in at(pod, &["spec", list]).and_then(Value::as_array).into_iter().flatten() {
            if let Some(name) = container.get("name").and_then(Value::as_str) {
                out.push((list, name.to_owned()));
            }
        }
    }
    out
}

/// Returns the container that a request refers to.
fn container(target: &Target<'_>, pod: &Value, asked: &str) -> Result<String, Status> {
    let all = containers(pod);
    if !asked.is_empty() {
        if all.iter().any(|(_, name)| name == asked) {
            return Ok(asked.to_owned());
        }
        return Err(Status::bad_request(format!("container {asked} is not valid for pod {}", target.name)));
    }
    let plain: Vec<&str> = all.iter().filter(|(l, _)| *l == "containers").map(|(_, n)| n.as_str()).collect();
    if let [only] = plain.as_slice() {
        return Ok((*only).to_owned());
    }
    let default = at(pod, &["metadata", "annotations", "kubectl.kubernetes.io/default-container"]);
    if let Some(name) = default.and_then(Value::as_str).filter(|n| plain.contains(n)) {
        return Ok(name.to_owned());
    }
    let init: Vec<&str> =
        all.iter().filter(|(l, _)| *l == "initContainers").map(|(_, n)| n.as_str()).collect();
    let more = if init.is_empty() {
        String::new()
    } else {
        format!(" or one of the init containers: [{}]", init.join(" "))
    };
    Err(Status::bad_request(format!(
        "a container name must be specified for pod {}, choose one of: [{}]{more}",
        target.name,
        plain.join(" ")
    )))
}

fn pod_path(target: &Target<'_>, stream: NodeStream, pod: &Value, query: &Query) -> Result<String, Status> {
    let (namespace, name) = (target.namespace, target.name);
    let mut parameters: Vec<(&str, String)> = Vec::new();
    let mut copy = |from: &str, to: &'static str| {
        for value in query.all(from) {
            parameters.push((to, value.clone()));
        }
    };
    let path = match stream {
        NodeStream::Log => {
            for key in [
                "follow",
                "previous",
                "timestamps",
                "tailLines",
                "limitBytes",
                "sinceSeconds",
                "sinceTime",
                "stream",
            ] {
                copy(key, key);
            }
            check_log(query)?;
            format!("/containerLogs/{namespace}/{name}/{}", container(target, pod, query.get("container"))?)
        }
        NodeStream::Exec | NodeStream::Attach => {
            // The kubelet API has different names for these parameters.
            for (from, to) in [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")]
            {
                if query.flag(from) {
                    parameters.push((to, "1".to_owned()));
                }
            }
            if stream == NodeStream::Exec {
                let command = query.all("command");
                if command.is_empty() {
                    return Err(Status::bad_request("you must specify at least 1 command for the container"));
                }
                parameters.extend(command.iter().map(|c| ("command", c.clone())));
            }
            let verb = if stream == NodeStream::Exec { "exec" } else { "attach" };
            format!("/{verb}/{namespace}/{name}/{}", container(target, pod, query.get("container"))?)
        }
        NodeStream::PortForward => {
            for ports in query.all("ports") {
                parameters.extend(ports.split(',').map(|p| ("port", p.to_owned())));
            }
            format!("/portForward/{namespace}/{name}")
        }
    };
    let text: Vec<String> = parameters.iter().map(|(k, v)| format!("{k}={}", encode(v))).collect();
    let query = if text.is_empty() { String::new() } else { format!("?{}", text.join("&")) };
    Ok(format!("{}{query}", encode_path(&path)))
}

fn check_log(query: &Query) -> Result<(), Status> {
    for (key, least) in [("tailLines", 0), ("limitBytes", 1), ("sinceSeconds", 1)] {
        if let Some(number) = query.number(key)?
            && number < least
        {
            let fault = orlop_apimachinery::field::invalid(
                &orlop_apimachinery::field::Path::new(key),
                number,
                if least == 0 { "must be greater than or equal to 0" } else { "must be greater than 0" },
            );
            return Err(Status::invalid("", "PodLogOptions", "", vec![fault]));
        }
    }
    if query.has("sinceSeconds") && query.has("sinceTime") {
        return Err(Status::bad_request("at most one of `sinceTime` or `sinceSeconds` may be specified"));
    }
    Ok(())
}

/// Percent-encodes everything except the unreserved characters of RFC 3986.
fn encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn encode_path(path: &str) -> String {
    path.split('/').map(encode).collect::<Vec<_>>().join("/")
}

async fn forward(
    tasks: &Tasks,
    mut request: HttpRequest,
    node: &str,
    agent: &Backend,
    stream: NodeStream,
    path: &str,
) -> Result<Response<ResponseBody>, Status> {
    // The node sends logs as plain text, regardless of the client's protocol.
    let log = stream == NodeStream::Log;
    let upgrading = request.upgrade.is_some() && !log;
    let dialing = |why: String| {
        tracing::warn!(node, error = why, "failed to connect to the node");
        Status { message: format!("error dialing backend: {why}"), ..Status::internal("") }
    };
    let mut sender = agent.connect(tasks).await.map_err(|error| {
        let hint = match () {
            () if error.is_certificate_invalid => {
                "; check `kubectl get csr` for a pending serving certificate of the node"
            }
            () if agent.tunnel.is_none() => {
                "; if the node cannot accept connections, start it with --behind-nat"
            }
            () => "",
        };
        dialing(format!("{error}{hint}"))
    })?;
    let body = request.take_body().map_or_else(|| Either::Left(Full::new(Bytes::new())), Either::Right);
    let mut onward = Request::builder()
        .method(request.method.clone())
        .uri(path)
        .body(body)
        .map_err(|e| Status::bad_request(e.to_string()))?;
    let mut headers = proxy::onward(&request.headers, None, upgrading);
    for own in [header::COOKIE, header::ACCEPT_ENCODING] {
        headers.remove(own);
    }
    let host = HeaderValue::from_str(&agent.to_string()).map_err(|e| Status::internal(e.to_string()))?;
    headers.insert(header::HOST, host);
    *onward.headers_mut() = headers;
    let answer = sender.send_request(onward).await.map_err(|e| dialing(e.to_string()))?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        return proxy::pipe(tasks, request, answer);
    }
    if !answer.status().is_success() {
        return Err(node_error(answer).await);
    }
    let (parts, incoming) = answer.into_parts();
    let frames = proxy::frames(incoming, sender);
    if log && websocket::is_requested(&request.headers) {
        return log_messages(tasks, &mut request, frames);
    }
    let mut response = Response::new(body::frames(frames));
    *response.status_mut() = parts.status;
    if let Some(kind) = parts.headers.get(header::CONTENT_TYPE) {
        response.headers_mut().insert(header::CONTENT_TYPE, kind.clone());
    }
    Ok(response)
}

/// Sends a log over a WebSocket, as `binary.k8s.io` (the default) or `base64.binary.k8s.io`.
fn log_messages(
    tasks: &Tasks,
    request: &mut HttpRequest,
    frames: impl Stream<Item = std::io::Result<Frame<Chain>>> + Send + 'static,
) -> Result<Response<ResponseBody>, Status> {
    const KNOWN: [&str; 2] = ["binary.k8s.io", "base64.binary.k8s.io"];
    let offered = websocket::offered(&request.headers);
    let protocol = match offered.iter().find_map(|o| KNOWN.into_iter().find(|known| known == o)) {
        Some(protocol) => protocol,
        None if offered.is_empty() => "",
        None => {
            let message = format!("requested protocol(s) are not supported: {offered:?}; supports {KNOWN:?}");
            return Err(Status::bad_request(message));
        }
    };
    let encode = move |data: Bytes| match protocol {
        "base64.binary.k8s.io" => Message::text(STANDARD.encode(data)),
        _ => Message::binary(data),
    };
    // As upstream, an empty message signals that the log is open.
    let opened = once(ready(encode(Bytes::new())));
    let pieces = frames.filter_map(|frame| ready(frame.ok().and_then(|f| f.into_data().ok())));
    let messages = opened.chain(pieces.map(move |piece| encode(piece.into_bytes())));
    websocket::serve(tasks, request, protocol, messages)
}

/// Converts a node's error response to a `Status`.
async fn node_error(answer: Response<Incoming>) -> Status {
    let code = answer.status().as_u16();
    let bytes =
        Limited::new(answer.into_body(), MAX_ERROR).collect().await.map(|b| b.to_bytes()).unwrap_or_default();
    if let Ok(status) = serde_json::from_slice::<Status>(&bytes)
        && status.status == "Failure"
    {
        return status;
    }
    let text = String::from_utf8_lossy(&bytes).trim().to_owned();
    let reason = match code {
        400 => Reason::BadRequest,
        401 => Reason::Unauthorized,
        403 => Reason::Forbidden,
        404 => Reason::NotFound,
        405 => Reason::MethodNotAllowed,
        503 => Reason::ServiceUnavailable,
        _ => Reason::InternalError,
    };
    let mut status = Status::failure(
        reason,
        if text.is_empty() { format!("the node responded with {code}") } else { text },
    );
    status.code = code;
    status
}

/// Returns the options of a stream as an object, such as `PodExecOptions`.
fn connect_options(target: &Target<'_>, stream: NodeStream, query: &Query) -> Value {
    let mut options = Map::new();
    if let Some(subresource) = target.subresource {
        let kind = target.row.body_of(subresource);
        options.insert("apiVersion".to_owned(), kind.api_version().into());
        options.insert("kind".to_owned(), kind.kind.to_string().into());
    }
    if stream == NodeStream::PortForward {
        let ports = query.all("ports").iter().flat_map(|ports| ports.split(','));
        let ports: Vec<i32> = ports.filter_map(|port| port.parse().ok()).collect();
        options.insert("ports".to_owned(), ports.into());
        return options.into();
    }
    for key in ["stdin", "stdout", "stderr", "tty"].into_iter().filter(|key| query.flag(key)) {
        options.insert(key.to_owned(), true.into());
    }
    if !query.get("container").is_empty() {
        options.insert("container".to_owned(), query.get("container").into());
    }
    if stream == NodeStream::Exec {
        options.insert("command".to_owned(), query.all("command").into());
    }
    options.into()
}
