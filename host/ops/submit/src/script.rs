//! Reads a batch script: its interpreter, its `#SBATCH` lines, and the commands that affect how it runs.

use crate::{BatchOptions, Context, Error};
use clap::error::ErrorKind;
use clap::{Args, Command, FromArgMatches};

/// The size of the largest script. The annotations of a pod can have twice as much.
pub const MAX_SCRIPT_BYTES: usize = 128 << 10;
const MAX_OPTIONS: usize = 256;

/// Commands that a job does not have, and what to do instead.
const SLURM_COMMANDS: [(&str, &str); 3] = [
    (
        "srun",
        "remove it: the script runs on each node, or for each task with --launch=per-task; for MPI, use mpirun",
    ),
    ("scontrol", "MASTER_ADDR names the first node, and SLURM_JOB_NODELIST lists all nodes"),
    ("sbatch", "submit the next job beforehand, with --dependency"),
];

/// A script with Unix line endings.
#[derive(Clone, Debug)]
pub struct Script {
    pub(crate) name: String,
    pub(crate) text: String,
}

impl Script {
    /// `name` is the default name of the job.
    ///
    /// # Errors
    /// The script is empty, too large, or not text.
    pub fn new(name: &str, bytes: &[u8]) -> Result<Self, Error> {
        if bytes.len() > MAX_SCRIPT_BYTES {
            return Err(Error::LargeScript);
        }
        let is_binary = |line: &[u8]| line.contains(&0) || str::from_utf8(line).is_err();
        if let Some(index) = bytes.split(|byte| *byte == b'\n').position(is_binary) {
            return Err(Error::NotText { line: index + 1 });
        }

        let text = String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').replace("\r\n", "\n");
        if text.trim().is_empty() {
            return Err(Error::EmptyScript);
        }
        Ok(Self { name: name.to_owned(), text })
    }

    /// Returns the words of the `#!` line. The launcher searches the PATH, so a plain `env` is dropped.
    pub(crate) fn interpreter(&self) -> Vec<&str> {
        let line = self.text.trim_start().lines().next().and_then(|line| line.strip_prefix("#!"));
        let words: Vec<_> = line.unwrap_or_default().split_whitespace().collect();
        match words[..] {
            [env, program] if env.ends_with("/env") => vec![program],
            [env, "-S", ref rest @ ..] if env.ends_with("/env") => [&[env], rest].concat(),
            _ => words,
        }
    }

    pub(crate) fn calls_mpirun(&self) -> bool {
        self.text.lines().any(|line| calls(line, "mpirun") || calls(line, "mpiexec"))
    }

    /// Returns the options of the `#SBATCH` lines, and adds a warning for each line that does not take full effect.
    pub(crate) fn options(
        &self,
        context: &Context,
        warnings: &mut Vec<String>,
    ) -> Result<BatchOptions, Error> {
        let mut directives = Directives::new(context);
        let mut is_header = true;

        for (text, line) in self.text.lines().zip(1..) {
            let trimmed = text.trim();
            is_header &= trimmed.is_empty() || trimmed.starts_with('#');

            let mut notes = Vec::new();
            if let Some(arguments) = text.strip_prefix("#SBATCH").filter(|_| is_header) {
                notes = directives.read(line, arguments)?;
            } else if trimmed.starts_with("#SBATCH") {
                notes
                    .push(format!("{trimmed}: ignored, because it is indented or follows the first command"));
            }
            for (command, advice) in SLURM_COMMANDS.iter().filter(|(command, _)| calls(text, command)) {
                notes.push(format!("{command} is not available; {advice}"));
            }

            warnings.extend(notes.iter().map(|note| format!("line {line}: {note}")));
        }
        Ok(directives.options)
    }
}

/// Guesses whether a line of shell code runs a command.
fn calls(line: &str, command: &str) -> bool {
    let code = line.split_once(" #").map_or(line, |(code, _)| code).trim_start();
    let runs = |statement: &str| {
        let words = statement.split([' ', '\t', '"', '\'', '=', ')']);
        let mut words = words.take_while(|word| !matches!(*word, "echo" | "printf" | "which" | "type"));
        words.any(|word| word.rsplit('/').next() == Some(command))
    };
    !code.starts_with('#') && code.split([';', '|', '&', '(', '`']).any(runs)
}

