//! Copies a container's output from its pipe or terminal to the log file and to attached clients.
//!
//! Backpressure: a stream is not read while an attached client has unread output, so output is neither dropped nor
//! buffered without bound.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;

use orlop_shim::log_format::LineSplitter;

use crate::sys;

/// An output stream of a container.
pub(crate) struct Output {
    /// The non-blocking read end or the terminal's master; `None` after EOF.
    pub(crate) fd: Option<OwnedFd>,
    /// `stdout` or `stderr`.
    pub(crate) name: &'static str,
    splitter: LineSplitter,
}

/// The output pipe of one attached client.
pub(crate) struct Sink {
    /// Non-blocking write end of the client's pipe.
    pub(crate) fd: OwnedFd,
    /// Output that has not been written to the pipe yet.
    pub(crate) pending: Vec<u8>,
}

impl Sink {
    /// Takes ownership of a client's descriptor.
    pub(crate) fn new(fd: OwnedFd) -> io::Result<Self> {
        sys::set_nonblocking(&fd)?;
        Ok(Self { fd, pending: Vec::new() })
    }

    /// Writes as much as possible. Returns `false` if the client has disconnected.
    pub(crate) fn flush(&mut self) -> bool {
        while !self.pending.is_empty() {
            match sys::write(&self.fd, &self.pending) {
                Ok(Some(count)) => drop(self.pending.drain(..count)),
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
        true
    }

    /// Enlarges the pipe and writes all pending output to it, so that the client can read it even after the pod or the
    /// connection is gone.
    pub(crate) fn flush_all(&mut self) {
        // Output that still does not fit stays pending.
        if !self.pending.is_empty() && sys::grow_pipe(&self.fd, self.pending.len()).is_ok() {
            self.flush();
        }
    }
}

/// The result of one read.
pub(crate) enum ReadOutcome {
    /// This many bytes were read into the buffer.
    Bytes(usize),
    /// No data is available now.
    Nothing,
    /// The stream has ended.
    End,
}

impl Output {
    /// Takes ownership of a read end.
    pub(crate) fn new(fd: OwnedFd, name: &'static str) -> io::Result<Self> {
        sys::set_nonblocking(&fd)?;
        Ok(Self { fd: Some(fd), name, splitter: LineSplitter::default() })
    }

    /// Reads once and writes the data to the log.
    pub(crate) fn pump(&mut self, buffer: &mut [u8], log: &mut Option<File>) -> ReadOutcome {
        let Some(fd) = &self.fd else { return ReadOutcome::End };
        let mut lines = Vec::new();
        let got = match sys::read(fd, buffer) {
            Ok(None) => return ReadOutcome::Nothing,
            // A terminal returns EIO once the last process has closed it.
            Ok(Some(0)) | Err(_) => {
                self.fd = None;
                self.splitter.finish(sys::now(), self.name, &mut lines);
                ReadOutcome::End
            }
            Ok(Some(count)) => {
                self.splitter.push(&buffer[..count], sys::now(), self.name, &mut lines);
                ReadOutcome::Bytes(count)
            }
        };
        if let Some(file) = log {
            // If the disk is full, log lines are lost but the container keeps running.
            let _ = file.write_all(&lines);
        }
        got
    }
}
