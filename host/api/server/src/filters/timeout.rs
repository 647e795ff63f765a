//! The deadline of a request.

use orlop_admission::query::Query;
use orlop_apimachinery::Status;
use orlop_cacher::status;
use std::pin::Pin;
use std::time::Duration;

/// Returns the timeout of a request: the client's value, limited by the server's.
pub(crate) fn requested(max: Duration, query: &Query, is_stream: bool) -> Result<Duration, Status> {
    let text = query.get("timeout");
    if is_stream || text.is_empty() {
        return Ok(max);
    }
    let nanos = orlop_cel::parse_duration(text).ok_or_else(|| {
        let why = "invalid timeout specified in the request URL";
        Status::bad_request(format!("{why} - time: invalid duration {text:?}"))
    })?;
    let asked = u64::try_from(nanos).ok().filter(|nanos| *nanos > 0).map(Duration::from_nanos);
    Ok(asked.map_or(max, |asked| asked.min(max)))
}

/// Runs `work`, and fails with 504 if there is a limit and it is reached.
pub(crate) async fn enforce<T>(
    limit: Option<Duration>,
    work: Pin<&mut impl Future<Output = Result<T, Status>>>,
) -> Result<T, Status> {
    match limit {
        None => work.await,
        Some(limit) => tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(status::timeout())),
    }
}
