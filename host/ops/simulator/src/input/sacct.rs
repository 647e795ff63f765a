//! The output of Slurm's `sacct`, with `--parsable2`, `--parsable`, another delimiter or fixed widths.

use super::InputError;
use super::batch::{self, BatchJob, MAX_CPUS};
use super::table::{Column, Row, Table};
use crate::span::{DAY, MAX_TIME, MINUTE, Millis, SECOND};
use crate::workload::{NodeEvent, Workload};
use jiff::civil::DateTime;
use jiff::tz::Offset;

pub(super) const ADVICE: &str =
    "; export with `sacct -a -X -P -S 2026-01-01 -o JobID,Account,Submit,Start,Elapsed,AllocTRES`";

/// The columns with free text, which can contain `|`. None of them is used.
const TEXT_COLUMNS: &[&str] = &[
    "AdminComment",
    "Comment",
    "Constraints",
    "Container",
    "Extra",
    "JobName",
    "Licenses",
    "StdErr",
    "StdIn",
    "StdOut",
    "SubmitLine",
    "SystemComment",
    "WCKey",
    "WorkDir",
];

/// What a row describes.
#[derive(PartialEq)]
enum Record {
    Job(BatchJob),
    Unstarted,
    /// A part of a job, such as `123.batch`.
    Step,
}

/// The columns that are used.
struct Columns {
    id: Option<Column>,
    owner: Option<Column>,
    account: Option<Column>,
    user: Option<Column>,
    time_limit: Option<Column>,
    submit: Column,
    eligible: Option<Column>,
    start: Option<Column>,
    end: Option<Column>,
    elapsed: Option<Column>,
    tres: Option<Column>,
    cpus: Option<Column>,
    nodes: Option<Column>,
    memory: Option<Column>,
}

