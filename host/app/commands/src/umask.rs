//! Fixes the umask of the commands that write a node's files, so that no mode there depends on who ran the command.
//!
//! A file or directory without an explicit mode is then 0644 or 0755, and an explicit mode up to 0755 is exact. The
//! shim, runc, CNI plugins and mount helpers inherit the mask. A secret needs an explicit private mode, as it does under
//! any usual umask. Commands that write a user's own files keep the user's umask.

use crate::Command;
use nix::sys::stat::{Mode, umask};

/// Must run before any file is created.
pub(crate) fn set_for(command: &Command) {
    let writes_user_files = matches!(
        command,
        Command::Dev(_) | Command::Plugin(_) | Command::Queue(_) | Command::Simulate(_) | Command::Man { .. }
    );
    if !writes_user_files {
        umask(Mode::S_IWGRP | Mode::S_IWOTH);
    }
}
