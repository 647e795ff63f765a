//! Reads options in the syntax of `sbatch`: the `#SBATCH` lines of a script, `SBATCH_*` variables and a command line.
//!
//! An option that Orlop lacks is an error, because the job would otherwise differ from the same job under Slurm.

use crate::{BatchOptions, Error};
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Args, Command, FromArgMatches};
use std::collections::BTreeMap;

const MAX_OPTIONS: usize = 256;

/// The input variables of `sbatch` whose option has the same name, without the prefix `SBATCH_`.
const VARIABLES: &str = "ACCOUNT BATCH CLUSTERS CONSTRAINT CONTAINER CORE_SPEC CPUS_PER_GPU DELAY_BOOT DISTRIBUTION \
    ERROR EXCLUSIVE EXPORT GPU_BIND GPU_FREQ GPUS GPUS_PER_NODE GPUS_PER_TASK GRES GRES_FLAGS HINT IGNORE_PBS INPUT \
    JOB_NAME MEM_BIND MEM_PER_CPU MEM_PER_GPU NETWORK NO_KILL NO_REQUEUE OPEN_MODE OUTPUT OVERCOMMIT PARTITION POWER \
    REQUEUE RESERVATION SIGNAL SPREAD_JOB THREAD_SPEC THREADS_PER_CORE WAIT";

/// Returns the options of the `#SBATCH` lines, and adds a note for each line that Slurm ignores too.
pub(crate) fn read(script: &str, notes: &mut Vec<String>) -> Result<BatchOptions, Error> {
    let mut directives = Directives::new();
    let mut is_header = true;

    for (text, line) in script.lines().zip(1..) {
        let trimmed = text.trim();
        is_header &= trimmed.is_empty() || trimmed.starts_with('#');

        if let Some(arguments) = text.strip_prefix("#SBATCH").filter(|_| is_header) {
            directives.read_line(arguments).map_err(|reason| Error::Directive {
                line,
                text: arguments.trim().to_owned(),
                reason,
            })?;
        } else if trimmed.starts_with("#SBATCH") {
            notes.push(format!(
                "line {line}: {trimmed}: a comment, as under Slurm, because it is indented or follows the first command"
            ));
        }
    }
    Ok(directives.options)
}

/// Refuses the directives of PBS and LSF, from which `sbatch` takes options too.
pub(crate) fn refuse_foreign(script: &str) -> Result<(), Error> {
    let is_foreign = |text: &str| text.starts_with("#PBS") || text.starts_with("#BSUB");
    match script.lines().zip(1..).find(|(text, _)| is_foreign(text)) {
        Some((text, line)) => Err(Error::Directive {
            line,
            text: text.to_owned(),
            reason: "not supported; write an #SBATCH line instead, or pass --ignore-pbs".to_owned(),
        }),
        None => Ok(()),
    }
}

/// Returns the options that the submitter's `SBATCH_*` variables set.
pub(crate) fn read_variables(variables: &BTreeMap<String, String>) -> Result<BatchOptions, Error> {
    let mut directives = Directives::new();
    for (name, value) in variables {
        let option = match name.strip_prefix("SBATCH_").unwrap_or_default() {
            "ARRAY_INX" => "array".to_owned(),
            "MEM_PER_NODE" => "mem".to_owned(),
            "TIMELIMIT" => "time".to_owned(),
            same if VARIABLES.split_whitespace().any(|known| known == same) => {
                same.to_ascii_lowercase().replace('_', "-")
            }
            _ => continue,
        };
        directives
            .read_variable(&option, value)
            .map_err(|reason| Error::Variable { name: name.clone(), reason })?;
    }
    Ok(directives.options)
}

/// The command line of `sbatch`.
#[derive(Debug)]
pub struct Sbatch {
    /// They override the script's.
    pub options: BatchOptions,
    /// The value of `--wrap`.
    pub wrap: Option<String>,
    /// The script's path, and its arguments.
    pub script: Vec<String>,
}

