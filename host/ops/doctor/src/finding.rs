//! The doctor's findings and report.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Error,
    /// Something works, but is degraded or will fail soon.
    Warning,
}

/// One problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// How serious the problem is.
    pub severity: Severity,
    /// Identifies the kind of problem for scripts. Stable across releases.
    pub code: String,
    /// The affected component or object.
    pub subject: String,
    /// What was observed.
    pub cause: String,
    /// How to fix it.
    pub remedy: String,
    /// The machines that reported it, if several were examined.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
}

/// Something that the operator should know, and that is not a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// Identifies it for scripts. Stable across releases.
    pub code: String,
    /// What it is, and what could be done.
    pub text: String,
}

/// The result of an examination.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// Errors first, and among them causes before their effects.
    pub findings: Vec<Finding>,
    /// These do not affect the exit code.
    pub notes: Vec<Notice>,
    /// What was checked.
    pub examined: Vec<String>,
    /// What could not be checked, and why.
    pub not_examined: Vec<String>,
    /// Whether the API responded, so that the caller can add checks of its own.
    #[serde(skip)]
    pub has_reached_api: bool,
}

/// Maximum length of a finding's text, in characters.
const MAX_TEXT_CHARS: usize = 600;

/// Truncates untrusted text and replaces control characters with spaces.
fn plain(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

impl Report {
    /// Adds a finding.
    pub fn add(&mut self, severity: Severity, code: &str, subject: &str, cause: &str, remedy: &str) {
        let (subject, cause, remedy) = (plain(subject), plain(cause), plain(remedy));
        self.findings.push(Finding {
            severity,
            code: code.to_owned(),
            subject,
            cause,
            remedy,
            machines: Vec::new(),
        });
    }

    /// Adds an error.
    pub fn error(&mut self, code: &str, subject: &str, cause: &str, remedy: &str) {
        self.add(Severity::Error, code, subject, cause, remedy);
    }

    pub(crate) fn warning(&mut self, code: &str, subject: &str, cause: &str, remedy: &str) {
        self.add(Severity::Warning, code, subject, cause, remedy);
    }

    pub(crate) fn has(&self, code: &str) -> bool {
        self.findings.iter().any(|finding| finding.code == code)
    }

    pub(crate) fn mark_examined(&mut self, what: &str) {
        if !self.examined.iter().any(|known| known == what) {
            self.examined.push(what.to_owned());
        }
    }

    /// Returns whether the report has any error.
    #[must_use]
    pub fn has_errors(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity == Severity::Error)
    }

    /// Adds the report of one machine. Findings that several machines share are merged.
    pub fn merge(&mut self, machine: &str, other: Self) {
        for mut finding in other.findings {
            if finding.subject == crate::HERE {
                finding.subject = format!("machine {machine}");
            }
            match self
                .findings
                .iter_mut()
                // One machine can have several findings about the same subject.
                .filter(|known| known.machines.iter().all(|seen| seen != machine))
                .find(|known| (&known.code, &known.subject) == (&finding.code, &finding.subject))
            {
                Some(known) => known.machines.push(machine.to_owned()),
                None => self.findings.push(Finding { machines: vec![machine.to_owned()], ..finding }),
            }
        }
        self.findings.sort_by_key(|finding| finding.severity);
        for note in other.notes {
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
        other.examined.iter().for_each(|what| self.mark_examined(what));
        self.not_examined.extend(other.not_examined.iter().map(|what| format!("on {machine}: {what}")));
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Finding { severity, code, subject, cause, remedy, machines } in &self.findings {
            let word = if *severity == Severity::Error { "ERROR" } else { "warning" };
            writeln!(f, "{word:<9}{subject} [{code}]\n  cause  {cause}\n  remedy {remedy}")?;
            if !machines.is_empty() {
                writeln!(f, "  seen   on {}", machines.join(", "))?;
            }
            writeln!(f)?;
        }
        for Notice { code, text } in &self.notes {
            writeln!(f, "Note: {text} [{code}].")?;
        }
        if !self.examined.is_empty() {
            writeln!(f, "Checked: {}.", self.examined.join(", "))?;
        }
        for what in &self.not_examined {
            writeln!(f, "Not checked: {what}.")?;
        }
        let errors = self.findings.iter().filter(|finding| finding.severity == Severity::Error).count();
        match self.findings.len() {
            0 => write!(f, "No problems found."),
            all => write!(f, "Errors: {errors}. Warnings: {}.", all - errors),
        }
    }
}
