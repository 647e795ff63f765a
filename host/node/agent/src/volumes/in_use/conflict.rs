//! Tells the operator where the two copies of a volume are, and how to choose one.

use super::location::Location;
use super::record::Directory;
use orlop_apimachinery::ErrorChain;
use orlop_record::RecordError;
use serde::Serialize;
use std::path::{Path, PathBuf};

/// A volume that no container may start on. A Node's annotation has a list of these, which `orlop doctor` reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct VolumeConflict {
    /// What has happened, and where each copy is.
    pub cause: String,
    /// How to choose a copy.
    pub remedy: String,
    /// The part of the volume that has two copies. Empty for all of it.
    #[serde(skip)]
    pub(super) sub: PathBuf,
}

/// A directory that its path does not lead to.
pub(super) struct Replaced<'a> {
    pub(super) volume: &'a Path,
    pub(super) sub: &'a Path,
    pub(super) directory: &'a Directory,
    /// The node's bind mount of it.
    pub(super) pin: Option<&'a Path>,
    /// What the path leads to.
    pub(super) current: Option<Location>,
    /// Whether pods have used that before, so that it may have data which their copy lacks.
    pub(super) has_returned: bool,
    /// Whether the rest of the volume is in place.
    pub(super) is_partial: bool,
}

impl VolumeConflict {
    pub(super) fn of(replaced: &Replaced<'_>) -> Self {
        let Replaced { volume, sub, directory, pin, current, has_returned, is_partial } = replaced;
        let mut path = volume.to_path_buf();
        path.extend(*sub);
        let path = path.display();

        let location = &directory.location;
        let theirs = match pin {
            _ if location.is_deleted() => "was deleted, except for the files that they have open".to_owned(),
            Some(pin) => format!("is {location}, mounted at {}", pin.display()),
            None => format!("is {location}, which you can mount on another directory"),
        };
        let other = match current {
            Some(location) => format!("another copy, {location}"),
            None => "no directory".to_owned(),
        };
        let cause =
            format!("{path} was replaced while pods used it: their copy {theirs}; the path leads to {other}");

        let mut remedy = "put their copy back; or, to use what is at the path, ".to_owned();
        if !directory.pods.is_empty() {
            let pods = Vec::from_iter(directory.pods.values().take(3).cloned()).join(", ");
            remedy += &format!("delete the pods ({pods}), ");
        }
        remedy += if *has_returned {
            "compare both copies, because pods have written to each, "
        } else {
            "copy their latest files there, "
        };
        remedy += &format!("and run `orlop volume accept {}` on the node", volume.display());

        Self { cause, remedy, sub: if *is_partial { sub.into() } else { PathBuf::new() } }
    }

    /// `sub` of the volume leads to `current`, which it has left for `latest`.
    pub(super) fn returned(volume: &Path, sub: &Path, current: &Location, latest: &Location) -> Self {
        let mut path = volume.to_path_buf();
        path.extend(sub);
        let path = path.display();
        let volume = volume.display();

        Self {
            cause: format!(
                "{path} leads to an earlier copy, {current}; pods have since used {latest}, which has their latest writes"
            ),
            remedy: format!(
                "mount the later copy at the path, or put it back; or, to use the earlier copy without those writes, run \
                 `orlop volume accept {volume}` on the node"
            ),
            sub: sub.to_owned(),
        }
    }

    /// The volume's path leads to `current`, which pods had left behind when they last started or stopped.
    pub(super) fn outdated(volume: &Path, current: &Location) -> Self {
        let volume = volume.display();

        Self {
            cause: format!(
                "{volume} leads to an earlier state of the volume, {current}, such as a snapshot or the original of a \
                 cloned disk; it lacks the pods' latest writes"
            ),
            remedy: format!(
                "mount the disk that pods used last; or, to use the earlier state without those writes, run \
                 `orlop volume accept {volume}` on the node"
            ),
            sub: PathBuf::new(),
        }
    }

    /// Returns whether a mount of `sub` would show files that have two copies.
    pub(super) fn affects(&self, sub: &Path) -> bool {
        sub.starts_with(&self.sub) || self.sub.starts_with(sub)
    }

    pub(super) fn unreadable(file: &Path, error: &RecordError) -> Self {
        Self {
            cause: format!("cannot tell whether a volume was replaced: {}", ErrorChain(error)),
            remedy: format!(
                "if no volume was moved while pods used it, delete {} and restart Orlop",
                file.display()
            ),
            sub: PathBuf::new(),
        }
    }
}
