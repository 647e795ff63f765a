//! Builds HTTP responses from bodies and from `Status` values.

use crate::body::{self, ResponseBody};
use bytes::Bytes;
use http::{HeaderValue, Response, header};
use orlop_apimachinery::Status;

/// Converts a `Status` to a response.
pub(crate) fn status_response(status: &Status) -> Response<ResponseBody> {
    of_status(status).map(body::full)
}

/// The JSON of a `Status` response, kept so that it can be re-encoded for clients that prefer protobuf.
#[derive(Clone)]
pub(crate) struct StatusText(pub(crate) Bytes);

/// Converts a `Status` to a response with a plain byte body.
pub(crate) fn of_status(status: &Status) -> Response<Vec<u8>> {
    let text = status.to_json();
    // kube-apiserver ends the JSON with a newline, and some clients compare the whole body.
    let mut response = Response::new([&text[..], b"\n"].concat());
    response.extensions_mut().insert(StatusText(text.into()));
    *response.status_mut() =
        http::StatusCode::from_u16(status.code).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let retry = status.details.as_ref().map_or(0, |d| d.retry_after_seconds);
    if retry > 0 && matches!(status.code, 429 | 500..=599) {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(retry));
    }
    response
}

/// Builds a response with a body and its content type.
pub(crate) fn respond(code: u16, content_type: &'static str, body: ResponseBody) -> Response<ResponseBody> {
    let mut response = Response::new(body);
    *response.status_mut() = http::StatusCode::from_u16(code).unwrap_or(http::StatusCode::OK);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
