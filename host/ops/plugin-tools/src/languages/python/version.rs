//! Compares the interpreter's version with version specifiers, as defined by PEP 440.

use std::cmp::Ordering;

/// The version of the CPython that componentize-py embeds.
pub(super) const VERSION: &str = "3.14.0";
/// The version for which wheels are selected.
pub(super) const SERIES: &str = "3.14";

const OPERATORS: [&str; 8] = ["===", "~=", "==", "!=", "<=", ">=", "<", ">"];

/// Whether the interpreter satisfies all specifiers of a list. Returns `None` if one is invalid.
pub(super) fn satisfies(specifiers: &str) -> Option<bool> {
    let clauses = specifiers.split(',').map(str::trim).filter(|clause| !clause.is_empty());
    clauses.map(matches).try_fold(true, |all, one| Some(one? && all))
}

fn matches(clause: &str) -> Option<bool> {
    let operator = OPERATORS.into_iter().find(|operator| clause.starts_with(operator))?;
    let operand = clause[operator.len()..].trim();
    if operator == "===" {
        return Some(operand == VERSION);
    }

    let (mut own, _) = parse(VERSION)?;
    let (mut release, suffix) = parse(operand.trim_end_matches(".*"))?;
    own.resize(own.len().max(release.len()), 0);
    if operand.ends_with(".*") {
        let is_valid = suffix.is_eq() && ["==", "!="].contains(&operator);
        return is_valid.then(|| own.starts_with(&release) == (operator == "=="));
    }

    let series = release.split_last().map(|(_, series)| series.to_vec())?;
    release.resize(own.len(), 0);
    let order = own.cmp(&release).then(suffix.reverse());
    match operator {
        "~=" => (!series.is_empty()).then(|| order.is_ge() && own.starts_with(&series)),
        "==" => Some(order.is_eq()),
        "!=" => Some(order.is_ne()),
        "<=" => Some(order.is_le()),
        ">=" => Some(order.is_ge()),
        "<" => Some(order.is_lt()),
        _ => Some(order.is_gt()),
    }
}

/// Returns the numbers of a release, and whether its suffix puts it before or after the final release.
fn parse(version: &str) -> Option<(Vec<u64>, Ordering)> {
    let version = version.trim_start_matches('v');
    let end = version.find(|it: char| !it.is_ascii_digit() && it != '.').unwrap_or(version.len());
    let (release, suffix) = version.split_at(end);
    let release = if suffix.is_empty() { release } else { release.trim_end_matches('.') };

    let order = match suffix.trim_start_matches(['-', '_']).trim_end_matches(|it: char| it.is_ascii_digit()) {
        "" if suffix.is_empty() => Ordering::Equal,
        "a" | "alpha" | "b" | "beta" | "c" | "rc" | "pre" | "preview" | "dev" => Ordering::Less,
        "" | "post" | "rev" | "r" => Ordering::Greater,
        _ => return None,
    };
    Some((release.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?, order))
}
