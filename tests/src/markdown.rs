//! Markdown code blocks and expected output.

/// A fenced block.
pub struct Block {
    /// The anchor of the heading above it.
    pub anchor: String,
    /// The word after the opening fence.
    pub language: String,
    /// The lines between the fences.
    pub lines: Vec<String>,
}

impl Block {
    /// Whether the block's lines appear consecutively in a text, ignoring indentation.
    pub fn is_in(&self, text: &str) -> bool {
        let wanted: Vec<&str> = self.lines.iter().map(|line| line.trim()).collect();
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        !wanted.is_empty() && lines.windows(wanted.len()).any(|window| window == wanted)
    }
}

/// The fenced blocks of a page, including those that are indented in a list.
pub fn blocks(markdown: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut heading = "";
    let mut lines = markdown.lines();
    while let Some(line) = lines.next() {
        if line.starts_with('#') {
            heading = line.trim_start_matches(['#', ' ']);
        }
        let Some((indent, language)) = line.split_once("```").filter(|(before, _)| before.trim().is_empty())
        else {
            continue;
        };

        let body = lines.by_ref().map(|line| line.strip_prefix(indent).unwrap_or(line));
        blocks.push(Block {
            anchor: anchor(heading),
            language: language.to_owned(),
            lines: body.take_while(|line| !line.starts_with("```")).map(str::to_owned).collect(),
        });
    }
    blocks
}

fn anchor(heading: &str) -> String {
    heading.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && c != '-', "")
}

/// Whether a line matches the expected one. `…` matches any text, and all whitespace is equivalent.
pub fn fits(promise: &str, line: &str) -> bool {
    let squeeze = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (promise, line) = (squeeze(promise), squeeze(line));
    let parts: Vec<&str> = promise.split('…').map(str::trim).collect();
    let Some((first, others)) = parts.split_first() else { return false };
    let Some(mut rest) = line.strip_prefix(first) else { return false };
    for (i, part) in others.iter().enumerate() {
        if i + 1 == others.len() {
            return rest.ends_with(part);
        }
        let Some(at) = rest.find(part) else { return false };
        rest = rest.get(at + part.len()..).unwrap_or_default();
    }
    rest.is_empty()
}

#[test]
fn expected_lines_are_matched() {
    assert!(fits("a   … c", "a b c"));
    assert!(fits("… ok", "test x ... ok"));
    assert!(fits("end…", "end of it"));
    assert!(!fits("a b", "a b c"));
    assert!(!fits("a … d", "a b c"));
    assert!(!fits("… failed", "2 passed"));
}

#[test]
fn quotes_are_found() {
    let quote = |text: &str| blocks(&format!("```rust\n{text}\n```\n")).remove(0);
    assert!(quote("b\n  c").is_in("a\n    b\n    c\nd"));
    assert!(!quote("a\nc").is_in("a\nb\nc"));
    assert!(!quote("a\nb").is_in("a"));
}
