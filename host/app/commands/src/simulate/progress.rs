//! Shows the progress of a long simulation on standard error.

use orlop_simulator::Progress;
use std::io::{IsTerminal, Write};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// Runs `work`. A terminal gets one line that is updated and finally erased, and a log gets a line now and then.
pub(super) fn show_during<T>(work: impl FnOnce(&Progress) -> T) -> T {
    let (progress, started) = (&Progress::default(), Instant::now());
    let is_terminal = std::io::stderr().is_terminal();
    let (interval, start, end) = if is_terminal { (1, "\r\x1b[K", "") } else { (10, "", "\n") };
    let (running, finished) = mpsc::channel::<()>();
    let show = move || {
        while finished.recv_timeout(Duration::from_secs(interval)) == Err(RecvTimeoutError::Timeout) {
            let state = match progress.jobs() {
                (_, 0) => "Loading plugins".to_owned(),
                (done, total) => format!("Simulating: {} %, {done} of {total} jobs", done * 100 / total),
            };
            _ = write!(std::io::stderr(), "{start}{state} ({} s){end}", started.elapsed().as_secs());
        }
        _ = write!(std::io::stderr(), "{start}");
    };
    std::thread::scope(|scope| {
        // Without a thread there is no progress, but there is still a result.
        _ = std::thread::Builder::new().spawn_scoped(scope, show);
        let _running = running;
        work(progress)
    })
}
