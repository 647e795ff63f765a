//! Reads a log and optionally follows it. The reader is woken by inotify, never by a timer.
//!
//! Rotated files come first. A reader that does not follow stops where the log ended when it was opened. If a file is
//! rotated while it is being followed, it is read to its end, followed by all its successors.

use super::files::{self, Input, Position, Rotated};
use super::tail::Tail;
use super::{Entries, LogOptions, Render};
use bytes::Bytes;
use jiff::Timestamp;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tokio::io::unix::AsyncFd;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

const BLOCK: usize = 32 * 1024;

/// An inotify instance that Tokio can poll.
pub(crate) struct Watch(AsyncFd<Fd>);

struct Fd(Inotify);

impl AsRawFd for Fd {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

impl Watch {
    /// Watches a directory for changes.
    pub(crate) fn directory(dir: &Path) -> io::Result<Self> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let flags = AddWatchFlags::IN_MODIFY
            | AddWatchFlags::IN_CREATE
            | AddWatchFlags::IN_MOVED_TO
            | AddWatchFlags::IN_MOVED_FROM
            | AddWatchFlags::IN_DELETE
            | AddWatchFlags::IN_CLOSE_WRITE;
        inotify.add_watch(dir, flags)?;
        #[expect(
            deprecated,
            reason = "the replacement is unsafe; Fd owns its descriptor and never changes it"
        )]
        let fd = AsyncFd::new(Fd(inotify))?;
        Ok(Self(fd))
    }

    /// Waits for a change and consumes the pending events. Cancel-safe.
    pub(crate) async fn changed(&self) -> io::Result<()> {
        loop {
            let mut guard = self.0.readable().await?;
            match guard.get_inner().0.read_events() {
                Ok(events) if !events.is_empty() => return Ok(()),
                Ok(_) => {}
                Err(nix::errno::Errno::EAGAIN) => guard.clear_ready(),
                Err(e) => return Err(e.into()),
            }
        }
    }
}

/// Sends the log at `path` to `out`. Stops at the end of the log, when the receiver is dropped, or on `cancel`. When
/// following, the log ends once `ended` reports that the container has exited and everything has been read.
pub(crate) async fn stream(
    path: PathBuf,
    options: LogOptions,
    mut ended: watch::Receiver<bool>,
    out: mpsc::Sender<Bytes>,
    cancel: CancellationToken,
) -> io::Result<()> {
    let dir = path.parent().unwrap_or(Path::new("/"));
    // Start the watch before reading, so that no write is missed.
    let watch = if options.follow { Some(Watch::directory(dir)?) } else { None };
    let entries = Entries::new(Render::new(&options));
    let (log, tail, since) = (path.clone(), options.tail_lines, options.since);
    let (latest, parts) = tokio::task::spawn_blocking(move || find_start(&log, tail, since))
        .await
        .map_err(io::Error::other)??;
    let mut place = Position::Latest { inode: latest.metadata()?.ino() };
    let mut reader = Reader { input: Input::Plain(latest), entries };
    for (file, from) in parts.older {
        // The file may have been compressed or removed since it was listed.
        let Some(file) = files::find(&path, &file.stamp)? else { continue };
        let latest = std::mem::replace(&mut reader.input, file.open()?);
        reader.begin(from)?;
        let more = reader.drain(&out).await?;
        reader.input = latest;
        if !more {
            return Ok(());
        }
    }
    reader.begin(parts.newest)?;
    let Some(watch) = watch else {
        // Later entries would exceed `tailLines`, and a fast writer could prolong the response indefinitely.
        return reader.read_until(parts.length, &out).await.map(drop);
    };
    loop {
        // Check for the exit before the last read, so that no output is missed.
        let over = *ended.borrow_and_update();
        if !reader.drain(&out).await? {
            return Ok(());
        }
        if let Some((next, input)) = files::after(&path, &place, reader.input.file())? {
            // Read the entries that were written just before the next file was created.
            if !reader.drain(&out).await? {
                return Ok(());
            }
            (place, reader.input) = (next, input);
            reader.begin([0; 2])?;
            continue;
        }
        if over {
            return Ok(());
        }
        tokio::select! {
            () = cancel.cancelled() => return Ok(()),
            () = out.closed() => return Ok(()),
            changed = watch.changed() => changed?,
            known = ended.changed() => if known.is_err() {
                // The pod is gone. Read the rest and stop.
                reader.drain(&out).await?;
                return Ok(());
            },
        }
    }
}

/// The files to read, each with the start offsets of the two streams.
struct Parts {
    /// The oldest first.
    older: Vec<(Rotated, [u64; 2])>,
    newest: [u64; 2],
    /// The length of the newest file when it was opened.
    length: u64,
}