pub(super) fn parse(text: &str, nodes: Option<Vec<NodeEvent>>) -> Result<Workload, InputError> {
    let table = Table::new(text, &["JobID", "JobIDRaw", "Submit"])?;
    let columns = Columns {
        id: table.optional(&["JobID", "JobIDRaw"]),
        owner: table.optional(&["Account", "User", "Group"]),
        account: table.optional(&["Account"]),
        user: table.optional(&["User", "Account", "Group"]),
        time_limit: table.optional(&["TimelimitRaw", "Timelimit"]),
        submit: table.required(&["Submit"], ADVICE)?,
        eligible: table.optional(&["Eligible"]),
        start: table.optional(&["Start"]),
        end: table.optional(&["End"]),
        elapsed: table.optional(&["ElapsedRaw", "Elapsed"]),
        tres: table.optional(&["AllocTRES", "ReqTRES"]),
        cpus: table.optional(&["AllocCPUS", "NCPUS", "ReqCPUS"]),
        nodes: table.optional(&["NNodes", "AllocNodes", "ReqNodes"]),
        memory: table.optional(&["ReqMem"]),
    };
    if columns.start.is_none() || columns.end.is_none() {
        table.required(&["Elapsed", "ElapsedRaw"], ADVICE)?;
    }
    table.required(&["AllocTRES", "ReqTRES", "AllocCPUS", "NCPUS", "ReqCPUS"], ADVICE)?;

    let find = |names: &[&'static str]| names.iter().filter_map(|name| table.optional(&[name])).collect();
    let mut text_columns: Vec<Column> = find(TEXT_COLUMNS);
    if text_columns.is_empty() {
        text_columns = find(&["Account", "User", "Group"]);
    }

    let mut jobs = Vec::new();
    let mut unstarted = 0;
    let keep = |record| match record {
        Record::Job(job) => jobs.push(job),
        Record::Unstarted => unstarted += 1,
        Record::Step => {}
    };
    table.each_unquoted(&text_columns, |row| columns.record(row), keep)?;
    let cut_off = jobs.iter().filter(|job| job.owner.ends_with('+') || job.user.ends_with('+')).count();

    let nodes =
        nodes.ok_or_else(|| InputError::new("sacct does not describe the nodes; set --nodes FILE"))?;
    let mut workload = batch::workload(jobs, nodes)?;
    workload.note_count(
        unstarted,
        "Jobs that are skipped because they never started, so their run time is unknown",
    );
    workload.note_count(
        cut_off,
        "Jobs whose account or user is cut off, which can merge different names (export with --parsable2)",
    );
    Ok(workload)
}

impl Columns {
    fn record(&self, row: &Row<'_>) -> Result<Record, InputError> {
        if self.id.is_some_and(|id| row.text(id).contains('.')) {
            return Ok(Record::Step);
        }
        Ok(self.job(row)?.map_or(Record::Unstarted, Record::Job))
    }

    /// Returns `None` for a job that never started.
    fn job(&self, row: &Row<'_>) -> Result<Option<BatchJob>, InputError> {
        let optional_time = |column: Option<Column>| column.map_or(Ok(None), |column| time(row, column));
        let submitted = time(row, self.submit)?.ok_or_else(|| row.error(self.submit, "a time"))?;
        let start = optional_time(self.start)?;
        if self.start.is_some() && start.is_none() {
            return Ok(None);
        }
        let run_time = match (self.elapsed, start.zip(optional_time(self.end)?)) {
            (Some(column), _) => elapsed(row, column)?,
            (None, Some((start, end))) => {
                Millis::try_from(end - start).ok().filter(|time| *time <= MAX_TIME).ok_or_else(|| {
                    InputError::at(row.line, "End is before Start, or too long after it; export Elapsed too")
                })?
            }
            (None, None) => {
                return Err(InputError::at(row.line, "the job is still running; export Elapsed too"));
            }
        };
        let mut job = BatchJob {
            line: row.line,
            id: self.id.map_or_else(|| row.line.to_string(), |id| row.text(id).to_owned()),
            owner: self.owner.map(|owner| row.text(owner).to_owned()).unwrap_or_default(),
            account: self.account.map(|account| row.text(account).to_owned()),
            user: self.user.map(|user| row.text(user).to_owned()).unwrap_or_default(),
            time_limit: self.time_limit.and_then(|column| time_limit(row, column)),
            submitted: optional_time(self.eligible)?.unwrap_or(submitted).max(submitted),
            run_time,
            nodes: self.nodes.map_or(Ok(1), |column| count(row, column))?,
            cpus: self.cpus.map_or(Ok(0), |column| count(row, column))?,
            memory: 0,
            gpus: 0,
        };
        if let Some(column) = self.tres {
            read_tres(row, column, &mut job)?;
        }
        if let (Some(column), 0) = (self.memory, job.memory) {
            job.memory = requested_memory(row, column, &job)?;
        }
        Ok(Some(job).filter(|job| job.cpus > 0 && (self.start.is_some() || job.run_time > 0)))
    }
}

/// Reads a time without converting its zone. `None` means that the event has not happened.
fn time(row: &Row<'_>, column: Column) -> Result<Option<i64>, InputError> {
    let text = row.text(column);
    if ["", "unknown", "none"].iter().any(|none| text.eq_ignore_ascii_case(none)) {
        return Ok(None);
    }
    let seconds =
        || text.parse().ok().filter(|_| text.len() >= 9).and_then(|s| jiff::Timestamp::from_second(s).ok());
    let civil =
        || Offset::UTC.to_timestamp(text.parse::<DateTime>().ok().filter(|_| text.contains(':'))?).ok();
    match seconds().or_else(|| text.parse().ok()).or_else(civil) {
        Some(time) => Ok(Some(time.as_millisecond())),
        None => Err(
            row.error(column, "a time such as 2026-03-01T14:30:00; unset SLURM_TIME_FORMAT and export again")
        ),
    }
}

/// Reads `[DAYS-][HH:]MM:SS`, or seconds for ElapsedRaw.
fn elapsed(row: &Row<'_>, column: Column) -> Result<Millis, InputError> {
    if column.name == "ElapsedRaw" {
        return Ok(row.count(column, (MAX_TIME / SECOND).cast_signed())?.cast_unsigned() * SECOND);
    }
    let parse = |text: &str| {
        let (days, clock) = text.split_once('-').unwrap_or(("0", text));
        let clock = clock.split_once('.').map_or(clock, |(whole, _)| whole);
        let parts: Vec<u32> = clock.split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
        let is_complete = parts.len() == 3 || (parts.len() == 2 && !text.contains('-'));
        let seconds =
            is_complete.then(|| parts.iter().fold(0, |total, part| total * 60 + Millis::from(*part)))?;
        Some(Millis::from(days.parse::<u32>().ok()?) * DAY + seconds * SECOND)
            .filter(|time| *time <= MAX_TIME)
    };
    parse(row.text(column)).ok_or_else(|| row.error(column, "a duration such as 02:30:00 or 1-12:00:00"))
}

/// Reads a duration, or minutes for TimelimitRaw. Words such as `UNLIMITED` and `Partition_Limit` give no limit.
fn time_limit(row: &Row<'_>, column: Column) -> Option<Millis> {
    match column.name {
        "TimelimitRaw" => {
            row.text(column).parse::<Millis>().ok()?.checked_mul(MINUTE).filter(|it| *it <= MAX_TIME)
        }
        _ => elapsed(row, column).ok(),
    }
}

/// Parses a number with one of Slurm's binary suffixes. Without a suffix it is multiplied by `unit`.
#[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
fn scaled(text: &str, unit: f64) -> Option<i64> {
    let (number, factor) =
        match text.chars().last().and_then(|suffix| "KMGTP".find(suffix.to_ascii_uppercase())) {
            Some(power) => (text.get(..text.len() - 1)?, 1024_f64.powi(i32::try_from(power).ok()? + 1)),
            None => (text, unit),
        };
    let value = number.parse::<f64>().ok()? * factor;
    (0.0..1e18).contains(&value).then(|| value.round() as i64)
}

const MIB: f64 = 1_048_576.0;

fn count(row: &Row<'_>, column: Column) -> Result<i64, InputError> {
    let text = row.text(column);
    let abbreviated =
        text.ends_with(['K', 'M']).then(|| scaled(text, 1.0)).flatten().filter(|count| *count <= MAX_CPUS);
    abbreviated.map_or_else(|| row.count(column, MAX_CPUS), Ok)
}

/// Reads a list such as `billing=8,cpu=8,gres/gpu=2,mem=32G,node=1`.
fn read_tres(row: &Row<'_>, column: Column, job: &mut BatchJob) -> Result<(), InputError> {
    let text = row.text(column);
    if text.ends_with('+') {
        return Err(row.error(column, "the whole value, but sacct cut it off; export with --parsable2"));
    }
    let invalid = || row.error(column, "a list such as cpu=8,mem=32G,node=1,gres/gpu=2");
    let (mut gpus, mut typed_gpus) = (None, 0_i64);
    for item in text.split(',').filter(|item| !item.is_empty()) {
        let (name, value) = item.split_once('=').ok_or_else(invalid)?;
        let count = || scaled(value.trim(), 1.0).filter(|count| *count <= MAX_CPUS).ok_or_else(invalid);
        match name.trim() {
            "cpu" => job.cpus = count()?,
            "node" => job.nodes = count()?,
            "mem" => job.memory = scaled(value.trim(), MIB).ok_or_else(invalid)?,
            "gres/gpu" => gpus = Some(count()?),
            name if name.starts_with("gres/gpu:") => typed_gpus = typed_gpus.saturating_add(count()?),
            _ => {}
        }
    }
    // The plain entry is the total of the typed ones, if both are there.
    job.gpus = gpus.unwrap_or(typed_gpus);
    Ok(())
}

/// Reads ReqMem. Before Slurm 21.08 it ends with `c` for each CPU or `n` for each node; since then it is the total.
fn requested_memory(row: &Row<'_>, column: Column, job: &BatchJob) -> Result<i64, InputError> {
    let text = row.text(column).trim_end_matches('?');
    let (amount, times) = match (text.strip_suffix('c'), text.strip_suffix('n')) {
        (Some(amount), _) => (amount, job.cpus),
        (_, Some(amount)) => (amount, job.nodes),
        _ if text.is_empty() => return Ok(0),
        _ => (text, 1),
    };
    let bytes = scaled(amount, MIB).ok_or_else(|| row.error(column, "an amount such as 16G or 4000Mc"))?;
    Ok(bytes.saturating_mul(times))
}
