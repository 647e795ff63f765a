//! The log lines of a call: names their object, limits them, and counts those that it drops.
//!
//! Warnings and errors have a limit of their own, and the last ones are written even beyond it. A traceback therefore
//! survives any amount of earlier output.

mod quota;

use crate::crash::cut;
use crate::observer::Observer;
pub(crate) use quota::Quota;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

pub(crate) const MAX_LOG_BYTES: usize = 4096;
/// The number of warnings and errors, and that of other lines, in a call or between two steps of a handler.
const MAX_LINES: usize = 64;
/// A step allows more lines until the run has written this many.
const MAX_RUN_LINES: usize = 1000;
/// The number of the last warnings and errors that are kept beyond the limit.
const TAIL_LINES: usize = 32;
/// The level of a warning in `orlop:types/log`. Errors have a lower one.
const WARNING: u32 = 1;

/// The log of one instance.
pub(crate) struct Log {
    plugin: Arc<str>,
    observer: Option<Arc<dyn Observer>>,
    quota: Arc<Quota>,
    call: Call,
}

#[derive(Default)]
struct Call {
    object: Option<String>,
    is_muted: bool,
    /// See [`Log::hold`].
    held: Option<Vec<(u32, String)>>,
    written: usize,
    problems: usize,
    others: usize,
    dropped: u64,
    tail: VecDeque<(u32, String)>,
}

impl Log {
    pub(crate) fn new(plugin: Arc<str>, observer: Option<Arc<dyn Observer>>, quota: Arc<Quota>) -> Self {
        Self { plugin, observer, quota, call: Call::default() }
    }

    /// Names the object of the current call.
    pub(crate) fn set_object(&mut self, object: String) {
        self.call.object = Some(object);
    }

    /// Whether the call has logged nothing, even if it is muted.
    pub(crate) const fn is_empty(&self) -> bool {
        self.call.problems + self.call.others == 0
    }

    /// Discards the lines that are held, and all further ones until the end of the next call.
    pub(crate) const fn mute(&mut self) {
        self.call.is_muted = true;
    }

    /// Delays the lines until the end of the call, so that [`Self::mute`] can still discard them.
    pub(crate) fn hold(&mut self) {
        self.call.held = Some(Vec::new());
    }

    pub(crate) fn add(&mut self, level: u32, message: &str) {
        let call = &mut self.call;
        let count = if level <= WARNING { &mut call.problems } else { &mut call.others };
        if *count < MAX_LINES {
            *count += 1;
            self.write(level, &shorten(message));
            return;
        }

        if level > WARNING {
            call.dropped += 1;
            return;
        }
        if call.tail.len() == TAIL_LINES {
            call.tail.pop_front();
            call.dropped += 1;
        }
        call.tail.push_back((level, shorten(message).into_owned()));
    }

    pub(crate) fn begin_step(&mut self) {
        if self.call.written < MAX_RUN_LINES {
            self.flush();
            self.call.problems = 0;
            self.call.others = 0;
        }
    }

    pub(crate) fn end_call(&mut self) {
        for (level, message) in self.call.held.take().unwrap_or_default() {
            self.write(level, &message);
        }
        self.flush();
        self.call = Call::default();
    }

    fn flush(&mut self) {
        let dropped = std::mem::take(&mut self.call.dropped);
        if dropped > 0 {
            self.write(
                WARNING,
                &format!("... {dropped} lines were dropped because the plugin logged too much"),
            );
        }
        while let Some((level, message)) = self.call.tail.pop_front() {
            self.write(level, &message);
        }
    }