/// Opens the newest file and finds the start offsets.
fn find_start(path: &Path, tail: Option<u64>, since: Option<Timestamp>) -> io::Result<(File, Parts)> {
    let (mut latest, before) = files::open_latest(path)?;
    let length = latest.metadata()?.len();
    // Skip files that were last written before `since`.
    let wanted = |file: &Rotated| {
        let changed = std::fs::metadata(&file.path).and_then(|m| m.modified()).ok();
        let changed = changed.and_then(|at| Timestamp::try_from(at).ok());
        since.is_none_or(|since| changed.is_none_or(|at| at >= since))
    };
    let before: Vec<Rotated> = before.into_iter().filter(wanted).collect();
    let Some(lines) = tail else {
        let older = before.into_iter().map(|file| (file, [0; 2])).collect();
        return Ok((latest, Parts { older, newest: [0; 2], length }));
    };
    let mut search = Tail::new(lines);
    let newest = search.search(&mut latest, length)?;
    let mut older = Vec::new();
    for file in before.into_iter().rev() {
        if search.is_done() {
            break;
        }
        let mut text = file.open_seekable()?;
        let length = text.metadata()?.len();
        let from = search.search(&mut text, length)?;
        older.push((file, from));
    }
    older.reverse();
    Ok((latest, Parts { older, newest, length }))
}

struct Reader {
    input: Input,
    entries: Entries,
}

impl Reader {
    fn begin(&mut self, from: [u64; 2]) -> io::Result<()> {
        let at = self.entries.begin(from);
        self.input.skip_to(at)
    }

    /// Reads to the end of the file. Returns `false` if the stream should stop.
    async fn drain(&mut self, out: &mpsc::Sender<Bytes>) -> io::Result<bool> {
        self.read_until(u64::MAX, out).await
    }

    /// Reads to the offset `end` or the end of the file. Returns `false` if the stream should stop.
    async fn read_until(&mut self, end: u64, out: &mpsc::Sender<Bytes>) -> io::Result<bool> {
        let mut input = (&mut self.input).take(end.saturating_sub(self.entries.offset()));
        let mut block = vec![0; BLOCK];
        loop {
            // This blocking read is not worth another thread: the file is local and in the page cache.
            let n = input.read(&mut block)?;
            if n == 0 {
                return Ok(true);
            }
            let mut text = Vec::with_capacity(n);
            let more = self.entries.push(block.get(..n).unwrap_or_default(), &mut text);
            if !text.is_empty() && out.send(Bytes::from(text)).await.is_err() {
                return Ok(false);
            }
            if !more {
                return Ok(false);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[tokio::test]
    async fn follows_through_rotation_to_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("0.log");
        let line = |text: &str| format!("2026-01-01T00:00:01Z stdout F {text}\n");
        std::fs::write(&path, line("zero") + &line("one")).unwrap();
        let (end, ended) = watch::channel(false);
        let (tx, mut rx) = mpsc::channel(4);
        let options = LogOptions { follow: true, tail_lines: Some(1), ..LogOptions::default() };
        let task = tokio::spawn(stream(path.clone(), options, ended, tx, CancellationToken::new()));
        let mut seen = String::new();
        seen.push_str(std::str::from_utf8(&rx.recv().await.unwrap()).unwrap());
        assert_eq!(seen, "one\n");
        let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
        file.write_all(b"2026-01-01T00:00:01Z stdout F tw").unwrap();
        file.write_all(b"o\n").unwrap();
        while !seen.ends_with("two\n") {
            seen.push_str(std::str::from_utf8(&rx.recv().await.unwrap()).unwrap());
        }
        std::fs::rename(&path, dir.path().join("0.log.1")).unwrap();
        file.write_all(line("three").as_bytes()).unwrap();
        std::fs::write(&path, line("four")).unwrap();
        while !seen.ends_with("four\n") {
            seen.push_str(std::str::from_utf8(&rx.recv().await.unwrap()).unwrap());
        }
        std::fs::OpenOptions::new()
            .append(true)
            .open(&path)
            .unwrap()
            .write_all(line("five").as_bytes())
            .unwrap();
        end.send(true).unwrap();
        while let Some(bytes) = rx.recv().await {
            seen.push_str(std::str::from_utf8(&bytes).unwrap());
        }
        task.await.unwrap().unwrap();
        assert_eq!(seen, "one\ntwo\nthree\nfour\nfive\n");
    }

    #[tokio::test]
    async fn lines_written_during_a_request_are_not_returned() {
        let lines = |text: &str, count| format!("2026-01-01T00:00:01Z stdout F {text}\n").repeat(count);
        for (tail_lines, expected) in [(Some(BLOCK as u64), BLOCK), (None, BLOCK + 1)] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("0.log");
            std::fs::write(&path, lines("old", BLOCK + 1)).unwrap();
            let (_end, ended) = watch::channel(false);
            // The reader waits for this channel long before the end of the file.
            let (tx, mut rx) = mpsc::channel(1);
            let options = LogOptions { tail_lines, ..LogOptions::default() };
            let task = tokio::spawn(stream(path.clone(), options, ended, tx, CancellationToken::new()));
            let mut seen = rx.recv().await.unwrap().to_vec();
            File::options().append(true).open(&path).unwrap().write_all(lines("new", 1).as_bytes()).unwrap();
            while let Some(bytes) = rx.recv().await {
                seen.extend_from_slice(&bytes);
            }
            task.await.unwrap().unwrap();
            assert!(seen == "old\n".repeat(expected).as_bytes(), "{} bytes for {tail_lines:?}", seen.len());
        }
    }
}