impl Sbatch {
    /// # Errors
    /// An option is invalid or not supported.
    pub fn parse(arguments: &[String]) -> Result<Self, Error> {
        let script = Arg::new("script").num_args(1..).trailing_var_arg(true);
        let wrap = Arg::new("wrap").long("wrap").allow_hyphen_values(true).conflicts_with("script");
        let parser = parser().args_override_self(true).args([script, wrap]);

        let refuse = |error: clap::Error| Error::CommandLine(explain(&error));
        let matches = parser.try_get_matches_from(arguments).map_err(refuse)?;
        Ok(Self {
            options: BatchOptions::from_arg_matches(&matches).map_err(refuse)?,
            wrap: matches.get_one("wrap").cloned(),
            script: matches.get_many("script").into_iter().flatten().cloned().collect(),
        })
    }
}

fn parser() -> Command {
    let parser = Command::new("sbatch").no_binary_name(true).disable_help_flag(true).infer_long_args(true);
    // For `orlop queue submit`, -n selects the namespace.
    BatchOptions::augment_args(parser).mut_arg("ntasks", |arg| arg.short('n'))
}

/// The options that were read so far. Its methods return the reason why they refuse an option.
struct Directives {
    parser: Command,
    options: BatchOptions,
    count: usize,
}

impl Directives {
    fn new() -> Self {
        Self { parser: parser(), options: BatchOptions::default(), count: 0 }
    }

    fn read_line(&mut self, arguments: &str) -> Result<(), String> {
        let words = split(arguments).ok_or("a quotation mark is not closed")?;
        words.chunk_by(|_, next| !next.starts_with('-')).try_for_each(|option| self.apply(option))
    }

    fn read_variable(&mut self, option: &str, value: &str) -> Result<(), String> {
        let is_this_flag = |arg: &Arg| arg.get_long() == Some(option) && !arg.get_action().takes_values();
        let is_flag = self.parser.get_arguments().any(is_this_flag);
        match value {
            _ if !is_flag => self.apply(&[format!("--{option}={value}")]),
            "0" | "no" => Ok(()),
            "" | "1" | "yes" => self.apply(&[format!("--{option}")]),
            _ => Err("expected 1 or 0".to_owned()),
        }
    }

    /// Each option is parsed alone, so that a later one replaces an earlier one.
    fn apply(&mut self, option: &[String]) -> Result<(), String> {
        self.count += 1;
        if self.count > MAX_OPTIONS {
            return Err(format!("a script can have at most {MAX_OPTIONS} options"));
        }
        if option[0] == "--" {
            return Err(unsupported("--"));
        }

        let matches = self.parser.try_get_matches_from_mut(option).map_err(|error| explain(&error))?;
        let options = BatchOptions::from_arg_matches(&matches).map_err(|error| explain(&error))?;
        self.options = options.or(std::mem::take(&mut self.options));
        Ok(())
    }
}

/// Returns one line about an error, without clap's advice on its own syntax.
fn explain(error: &clap::Error) -> String {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let argument = context(ContextKind::InvalidArg);
    let flag = argument.split([' ', '=']).next().unwrap_or_default();
    let value = context(ContextKind::InvalidValue);

    match (error.kind(), std::error::Error::source(error)) {
        (_, Some(source)) => format!("{flag}: {source}"),
        (ErrorKind::UnknownArgument, _) => unsupported(flag),
        (ErrorKind::InvalidValue | ErrorKind::TooManyValues, _) if !value.is_empty() => {
            unsupported(&format!("{flag}={value}"))
        }
        _ => error.to_string().trim_start_matches("error: ").lines().next().unwrap_or_default().to_owned(),
    }
}

fn unsupported(flag: &str) -> String {
    let advice = match flag {
        "--hold" | "-H" => "use `orlop queue hold`",
        "--input" | "-i" => "write `exec <FILE` in the script",
        "--reservation" => "remove it, because a job uses the reservations of its queue by itself",
        "--prefer" => "use --constraint",
        _ => "remove it",
    };
    format!("{flag} is not supported; {advice}")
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
