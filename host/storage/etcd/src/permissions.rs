//! Client permissions, taken from the groups in its certificate. The group `system:masters` may do everything. A group
//! such as `orlop:store:read=/a/,write=/b/` grants roles on the keys with those prefixes.

use crate::errors::denied;
use bytes::Bytes;
use orlop_grpc::Status;
use orlop_store::{Compare, Op, Span, Txn};
use std::fmt;

/// The prefix of groups that grant roles.
pub const GROUP: &str = orlop_pki::STORE_GROUP;
const MASTERS: &str = "system:masters";

/// Permission to read, and optionally write, the keys with a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Role {
    /// The key prefix. It cannot contain a comma.
    pub prefix: String,
    /// Whether the keys may be written.
    pub writes: bool,
}

impl Role {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (verb, prefix) = text.split_once('=').filter(|(verb, _)| ["read", "write"].contains(verb))?;
        Some(Self { prefix: prefix.to_owned(), writes: verb == "write" })
    }

    pub(crate) fn span(&self) -> Span {
        Span::below(Bytes::from(self.prefix.clone()))
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", if self.writes { "write" } else { "read" }, self.prefix)
    }
}

/// The permissions of one client.
pub(crate) struct Permissions {
    pub(crate) user: String,
    is_root: bool,
    roles: Vec<(Role, Span)>,
}

fn allow(is_allowed: bool) -> Result<(), Status> {
    is_allowed.then_some(()).ok_or_else(denied)
}

impl Permissions {
    /// Returns `None` if the groups grant no permissions.
    pub(crate) fn of(user: &str, groups: &[String]) -> Option<Self> {
        let roles =
            groups.iter().filter_map(|group| group.strip_prefix(GROUP)).flat_map(|roles| roles.split(','));
        let roles: Vec<_> = roles.filter_map(Role::parse).map(|role| (role.clone(), role.span())).collect();
        let is_root = groups.iter().any(|group| group == MASTERS);
        (is_root || !roles.is_empty()).then(|| Self { user: user.to_owned(), is_root, roles })
    }

    pub(crate) fn role_names(&self) -> Vec<String> {
        let root = self.is_root.then(|| "root".to_owned());
        root.into_iter().chain(self.roles.iter().map(|(role, _)| role.to_string())).collect()
    }

    pub(crate) fn root(&self) -> Result<(), Status> {
        allow(self.is_root)
    }

    /// Authorizes requests that name no key: leases and compactions.
    pub(crate) fn writer(&self) -> Result<(), Status> {
        allow(self.is_root || self.roles.iter().any(|(role, _)| role.writes))
    }

    fn has(&self, span: &Span, writes: bool) -> Result<(), Status> {
        allow(self.is_root || self.roles.iter().any(|(role, own)| role.writes >= writes && own.covers(span)))
    }

    pub(crate) fn read(&self, span: &Span) -> Result<(), Status> {
        self.has(span, false)
    }

    pub(crate) fn write(&self, span: &Span) -> Result<(), Status> {
        self.has(span, true)
    }

    /// Authorizes both branches of a transaction.
    pub(crate) fn txn(&self, txn: &Txn) -> Result<(), Status> {
        if self.is_root {
            return Ok(());
        }
        let one = |key: &Bytes| Span::single(key.clone());
        txn.compares.iter().try_for_each(|compare| match compare {
            Compare::ModRevision { key, .. } => self.read(&one(key)),
            Compare::Field { span, .. } => self.read(span),
        })?;
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            Op::Get { key } => self.read(&one(key)),
            Op::Put { key, .. } | Op::Amend { key, .. } | Op::Delete { key } => self.write(&one(key)),
            Op::Range(range) => self.read(&Span { start: range.start.clone(), end: range.end.clone() }),
            Op::DeleteRange { span, .. } => self.write(span),
            Op::Txn(inner) => self.txn(inner),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_applies_only_to_its_prefix() {
        assert!(Permissions::of("node", &["system:nodes".into(), format!("{GROUP}all=/")]).is_none());
        let permissions = Permissions::of("app", &[format!("{GROUP}read=/a/,write=/b/")]).unwrap();
        for (start, end, reads, writes) in [
            ("/a/1", "", true, false),
            ("/a/", "/a0", true, false),
            ("/b/1", "/b/2", true, true),
            ("/b", "", false, false),
            ("/b0", "", false, false),
            ("/b/", "/b00", false, false),
            ("/b/", "\0", false, false),
            ("/a/", "/b0", false, false),
        ] {
            let span = Span { start: start.into(), end: end.into() };
            assert_eq!(
                (permissions.read(&span).is_ok(), permissions.write(&span).is_ok()),
                (reads, writes),
                "{span:?}"
            );
        }
        let hidden =
            Txn { failure: vec![Op::Txn(Txn::of([Op::Delete { key: "/a/1".into() }]))], ..Txn::default() };
        assert!(permissions.txn(&hidden).is_err() && permissions.root().is_err());
    }
}
