//! The examples in `--help`, which are written in `examples.txt`.
//!
//! In that file, a line `== COMMAND` starts the examples of a command. A test parses each of them.

const EXAMPLES: &str = include_str!("examples.txt");

/// Returns the examples of a command such as `token create`, as lines of a shell script.
pub(super) fn of(path: &str) -> Option<&'static str> {
    EXAMPLES.split("== orlop").find_map(|section| {
        let (name, examples) = section.split_once('\n')?;
        (name.trim() == path).then(|| examples.trim())
    })
}
