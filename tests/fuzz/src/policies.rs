//! The objects and annotations in the files of a Rego plugin, which the build and the interpreter both read.

#[path = "../../../plugins/interpreters/rego/src/program.rs"]
#[expect(dead_code, reason = "only the parsers are fuzzed")]
mod program;
#[path = "../../../plugins/interpreters/rego/src/source.rs"]
#[expect(dead_code, reason = "only the parsers are fuzzed")]
mod source;

use anyhow::{Result, ensure};

pub(crate) fn seeds() -> Result<Vec<Vec<u8>>> {
    let annotated = "# METADATA\n# custom:\n#   matchers: {kinds: [{kinds: [Pod]}]}\npackage a\n\n# METADATA\n# title: b\nb := 1\n";
    let list = r#"{"kind": "List", "items": [{"kind": "A"}]} {"kind": "B"}"#;
    Ok([vec![annotated.into(), list.into()], crate::seeds::yaml()?].concat())
}

/// An edit of the Rego must not look like an edit of its annotations.
pub(crate) fn run(input: &[u8]) -> Result<()> {
    let text = String::from_utf8_lossy(input);
    let _ = source::objects(input);
    let Ok(annotations) = source::annotations(&text) else { return Ok(()) };

    let edited = source::annotations(&format!("a := 1\n{}\nb := 2", text.trim_start_matches('\u{feff}')))?;
    ensure!(edited.len() == annotations.len(), "a rule changed the number of annotations");
    for (before, after) in annotations.into_iter().zip(edited) {
        ensure!(after.line == before.line + 1, "an annotation has the wrong line");
        ensure!(before.checksum() == after.checksum(), "a rule changed an annotation");
    }
    Ok(())
}
