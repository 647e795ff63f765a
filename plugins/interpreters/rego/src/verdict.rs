//! Converts violations to a verdict, by the enforcement actions of their constraints.

use crate::inventory::List;
use crate::program::{Action, Constraint, EnforcementPoint};
use crate::violation::Violation;
use crate::{Message, Outcome, Verdict};
use anyhow::{Error, Result};
use serde_json::{Value, json};

/// The host treats a verdict with more or longer warnings as a failure.
const MAX_WARNINGS: usize = 16;
const MAX_WARNING_BYTES: usize = 4096;
/// Keeps a batch of denials below the host's limit for a result.
const MAX_MESSAGE_BYTES: usize = 32 << 10;
/// The JSON around the message of a cause, with its fingerprint.
const CAUSE_OVERHEAD_BYTES: usize = 111;

pub(crate) struct Findings {
    point: EnforcementPoint,
    denials: Vec<Violation>,
    warnings: Vec<String>,
    /// Why a constraint could not be decided.
    error: Option<String>,
    /// Whether an error has taken the place of the violations of a constraint that denies.
    has_failed: bool,
}

impl Findings {
    pub(crate) fn new(point: EnforcementPoint) -> Self {
        Self { point, denials: Vec::new(), warnings: Vec::new(), error: None, has_failed: false }
    }

    fn has_action(&self, constraint: &Constraint, action: Action) -> bool {
        constraint.actions.contains(&(self.point, action))
    }

    /// As in Gatekeeper, a failed evaluation is a violation. In a suite it is an error, so no test passes by accident.
    pub(crate) fn add(&mut self, constraint: &Constraint, violations: Result<Vec<Violation>>) {
        if self.point == EnforcementPoint::Gator {
            match violations {
                Ok(violations) => self.denials.extend(violations),
                Err(error) => self.error = Some(summarize(&error)),
            }
            return;
        }

        let denies = self.has_action(constraint, Action::Deny);
        self.has_failed |= denies && violations.is_err();

        let failure = |error| vec![Violation { message: summarize(&error), fingerprint: String::new() }];
        for Violation { message, fingerprint } in violations.unwrap_or_else(failure) {
            let message = format!("[{}] {message}", constraint.name);
            if !denies || self.has_action(constraint, Action::Warn) {
                self.warnings.push(message.replace(char::is_control, " "));
            }
            if denies {
                self.denials.push(Violation { message, fingerprint });
            }
        }
    }

    /// The failure policy decides, unless the constraint could only have warned the client.
    pub(crate) fn add_undecided(&mut self, constraint: &Constraint, error: Error) {
        if self.point == EnforcementPoint::Webhook && !self.has_action(constraint, Action::Deny) {
            self.add(constraint, Err(error));
        } else {
            self.error = Some(format!("[{}] {error}", constraint.name));
        }
    }

    pub(crate) fn into_verdict(mut self) -> Verdict {
        // A denial takes precedence over an error, which the failure policy might ignore.
        let verdict = match &self.error {
            Some(error) if self.denials.is_empty() => with_outcome(Outcome::Fail(error.clone())),
            _ if self.point == EnforcementPoint::Gator => {
                with_status(&json!({"violations": self.messages()}))
            }
            _ if self.denials.is_empty() => allow(),
            _ => self.denial(),
        };

        if self.warnings.len() > MAX_WARNINGS {
            let rest = self.warnings.split_off(MAX_WARNINGS - 1);
            self.warnings.push(format!("{} more violations: {}", rest.len(), rest.join("; ")));
        }
        let warnings = self.warnings.into_iter().map(|warning| truncate(warning, MAX_WARNING_BYTES));
        Verdict { messages: warnings.map(Message::Warning).collect(), ..verdict }
    }

    fn messages(&self) -> Vec<&str> {
        self.denials.iter().map(|denial| denial.message.as_str()).collect()
    }

    /// The host compares the causes with those of the stored object, so they are listed either completely or not at all.
    fn denial(&self) -> Verdict {
        let message = truncate(self.messages().join("\n"), MAX_MESSAGE_BYTES);
        let cause_bytes: usize =
            self.denials.iter().map(|denial| denial.message.len() + CAUSE_OVERHEAD_BYTES).sum();
        let fits = message.len() + cause_bytes <= MAX_MESSAGE_BYTES;
        let mut status = json!({"code": 403, "reason": "Forbidden", "message": message});

        if fits && !self.has_failed && self.error.is_none() {
            let causes = self.denials.iter().map(|denial| json!({"reason": "Violation", "message": denial.message, "field": denial.fingerprint}));
            status["details"] = json!({"causes": causes.collect::<Value>()});
        }
        with_status(&status)
    }
}

pub(crate) fn allow() -> Verdict {
    with_outcome(Outcome::Allow(Vec::new()))
}

pub(crate) fn ask(lists: &[List]) -> Verdict {
    let queries: Value = lists.iter().map(|list| json!({"list": list})).collect();
    with_outcome(Outcome::Ask(queries.to_string().into_bytes()))
}

pub(crate) fn internal_error(reason: String) -> Verdict {
    let message = format!("a Rego plugin cannot read the request: {reason}");
    with_status(&json!({"code": 500, "reason": "InternalError", "message": message}))
}

fn with_status(status: &Value) -> Verdict {
    with_outcome(Outcome::Deny(status.to_string().into_bytes()))
}

fn with_outcome(outcome: Outcome) -> Verdict {
    Verdict { outcome, messages: Vec::new() }
}

/// Keeps the position and the reason of an error, without the source code. The values that regorus appends to some
/// reasons are removed too, because they can come from objects that the client may not read.
fn summarize(error: &Error) -> String {
    let text = error.to_string();
    let find = |prefix| text.lines().find_map(|line| line.strip_prefix(prefix));

    let reason = find("error: ").unwrap_or(&text);
    let end = [". Got ", " Set(", " (path ", " `{", " `[", " `\""]
        .into_iter()
        .filter_map(|start| reason.find(start))
        .min();
    let reason = &reason[..end.unwrap_or(reason.len())];
    find("--> ").map_or_else(|| reason.to_owned(), |position| format!("{position}: {reason}"))
}

fn truncate(mut text: String, limit: usize) -> String {
    if text.len() > limit {
        text.truncate(text.floor_char_boundary(limit - "...".len()));
        text.push_str("...");
    }
    text
}
