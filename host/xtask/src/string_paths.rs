//! Counts the fields that clients of the API address by a string, and finds resources that are named a second time.
//!
//! A misspelt path reads as an empty value, so clients read objects through types. What remains handles objects of any
//! kind, or formats whose fields users choose.

use crate::shell::root;
use anyhow::{Context, Result};
use regex::Regex;
use std::fs;
use std::path::{Path, PathBuf};

/// The number of string paths that exist. Lower it when you remove some.
const ALLOWED: usize = 190;

/// The groups of `host/` whose crates are clients. The API server is driven by its schema instead.
const CLIENTS: &[&str] = &["app", "control", "node", "ops", "trust"];

/// `object["spec"]["replicas"]`, `text(object, "/spec/nodeName")`, `object.pointer("/spec")` and `value_at("spec")`.
const PATH: &str =
    r#"[\w)\]]\["\w+"\](?:\["\w+"\])*|, "/\w+(?:/\w+)+"\)|\.(?:pointer|pointer_mut|value_at)\(""#;
/// A resource with a literal plural.
const RESOURCE: &str = r#"Gvr::new\([^()]*, "[a-z]+"\)"#;

/// Returns a message for each violation.
pub(crate) fn violations() -> Result<Vec<String>> {
    let path = Regex::new(PATH)?;
    let resource = Regex::new(RESOURCE)?;

    let mut violations = Vec::new();
    let mut count = 0;
    for file in sources()? {
        let text = fs::read_to_string(root().join(&file))
            .with_context(|| format!("cannot read {}", file.display()))?;
        let source = without_tests(&text);

        count += path.find_iter(source).count();
        if let Some(found) = resource.find(source) {
            let (file, found) = (file.display(), found.as_str());
            violations.push(format!("{file}: take `{found}` from orlop_types::resources"));
        }
    }

    violations.extend(count_violation(count, ALLOWED));
    Ok(violations)
}

fn count_violation(count: usize, allowed: usize) -> Option<String> {
    let remedy = match count.cmp(&allowed) {
        std::cmp::Ordering::Equal => return None,
        std::cmp::Ordering::Less => "lower ALLOWED in host/xtask/src/string_paths.rs",
        std::cmp::Ordering::Greater => "read the new ones through a type (docs/internals/contributing.md)",
    };
    Some(format!("clients of the API address {count} fields by a string instead of {allowed}: {remedy}"))
}

/// Returns the clients' source files, relative to the workspace.
fn sources() -> Result<Vec<PathBuf>> {
    let mut directories: Vec<PathBuf> = CLIENTS.iter().map(|group| Path::new("host").join(group)).collect();
    let mut files = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root().join(&directory))? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            if is_left_out(&entry.file_name().to_string_lossy()) {
                continue;
            }

            if entry.file_type()?.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                files.push(path);
            }
        }
    }
    Ok(files)
}

/// Tests may use paths, and templates are plugins.
fn is_left_out(name: &str) -> bool {
    ["examples", "node_modules", "templates", "testdata", "testing", "testing.rs", "tests", "tests.rs"]
        .contains(&name)
}

fn without_tests(text: &str) -> &str {
    let is_inline = |(at, marker): &(usize, &str)| {
        let rest = text.get(at + marker.len()..).unwrap_or_default();
        rest.lines().next().is_some_and(|line| line.contains("mod ") && line.ends_with('{'))
    };
    let end = text.match_indices("#[cfg(test)]\n").find(is_inline).map(|(at, _)| at);
    end.and_then(|end| text.get(..end)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_a_path_counts_once() {
        let source = r#"pod["spec"]["nodeName"]; text(pod, "/spec/nodeName"); pod.pointer("/spec");
            pod.value_at("spec"); pod[field]; ["spec"]; pod.spec.node_name"#;
        assert_eq!(Regex::new(PATH).unwrap().find_iter(source).count(), 4);
    }

    #[test]
    fn only_an_inline_module_of_tests_ends_the_source() {
        let source = "#[cfg(test)]\nmod tests;\nfn a() {}\n";
        assert_eq!(without_tests(source), source);
        assert_eq!(without_tests(&format!("{source}#[cfg(test)]\nmod tests {{\n}}\n")), source);
    }

    #[test]
    fn the_allowance_follows_the_count_down_but_not_up() {
        assert_eq!(count_violation(7, 7), None);
        assert!(count_violation(6, 7).unwrap().contains("lower ALLOWED"));
        assert!(count_violation(8, 7).unwrap().contains("through a type"));
    }
}
