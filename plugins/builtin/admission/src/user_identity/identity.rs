//! Reads a user's identity from the annotations of a Namespace.

use serde_json::Value;
use std::fmt;

const USER: &str = "orlop.dev/user";
const UID: &str = "orlop.dev/uid";
const GID: &str = "orlop.dev/gid";
const GROUPS: &str = "orlop.dev/groups";
const HOME: &str = "orlop.dev/home";

pub(crate) struct Identity<'a> {
    pub(crate) user: &'a str,
    pub(crate) uid: i32,
    pub(crate) gid: i32,
    pub(crate) groups: Vec<i32>,
    pub(crate) home: &'a str,
}

/// An annotation is missing or invalid.
pub(crate) struct AnnotationError {
    key: &'static str,
    expected: &'static str,
}

impl fmt::Display for AnnotationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the annotation {} must be {}; ask an administrator to correct it", self.key, self.expected)
    }
}

/// One annotation is enough, so that the loss of another does not end the enforcement.
pub(crate) fn belongs_to_user(namespace: &Value) -> bool {
    [USER, UID, GID, GROUPS, HOME].iter().any(|key| namespace["metadata"]["annotations"].get(key).is_some())
}

impl<'a> Identity<'a> {
    /// Returns `None` for an ordinary namespace.
    pub(crate) fn read(namespace: &'a Value) -> Result<Option<Self>, AnnotationError> {
        if !belongs_to_user(namespace) {
            return Ok(None);
        }

        Ok(Some(Self {
            user: annotation(namespace, USER, "a login name", passwd_field)?,
            uid: annotation(namespace, UID, "an ID from 1 to 2147483647", id)?,
            gid: annotation(namespace, GID, "an ID from 1 to 2147483647", id)?,
            groups: annotation(namespace, GROUPS, "empty, or IDs above 0 separated by commas", |list| {
                list.split_terminator(',').map(id).collect()
            })?,
            home: annotation(namespace, HOME, "an absolute path", |path| {
                passwd_field(path).filter(|path| path.starts_with('/'))
            })?,
        }))
    }

    pub(crate) fn has_group(&self, group: &Value) -> bool {
        *group == self.gid || self.groups.iter().any(|own| group == own)
    }

    /// Returns the containers' `/etc/passwd`.
    pub(crate) fn passwd(&self) -> String {
        let Self { user, uid, gid, home, .. } = self;
        format!(
            "root:x:0:0::/root:/bin/sh\n{user}:x:{uid}:{gid}::{home}:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n"
        )
    }
}

fn annotation<'a, T>(
    namespace: &'a Value,
    key: &'static str,
    expected: &'static str,
    parse: impl FnOnce(&'a str) -> Option<T>,
) -> Result<T, AnnotationError> {
    namespace["metadata"]["annotations"][key]
        .as_str()
        .and_then(parse)
        .ok_or(AnnotationError { key, expected })
}

fn id(text: &str) -> Option<i32> {
    text.parse().ok().filter(|id| *id > 0)
}

fn passwd_field(text: &str) -> Option<&str> {
    (!text.is_empty() && !text.contains([':', '\n'])).then_some(text)
}
