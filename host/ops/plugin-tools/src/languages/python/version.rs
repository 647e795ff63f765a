//! Compares the interpreter's version with version specifiers, as defined by PEP 440.

use pep440_rs::{Version, VersionSpecifier};

/// The version of the CPython that componentize-py embeds.
pub(super) const VERSION: &str = "3.14.0";
/// The version for which wheels are selected.
pub(super) const SERIES: &str = "3.14";

/// Whether the interpreter satisfies all specifiers of a list. Returns `None` if one is invalid.
pub(super) fn satisfies(specifiers: &str) -> Option<bool> {
    let own: Version = VERSION.parse().ok()?;

    // Like pip, and unlike `VersionSpecifiers`, this accepts a trailing comma.
    let mut clauses = specifiers.split(',').filter(|clause| !clause.trim().is_empty());
    clauses.try_fold(true, |all, clause| Some(clause.parse::<VersionSpecifier>().ok()?.contains(&own) && all))
}
