//! Turns the denials of policies into one verdict, which names each policy.
//!
//! A *policy* is a custom plugin. Its denial does not end the chain, so that the client learns of all violations at once.
//! The built-in plugins keep upstream's messages, and their denial ends the chain.

use orlop_apimachinery::{Cause, Status};
use orlop_client::admission::{AdmissionRequest, Verdict};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::denials::Action;
use std::sync::Arc;

/// The reason of the causes in which a plugin lists its violations.
const VIOLATION: &str = "Violation";
const CHANGED: &str = ", and this update changes fields on which that old violation may depend";
/// The limits for each policy.
const MAX_WARNINGS: usize = 16;
const MAX_WARNING_BYTES: usize = 1024;
const MAX_MESSAGE_BYTES: usize = 32 << 10;

/// What one policy holds against a request.
pub(super) struct Finding {
    pub(super) plugin: Arc<ActivePlugin>,
    /// As the plugin has returned it.
    pub(super) status: Status,
    /// Otherwise the client gets a warning.
    pub(super) is_enforced: bool,
}

/// The result of a chain for one request.
#[derive(Default)]
pub(super) struct Ruling {
    /// It is denied only by a built-in plugin or by a failure.
    pub(super) verdict: Verdict,
    pub(super) findings: Vec<Finding>,
}

/// Returns a denial's message without `pods "web" is forbidden: `.
pub(super) fn explanation<'s>(request: &AdmissionRequest, status: &'s Status) -> &'s str {
    let subject = Status::forbidden(&request.gvr, &request.name, "").message;
    status.message.strip_prefix(&subject).unwrap_or(&status.message)
}

/// Two violations are the same if both members of their causes are. The client sees only the message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Violation<'s> {
    message: &'s str,
    field: &'s str,
}

fn listed(status: &Status) -> Vec<Violation<'_>> {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    let causes = causes.filter(|cause| cause.reason == VIOLATION);
    causes.map(|cause| Violation { message: &cause.message, field: &cause.field }).collect()
}

fn messages<'s>(violations: &[Violation<'s>]) -> Vec<&'s str> {
    violations.iter().map(|violation| violation.message).collect()
}

/// Returns a denial as its client would see it.
pub(super) fn visible(status: &Status) -> Status {
    let mut status = status.clone();
    let causes = status.details.iter_mut().flat_map(|details| &mut details.causes);
    for cause in causes.filter(|cause| cause.reason == VIOLATION) {
        cause.field.clear();
    }
    status
}

/// Returns the violations in a denial. A plugin that does not list them has one.
pub(super) fn list<'s>(request: &AdmissionRequest, status: &'s Status) -> Vec<&'s str> {
    let listed = listed(status);
    if listed.is_empty() { vec![explanation(request, status)] } else { messages(&listed) }
}

/// Whether the denial `old` has all violations of `new`. Only a list can show that, and an SDK omits a list that is
/// incomplete, for example after an exception.
pub(super) fn includes(old: &Status, new: &Status) -> bool {
    let violations = listed(new);
    !violations.is_empty() && are_among(&violations, &listed(old))
}

/// Returns the denial `new` without the violations that all of `old` have, unless that leaves none, or changes nothing.
pub(super) fn without_existing(
    request: &AdmissionRequest,
    new: &Status,
    old: [&Status; 2],
) -> Option<Status> {
    let all = listed(new);
    let mut known = old.map(listed);
    let mut added = all.clone();
    added.retain(|violation| {
        let positions = known.each_ref().map(|list| list.iter().position(|other| other == violation));
        let [Some(first), Some(second)] = positions else { return true };
        known[0].swap_remove(first);
        known[1].swap_remove(second);
        false
    });

    // What remains of `known` has a message of `added` only with another `field`.
    let explain = |violation: &Violation<'_>| {
        let is_changed = known.iter().all(|list| messages(list).contains(&violation.message));
        format!("{}{}", violation.message, if is_changed { CHANGED } else { "" })
    };
    let explained = Vec::from_iter(added.iter().map(explain));

    let explained = Vec::from_iter(explained.iter().map(String::as_str));
    (!added.is_empty() && explained != messages(&all)).then(|| denial(request, "", &explained))
}

/// Whether each violation in `new` is in `old`, and at least as often.
fn are_among<T: Copy + Ord>(new: &[T], old: &[T]) -> bool {
    let mut new = new.to_vec();
    let mut old = old.to_vec();
    new.sort_unstable();
    old.sort_unstable();

    let mut rest = old.into_iter();
    new.into_iter().all(|violation| rest.any(|known| known == violation))
}

