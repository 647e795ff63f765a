//! Limits on what a CRD makes the API server compile and keep in memory.

use super::super::custom::patterns::Patterns;
use super::super::custom::{structural, versions};
use crate::json::{at, items, text};
use orlop_apimachinery::field::{Path, forbidden};
use orlop_apimachinery::status::Cause;
use serde_json::Value;

const MAX_VERSIONS: usize = 100;
const MAX_PRINTER_COLUMNS: usize = 100;
const MAX_PATTERNS: usize = 1000;
const MAX_PATTERN_BYTES: usize = 16 << 10;
const MAX_TOTAL_PATTERN_BYTES: usize = 256 << 10;
const MAX_COMPILED_BYTES: usize = 64 << 20;
const MAX_RULES: usize = 5000;
const MAX_RULE_BYTES: usize = 1 << 20;
const MAX_REGEX_CALLS: usize = 250;
/// Each call of these CEL functions compiles a pattern of its own, of up to 1 MiB.
const REGEX_FUNCTIONS: [&str; 3] = ["matches", "find", "findAll"];

/// The patterns of all versions, compiled.
///
/// # Errors
/// The first limit that the spec exceeds.
pub(super) fn check(spec: &Value) -> Result<Patterns, Cause> {
    let within = |amount: usize, limit: usize, unit: &str| {
        let reason = || format!("the CRD has more than {limit} {unit}");
        if amount <= limit { Ok(()) } else { Err(forbidden(&Path::new("spec").child("versions"), &reason())) }
    };
    within(versions(spec).count(), MAX_VERSIONS, "versions")?;
    for version in versions(spec) {
        for list in ["additionalPrinterColumns", "selectableFields"] {
            within(items(version, &[list]).len(), MAX_PRINTER_COLUMNS, &format!("{list} in one version"))?;
        }
    }
    let schemas = || versions(spec).filter_map(|version| at(version, &["schema", "openAPIV3Schema"]));
    let (mut rules, mut rule_bytes, mut regex_calls, mut compiled) = (0, 0, 0, 0);
    for schema in schemas() {
        structural::walk(schema, "", &mut |_, inner| {
            for rule in items(inner, &["x-kubernetes-validations"]) {
                rules += 1;
                for source in [text(rule, &["rule"]), text(rule, &["messageExpression"])] {
                    rule_bytes += source.len();
                    compiled += orlop_cel::pattern_weight(source);
                    let words = source.split(|c: char| !c.is_ascii_alphanumeric());
                    regex_calls += words.filter(|word| REGEX_FUNCTIONS.contains(word)).count();
                }
            }
        });
    }
    within(rules, MAX_RULES, "validation rules")?;
    within(rule_bytes, MAX_RULE_BYTES, "bytes of validation rules")?;
    within(regex_calls, MAX_REGEX_CALLS, "uses of matches, find and findAll in validation rules")?;
    let patterns = Patterns::of(schemas());
    within(patterns.sources().len(), MAX_PATTERNS, "distinct patterns")?;
    within(patterns.sources().map(str::len).max().unwrap_or(0), MAX_PATTERN_BYTES, "bytes in one pattern")?;
    within(patterns.sources().map(str::len).sum(), MAX_TOTAL_PATTERN_BYTES, "bytes of distinct patterns")?;
    within(compiled, MAX_COMPILED_BYTES, "bytes of compiled patterns")?;
    for source in patterns.sources() {
        compiled += match patterns.get(source) {
            Some(Ok(pattern)) => pattern.size,
            Some(Err(regex::Error::CompiledTooBig(size))) => *size,
            _ => 0,
        };
        within(compiled, MAX_COMPILED_BYTES, "bytes of compiled patterns")?;
    }
    Ok(patterns)
}
