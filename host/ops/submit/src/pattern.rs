//! The names of output files, such as `logs/%x-%A_%3a.out`.

use crate::error::Expected;
use crate::launcher::quote;
use std::path::Path;
use std::str::FromStr;

const EXPECTED: Expected =
    Expected("a file name, in which % is followed by one of x, j, J, A, a, u, N, n, t, s and %");
const MAX_WIDTH: u8 = 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct Pattern {
    /// A shell word that expands to the name.
    pub(crate) word: String,
    pub(crate) is_per_job: bool,
    pub(crate) is_per_node: bool,
    /// The text before the first `%`.
    prefix: String,
}

impl Pattern {
    /// Whether this names a regular file outside `home`, whatever its fields expand to.
    pub(crate) fn is_outside(&self, home: &Path) -> bool {
        let path = Path::new(&self.prefix);
        let may_be_inside =
            path.starts_with(home) || home.to_string_lossy().starts_with(self.prefix.as_str());
        path.is_absolute() && !path.starts_with("/dev") && !may_be_inside
    }
}

impl FromStr for Pattern {
    type Err = Expected;

    fn from_str(text: &str) -> Result<Self, Expected> {
        let prefix = text.split_once('%').map_or(text, |(prefix, _)| prefix);
        let mut pattern = Self { prefix: prefix.to_owned(), ..Self::default() };
        let mut rest = text;
        if let Some(relative) = text.strip_prefix("~/") {
            pattern.word += "\"$HOME\"/";
            rest = relative;
        }

        while let Some((literal, field)) = rest.split_once('%') {
            let (width, field) = field.split_at(field.find(|c: char| !c.is_ascii_digit()).ok_or(EXPECTED)?);
            let (letter, tail) = field.split_at_checked(1).ok_or(EXPECTED)?;
            let padded = |number: &str| match width.parse::<u8>() {
                Ok(width) => format!("$(printf %0{}d {number})", width.min(MAX_WIDTH)),
                Err(_) => number.to_owned(),
            };

            let value = match letter {
                "%" => "%",
                "s" => "batch",
                "x" => "$SLURM_JOB_NAME",
                "u" => "$SLURM_JOB_USER",
                "N" => "$SLURMD_NODENAME",
                "n" | "t" => &padded("$SLURM_NODEID"),
                "j" | "J" => &padded("$SLURM_JOB_ID"),
                "A" => &padded("${SLURM_ARRAY_JOB_ID:-$SLURM_JOB_ID}"),
                "a" => &padded("${SLURM_ARRAY_TASK_ID:-0}"),
                _ => return Err(EXPECTED),
            };
            pattern.word += &format!("{}\"{value}\"", quote(literal));
            pattern.is_per_job |= matches!(letter, "j" | "J" | "A");
            pattern.is_per_node |= matches!(letter, "N" | "n" | "t");
            rest = tail;
        }

        pattern.word += &quote(rest);
        Ok(pattern)
    }
}
