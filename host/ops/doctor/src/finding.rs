//! What the doctor says.

use serde::{Deserialize, Serialize};
use std::fmt;

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Error,
    /// It works, but not as it should, or not for long.
    Warning,
}

/// One trouble.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// Names the kind of trouble for scripts; it stays from release to release.
    pub code: String,
    /// What has it.
    pub subject: String,
    /// What was seen.
    pub cause: String,
    /// What to do.
    pub remedy: String,
    /// The machines that have seen it, where several were asked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<String>,
}

/// All that was found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// Errors first, and among them causes before their effects.
    pub findings: Vec<Finding>,
    /// What was looked at.
    pub examined: Vec<String>,
    /// What could not be looked at, and why.
    pub not_examined: Vec<String>,
}

/// Characters of a cause that are kept.
const LONGEST: usize = 600;

/// Words of others, on one line and without what would steer a terminal.
fn plain(text: &str) -> String {
    text.chars().take(LONGEST).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

impl Report {
    pub(crate) fn add(&mut self, severity: Severity, code: &str, subject: &str, cause: &str, remedy: &str) {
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

    /// Adds something that does not work.
    pub fn error(&mut self, code: &str, subject: &str, cause: &str, remedy: &str) {
        self.add(Severity::Error, code, subject, cause, remedy);
    }

    pub(crate) fn warning(&mut self, code: &str, subject: &str, cause: &str, remedy: &str) {
        self.add(Severity::Warning, code, subject, cause, remedy);
    }

    pub(crate) fn has(&self, code: &str) -> bool {
        self.findings.iter().any(|finding| finding.code == code)
    }

    pub(crate) fn looked_at(&mut self, what: &str) {
        if !self.examined.iter().any(|known| known == what) {
            self.examined.push(what.to_owned());
        }
    }

    /// Whether something does not work.
    #[must_use]
    pub fn is_sick(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity == Severity::Error)
    }

    /// Adds what was found on a machine. What several have found is said once.
    pub fn merge(&mut self, machine: &str, other: Self) {
        for mut finding in other.findings {
            if finding.subject == crate::HERE {
                finding.subject = format!("machine {machine}");
            }
            match self
                .findings
                .iter_mut()
                .find(|known| (&known.code, &known.subject) == (&finding.code, &finding.subject))
            {
                Some(known) => known.machines.push(machine.to_owned()),
                None => self.findings.push(Finding { machines: vec![machine.to_owned()], ..finding }),
            }
        }
        self.findings.sort_by_key(|finding| finding.severity);
        other.examined.iter().for_each(|what| self.looked_at(what));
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
        writeln!(f, "Looked at: {}.", self.examined.join(", "))?;
        for what in &self.not_examined {
            writeln!(f, "Not looked at: {what}.")?;
        }
        let errors = self.findings.iter().filter(|finding| finding.severity == Severity::Error).count();
        match self.findings.len() {
            0 => write!(f, "Nothing is wrong there."),
            all => write!(f, "Errors: {errors}. Warnings: {}.", all - errors),
        }
    }
}
