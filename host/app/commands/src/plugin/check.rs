//! `orlop plugin check`: checks manifests against a directory of policies, without a cluster.

use super::connection::{Terminal, environment};
use super::{Output, Verdict, directory, format_error};
use crate::terminal::{self, printable};
use anyhow::{Context, Result, ensure};
use orlop_plugin_admin::apply::{self, Options};
use orlop_plugin_admin::check::{self, Finding, Outcome, Violation};
use orlop_plugin_admin::directory::PolicyObjects;
use orlop_plugin_admin::{Environment, Progress};
use orlop_plugin_tools::manifests::{self, Document};
use orlop_plugin_tools::policy_directory::{self, Contents, PolicyDirectory};
use orlop_roles::admission_only;
use serde::Serialize;
use serde_json::json;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The name of standard input in messages.
const STDIN: &str = "<stdin>";

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit code: 0 if all objects are allowed, 1 if any is denied or cannot be checked, 2 if a \
                        policy cannot be loaded or a file is missing."
)]
pub(crate) struct CheckArgs {
    /// Directory of policies, as for `orlop plugin apply`, or one policy
    #[arg(long, value_name = "DIR")]
    policies: PathBuf,
    /// YAML or JSON files, directories of them, or `-` for standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Namespace of the objects that do not specify one
    #[arg(long, short, default_value = "default", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    namespace: String,
    /// Also read the subdirectories of each directory
    #[arg(long, short = 'R')]
    recursive: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Default)]
struct Input {
    documents: Vec<Document>,
    /// The files that cannot be parsed.
    unreadable: Vec<Finding>,
}

#[derive(Serialize)]
struct Counts {
    allowed: usize,
    denied: usize,
    unchecked: usize,
    warnings: usize,
}

pub(super) fn run(args: &CheckArgs) -> Result<Verdict> {
    let Input { documents, unreadable: mut findings } = read(args)?;
    let policies = build(&args.policies)?;

    findings.extend(admission_only::run(async |cluster| {
        let take_warnings = || cluster.take_warnings();
        let cluster = check::Cluster {
            user: &*cluster.user,
            setup: &*cluster.setup,
            plugins: cluster.plugins(),
            take_warnings: &take_warnings,
        };
        check::run(&environment(), &cluster, &policies, &documents, &args.namespace).await
    })?);

    let count = |outcome: Outcome| findings.iter().filter(|finding| finding.outcome == outcome).count();
    let counts = Counts {
        allowed: count(Outcome::Allowed),
        denied: count(Outcome::Denied),
        unchecked: count(Outcome::Unchecked),
        warnings: findings.iter().map(|finding| finding.warnings.len()).sum(),
    };
    args.output.print(&json!({ "counts": counts, "findings": findings }), || {
        terminal::print(&text(&findings, &counts))
    })?;
    Ok(if counts.denied + counts.unchecked == 0 { Verdict::Success } else { Verdict::Failure })
}

fn read(args: &CheckArgs) -> Result<Input> {
    let mut input = Input::default();
    let mut add = |file: String, parsed: Result<Vec<Document>, manifests::ManifestsError>| match parsed {
        Ok(documents) => input.documents.extend(documents),
        Err(error) => input.unreadable.push(Finding::unreadable(file, format_error(&error.into()))),
    };

    for path in &args.files {
        if path == Path::new("-") {
            let mut text = Vec::new();
            std::io::stdin().read_to_end(&mut text).context("cannot read standard input")?;
            add(STDIN.to_owned(), manifests::parse(STDIN, &text));
            continue;
        }
        for file in manifests::files(path, args.recursive)? {
            add(file.display().to_string(), manifests::read(&file));
        }
    }

    // In a pipe, this is what a failed `helm template` leaves.
    ensure!(!input.documents.is_empty() || !input.unreadable.is_empty(), "the input has no objects to check");
    Ok(input)
}

/// Returns the objects that `orlop plugin apply --grant` would write.
fn build(path: &Path) -> Result<PolicyObjects> {
    let policies = match path.is_dir().then(|| policy_directory::read(path)).transpose()? {
        Some(Contents::Policies(policies)) => policies,
        Some(Contents::Project { left_out }) => {
            ensure!(left_out.is_empty(), "{}", super::apply::describe_left_out(path, &left_out));
            PolicyDirectory::of_plugin(path)
        }
        None => PolicyDirectory::of_file(path)?,
    };

    let environment = Environment { progress: &WithoutNotes, ..environment() };
    let options = Options { grant: true, ..Options::default() };
    directory::objects(&policies, &options, |options, wasm, found| {
        apply::objects(&environment, options, wasm, found)
    })
}

fn text(findings: &[Finding], counts: &Counts) -> String {
    let mut text = String::new();
    for finding in findings {
        let label = if finding.outcome == Outcome::Denied { "denied" } else { "not checked" };
        let mut lines = Vec::from_iter(finding.violations.iter().map(|it| line(label, it)));
        lines.extend(finding.warnings.iter().map(|it| line("warning", it)));
        lines.extend(finding.notes.iter().map(|note| format!("note: {note}")));

        if !lines.is_empty() {
            text += &format!("{}\n", printable(&heading(finding)));
            text.extend(lines.iter().map(|line| format!("  {}\n", printable(line))));
        }
    }

    let Counts { allowed, denied, unchecked, warnings } = counts;
    let noun = if *warnings == 1 { "warning" } else { "warnings" };
    text + &format!("{allowed} allowed, {denied} denied, {unchecked} not checked, {warnings} {noun}\n")
}

fn heading(Finding { file, line, kind, namespace, name, .. }: &Finding) -> String {
    match line {
        None => file.clone(),
        Some(line) if namespace.is_empty() => format!("{file}:{line}: {kind} {name}"),
        Some(line) => format!("{file}:{line}: {kind} {namespace}/{name}"),
    }
}

fn line(label: &str, Violation { message, policy }: &Violation) -> String {
    match policy {
        Some(policy) => format!("{label}: {message} (policy {policy})"),
        None => format!("{label}: {message}"),
    }
}

/// Drops the notes about printed objects, because these are not printed.
struct WithoutNotes;

impl Progress for WithoutNotes {
    fn result(&self, _: &str) {}

    fn loading(&self, _: &str) {}

    fn note(&self, _: &str) {}

    fn warning(&self, message: &str) {
        Terminal.warning(message);
    }

    fn error(&self, message: &str) {
        Terminal.error(message);
    }

    fn printable(&self, text: &str) -> String {
        printable(text)
    }
}
