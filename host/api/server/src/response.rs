//! Builds HTTP responses from bodies and from `Status` values.

use crate::body::{self, ResponseBody};
use bytes::Bytes;
use http::{HeaderValue, Response, header};
use orlop_apimachinery::Status;

/// A `Status` as a response.
pub(crate) fn status_response(status: &Status) -> Response<ResponseBody> {
    of_status(status).map(body::full)
}

/// The text of a `Status` that is the body of an answer, for clients who like it as protobuf.
#[derive(Clone)]
pub(crate) struct StatusText(pub(crate) Bytes);

/// The same for any kind of body.
pub(crate) fn of_status(status: &Status) -> Response<Vec<u8>> {
    let text = status.to_json();
    let mut response = Response::new(text.clone());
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

/// A response with a body and its type.
pub(crate) fn respond(code: u16, content_type: &'static str, body: ResponseBody) -> Response<ResponseBody> {
    let mut response = Response::new(body);
    *response.status_mut() = http::StatusCode::from_u16(code).unwrap_or(http::StatusCode::OK);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
