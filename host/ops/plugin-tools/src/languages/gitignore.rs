//! Evaluates `.gitignore` files without git, so that a plugin has the same files on every host.

use regex::Regex;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The patterns that apply below a plugin's directory. It does not matter whether that directory is itself ignored.
pub(super) struct GitIgnore {
    directory: PathBuf,
    /// The root of the repository, or else the plugin's directory.
    root: PathBuf,
    patterns: BTreeMap<PathBuf, Vec<Pattern>>,
}

struct Pattern {
    /// Matches a relative path. That of a directory ends with a slash.
    regex: Regex,
    is_negated: bool,
}

impl GitIgnore {
    pub(super) fn new(directory: &Path) -> Self {
        let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
        let root = directory.ancestors().find(|it| it.join(".git").exists()).unwrap_or(&directory).to_owned();
        Self { directory, root, patterns: BTreeMap::new() }
    }

    /// Whether a file, or a directory on the way to it, is ignored.
    pub(super) fn contains(&mut self, name: &str) -> bool {
        let mut directories = name.match_indices('/').map(|(end, _)| &name[..end]);
        directories.any(|directory| self.matches(directory, "/")) || self.matches(name, "")
    }

    /// The last matching pattern of the nearest file decides.
    fn matches(&mut self, name: &str, suffix: &str) -> bool {
        let path = self.directory.join(name);
        for base in path.ancestors().skip(1).take_while(|base| base.starts_with(&self.root)) {
            let relative = format!("{}{suffix}", path.strip_prefix(base).unwrap_or(&path).display());
            let patterns = self.patterns.entry(base.to_owned()).or_insert_with(|| read(base));
            if let Some(pattern) = patterns.iter().rfind(|pattern| pattern.regex.is_match(&relative)) {
                return !pattern.is_negated;
            }
        }
        false
    }
}

fn read(directory: &Path) -> Vec<Pattern> {
    let mut patterns = Vec::new();
    for bytes in [".git/info/exclude", ".gitignore"].iter().flat_map(|name| fs::read(directory.join(name))) {
        let text = String::from_utf8_lossy(&bytes);
        patterns.extend(text.trim_start_matches('\u{feff}').lines().filter_map(Pattern::parse));
    }
    patterns
}

impl Pattern {
    /// Returns `None` for a comment, and for an invalid pattern, which matches nothing in git.
    fn parse(line: &str) -> Option<Self> {
        let line = if line.ends_with("\\ ") { line } else { line.trim_end_matches(' ') };
        if line.is_empty() || line.starts_with('#') {
            return None;
        }

        let glob = line.strip_prefix('!').unwrap_or(line);
        let end = if glob.ends_with('/') { "/" } else { "/?" };
        let glob = glob.trim_end_matches('/');
        let start = if glob.contains('/') { "" } else { "(.*/)?" };

        let mut body = String::new();
        let mut parts = glob.trim_start_matches('/').split('/').peekable();
        while let Some(part) = parts.next() {
            match (part, parts.peek()) {
                ("**", Some(_)) => body.push_str("(.*/)?"),
                ("**", None) => body.push_str(".+"),
                (_, Some(_)) => body.extend([translate(part)?.as_str(), "/"]),
                (_, None) if part == "*" => body.push_str("[^/]+"),
                (_, None) => body.push_str(&translate(part)?),
            }
        }

        let regex = Regex::new(&format!("^{start}{body}{end}$")).ok()?;
        Some(Self { regex, is_negated: line.starts_with('!') })
    }
}

/// Converts the pattern of one name to a regular expression.
fn translate(glob: &str) -> Option<String> {
    let mut output = String::new();
    let mut characters = glob.chars();
    while let Some(character) = characters.next() {
        match character {
            '*' => output.push_str("[^/]*"),
            '?' => output.push_str("[^/]"),
            '\\' => output.push_str(&regex::escape(&characters.next()?.to_string())),
            '[' => {
                let rest = characters.as_str();
                let end = rest.find(":]]").map(|end| end + 2).or_else(|| rest.find(']'))?;
                let class = &rest[..end];
                let class = class.strip_prefix('!').map_or_else(|| class.to_owned(), |it| format!("^/{it}"));
                output.extend(["[", &class, "]"]);
                characters = rest[end + 1..].chars();
            }
            _ => output.push_str(&regex::escape(&character.to_string())),
        }
    }
    Some(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_do_in_git() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join(".git/info")).unwrap();
        fs::create_dir_all(root.path().join("p/lib")).unwrap();
        for (name, text) in [
            (".git/info/exclude", "mine\n"),
            (".gitignore", "*.pem \r\n/top\np/one\nout/\n**/a/**/z\n*.py[cod]\n#b\n\\#c\nd/*\n!d/keep\n"),
            ("p/lib/.gitignore", "!ca.pem\n"),
        ] {
            fs::write(root.path().join(name), text).unwrap();
        }

        let mut ignore = GitIgnore::new(&root.path().join("p"));
        for name in ["mine", "lib/key.pem", "ca.pem", "one", "x/out/y", "a/z", "a/b/c/z", "m.pyc", "#c"] {
            assert!(ignore.contains(name), "{name}");
        }
        for name in ["lib/ca.pem", "top", "lib/one", "out", "m.py", "#b", "d/x", "pem"] {
            assert!(!ignore.contains(name), "{name}");
        }
    }
}
