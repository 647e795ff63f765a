//! The patterns of `include` in `[tool.orlop]`: `*` is any part of a name, and `**` any number of directories.

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) text: String,
    /// Its line in the main file.
    pub(super) line: usize,
    files: GlobSet,
    /// The directories on the way to those files.
    directories: GlobSet,
}

impl Pattern {
    pub(super) fn new(text: &str, line: usize) -> Result<Self, String> {
        if text.split('/').any(|part| part.is_empty() || part.starts_with('.')) {
            return Err(format!(
                "invalid pattern `{text}` in `include`; expected a relative path such as `data/*.csv` or `data/**`, \
                 in which no name starts with a dot"
            ));
        }

        let parents = text.match_indices('/').map(|(end, _)| &text[..end]);
        let is_recursive = text.rsplit('/').next() == Some("**");
        let directories = parents.chain(is_recursive.then_some(text));

        let invalid =
            |error: globset::Error| format!("invalid pattern `{text}` in `include`: {}", error.kind());
        Ok(Self {
            text: text.to_owned(),
            line,
            files: compile([text]).map_err(invalid)?,
            directories: compile(directories).map_err(invalid)?,
        })
    }

    pub(super) fn matches(&self, file: &str) -> bool {
        self.files.is_match(file)
    }

    /// Whether a file in a directory, or in its subdirectories, can match.
    pub(super) fn matches_below(&self, directory: &str) -> bool {
        self.directories.is_match(directory)
    }
}

/// Only `*` is special, so that a file's full name selects that file and no other.
fn compile<'a>(patterns: impl IntoIterator<Item = &'a str>) -> Result<GlobSet, globset::Error> {
    let mut set = GlobSetBuilder::new();
    for pattern in patterns {
        let escaped = Vec::from_iter(pattern.split('*').map(globset::escape)).join("*");
        set.add(GlobBuilder::new(&escaped).literal_separator(true).backslash_escape(false).build()?);
    }
    set.build()
}
