//! Version compatibility: between the nodes of a cluster, and between successive users of a data directory.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::{Path, PathBuf};

/// The data directory format that this binary writes. Increase it with the first change that the previous release
/// cannot read. That release then refuses the directory, and `orlop upgrade` refuses to roll back to it.
const DATA_FORMAT: u32 = 1;
const FILE: &str = "version.json";

/// A version of Orlop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Version([u32; 3]);

impl Version {
    /// The first release that records the volumes in use.
    pub const V0_4: Self = Self([0, 4, 0]);
    /// The first release whose nodes keep deleted volumes, and report their orphans.
    pub const V0_5: Self = Self([0, 5, 0]);

    /// Returns this binary's version, parsed from the form that the API reports.
    #[must_use]
    pub fn own() -> Self {
        Self::parse(concat!("v1.36.0+orlop.", env!("CARGO_PKG_VERSION"))).unwrap_or(Self([0; 3]))
    }

    /// Parses `0.1.0`, `0.2.0-rc.1`, or the form that the API and nodes report: `v1.36.0+orlop.0.1.0`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let own = text.rsplit_once("orlop").map_or(text, |(_, own)| own.trim_start_matches(['.', '-', ' ']));
        let mut parts = own.trim().split(['.', '-', '+']).map(|part| part.parse().ok());
        Some(Self([parts.next()??, parts.next()??, parts.next()??]))
    }

    /// Returns whether the versions are at most one release apart. The first release of a major version follows any
    /// release of the previous one.
    #[must_use]
    pub fn goes_with(self, other: Self) -> bool {
        let (Self([major, minor, _]), Self([next_major, next_minor, _])) = (self.min(other), self.max(other));
        match next_major - major {
            0 => next_minor - minor <= 1,
            apart => apart == 1 && next_minor == 0,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

impl From<Version> for String {
    fn from(version: Version) -> Self {
        version.to_string()
    }
}

impl TryFrom<String> for Version {
    type Error = InvalidVersion;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or(InvalidVersion)
    }
}

/// The version that last used a data directory.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stamp {
    version: Version,
    data_format: u32,
}

/// The data directory was last used by a release that this one must not follow.
#[derive(Debug, thiserror::Error)]
pub enum IncompatibleData {
    #[error(
        "another version wrote it: {last} has written format {format}, and {own} reads up to format \
         {DATA_FORMAT}; stay with {last}, or restore a backup from before the upgrade"
    )]
    Format { last: Version, format: u32, own: Version },
    #[error(
        "another version wrote it: {last} ran on it last, and this is {own}; go back one release at a time"
    )]
    Skew { last: Version, own: Version },
}

/// The data directory's version cannot be checked or recorded, or rules out this release.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error("cannot use the data directory {}", path.display())]
    Incompatible { path: PathBuf, source: IncompatibleData },
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("cannot write {}", path.display())]
    Write { path: PathBuf, source: std::io::Error },
}

/// The text is not an Orlop version.
#[derive(Debug, thiserror::Error)]
#[error("invalid Orlop version")]
pub struct InvalidVersion;

/// `None` for a new directory, for one of the first release, and for a damaged file: the next start writes it again, and the
/// other files have format numbers of their own.
fn stamp(data: &Path) -> Result<Option<Stamp>, DirectoryError> {
    let path = data.join(FILE);
    match std::fs::read(&path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(DirectoryError::Read { path, source }),
    }
}

/// Returns the version that has last used the data directory, if that is known.
#[must_use]
pub fn last_version(data: &Path) -> Option<Version> {
    Some(stamp(data).ok()??.version)
}

/// Checks that version `own` may be started on the data directory.
///
/// # Errors
/// [`DirectoryError`]
pub fn check_directory(data: &Path, own: Version) -> Result<(), DirectoryError> {
    let Some(Stamp { version, data_format }) = stamp(data)? else { return Ok(()) };
    let incompatible = |source| DirectoryError::Incompatible { path: data.to_owned(), source };
    if data_format > DATA_FORMAT {
        return Err(incompatible(IncompatibleData::Format { last: version, format: data_format, own }));
    }
    if own < version && !own.goes_with(version) {
        return Err(incompatible(IncompatibleData::Skew { last: version, own }));
    }
    Ok(())
}

