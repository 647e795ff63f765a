//! The last lines of one plugin's log.

use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Instant;
use tokio::sync::broadcast;

/// Lines kept.
const MAX_LINES: usize = 1000;
/// Bytes kept.
const MAX_BYTES: usize = 256 << 10;
/// In a full log, an object that has more than one of this many parts loses its own oldest line.
const SHARES: usize = 4;
/// The number of lines by which a follower may lag.
const MAX_LAG: usize = MAX_LINES;

/// A log.
#[derive(Debug)]
pub(super) struct Log {
    lines: VecDeque<Line>,
    bytes: usize,
    last: Instant,
    followers: Option<broadcast::Sender<Bytes>>,
}

#[derive(Debug)]
struct Line {
    object: Option<Box<str>>,
    text: Bytes,
}

impl Default for Log {
    fn default() -> Self {
        Self { lines: VecDeque::new(), bytes: 0, last: Instant::now(), followers: None }
    }
}

/// A stream of log lines.
#[derive(Debug)]
pub struct LogLines {
    kept: VecDeque<Bytes>,
    coming: Option<broadcast::Receiver<Bytes>>,
}

impl LogLines {
    /// Returns the next line, including its line feed, or `None` at the end. Cancel-safe.
    pub async fn next(&mut self) -> Option<Bytes> {
        if let Some(line) = self.kept.pop_front() {
            return Some(line);
        }
        match self.coming.as_mut()?.recv().await {
            Ok(line) => Some(line),
            Err(broadcast::error::RecvError::Lagged(lines)) => {
                Some(Bytes::from(format!("... {lines} lines were dropped because they arrived too fast\n")))
            }
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }
}

impl Log {
    pub(super) fn push(&mut self, object: Option<&str>, line: Bytes) {
        self.last = Instant::now();
        self.bytes += line.len();
        if let Some(followers) = &self.followers
            && followers.send(line.clone()).is_err()
        {
            self.followers = None;
        }

        self.lines.push_back(Line { object: object.map(Box::from), text: line });
        while self.lines.len() > MAX_LINES || self.bytes > MAX_BYTES {
            let oldest = object.and_then(|object| self.oldest_of_flood(object)).unwrap_or(0);
            self.bytes -= self.lines.remove(oldest).map_or(0, |line| line.text.len());
        }
    }

    /// Returns the position of an object's oldest line, if the object exceeds its share.
    fn oldest_of_flood(&self, object: &str) -> Option<usize> {
        let is_own = |line: &Line| line.object.as_deref() == Some(object);
        let own = self.lines.iter().filter(|line| is_own(line));
        let (lines, bytes) = own.fold((0, 0), |(lines, bytes), line| (lines + 1, bytes + line.text.len()));

        let is_flood = lines > MAX_LINES / SHARES || bytes > MAX_BYTES / SHARES;
        is_flood.then(|| self.lines.iter().position(is_own)).flatten()
    }

    pub(super) const fn last(&self) -> Instant {
        self.last
    }

    pub(super) fn lines(&mut self, tail: usize, follow: bool) -> LogLines {
        let skip = self.lines.len().saturating_sub(tail);
        let kept = self.lines.iter().skip(skip).map(|line| line.text.clone()).collect();
        let coming =
            follow.then(|| self.followers.get_or_insert_with(|| broadcast::Sender::new(MAX_LAG)).subscribe());
        LogLines { kept, coming }
    }
}

/// Formats one line with its time and level.
pub(super) fn format(level: u32, message: &str) -> String {
    let level = match level {
        0 => "ERROR",
        1 => "WARN ",
        2 => "INFO ",
        3 => "DEBUG",
        _ => "TRACE",
    };
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.3fZ");
    format!("{now} {level} {}\n", message.trim_end().replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_displaces_only_the_lines_of_its_own_object() {
        for size in [10, 4000] {
            let mut log = Log::default();
            log.push(Some("quiet"), "first".into());
            for _ in 0..3 * MAX_LINES {
                log.push(Some("busy"), vec![b'x'; size].into());
            }
            log.push(Some("busy"), "last".into());

            let kept = log.lines(usize::MAX, false).kept;
            assert_eq!([kept.front().unwrap(), kept.back().unwrap()], ["first", "last"]);
            assert!(kept.len() <= MAX_LINES && log.bytes <= MAX_BYTES);
        }
    }
}
