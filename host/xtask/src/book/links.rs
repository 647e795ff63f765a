//! Finds and rewrites inline Markdown links. The check of the finished site reports a link that this misses.

use crate::shell::root;
use std::path::{Path, PathBuf};

/// Returns the link destinations in a line, without their anchors.
pub(super) fn destinations(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next()).filter(|path| !path.is_empty())
}

/// Replaces the destinations for which `replace` returns a new one, except in code blocks.
pub(super) fn rewrite(markdown: &str, mut replace: impl FnMut(&str) -> Option<String>) -> String {
    let mut result = String::new();
    let mut is_code = false;
    for line in markdown.split_inclusive('\n') {
        is_code ^= line.trim_start().starts_with("```");

        let mut rest = line;
        while !is_code && let Some((text, link)) = rest.split_once("](") {
            let (destination, after) = link.split_at(link.find([')', '#']).unwrap_or_default());
            let replacement = if destination.is_empty() { None } else { replace(destination) };
            result.extend([text, "](", replacement.as_deref().unwrap_or(destination)]);
            rest = after;
        }
        result.push_str(rest);
    }
    result
}

/// Returns the file or directory that a link in `page` leads to. Both paths are relative to the repository's root.
pub(super) fn resolve(page: &Path, destination: &str) -> Option<PathBuf> {
    let root = root().canonicalize().ok()?;
    let path = root.join(page.parent()?).join(destination).canonicalize().ok()?;
    path.strip_prefix(root).ok().map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewriting_keeps_anchors_and_code_blocks() {
        let page = "[a](b#c) [d](#e) [f](g)\n  ```go\n  h[i](j)\n  ```\n[k](l) ](m";
        let rewritten = rewrite(page, |path| (path != "g").then(|| format!("{path}.md")));
        assert_eq!(rewritten, "[a](b.md#c) [d](#e) [f](g)\n  ```go\n  h[i](j)\n  ```\n[k](l.md) ](m");
    }

    #[test]
    fn links_resolve_only_inside_the_repository() {
        let page = Path::new("docs/README.md");
        assert_eq!(resolve(page, "../wit/"), Some("wit".into()));
        assert_eq!(resolve(page, "../.."), None);
        assert_eq!(resolve(page, "https://example.com"), None);
    }
}
