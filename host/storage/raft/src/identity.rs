//! Which member of which cluster a data folder holds.
//!
//! The file `member` says it in one line: `member 3 of cluster 0f3c…`, with `, removed` where it no
//! longer is one. A folder without the file is new, or was written when a store had one member: it
//! then holds the founder of a cluster that has no id yet.

use crate::directory::{Directory, OpenError, io, write_whole};
use crate::types::{FOUNDER, MemberId};
use std::fmt;
use std::io::ErrorKind;
use std::path::Path;
use std::str::FromStr;

const FILE: &str = "member";
const REMOVED: &str = ", removed";

/// Tells a cluster from all others. Made at random when the cluster begins.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClusterId(pub(crate) [u8; 16]);

impl ClusterId {
    /// Half of it, for those who know clusters by a number.
    #[must_use]
    pub const fn short(self) -> u64 {
        (u128::from_be_bytes(self.0) >> 64) as u64
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

/// The text is not a cluster id.
#[derive(Debug, thiserror::Error)]
#[error("a cluster id has 32 hexadecimal digits")]
pub struct InvalidClusterId;

impl FromStr for ClusterId {
    type Err = InvalidClusterId;

    fn from_str(text: &str) -> Result<Self, InvalidClusterId> {
        if text.len() != 32 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(InvalidClusterId);
        }
        let number = u128::from_str_radix(text, 16).map_err(|_| InvalidClusterId)?;
        Ok(Self(number.to_be_bytes()))
    }
}

/// What a new member must know before it opens its store: what [`crate::RaftStore::invite`] gave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// The cluster to join.
    pub cluster: ClusterId,
    /// The new member's id.
    pub member: MemberId,
}

/// The member that a folder holds.
pub(crate) type Identity = Invitation;

/// Reads whom the folder holds; writes it where the folder is new.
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
    let founder = Identity { cluster: ClusterId(rand::random()), member: FOUNDER };
    let begun = path.join("log").exists();
    let identity = if begun { founder } else { join.unwrap_or(founder) };
    write_whole(path, FILE, &format!("member {} of cluster {}\n", identity.member, identity.cluster))
        .map_err(io(&file))?;
    if join.is_some_and(|wanted| wanted != identity) {
        let (member, cluster) = (identity.member, identity.cluster);
        return Err(OpenError::Taken { path: path.clone(), member, cluster });
    }
    Ok(identity)
}

/// Notes that the folder's member was removed, so that it is not opened again.
pub(crate) fn retire(directory: &Path, identity: Identity) -> std::io::Result<()> {
    let text = format!("member {} of cluster {}{REMOVED}\n", identity.member, identity.cluster);
    write_whole(directory, FILE, &text)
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
    fn the_line_names_member_and_cluster() {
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
