//! Receives the signals that stop a development cluster. Unlike tokio's handlers, a signalfd reports their origin.

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use std::io;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub(super) struct Received {
    pub(super) signal: Signal,
    /// Whether a key such as Ctrl-C has sent the signal to the whole process group.
    pub(super) is_from_keyboard: bool,
}

/// Blocks the signals, so that they wait for [`Signals::next`]. Call it before any thread is started.
///
/// Compilers inherit the mask, so a Ctrl-C that is meant for the user's command does not make a plugin fail.
pub(super) fn block() -> io::Result<SigSet> {
    let mut set = Signal::SIGINT | Signal::SIGTERM | Signal::SIGQUIT;
    if !is_under_nohup() {
        set.add(Signal::SIGHUP);
    }
    set.thread_block()?;
    Ok(set)
}

fn is_under_nohup() -> bool {
    const SIGHUP_BIT: u64 = 1;

    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & SIGHUP_BIT != 0))
}

/// Returns the exit code with which shells report a signal.
pub(super) const fn exit_code(signal: i32) -> u8 {
    128 + signal as u8
}

pub(super) struct Signals(AsyncFd<SignalFd>);

impl Signals {
    pub(super) fn new(blocked: &SigSet) -> io::Result<Self> {
        let fd = SignalFd::with_flags(blocked, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        #[expect(deprecated, reason = "the replacement is unsafe, and `SignalFd` owns its descriptor")]
        AsyncFd::new(fd).map(Self)
    }

    /// Waits for a signal. Cancel-safe.
    pub(super) async fn next(&self) -> io::Result<Received> {
        let read = |fd: &SignalFd| fd.read_signal()?.ok_or_else(|| io::ErrorKind::WouldBlock.into());
        let info = self.0.async_io(Interest::READABLE, read).await?;

        let signal = Signal::try_from(info.ssi_signo.cast_signed())?;
        let is_from_keyboard = info.ssi_code == nix::libc::SI_KERNEL && signal != Signal::SIGHUP;
        Ok(Received { signal, is_from_keyboard })
    }
}
