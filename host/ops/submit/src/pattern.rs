//! The names of output files, such as `logs/%x-%A_%3a.out`.

use crate::error::Expected;
use crate::launcher::quote;
use crate::{Context, Error};
use std::path::{Path, PathBuf};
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
    pub(crate) text: String,
}

impl Pattern {
    /// Returns the file that a job in `directory` writes, if its name has no fields.
    pub(crate) fn literal(&self, context: &Context, directory: &Path) -> Option<PathBuf> {
        (!self.text.contains('%')).then(|| context.resolve(directory, &self.text))
    }

    /// Refuses a file that would be lost with the container.
    pub(crate) fn check_shared(&self, context: &Context, directory: &Path) -> Result<(), Error> {
        let user = context.user.as_deref().unwrap_or("%u");
        let path = context.resolve(directory, &self.text.replace("%u", user));
        if context.is_shared(&path) || path == Path::new("/dev/null") {
            return Ok(());
        }
        if context.home.is_none() {
            return Err(Error::Conflict(
                "the job cannot write an output file, because this namespace has no home directory; remove --output \
                 and --error, and use `kubectl logs`",
            ));
        }
        Err(context.not_shared(path, "write the output to one of them"))
    }
}

impl FromStr for Pattern {
    type Err = Expected;

    fn from_str(text: &str) -> Result<Self, Expected> {
        let mut pattern = Self { text: text.to_owned(), ..Self::default() };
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
                "a" => &padded("${SLURM_ARRAY_TASK_ID:-4294967294}"),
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