/// Checks the data directory for this binary, and records its data format before anything is written in it.
///
/// # Errors
/// [`DirectoryError`]
pub fn claim_directory(data: &Path) -> Result<(), DirectoryError> {
    check_directory(data, Version::own())?;
    stamp(data)?.map_or(Ok(()), |last| mark_directory(data, last.version))
}

/// Records that `own` uses the data directory. Call it once the cluster has accepted this version.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn mark_directory(data: &Path, own: Version) -> Result<(), DirectoryError> {
    let now = Stamp { version: own, data_format: DATA_FORMAT };
    if stamp(data)?.as_ref() == Some(&now) {
        return Ok(());
    }
    let path = data.join(FILE);
    serde_json::to_vec(&now)
        .map_err(std::io::Error::from)
        .and_then(|json| orlop_durable::write(&path, json, orlop_durable::PUBLIC))
        .map_err(|source| DirectoryError::Write { path, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v(text: &str) -> Version {
        Version::parse(text).unwrap()
    }

    #[test]
    fn versions_may_be_one_release_apart_in_each_direction() {
        assert_eq!(Version::own(), v(env!("CARGO_PKG_VERSION")));
        assert_eq!(Version::parse("v1.36.0"), None);
        for (one, other, goes) in [
            ("0.1.0", "v1.36.0+orlop.0.2.3", true),
            ("0.1.9", "v1.36.0+orlop-0.3.0", false),
            ("0.9.0", "1.0.2-rc.1", true),
            ("0.9.0", "1.1.0", false),
            ("0.1.0", "2.0.0", false),
        ] {
            assert_eq!(
                (v(one).goes_with(v(other)), v(other).goes_with(v(one))),
                (goes, goes),
                "{one} {other}"
            );
        }
    }

    #[test]
    fn rollback_is_allowed_while_the_format_is_compatible() {
        let data = tempfile::tempdir().unwrap();
        let refusal = |own| {
            check_directory(data.path(), v(own))
                .map_err(|e| orlop_apimachinery::ErrorChain(&e).to_string())
                .err()
        };
        assert_eq!(refusal("0.7.0"), None);
        mark_directory(data.path(), v("0.3.0")).unwrap();
        assert_eq!((refusal("0.2.0"), refusal("0.4.1")), (None, None));
        assert!(refusal("0.1.0").unwrap().contains("one release at a time"));
        std::fs::write(data.path().join(FILE), r#"{"version": "0.3.0", "dataFormat": 99}"#).unwrap();
        assert!(refusal("0.2.0").unwrap().contains("restore a backup"));
        std::fs::write(data.path().join(FILE), "").unwrap();
        assert_eq!(refusal("0.2.0"), None);
        mark_directory(data.path(), v("0.2.0")).unwrap();
        assert_eq!((refusal("0.7.0"), refusal("3.1.0")), (None, None));
    }

    #[test]
    fn this_release_follows_the_previous_one_and_can_be_rolled_back() {
        let data = tempfile::tempdir().unwrap();
        let previous = v("0.4.0");
        let written_by_previous = r#"{"version":"0.3.0","dataFormat":1}"#;
        std::fs::write(data.path().join(FILE), written_by_previous).unwrap();
        assert!(Version::own() > previous);
        claim_directory(data.path()).unwrap();
        mark_directory(data.path(), Version::own()).unwrap();
        assert_eq!(stamp(data.path()).unwrap(), Some(Stamp { version: Version::own(), data_format: 1 }));
        check_directory(data.path(), previous).unwrap();
    }

    proptest::proptest! {
        #[test]
        fn version_parser_never_panics(text in "(orlop)?[-+.0-9v ]{0,24}") {
            if let Some(version) = Version::parse(&text) {
                assert_eq!(Version::parse(&version.to_string()), Some(version));
                assert_eq!(version.goes_with(Version::own()), Version::own().goes_with(version));
            }
        }
    }
}
