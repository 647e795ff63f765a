//! Pauses the requests to an endpoint that has sent `Retry-After`.
//!
//! Status 429 pauses only the namespace that received it, because many servers limit each account or domain.

use http::StatusCode;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

const MAX_PAUSE: Duration = Duration::from_secs(300);
/// If more namespaces are paused, all are.
const MAX_NAMESPACES: usize = 256;

#[derive(Default)]
pub(crate) struct Pauses {
    all: Option<Instant>,
    namespaces: HashMap<String, Instant>,
}

impl Pauses {
    pub(crate) fn observe(&mut self, namespace: &str, status: StatusCode, retry_after: &str) {
        let Some(pause) = parse(retry_after, Timestamp::now()) else { return };
        let now = Instant::now();
        self.namespaces.retain(|_, end| *end > now);

        match status {
            StatusCode::TOO_MANY_REQUESTS if self.namespaces.len() < MAX_NAMESPACES => {
                self.namespaces.insert(namespace.to_owned(), now + pause);
            }
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => self.all = Some(now + pause),
            _ => {}
        }
    }

    /// Returns the end of the namespace's current pause.
    pub(crate) fn end(&self, namespace: &str) -> Option<Instant> {
        self.all.max(self.namespaces.get(namespace).copied()).filter(|end| *end > Instant::now())
    }
}

fn parse(value: &str, now: Timestamp) -> Option<Duration> {
    let pause = match value.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => DateTimeParser::new().parse_timestamp(value).ok()?.duration_since(now).try_into().ok()?,
    };
    Some(pause.min(MAX_PAUSE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_and_dates_are_parsed_and_limited() {
        let seconds =
            |value| parse(value, "2030-01-01T00:00:00Z".parse().unwrap()).map(|pause| pause.as_secs());
        assert_eq!(seconds("7"), Some(7));
        assert_eq!(seconds("18446744073709551615"), Some(300));
        assert_eq!(seconds("Tue, 01 Jan 2030 00:01:00 GMT"), Some(60));
        assert_eq!(seconds("Mon, 31 Dec 2029 00:00:00 GMT"), None);
        assert_eq!(seconds("-1"), None);
    }
}
