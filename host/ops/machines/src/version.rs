//! Which versions go together: in one cluster, and one after the other on a data folder.

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;

/// What this program writes into a data folder. Raise it with the first change that the release before cannot read: that
/// one then refuses the folder, and `orlop upgrade` refuses to go back to it.
const DATA_FORMAT: u32 = 1;
const FILE: &str = "version.json";

/// A version of Orlop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Version([u32; 3]);

impl Version {
    /// That of this program, from the words in which its API says it.
    #[must_use]
    pub fn own() -> Self {
        Self::parse(concat!("v1.36.0+orlop.", env!("CARGO_PKG_VERSION"))).unwrap_or(Self([0; 3]))
    }

    /// Of `0.1.0`, `0.2.0-rc.1`, or what the API and nodes say: `v1.36.0+orlop.0.1.0`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let own = text.rsplit_once("orlop").map_or(text, |(_, own)| own.trim_start_matches(['.', '-', ' ']));
        let mut parts = own.trim().split(['.', '-', '+']).map(|part| part.parse().ok());
        Some(Self([parts.next()??, parts.next()??, parts.next()??]))
    }

    /// Whether the two are one release apart at most. The first release of a major version follows any of the one before.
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
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("this is no version of Orlop")
    }
}

/// What ran last on a data folder.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stamp {
    version: Version,
    data_format: u32,
}

/// The data directory was last used by a release that this one must not follow.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct IncompatibleData(String);

/// `None` for a new directory, for one of the first release, and for a damaged file: the next start writes it again, and the
/// other files have format numbers of their own.
fn stamp(data: &Path) -> Result<Option<Stamp>> {
    let path = data.join(FILE);
    match std::fs::read(&path) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Fails where a program of the version `own` must not be started on the data folder.
///
/// # Errors
/// With what to do.
pub fn check_directory(data: &Path, own: Version) -> Result<()> {
    let Some(Stamp { version, data_format }) = stamp(data)? else { return Ok(()) };
    let data = data.display();
    if data_format > DATA_FORMAT {
        bail!(IncompatibleData(format!(
            "the data folder {data} is of another version: {version} has written format {data_format}, and {own} reads \
             up to format {DATA_FORMAT}; stay with {version}, or restore a backup from before the upgrade"
        )));
    }
    if !own.goes_with(version) {
        bail!(IncompatibleData(format!(
            "the data folder {data} is of another version: {version} ran on it last, and this is {own}; go one release \
             at a time"
        )));
    }
    Ok(())
}

/// Checks the data folder for this program, and notes its format before anything of that is written.
///
/// # Errors
/// As [`check_directory`] and [`mark_directory`].
pub fn claim_directory(data: &Path) -> Result<()> {
    check_directory(data, Version::own())?;
    stamp(data)?.map_or(Ok(()), |last| mark_directory(data, last.version))
}

/// Notes that `own` runs on the data folder, once its cluster has taken it.
///
/// # Errors
/// Where the file cannot be written.
pub fn mark_directory(data: &Path, own: Version) -> Result<()> {
    let now = Stamp { version: own, data_format: DATA_FORMAT };
    if stamp(data)?.as_ref() == Some(&now) {
        return Ok(());
    }
    let path = data.join(FILE);
    orlop_durable::write(&path, serde_json::to_vec(&now)?, orlop_durable::PUBLIC)
        .with_context(|| format!("cannot write {}", path.display()))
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
    fn a_directory_goes_back_while_its_format_allows_it() {
        let data = tempfile::tempdir().unwrap();
        let refusal = |own| check_directory(data.path(), v(own)).map_err(|e| e.to_string()).err();
        assert_eq!(refusal("0.7.0"), None);
        mark_directory(data.path(), v("0.3.0")).unwrap();
        assert_eq!((refusal("0.2.0"), refusal("0.4.1")), (None, None));
        assert!(refusal("0.1.0").unwrap().contains("one release at a time"));
        std::fs::write(data.path().join(FILE), r#"{"version": "0.3.0", "dataFormat": 99}"#).unwrap();
        assert!(refusal("0.2.0").unwrap().contains("restore a backup"));
        std::fs::write(data.path().join(FILE), "").unwrap();
        assert_eq!(refusal("0.2.0"), None);
        mark_directory(data.path(), v("0.2.0")).unwrap();
        assert!(refusal("0.7.0").is_some());
    }

    #[test]
    fn this_release_follows_the_previous_one_and_can_be_rolled_back() {
        let (data, previous) = (tempfile::tempdir().unwrap(), v("0.1.0"));
        let written_by_previous = r#"{"version":"0.1.0","dataFormat":1}"#;
        std::fs::write(data.path().join(FILE), written_by_previous).unwrap();
        assert!(Version::own() > previous);
        claim_directory(data.path()).unwrap();
        mark_directory(data.path(), Version::own()).unwrap();
        assert_eq!(stamp(data.path()).unwrap(), Some(Stamp { version: Version::own(), data_format: 1 }));
        check_directory(data.path(), previous).unwrap();
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_a_version_or_none(text in "(orlop)?[-+.0-9v ]{0,24}") {
            if let Some(version) = Version::parse(&text) {
                assert_eq!(Version::parse(&version.to_string()), Some(version));
                assert_eq!(version.goes_with(Version::own()), Version::own().goes_with(version));
            }
        }
    }
}
