//! Tests of log rotation, and of readers that cross rotated files.

use super::super::follow::stream;
use super::super::{LogOptions, files};
use super::*;
use std::io::Write;
use std::path::PathBuf;
use tokio::sync::{mpsc, watch};

/// A log whose writer reopens it on request.
struct Log {
    dir: tempfile::TempDir,
    file: File,
    written: usize,
}

impl Log {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = File::create(dir.path().join("0.log")).unwrap();
        Self { dir, file, written: 0 }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("0.log")
    }

    fn write(&mut self, lines: usize) {
        for _ in 0..lines {
            writeln!(self.file, "2026-01-01T00:00:01Z stdout F {}", self.written).unwrap();
            self.written += 1;
        }
    }

    fn rotate(&mut self, max_files: usize) {
        let stamp = prune_and_compress(&self.path(), max_files).unwrap();
        fs::rename(self.path(), with_suffix(&self.path(), &format!(".{stamp}"))).unwrap();
        // This line is written before the shim has opened the new file.
        self.write(1);
        self.file = File::create(self.path()).unwrap();
    }

    async fn read(&self, options: LogOptions) -> Vec<usize> {
        let (_, ended) = watch::channel(true);
        let (tx, mut rx) = mpsc::channel(1);
        let task = tokio::spawn(stream(self.path(), options, ended, tx, CancellationToken::new()));
        let mut text = Vec::new();
        while let Some(bytes) = rx.recv().await {
            text.extend_from_slice(&bytes);
        }
        task.await.unwrap().unwrap();
        numbers(&text)
    }
}

fn numbers(text: &[u8]) -> Vec<usize> {
    std::str::from_utf8(text).unwrap().lines().map(|l| l.parse().unwrap()).collect()
}

#[tokio::test]
async fn old_files_are_compressed_and_then_removed() {
    let mut log = Log::new();
    for _ in 0..7 {
        log.write(100);
        log.rotate(5);
    }
    log.write(3);
    let kept = files::rotated(&log.path()).unwrap();
    let compressed: Vec<bool> = kept.iter().map(|r| r.compressed).collect();
    assert_eq!(compressed, [true, true, true, false], "five files including the active one");
    let last = log.written;
    assert_eq!(log.read(LogOptions::default()).await, (3 * 101..last).collect::<Vec<_>>());
    for lines in [0, 1, 3, 4, 50, 104, 105, 250, 9999] {
        let tail_lines = Some(lines as u64);
        let got = log.read(LogOptions { tail_lines, ..LogOptions::default() }).await;
        assert_eq!(got, (last.saturating_sub(lines).max(303)..last).collect::<Vec<_>>(), "{lines}");
    }
    let gone = files::partial(&log.path()).unwrap();
    assert!(gone.is_empty(), "{gone:?}");
}

#[tokio::test]
async fn a_slow_reader_misses_nothing() {
    let mut log = Log::new();
    log.write(5000);
    let (end, ended) = watch::channel(false);
    let (tx, mut rx) = mpsc::channel(1);
    let options = LogOptions { follow: true, ..LogOptions::default() };
    let task = tokio::spawn(stream(log.path(), options, ended, tx, CancellationToken::new()));
    let mut text = rx.recv().await.unwrap().to_vec();
    // The reader waits in the first file while three more are created and the first ones are compressed.
    for _ in 0..3 {
        log.rotate(9);
        log.write(5000);
    }
    while numbers_so_far(&text) < log.written {
        text.extend_from_slice(&rx.recv().await.unwrap());
    }
    log.rotate(9);
    log.write(10);
    end.send(true).unwrap();
    while let Some(bytes) = rx.recv().await {
        text.extend_from_slice(&bytes);
    }
    task.await.unwrap().unwrap();
    assert_eq!(numbers(&text), (0..log.written).collect::<Vec<_>>());
}

fn numbers_so_far(text: &[u8]) -> usize {
    text.iter().filter(|b| **b == b'\n').count()
}