    fn write(&mut self, level: u32, text: &str) {
        if self.call.is_muted {
            return;
        }
        if let Some(held) = &mut self.call.held {
            held.push((level, text.to_owned()));
            return;
        }
        self.call.written += 1;

        let plugin = &*self.plugin;
        let object = self.call.object.as_deref();
        match (&self.observer, object) {
            (Some(observer), Some(object)) => observer.log_about(plugin, object, level, text),
            (Some(observer), None) => observer.log(plugin, level, text),
            (None, _) => {}
        }

        if let Some(object) = object {
            let Some(dropped) = self.quota.admit(object, text.len(), Instant::now()) else { return };
            if dropped > 0 {
                tracing::warn!(plugin, dropped, "plugin logged too much, see `orlop plugin logs`");
            }
        }
        match level {
            0 => tracing::error!(plugin, object, text, "plugin log"),
            1 => tracing::warn!(plugin, object, text, "plugin log"),
            2 => tracing::info!(plugin, object, text, "plugin log"),
            3 => tracing::debug!(plugin, object, text, "plugin log"),
            _ => tracing::trace!(plugin, object, text, "plugin log"),
        }
    }
}

/// Removes the middle of a long line, because a traceback has its message at the start or at the end.
fn shorten(message: &str) -> Cow<'_, str> {
    /// Leaves space for the note.
    const KEPT_BYTES: usize = MAX_LOG_BYTES / 2 - 32;

    if message.len() <= MAX_LOG_BYTES {
        return message.into();
    }
    let start = cut(message, KEPT_BYTES);
    let end = message.get(cut(message, message.len() - KEPT_BYTES).len()..).unwrap_or_default();
    format!("{start} ... {} bytes dropped ... {end}", message.len() - start.len() - end.len()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;

    #[derive(Debug, Default)]
    struct Lines(Mutex<Vec<String>>);

    impl Observer for Lines {
        fn log(&self, _plugin: &str, _level: u32, message: &str) {
            self.0.lock().push(message.to_owned());
        }
    }

    fn run(call: impl FnOnce(&mut Log)) -> Vec<String> {
        let lines = Arc::new(Lines::default());
        let mut log = Log::new("sample".into(), Some(lines.clone()), Arc::default());
        log.set_object("shop/web".to_owned());
        call(&mut log);
        log.end_call();
        std::mem::take(&mut lines.0.lock())
    }

    #[test]
    fn a_traceback_survives_a_flood_of_any_level() {
        for (level, dropped) in [(2, 136), (0, 105)] {
            let lines = run(|log| {
                for _ in 0..200 {
                    log.add(level, "noise");
                }
                log.add(0, "KeyError");
            });

            assert!(lines.contains(&"shop/web: KeyError".to_owned()));
            assert!(lines.iter().any(|line| line.starts_with(&format!("shop/web: ... {dropped} lines"))));
            assert_eq!(lines.iter().filter(|line| line.ends_with("noise")).count(), 200 - dropped);
        }
    }

    #[test]
    fn held_lines_are_written_at_the_end_unless_the_call_is_muted() {
        let print = |log: &mut Log| {
            log.hold();
            log.add(2, "checking");
        };
        assert_eq!(run(print), ["shop/web: checking"]);

        let muted = run(|log| {
            print(log);
            log.mute();
        });
        assert!(muted.is_empty());
    }

    #[test]
    fn steps_allow_more_lines_up_to_a_total() {
        let lines = run(|log| {
            for _ in 0..5000 {
                log.add(2, "polling");
                log.begin_step();
            }
        });

        let written = lines.len() - 1;
        assert!((MAX_RUN_LINES..MAX_RUN_LINES + MAX_LINES).contains(&written), "{written}");
        assert!(lines[written].contains(&format!(" {} lines", 5000 - written)));
    }

    #[test]
    fn a_long_line_keeps_its_start_and_its_end() {
        let lines = run(|log| log.add(0, &format!("Traceback {} KeyError", "\u{e4}".repeat(5000))));
        assert!(lines[0].starts_with("shop/web: Traceback") && lines[0].ends_with("KeyError"));
        assert!(lines[0].contains("bytes dropped") && lines[0].len() < MAX_LOG_BYTES + 10);
    }
}
