//! Finds the guest's own message in what it wrote before it trapped.
//!
//! Compiled guests log their panic as an error. The runtimes of Go, Python and JavaScript print theirs to standard
//! error, between a stack trace and remarks about their own internals.

use std::collections::VecDeque;

/// The number of lines that are kept from the start of a call's standard error, and from its end. Go prints its message
/// before the stack trace, and Python after it.
const KEPT_LINES: usize = 32;
/// The maximum length of a line, and of the message, in bytes.
const MAX_BYTES: usize = 1024;

/// The starts of lines with which language runtimes describe their own abort.
const NOISE: [&str; 4] = [
    "thread '",
    "note: run with `RUST_BACKTRACE",
    "Python function threw an unexpected exception",
    "Redirecting call to abort()",
];

/// What a guest has reported during the current call.
#[derive(Default)]
pub(crate) struct CrashReport {
    logged: Option<String>,
    stderr: VecDeque<String>,
}

impl CrashReport {
    pub(crate) fn clear(&mut self) {
        self.logged = None;
        self.stderr.clear();
    }

    /// Records a log line of level error.
    pub(crate) fn log_error(&mut self, message: &str) {
        self.logged = Some(message.to_owned());
    }

    /// Records a line of standard error.
    pub(crate) fn print_error(&mut self, line: &str) {
        if self.stderr.len() >= 2 * KEPT_LINES {
            self.stderr.remove(KEPT_LINES);
        }
        self.stderr.push_back(cut(line, MAX_BYTES).to_owned());
    }

    /// Returns the guest's message on one line, with the place in its source if it printed one.
    pub(crate) fn message(&self) -> Option<String> {
        let is_noise = |line: &&str| NOISE.iter().any(|noise| line.starts_with(noise));
        let lines: Vec<&str> =
            self.stderr.iter().map(String::as_str).filter(|line| !is_noise(line)).collect();
        let exception = [go, python, quickjs, spidermonkey].iter().find_map(|parse| parse(&lines));
        let message = match exception {
            Some((message, Some(place))) => format!("{message} at {place}"),
            Some((message, None)) => message,
            None => self.logged.clone().unwrap_or_else(|| tail(&lines, 3).join("; ")),
        };
        let words: Vec<&str> =
            message.split(|c: char| c.is_whitespace() || c.is_control()).filter(|w| !w.is_empty()).collect();
        (!words.is_empty()).then(|| cut(&words.join(" "), MAX_BYTES).to_owned())
    }
}

/// A message, and its place as `FILE:LINE`.
type Exception = (String, Option<String>);

fn go(lines: &[&str]) -> Option<Exception> {
    let mut rest =
        lines.iter().skip_while(|line| !line.starts_with("panic: ") && !line.starts_with("fatal error: "));
    let message = rest.next()?;
    let frame = rest.find(|line| {
        line.contains(".go:") && !line.trim_start().starts_with("runtime/") && !line.contains("/src/runtime/")
    });
    Some(((*message).to_owned(), frame.and_then(|frame| place(frame, ".go:"))))
}

fn python(lines: &[&str]) -> Option<Exception> {
    let at = lines.iter().rposition(|line| line.starts_with("  File \""))?;
    let (frame, rest) = lines.get(at..)?.split_first()?;
    let message: Vec<&str> = rest.iter().copied().skip_while(|line| line.starts_with(' ')).collect();
    let place = place(&frame.replace("\", line ", ":"), ".py:");
    (!message.is_empty()).then(|| (message.join(" "), place))
}

fn quickjs(lines: &[&str]) -> Option<Exception> {
    let (_, rest) = lines.iter().find_map(|line| line.split_once("Exception { message: Some(\""))?;
    let (message, stack) = rest.split_once("\"), stack: ").unwrap_or((rest, ""));
    Some((message.replace("\\\"", "\""), place(stack, ".js:")))
}

fn spidermonkey(lines: &[&str]) -> Option<Exception> {
    let (before, stack) = lines.split_at_checked(lines.iter().rposition(|line| *line == "Stack:")?)?;
    Some(((*before.last()?).to_owned(), stack.iter().find_map(|frame| place(frame, ".js:"))))
}

/// Returns the first `FILE:LINE` in a stack frame. `suffix` is the file's extension with a colon.
fn place(frame: &str, suffix: &str) -> Option<String> {
    let (before, after) = frame.split_once(suffix)?;
    let file = before.rsplit(['/', '@', '(', '"', ' ', '\t']).next()?;
    let line = after.split(|c: char| !c.is_ascii_digit()).next()?;
    Some(format!("{file}{suffix}{line}"))
}

fn tail<'a>(lines: &'a [&'a str], count: usize) -> &'a [&'a str] {
    lines.get(lines.len().saturating_sub(count)..).unwrap_or_default()
}

/// Truncates a text to at most `max` bytes.
pub(crate) fn cut(text: &str, max: usize) -> &str {
    let mut end = text.len().min(max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.get(..end).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(logged: Option<&str>, stderr: &str) -> Option<String> {
        let mut report = CrashReport::default();
        logged.into_iter().for_each(|line| report.log_error(line));
        stderr.lines().for_each(|line| report.print_error(line));
        assert!(report.stderr.len() <= 2 * KEPT_LINES);
        report.message()
    }

    const BACKTRACE: &str = "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace";

    #[test]
    fn the_message_and_its_place_are_found_in_every_language() {
        let go = format!(
            "panic: assignment to entry in nil map\ngoroutine 1 [running]:\n{}",
            "main.decide(0x2c8330)\n\texample.com/notes/plugin.go:59 +0x2\n".repeat(100)
        );
        let python = format!(
            "Traceback (most recent call last):\n{}  File \"/0/plugin.py\", line 30, in plan\nKeyError: 'nope'\n\
             thread '<unnamed>' (1) panicked at runtime/src/lib.rs:1293:29:\n\
             Python function threw an unexpected exception\n{BACKTRACE}",
            "  File \"/0/plugin.py\", line 23, in reconcile\n".repeat(100)
        );
        let quickjs = format!(
            "thread '<unnamed>' (1) panicked at crates/runtime/src/interpreter.rs:51:31:\n{}\n{BACKTRACE}",
            r#"Failed to call 'mutate': Exception(Exception { message: Some("no \"x\""), stack: Some("    at mutate (/plugin.js:22:28)\n    at map (native)\n") })"#
        );
        let spidermonkey = "rows.nope is undefined\nStack:\n  filter@plugin.js:67:49\n  \
            export_plugin_2_0_0$filter@/tmp/9183/sources/initializer.js:473:15\n\
            Redirecting call to abort() to mozalloc_abort";
        for (stderr, expected) in [
            (&*go, "panic: assignment to entry in nil map at plugin.go:59"),
            (&python, "KeyError: 'nope' at plugin.py:30"),
            (&quickjs, "no \"x\" at plugin.js:22"),
            (spidermonkey, "rows.nope is undefined at plugin.js:67"),
        ] {
            assert_eq!(message(Some("an earlier error"), stderr).unwrap(), expected);
        }
    }

    #[test]
    fn otherwise_the_logged_error_or_the_last_lines_are_used() {
        let rust = message(Some("panicked at src/lib.rs:3:5:\nboom\u{1b}"), "unrelated");
        assert_eq!(rust.unwrap(), "panicked at src/lib.rs:3:5: boom");
        assert_eq!(message(None, "a\nb\nc\nd").unwrap(), "b; c; d");
        assert_eq!(message(None, BACKTRACE), None);
        assert_eq!(message(Some(&"\u{e4}".repeat(2000)), "").unwrap().len(), MAX_BYTES);
    }
}
