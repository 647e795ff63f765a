//! Semantic versions: `semver("1.2.3-rc.1")`.

use super::{Args, Function, Outcome};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::{Opaque, Value};
use std::cmp::Ordering;

/// A semantic version. Build metadata is ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    numbers: [u64; 3],
    /// `rc.1`
    pre_release: Vec<Identifier>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Identifier {
    Number(u64),
    Text(String),
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        // A pre-release sorts before its release.
        let parts = match (self.pre_release.is_empty(), other.pre_release.is_empty()) {
            (true, false) => Ordering::Greater,
            (false, true) => Ordering::Less,
            _ => self.pre_release.cmp(&other.pre_release),
        };
        self.numbers.cmp(&other.numbers).then(parts)
    }
}

/// The reason a version cannot be parsed. The messages are those of `github.com/blang/semver`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VersionError {
    #[error("Version string empty")]
    Empty,
    #[error("No Major.Minor.Patch elements found")]
    MissingParts,
    #[error("short version cannot contain PreRelease/Build meta data")]
    ShortWithSuffix,
    #[error("{part} number must not contain leading zeroes {text:?}")]
    LeadingZeros { part: &'static str, text: String },
    #[error("Invalid character(s) found in {} number {text:?}", part.to_lowercase())]
    Number { part: &'static str, text: String },
    #[error("Invalid character(s) found in build meta data {text:?}")]
    Build { text: String },
    #[error("Invalid character(s) found in prerelease {text:?}")]
    PreRelease { text: String },
    #[error("Numeric PreRelease version must not contain leading zeroes {text:?}")]
    PreReleaseLeadingZeros { text: String },
    #[error(transparent)]
    PreReleaseOverflow(std::num::ParseIntError),
}

const FORMS: &[&str] = &["(string) -> semver", "(string, bool) -> semver"];

pub(super) const ALL: &[Function] = &[
    Function::new("semver", CostModel::Read(1), FORMS, |args| {
        let version = read(args)?.map_err(Failure::of)?;
        Ok(Value::opaque(Opaque::Semver(version)))
    }),
    Function::new("isSemver", CostModel::Read(1), &["(string) -> bool", "(string, bool) -> bool"], |args| {
        Ok(Value::Bool(read(args)?.is_ok()))
    }),
    Function::new("major", CostModel::One, &["semver.() -> int"], |args| number(args, 0)),
    Function::new("minor", CostModel::One, &["semver.() -> int"], |args| number(args, 1)),
    Function::new("patch", CostModel::One, &["semver.() -> int"], |args| number(args, 2)),
];

fn number<'a>(args: &Args<'_, 'a>, at: usize) -> Outcome<'a> {
    let Opaque::Semver(version) = args.opaque(0)? else { return Err(Failure::no_overload()) };
    let number = version.numbers.get(at).copied().unwrap_or(0);
    Ok(Value::Int(i64::try_from(number).unwrap_or(i64::MAX)))
}

fn read(args: &Args<'_, '_>) -> Result<Result<Version, VersionError>, Failure> {
    let text = args.text(0)?;
    Ok(match args.get(1) {
        Some(Value::Bool(true)) => normalized(text).and_then(|text| parse(&text)),
        None | Some(Value::Bool(false)) => parse(text),
        Some(_) => return Err(Failure::no_overload()),
    })
}

/// `v1.02` is `1.2.0`.
fn normalized(text: &str) -> Result<String, VersionError> {
    let mut parts: Vec<String> =
        text.strip_prefix('v').unwrap_or(text).splitn(3, '.').map(str::to_owned).collect();
    for part in parts.iter_mut().filter(|part| part.len() > 1) {
        let rest = part.trim_start_matches('0');
        let begins_well = rest.starts_with(|c: char| c.is_ascii_digit());
        *part = if begins_well { rest.to_owned() } else { format!("0{rest}") };
    }
    if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
        return Err(VersionError::ShortWithSuffix);
    }
    parts.resize(3, "0".to_owned());
    Ok(parts.join("."))
}

pub(crate) fn parse(text: &str) -> Result<Version, VersionError> {
    if text.is_empty() {
        return Err(VersionError::Empty);
    }
    let (text, build) = text.split_once('+').map_or((text, None), |(text, build)| (text, Some(build)));
    let (release, pre_release) =
        text.split_once('-').map_or((text, None), |(text, pre_release)| (text, Some(pre_release)));
    let parts: Vec<&str> = release.split('.').collect();
    let [major, minor, patch] = parts.as_slice() else {
        return Err(VersionError::MissingParts);
    };
    let number = |what: &'static str, text: &str| {
        if text.len() > 1 && text.starts_with('0') {
            return Err(VersionError::LeadingZeros { part: what, text: text.to_owned() });
        }
        let digits = Some(text).filter(|text| text.bytes().all(|b| b.is_ascii_digit()));
        digits
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| VersionError::Number { part: what, text: text.to_owned() })
    };
    let numbers = [number("Major", major)?, number("Minor", minor)?, number("Patch", patch)?];
    let is_good =
        |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    if let Some(bad) = build.into_iter().flat_map(|build| build.split('.')).find(|part| !is_good(part)) {
        return Err(VersionError::Build { text: bad.to_owned() });
    }
    let identifier = |part: &str| {
        if !is_good(part) {
            return Err(VersionError::PreRelease { text: part.to_owned() });
        }
        if !part.bytes().all(|b| b.is_ascii_digit()) {
            return Ok(Identifier::Text(part.to_owned()));
        }
        if part.len() > 1 && part.starts_with('0') {
            return Err(VersionError::PreReleaseLeadingZeros { text: part.to_owned() });
        }
        part.parse().map(Identifier::Number).map_err(VersionError::PreReleaseOverflow)
    };
    let pre_release = pre_release.into_iter().flat_map(|pre_release| pre_release.split('.')).map(identifier);
    Ok(Version { numbers, pre_release: pre_release.collect::<Result<_, _>>()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered() {
        let ordered = ["1.0.0-alpha", "1.0.0-alpha.1", "1.0.0-beta.2", "1.0.0-beta.11", "1.0.0", "1.0.10"];
        let read: Vec<Version> = ordered.iter().map(|text| parse(text).unwrap()).collect();
        assert!(read.is_sorted() && read.windows(2).all(|pair| pair[0] != pair[1]));
        assert!(parse("1.0.0+a").unwrap().cmp(&parse("1.0.0+b").unwrap()).is_eq());
        for bad in ["", "1.0", "01.0.0", "v1.0.0", "1.0.0-", "1.0.0-01"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
        assert_eq!(normalized("v01.2").unwrap(), "1.2.0");
        assert!(normalized("1.0-rc").is_err());
    }
}