/// Returns the denial of a request for these violations. `introduction` precedes them.
pub(super) fn denial(request: &AdmissionRequest, introduction: &str, violations: &[&str]) -> Status {
    let why = format!("{introduction}{}", violations.join("; "));
    let mut status = Status::forbidden(&request.gvr, &request.name, &why);

    let causes = violations.iter().map(|violation| cause(format!("{introduction}{violation}")));
    status.details.get_or_insert_default().causes = causes.collect();
    status
}

fn cause(message: String) -> Cause {
    Cause { reason: VIOLATION.to_owned(), message, field: String::new() }
}

fn cut(text: &str, limit: usize) -> &str {
    &text[..text.floor_char_boundary(limit)]
}

impl Finding {
    fn attribute(&self, text: &str) -> String {
        format!("{text} (policy {})", self.plugin.object)
    }

    fn warnings(&self, request: &AdmissionRequest) -> Vec<String> {
        let violations = list(request, &self.status);
        let shown = violations.iter().take(MAX_WARNINGS);
        let mut warnings: Vec<_> =
            shown.map(|it| cut(it, MAX_WARNING_BYTES).replace(char::is_control, " ")).collect();

        if violations.len() > MAX_WARNINGS {
            warnings.push(format!("and {} more violations", violations.len() - MAX_WARNINGS));
        }
        warnings.iter().map(|warning| self.attribute(warning)).collect()
    }

    /// kubectl shows only the causes of a status with the reason `Invalid`, so they name the policy too.
    fn causes(&self, request: &AdmissionRequest) -> Vec<Cause> {
        let mut causes = visible(&self.status).details.map(|details| details.causes).unwrap_or_default();
        if causes.is_empty() {
            causes.push(cause(cut(explanation(request, &self.status), MAX_MESSAGE_BYTES).to_owned()));
        }

        for cause in &mut causes {
            cause.message = self.attribute(&cause.message);
        }
        causes
    }
}

impl Ruling {
    pub(super) fn is_denied_by_policy(&self) -> bool {
        self.findings.iter().any(|finding| finding.is_enforced)
    }

    /// Adds the ruling of later plugins.
    pub(super) fn merge(&mut self, later: Self) {
        self.verdict.merge(later.verdict);
        self.findings.extend(later.findings);
    }

    /// Counts the findings, and adds them to their plugins' recent denials.
    pub(super) fn record(&self, request: &AdmissionRequest) {
        for finding in &self.findings {
            let action = if finding.is_enforced { Action::Denied } else { Action::Warned };
            finding.plugin.record_violation(request, action, explanation(request, &finding.status));
        }
    }

    /// Returns the verdict for the client.
    pub(super) fn into_verdict(self, request: &AdmissionRequest) -> Verdict {
        let Self { mut verdict, findings } = self;
        let (enforced, warned): (Vec<_>, Vec<_>) =
            findings.into_iter().partition(|finding| finding.is_enforced);
        verdict.warnings.extend(warned.iter().flat_map(|finding| finding.warnings(request)));

        let Some((first, others)) = enforced.split_first() else { return verdict };
        let mut status = first.status.clone();
        status.message = first.attribute(&status.message);
        for finding in others {
            status.message.push_str("; ");
            status.message +=
                &finding.attribute(cut(explanation(request, &finding.status), MAX_MESSAGE_BYTES));
        }

        let causes = enforced.iter().flat_map(|finding| finding.causes(request));
        status.details.get_or_insert_default().causes = causes.collect();
        Verdict { denied: Some(Box::new(status)), ..verdict }
    }

    /// Returns the verdict for the test of a plugin, in which a denial is the plugin's own.
    pub(super) fn into_own_verdict(mut self, request: &AdmissionRequest) -> Verdict {
        if let Some(position) = self.findings.iter().position(|finding| finding.is_enforced) {
            self.verdict.denied = Some(Box::new(self.findings.remove(position).status));
        }
        self.into_verdict(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_violation_counts_each_time() {
        assert!(are_among(&["b", "a"], &["a", "c", "b"]));
        assert!(are_among(&["a", "a"], &["a", "b", "a"]));
        assert!(!are_among(&["a", "a"], &["a", "b"]));
        assert!(!are_among(&["c"], &["a", "b"]));
    }
}
