//! Parses the values of options, in Slurm's syntax.

use crate::error::Expected;
use orlop_batch::{Dependency, DependencyError, Span};
use std::fmt;

pub(crate) const MAX_NODES: u32 = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeLimit {
    Limited(Span),
    /// As long as the queue allows.
    Maximum,
}

pub(crate) fn time_limit(text: &str) -> Result<TimeLimit, Expected> {
    if matches!(&*text.to_ascii_lowercase(), "unlimited" | "infinite") {
        return Ok(TimeLimit::Maximum);
    }

    let duration = slurm_seconds(text).map_or_else(|| text.to_owned(), |seconds| format!("{seconds}s"));
    match duration.parse() {
        Ok(Span(0)) => Ok(TimeLimit::Maximum),
        Ok(span) => Ok(TimeLimit::Limited(span)),
        Err(_) => Err(Expected("a time such as 4h, 90 (minutes), 04:00:00 or 2-12 (days and hours)")),
    }
}

fn slurm_seconds(text: &str) -> Option<u64> {
    let separators: String = text.matches(['-', ':']).collect();
    let units: &[u64] = match &*separators {
        "" | ":" => &[60, 1],
        "::" => &[3600, 60, 1],
        "-" | "-:" | "-::" => &[86_400, 3600, 60, 1],
        _ => return None,
    };
    let fields = text.split(['-', ':']).zip(units);
    fields.map(|(field, unit)| Some(u64::from(field.parse::<u32>().ok()?) * unit)).sum()
}

/// All units are binary, and the default is MiB.
pub(crate) fn mebibytes(text: &str) -> Result<u64, Expected> {
    const EXPECTED: Expected = Expected("a whole number with the unit K, M, G or T, such as 16G");

    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let number = u64::from(number.parse::<u32>().map_err(|_| EXPECTED)?);
    match &*unit.to_ascii_lowercase() {
        "k" | "kb" | "ki" | "kib" => Ok(number.div_ceil(1024)),
        "" | "m" | "mb" | "mi" | "mib" => Ok(number),
        "g" | "gb" | "gi" | "gib" => Ok(number << 10),
        "t" | "tb" | "ti" | "tib" => Ok(number << 20),
        _ => Err(EXPECTED),
    }
}

pub(crate) fn count(text: &str) -> Result<u32, Expected> {
    let count = text.parse().ok().filter(|count| (1..=1_000_000).contains(count));
    count.ok_or(Expected("a number from 1 to 1000000"))
}

/// Of a range such as `2-4`, the job gets the minimum.
pub(crate) fn nodes(text: &str) -> Result<u32, Expected> {
    let (minimum, maximum) = text.split_once('-').unwrap_or((text, text));
    match (count(minimum), count(maximum)) {
        (Ok(minimum), Ok(maximum)) if minimum <= maximum.min(MAX_NODES) => Ok(minimum),
        _ => Err(Expected("a number from 1 to 1024, or a range such as 2-4")),
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Gpus {
    pub(crate) count: u32,
    pub(crate) gpu_type: Option<String>,
}

impl fmt::Display for Gpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.gpu_type {
            Some(name) => write!(f, "{name}:{}", self.count),
            None => write!(f, "{}", self.count),
        }
    }
}

/// `[TYPE:]COUNT`
pub(crate) fn gpus(text: &str) -> Result<Gpus, Expected> {
    const EXPECTED: Expected = Expected("a number of GPUs of one type, such as 2 or a100:2");

    let (gpu_type, count) = text.split_once(':').map_or((None, text), |(name, count)| (Some(name), count));
    Ok(Gpus { count: count.parse().map_err(|_| EXPECTED)?, gpu_type: gpu_type.map(str::to_owned) })
}

/// `gpu[:TYPE][:COUNT]`, or `none`.
pub(crate) fn gres(text: &str) -> Result<Gpus, Expected> {
    const EXPECTED: Expected =
        Expected("gpu:COUNT or gpu:TYPE:COUNT; other generic resources are not supported");

    let entry = text.strip_prefix("gres/").or(text.strip_prefix("gres:")).unwrap_or(text);
    match entry.split_once([':', '=']).unwrap_or((entry, "1")) {
        _ if entry.contains(',') => Err(EXPECTED),
        ("none" | "", _) => Ok(Gpus::default()),
        ("gpu", name) if !name.contains(':') && name.contains(char::is_alphabetic) => {
            Ok(Gpus { count: 1, gpu_type: Some(name.to_owned()) })
        }
        ("gpu", rest) => gpus(rest),
        _ => Err(EXPECTED),
    }
}

/// A warning before the time limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Signal {
    pub(crate) name: &'static str,
    pub(crate) number: u8,
    pub(crate) seconds: u64,
    pub(crate) is_script_only: bool,
}

/// `[B:]SIGNAL[@TIME]`
pub(crate) fn signal(text: &str) -> Result<Signal, Expected> {
    const EXPECTED: Expected =
        Expected("[B:]SIGNAL[@SECONDS], where SIGNAL is USR1, USR2, TERM, INT, HUP, ALRM, CONT, URG or XCPU");
    const SIGNALS: [(&str, u8); 9] = [
        ("HUP", 1),
        ("INT", 2),
        ("USR1", 10),
        ("USR2", 12),
        ("ALRM", 14),
        ("TERM", 15),
        ("CONT", 18),
        ("URG", 23),
        ("XCPU", 24),
    ];

    let (signal, time) = text.split_once('@').unwrap_or((text, "60"));
    let seconds =
        time.parse::<u32>().map(u64::from).or_else(|_| time.parse().map(|Span(millis)| millis / 1000));

    let signal = signal.to_ascii_uppercase();
    let wanted = signal.trim_start_matches("B:").trim_start_matches("SIG");
    let known = SIGNALS.into_iter().find(|(name, number)| *name == wanted || wanted.parse() == Ok(*number));
    let (name, number) = known.ok_or(EXPECTED)?;
    Ok(Signal {
        name,
        number,
        seconds: seconds.map_err(|_| EXPECTED)?,
        is_script_only: signal.starts_with("B:"),
    })
}

/// A job without a type stands for `afterany`, and an empty list for none, as in Slurm.
pub(crate) fn dependencies(text: &str) -> Result<Box<[Dependency]>, DependencyError> {
    match text {
        "" => Ok(Box::default()),
        "singleton" => Err(DependencyError::Syntax),
        _ if text.contains(':') => Dependency::parse_list(text).map(Into::into),
        _ => Dependency::parse_list(&format!("afterany:{}", text.replace(',', ":"))).map(Into::into),
    }
}
