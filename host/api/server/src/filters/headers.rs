//! The headers and the `Status` encoding that all responses share.

use crate::body::{self, ResponseBody};
use crate::negotiate;
use crate::render;
use crate::response::StatusText;
use http::{HeaderValue, Response, header};
use orlop_admission::context::RequestCx;

/// Adds a `Warning` header for each warning of the request.
pub(crate) fn add_warnings(response: &mut Response<ResponseBody>, cx: &RequestCx) {
    for warning in cx.warnings.lock().iter() {
        let text = warning.replace('\\', "\\\\").replace('"', "\\\"");
        let text: String = text.chars().filter(|c| !c.is_control()).collect();
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{text}\"")) {
            response.headers_mut().append(header::WARNING, value);
        }
    }
}

/// Encodes a `Status` response as protobuf if the client prefers that.
pub(crate) fn encode_status(response: &mut Response<ResponseBody>, accept: Option<&HeaderValue>) {
    if let Some(StatusText(text)) = response.extensions_mut().remove()
        && negotiate::prefers_protobuf(accept.and_then(|accept| accept.to_str().ok()))
        && let Ok(body) = render::protobuf::body(&text)
    {
        body::replace(response, body::whole(body));
        let kind = HeaderValue::from_static(negotiate::PROTOBUF);
        response.headers_mut().insert(header::CONTENT_TYPE, kind);
    }
}

/// Adds `Audit-Id`, and `Cache-Control` unless the handler has set it.
pub(crate) fn add_defaults(response: &mut Response<ResponseBody>, id: &str) {
    if let Ok(value) = HeaderValue::from_str(id) {
        response.headers_mut().insert("audit-id", value);
    }
    response
        .headers_mut()
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-cache, private"));
}
