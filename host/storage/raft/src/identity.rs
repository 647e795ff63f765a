//! Records which member of which cluster a data directory belongs to.
//!
//! The file `member` has one line, `member 3 of cluster 0f3c…`, followed by `, removed` once the member is removed. A
//! directory without the file is either new or was written by a release that supported only one member. It then belongs
//! to the first member of a cluster that has no ID yet.

use crate::directory::{Directory, OpenError, io, write_atomically};
use crate::types::{FIRST_MEMBER, MemberId};
use std::fmt;
use std::io::ErrorKind;
use std::path::Path;
use std::str::FromStr;

const FILE: &str = "member";
const REMOVED: &str = ", removed";

/// A cluster's unique ID, generated at random when the cluster is created.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClusterId(pub(crate) [u8; 16]);

impl ClusterId {
    /// Returns half of the ID, for clients that identify clusters by a 64-bit number.
    #[must_use]
    pub const fn short(self) -> u64 {
        (u128::from_be_bytes(self.0) >> 64) as u64
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

/// The text is not a valid cluster ID.
#[derive(Debug, thiserror::Error)]
#[error("a cluster id has 32 hexadecimal digits")]
pub struct InvalidClusterId;

impl FromStr for ClusterId {
    type Err = InvalidClusterId;

    fn from_str(text: &str) -> Result<Self, InvalidClusterId> {
        hex::FromHex::from_hex(text).map(Self).map_err(|_| InvalidClusterId)
    }
}

/// The IDs that a new member needs to open its store. Returned by [`crate::RaftStore::invite`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// The cluster to join.
    pub cluster: ClusterId,
    /// The new member's id.
    pub member: MemberId,
}

/// The member that a data directory belongs to.
pub(crate) type Identity = Invitation;

/// Reads the directory's identity, or writes it if the directory is new.
pub(crate) fn claim(directory: &Directory, join: Option<Invitation>) -> Result<Identity, OpenError> {
    let (path, file) = (&directory.path, directory.path.join(FILE));
    let text = match std::fs::read_to_string(&file) {
        Ok(text) => Some(text),
        Err(e) if e.kind() == ErrorKind::NotFound => None,
        Err(e) => return Err(io(&file)(e)),
    };
    if let Some(text) = text {
        let (known, removed) = parse(&text).ok_or_else(|| OpenError::Corrupt {
            path: path.clone(),
            source: format!("the file `{FILE}` does not name a member of a cluster").into(),
        })?;
        let (member, cluster) = (known.member, known.cluster);
        if removed {
            return Err(OpenError::Removed { path: path.clone(), member, cluster });
        }
        return match join {
            Some(wanted) if wanted != known => Err(OpenError::Taken { path: path.clone(), member, cluster }),
            _ => Ok(known),
        };
    }
    let founder = Identity { cluster: ClusterId(rand::random()), member: FIRST_MEMBER };
    let has_log = path.join("log").exists();
    let identity = if has_log { founder } else { join.unwrap_or(founder) };
    write_atomically(path, FILE, &format!("member {} of cluster {}\n", identity.member, identity.cluster))
        .map_err(io(&file))?;
    if join.is_some_and(|wanted| wanted != identity) {
        let (member, cluster) = (identity.member, identity.cluster);
        return Err(OpenError::Taken { path: path.clone(), member, cluster });
    }
    Ok(identity)
}

/// Marks the directory's member as removed, so that it is not opened again.
pub(crate) fn retire(directory: &Path, identity: Identity) -> std::io::Result<()> {
    let text = format!("member {} of cluster {}{REMOVED}\n", identity.member, identity.cluster);
    write_atomically(directory, FILE, &text)
}

fn parse(text: &str) -> Option<(Identity, bool)> {
    let text = text.trim_end();
    let (text, removed) = text.strip_suffix(REMOVED).map_or((text, false), |text| (text, true));
    let (member, cluster) = text.strip_prefix("member ")?.split_once(" of cluster ")?;
    let member = member.parse().ok().filter(|id| *id != 0)?;
    Some((Identity { cluster: cluster.parse().ok()?, member }, removed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_line_names_member_and_cluster() {
        let line = "member 7 of cluster 000102030405060708090a0b0c0d0eff\n";
        let (identity, removed) = parse(line).unwrap();
        assert_eq!((identity.member, removed), (7, false));
        assert_eq!(identity.cluster.to_string(), "000102030405060708090a0b0c0d0eff");
        assert_eq!(identity.cluster.0[15], 0xff);
        assert!(parse(&line.replace('\n', ", removed\n")).unwrap().1);
        for bad in
            ["", "member 0 of cluster 000102030405060708090a0b0c0d0eff", "member 7 of cluster +1", "member x"]
        {
            assert!(parse(bad).is_none(), "{bad}");
        }
    }
}
