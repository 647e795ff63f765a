//! Interactive prompts. Without a terminal, they read lines from standard input.

use anyhow::{Context, Result, ensure};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use std::io::{BufRead, IsTerminal, Read, stdin};

pub(super) fn line(question: &str) -> Result<String> {
    if stdin().is_terminal() {
        eprint!("{question}: ");
    }
    let mut line = String::new();
    let read = stdin().lock().take(4096).read_line(&mut line).context("cannot read standard input")?;
    ensure!(read > 0, "standard input ended before this line: {question}");
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Prompts without echoing the input.
pub(super) fn secret(question: &str) -> Result<String> {
    let Ok(before) = tcgetattr(stdin()) else { return line(question) };
    let mut quiet = before.clone();
    quiet.local_flags = (quiet.local_flags - LocalFlags::ECHO) | LocalFlags::ECHONL;
    tcsetattr(stdin(), SetArg::TCSANOW, &quiet)?;
    let line = line(question);
    tcsetattr(stdin(), SetArg::TCSANOW, &before)?;
    line
}

/// Prompts for a new secret, and on a terminal asks for it twice.
pub(super) fn new_secret(question: &str) -> Result<String> {
    let first = secret(question)?;
    ensure!(
        !stdin().is_terminal() || secret("Once more")? == first,
        "the two entries do not match; nothing was changed"
    );
    Ok(first)
}
