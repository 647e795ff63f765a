//! Levels and versions.
//!
//! Source: `api/helpers.go`.

use std::fmt;

/// A Pod Security level. Each is stricter than the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Privileged,
    Baseline,
    Restricted,
}

impl Level {
    /// # Errors
    /// Upstream's message for an invalid level.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        match text {
            "privileged" => Ok(Self::Privileged),
            "baseline" => Ok(Self::Baseline),
            "restricted" => Ok(Self::Restricted),
            _ => Err("must be one of privileged, baseline, restricted"),
        }
    }
}

/// The minor Kubernetes version whose checks apply, or `None` for the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version(pub Option<u32>);

impl Version {
    pub const LATEST: Self = Self(None);

    /// # Errors
    /// Upstream's message for an invalid version.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        if text == "latest" {
            return Ok(Self::LATEST);
        }
        let minor = text.strip_prefix("v1.").filter(|minor| *minor == "0" || !minor.starts_with('0'));
        let minor = minor.filter(|minor| minor.bytes().all(|b| b.is_ascii_digit()));
        minor
            .and_then(|minor| minor.parse().ok())
            .map(|minor| Self(Some(minor)))
            .ok_or("must be \"latest\" or \"v1.x\"")
    }

    /// Whether the checks introduced in `v1.<minor>` apply.
    pub fn has(self, minor: u32) -> bool {
        self.0.is_none_or(|own| own >= minor)
    }
}

/// A level as of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standard {
    pub level: Level,
    pub version: Version,
}

impl Standard {
    pub const PRIVILEGED: Self = Self { level: Level::Privileged, version: Version::LATEST };
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        })
    }
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.version.0 {
            None => write!(f, "{}:latest", self.level),
            Some(minor) => write!(f, "{}:v1.{minor}", self.level),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_minor_versions() {
        for (text, expected) in [("latest", Some(None)), ("v1.0", Some(Some(0))), ("v1.24", Some(Some(24)))] {
            assert_eq!(Version::parse(text).ok().map(|v| v.0), expected, "{text}");
        }
        for bad in ["", "1.24", "v1.", "v1.024", "v1.+4", "v2.0", "v1.24.1"] {
            assert_eq!(Version::parse(bad), Err("must be \"latest\" or \"v1.x\""), "{bad}");
        }
        assert!(Version::LATEST.has(99) && Version(Some(24)).has(24) && !Version(Some(24)).has(25));
    }
}
