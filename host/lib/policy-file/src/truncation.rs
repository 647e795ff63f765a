//! Recognizes a file whose copy was aborted. Its first part can be valid YAML that lacks objects, fields or restrictions.
//!
//! YAML has no end, so only a file with markers is always recognized. Any other file is compared with the version that
//! it replaces, and is rejected only if it ends in the middle of a line.

const BEGIN: &str = "# orlop:begin";
const END: &str = "# orlop:end";
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
/// A full disk or a broken connection usually ends a copy at a multiple of this size.
const BLOCK_SIZE: usize = 1024;

/// Why a file is incomplete. The operator must write it again.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Truncated {
    /// It has the first marker, but not the second.
    #[error("it is incomplete: it has `{BEGIN}`, but does not end with `{END}`")]
    MissingMarker,
    /// It has only the second marker, which protects nothing.
    #[error("it has `{END}`, but no line `{BEGIN}`; add that as its first line")]
    MissingBegin,
    /// It has no markers, and ends as an aborted copy does.
    #[error("its last line looks cut off; copy the file again, or add a line break if it is complete")]
    PartialLine,
}

/// `previous` is the last complete version, which is empty for a new file. It is `None` if that is unknown.
///
/// # Errors
/// [`Truncated`]
pub fn check(text: &[u8], previous: Option<&[u8]>) -> Result<(), Truncated> {
    // An indented marker may be part of a value, such as a file in a ConfigMap.
    let lines = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text).split(|byte| *byte == b'\n');
    let has = |marker: &str| lines.clone().any(|line| line.starts_with(marker.as_bytes()));
    if has(BEGIN) {
        let is_complete = text.trim_ascii_end().ends_with(END.as_bytes());
        return if is_complete { Ok(()) } else { Err(Truncated::MissingMarker) };
    }
    if has(END) {
        return Err(Truncated::MissingBegin);
    }

    // JSON and YAML's flow style have an end.
    let is_flow = text.starts_with(b"{") && text.ends_with(b"}");
    if text.is_empty() || text.ends_with(b"\n") || is_flow {
        return Ok(());
    }
    if BEGIN.as_bytes().starts_with(text) {
        return Err(Truncated::MissingMarker);
    }

    // Some tools never write a final line break.
    let Some(previous) = previous.filter(|it| it.is_empty() || it.ends_with(b"\n")) else { return Ok(()) };
    let is_prefix = previous.strip_prefix(text).is_some_and(|rest| !rest.trim_ascii().is_empty());
    if is_prefix || text.len().is_multiple_of(BLOCK_SIZE) {
        return Err(Truncated::PartialLine);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cut_of_a_file_with_markers_is_recognized() {
        let text = b"# orlop:begin\na: 1\n---\nb: 2\n# orlop:end";
        for length in 1..text.len() {
            assert_eq!(check(&text[..length], None), Err(Truncated::MissingMarker), "{length}");
        }
        assert_eq!(check(text, None), Ok(()));
    }

    #[test]
    fn a_partial_line_is_told_from_an_edit() {
        let previous = Some(b"a: 1\nb: 20\n".as_slice());
        let block = format!("a: {}", "x".repeat(BLOCK_SIZE - 3));
        for cut in ["a: 1", "a: 1\nb: 2", block.as_str()] {
            assert_eq!(check(cut.as_bytes(), previous), Err(Truncated::PartialLine), "{cut}");
            assert_eq!(check(cut.as_bytes(), None), Ok(()), "{cut}");
        }

        for edit in ["a: 1\n", "a: 1\nb: 20", "a: 2"] {
            assert_eq!(check(edit.as_bytes(), previous), Ok(()), "{edit}");
        }
        assert_eq!(check(b"b: 2", Some(b"b: 20".as_slice())), Ok(()));
    }

    #[test]
    fn a_marker_counts_wherever_its_line_is() {
        for header in ["\u{feff}", "---\n", "\r\n# Managed by a tool\r\n"] {
            let cut = format!("{header}# orlop:begin\r\na: 1\r\n");
            assert_eq!(check(cut.as_bytes(), None), Err(Truncated::MissingMarker), "{header:?}");
            assert_eq!(check(format!("{cut}# orlop:end\r\n").as_bytes(), None), Ok(()), "{header:?}");
        }

        assert_eq!(check(b"a: 1\n# orlop:end\n", None), Err(Truncated::MissingBegin));
        assert_eq!(check(b"file: |\n  # orlop:begin\n  # orlop:end\nb: 2\n", None), Ok(()));
    }
}
