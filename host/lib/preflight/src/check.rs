//! The result of checking one requirement.

use std::fmt;

/// One requirement, and what to do if it is not met. It is displayed as one line.
#[derive(Debug)]
pub struct Check {
    pub outcome: Outcome,
    pub subject: String,
    pub advice: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Ok,
    /// An optional requirement is not met, or a requirement cannot be checked.
    Note,
    Missing,
    Invalid,
}

impl Check {
    #[must_use]
    pub fn new(outcome: Outcome, subject: &str, advice: &str) -> Self {
        let advice = (outcome != Outcome::Ok && !advice.is_empty()).then(|| advice.to_owned());
        Self { outcome, subject: subject.to_owned(), advice }
    }

    /// Reports a requirement without which a node does not work.
    #[must_use]
    pub fn require(subject: &str, is_met: bool, advice: &str) -> Self {
        Self::new(if is_met { Outcome::Ok } else { Outcome::Missing }, subject, advice)
    }

    /// Reports an optional requirement.
    #[must_use]
    pub fn recommend(subject: &str, is_met: bool, advice: &str) -> Self {
        Self::new(if is_met { Outcome::Ok } else { Outcome::Note }, subject, advice)
    }

    /// Whether a node would not work.
    #[must_use]
    pub const fn has_failed(&self) -> bool {
        matches!(self.outcome, Outcome::Missing | Outcome::Invalid)
    }
}

impl Outcome {
    /// Failures are in upper case.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Note => "note",
            Self::Missing => "MISSING",
            Self::Invalid => "INVALID",
        }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:9}{}", self.outcome.label(), self.subject)?;
        self.advice.as_ref().map_or(Ok(()), |advice| write!(f, ": {advice}"))
    }
}
