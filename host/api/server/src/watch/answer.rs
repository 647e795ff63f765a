//! The response to a watch request: JSON lines, or one WebSocket message per event.

use super::{Watcher, Writer, push_error};
use crate::body::{self, Chain, ResponseBody};
use crate::negotiate::{Accepted, Encoding, Shape};
use crate::render::IncludeObject;
use crate::request::HttpRequest;
use crate::response::respond;
use crate::watch::Watches;
use crate::websocket;
use futures::StreamExt;
use futures::future::ready;
use futures::stream::once;
use http::{HeaderValue, Response};
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_rest::list_options::ListQuery;
use std::sync::Arc;
use std::time::Duration;
use tokio_tungstenite::tungstenite::Message;

/// How many events are sent in one chunk if the client splits them itself.
const BATCH: usize = 256;

/// Handles an authorized watch request.
///
/// # Errors
/// The request is invalid or the store is unavailable. If only the revision is unusable, the watch still starts and
/// ends with an error event.
pub(crate) async fn answer(
    watches: &Arc<Watches>,
    cx: &RequestCx,
    target: &Target<'_>,
    accepted: Accepted,
    request: &mut HttpRequest,
) -> Result<Response<ResponseBody>, Status> {
    let mut query = ListQuery::from_query(&request.query)?;
    query.watch = true;
    query.peer_view = cx.peer_view;
    let include = IncludeObject::parse(request.query.get("includeObject"))?;
    let least = watches.min_timeout;
    let timeout = match query.timeout_seconds {
        Some(seconds) => Duration::from_secs(seconds),
        None => least.mul_f64(rand::random_range(1.0..2.0)),
    };
    let talks = websocket::is_requested(&request.headers);
    // WebSocket events are always text.
    let accepted = if talks { Accepted { encoding: Encoding::Json, ..accepted } } else { accepted };
    let watching = async {
        if cx.user.in_group("system:nodes") {
            watches.cache.check_node_revision(query.resource_version).await?;
        }
        watches.reader.watch(target, &query).await
    };
    let pieces = match watching.await {
        Ok(watching) => {
            // A delta describes the stored object, so the watch must show that object unchanged.
            let deltas = request.query.get(orlop_client::delta::PARAMETER) == "true"
                && (accepted.encoding, accepted.shape) == (Encoding::Json, Shape::Object)
                && !accepted.unset_fields
                && !target.row.converts
                && watching.late.is_none()
                && watching.peer_view.is_none();
            let flow = Watcher::new(watches, target.row, watching, query.bookmarks, Some(timeout));
            let writer =
                Writer::new(accepted, include, cx.user.clone(), deltas.then(|| watches.pacing.clone()));
            flow.into_bytes(writer, if talks { 1 } else { BATCH }).left_stream()
        }
        // Informers relist after such an event, but not after such a response status.
        Err(status) if matches!(status.code, 410 | 504) => {
            let mut event = Chain::default();
            push_error(&mut event, &status, accepted.encoding);
            once(ready(event)).right_stream()
        }
        Err(status) => return Err(status),
    };
    if talks {
        // As upstream, events are sent as text regardless of the client's subprotocol.
        let protocol = websocket::offered(&request.headers).first().map(|p| (*p).to_owned());
        let messages =
            pieces.map(|event| Message::text(String::from_utf8_lossy(&event.into_bytes()).into_owned()));
        return websocket::serve(&watches.tasks, request, protocol.as_deref().unwrap_or_default(), messages);
    }
    let content_type = match accepted.shape {
        _ if accepted.encoding == Encoding::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
        Shape::Object => "application/json",
        Shape::Table(_) | Shape::Partial(_) => "application/json;stream=watch",
    };
    let mut response = respond(200, content_type, body::stream(pieces));
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}
