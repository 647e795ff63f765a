//! Connects the numbered requests of one transfer to the input and output of a blocking operation.
//!
//! In both channels, an empty part marks the end. A channel that closes without it is an error, so an operation never
//! mistakes an abandoned transfer for a complete one.

use bytes::{Buf, Bytes};
use orlop_apimachinery::ErrorChain;
use orlop_client::transfer::{DATA, END, MAX_PART, WAIT};
use std::io::{self, BufWriter, Read, Write};
use std::time::Duration;
use tokio::sync::{Mutex, Notify, mpsc};

/// How long a request waits for the operation. It is well below the timeouts of clients.
const MAX_WAIT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error("a part of the transfer is out of order")]
    OutOfOrder,
    #[error("{0}")]
    Failed(String),
}

type Part = Result<Bytes, SessionError>;

/// Dropping it fails the operation's next read or write.
pub(super) struct Session {
    state: Mutex<State>,
    used: Notify,
}

struct State {
    /// The number of the latest request that was handled, and its response.
    latest: (u64, Part),
    input: Option<mpsc::Sender<Bytes>>,
    output: mpsc::Receiver<Part>,
}

impl Session {
    pub(super) fn start<E: std::error::Error + 'static>(
        operation: impl FnOnce(&mut dyn Read, &mut dyn Write) -> Result<(), E> + Send + 'static,
    ) -> Self {
        let ((input, parts), (results, output)) = (mpsc::channel(2), mpsc::channel(2));
        tokio::task::spawn_blocking(move || {
            let mut writer = BufWriter::with_capacity(MAX_PART, Output(&results));
            let result = operation(&mut Input { parts: Some(parts), current: Bytes::new() }, &mut writer);
            let end = result
                .map(|()| Bytes::new())
                .map_err(|error| SessionError::Failed(ErrorChain(&error).to_string()));
            // These fail only if the transfer was abandoned.
            let _ = (writer.flush(), results.blocking_send(end));
        });
        let state = State { latest: (0, Ok(Bytes::from_static(&[DATA]))), input: Some(input), output };
        Self { state: Mutex::new(state), used: Notify::new() }
    }

    /// Returns once no request has arrived for this long.
    pub(super) async fn idle_for(&self, time: Duration) {
        while tokio::time::timeout(time, self.used.notified()).await.is_ok() {}
    }

    /// Handles a request. Cancel-safe.
    pub(super) async fn exchange(&self, number: u64, body: Bytes) -> Part {
        self.used.notify_one();
        let mut state = self.state.lock().await;
        if number == state.latest.0 + 1 {
            let Ok(response) = tokio::time::timeout(MAX_WAIT, state.advance(body)).await else {
                return Ok(Bytes::from_static(&[WAIT]));
            };
            state.latest = (number, response);
        }
        if number == state.latest.0 { state.latest.1.clone() } else { Err(SessionError::OutOfOrder) }
    }
}

impl State {
    async fn advance(&mut self, body: Bytes) -> Part {
        // If the operation has stopped reading, its output says why.
        if let Some(input) = &self.input
            && input.send(body.clone()).await.is_ok()
            && !body.is_empty()
        {
            return Ok(Bytes::from_static(&[DATA]));
        }
        self.input = None;
        let part = self.output.recv().await.ok_or(SessionError::OutOfOrder)??;
        Ok([&[if part.is_empty() { END } else { DATA }], &*part].concat().into())
    }
}

fn abandoned() -> io::Error {
    io::Error::other("the transfer was abandoned")
}

struct Input {
    /// `None` after the end.
    parts: Option<mpsc::Receiver<Bytes>>,
    current: Bytes,
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(parts) = self.parts.as_mut().filter(|_| self.current.is_empty()) {
            self.current = parts.blocking_recv().ok_or_else(abandoned)?;
            self.parts.take_if(|_| self.current.is_empty());
        }
        (&mut self.current).reader().read(buffer)
    }
}

struct Output<'a>(&'a mpsc::Sender<Part>);

impl Write for Output<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let Some(part) = data.chunks(MAX_PART).next() else { return Ok(0) };
        self.0.blocking_send(Ok(Bytes::copy_from_slice(part))).map_err(|_| abandoned())?;
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_repeated_request_takes_effect_once() {
        let echo = Session::start(|input, output| io::copy(input, output).map(drop));
        for (number, body, response) in [(1, "a", "D"), (2, "b", "D"), (3, "", "Dab"), (4, "", "E")] {
            assert!(echo.exchange(number + 1, "x".into()).await.is_err());
            for _ in 0..2 {
                assert_eq!(echo.exchange(number, body.into()).await.unwrap(), response);
            }
        }
    }

    #[tokio::test]
    async fn an_abandoned_transfer_is_not_a_complete_one() {
        let (sender, read) = tokio::sync::oneshot::channel();
        let session =
            Session::start(|input, _| sender.send(io::read_to_string(input)).map_err(|_| abandoned()));
        session.exchange(1, "half".into()).await.unwrap();
        drop(session);
        assert!(read.await.unwrap().is_err());
    }
}
