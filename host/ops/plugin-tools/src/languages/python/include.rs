//! The patterns of `include` in `[tool.orlop]`: `*` is any part of a name, and `**` any number of directories.

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pattern {
    pub(super) text: String,
    /// Its line in the main file.
    pub(super) line: usize,
}

impl Pattern {
    pub(super) fn new(text: &str, line: usize) -> Result<Self, String> {
        if text.split('/').any(|part| part.is_empty() || part.starts_with('.')) {
            return Err(format!(
                "invalid pattern `{text}` in `include`; expected a relative path such as `data/*.csv` or `data/**`, \
                 in which no name starts with a dot"
            ));
        }
        Ok(Self { text: text.to_owned(), line })
    }

    pub(super) fn matches(&self, file: &str) -> bool {
        matches_path(&Vec::from_iter(self.text.split('/')), &Vec::from_iter(file.split('/')))
    }

    /// Whether a file in a directory, or in its subdirectories, can match.
    pub(super) fn matches_below(&self, directory: &str) -> bool {
        let mut parts = self.text.split('/');
        for name in directory.split('/') {
            match parts.next() {
                Some("**") => return true,
                Some(part) if matches_name(part, name) => {}
                _ => return false,
            }
        }
        parts.next().is_some()
    }
}

fn matches_path(pattern: &[&str], path: &[&str]) -> bool {
    match (pattern, path) {
        ([], []) | (["**"], [_, ..]) => true,
        (["**", rest @ ..], [_, below @ ..]) => matches_path(rest, path) || matches_path(pattern, below),
        ([part, rest @ ..], [name, below @ ..]) => matches_name(part, name) && matches_path(rest, below),
        _ => false,
    }
}

fn matches_name(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    name.strip_prefix(start).is_some_and(|name| {
        (0..=name.len()).filter_map(|at| name.get(at..)).any(|end| matches_name(rest, end))
    })
}