/// The `#SBATCH` lines that were read so far.
struct Directives<'a> {
    context: &'a Context,
    parser: Command,
    options: BatchOptions,
    count: usize,
}

impl<'a> Directives<'a> {
    fn new(context: &'a Context) -> Self {
        let parser =
            Command::new("#SBATCH").no_binary_name(true).disable_help_flag(true).infer_long_args(true);
        // On the command line, -n selects the namespace.
        let parser = BatchOptions::augment_args(parser).mut_arg("ntasks", |arg| arg.short('n'));
        Self { context, parser, options: BatchOptions::default(), count: 0 }
    }

    /// Returns the line's warnings. Each option is parsed alone, so that an unknown one does not hide the others.
    fn read(&mut self, line: usize, arguments: &str) -> Result<Vec<String>, Error> {
        let invalid = |reason: &str| Error::Directive {
            line,
            text: arguments.trim().to_owned(),
            reason: reason.to_owned(),
        };
        let words = split(arguments).ok_or_else(|| invalid("a quotation mark is not closed"))?;

        let mut warnings = Vec::new();
        for option in words.chunk_by(|_, next| !next.starts_with('-')) {
            self.count += 1;
            if self.count > MAX_OPTIONS {
                return Err(invalid(&format!("a script can have at most {MAX_OPTIONS} options")));
            }

            let reasons = self.apply(option).map_err(|error| match std::error::Error::source(&error) {
                Some(source) => invalid(&source.to_string()),
                None => invalid(
                    error.to_string().trim_start_matches("error: ").lines().next().unwrap_or_default(),
                ),
            })?;
            warnings.extend(reasons.iter().map(|reason| format!("{}: {reason}", option.join(" "))));
        }
        Ok(warnings)
    }

    fn apply(&mut self, option: &[String]) -> Result<Vec<&'static str>, clap::Error> {
        let flag = &option[0];
        let alone = self.parser.try_get_matches_from_mut([flag]);
        if flag == "--" || alone.is_err_and(|error| error.kind() == ErrorKind::UnknownArgument) {
            return Ok(unsupported(flag).into_iter().collect());
        }

        let mut options = BatchOptions::from_arg_matches(&self.parser.try_get_matches_from_mut(option)?)?;
        let mut warnings = options.warnings(self.context);
        // A script often names a partition of the cluster that it was written for.
        if options.job.queue.take_if(|list| self.context.first_usable(list).is_none()).is_some() {
            warnings.push("ignored, because this namespace can use no such queue");
        }

        self.options = options.or(std::mem::take(&mut self.options));
        Ok(warnings)
    }
}

/// Returns the warning for an option of `sbatch` that has no equivalent, unless it requests what happens anyway.
fn unsupported(flag: &str) -> Option<&'static str> {
    Some(match flag.split_once('=').map_or(flag, |(name, _)| name) {
        "--requeue" => return None,
        "--no-requeue" => "ignored; a job is always requeued after an eviction or the loss of a node",
        "--account" | "-A" | "--qos" | "-q" => "ignored; the queue determines limits and accounting",
        "--mail-type" | "--mail-user" => "ignored; Orlop sends no mail",
        "--exclusive" => "ignored; request all CPUs or GPUs of a node instead",
        "--nodelist" | "-w" | "--exclude" | "-x" => "ignored; select nodes with --constraint LABEL=VALUE",
        "--hold" | "-H" => "ignored; use `orlop queue hold`",
        "--wait" | "-W" | "--parsable" => "ignored; pass it on the command line",
        _ => "ignored; this option is not supported",
    })
}

/// Splits a line into words, up to a comment. Returns `None` if a quotation mark is not closed.
fn split(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;

    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => word.get_or_insert_default().extend(chars.next()),
            _ if quote == Some(c) => quote = None,
            '"' | '\'' if quote.is_none() => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            '#' if quote.is_none() => break,
            _ if quote.is_none() && c.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }

    words.extend(word);
    quote.is_none().then_some(words)
}
