//! Runs the admission handlers for a request, and builds the verdict.

use super::diff::diff;
use super::{Admission, Rule};
use crate::export::{Decision, Phase, Verdict};
use crate::round::{Answer, Interruption, Round};
use crate::{Object, Operation, Reader, Resource, Result, misuse};
use jiff::Timestamp;
use orlop_sdk::admission::{Request, UserInfo};
use orlop_sdk::apimachinery::Status;
use orlop_sdk::apimachinery::status::Cause;
use serde::Deserialize;
use serde_json::json;
use std::ops::Deref;

const MAX_WARNINGS: usize = 16;
const MAX_WARNING_BYTES: usize = 256;

/// One request. It is allowed unless a handler calls [`Self::deny`].
pub struct AdmissionContext<'a, C = ()> {
    /// The operator's configuration.
    pub config: &'a C,
    /// What the request does.
    pub operation: Operation,
    /// Empty if the name has yet to be generated.
    pub name: &'a str,
    /// Empty for the object itself.
    pub subresource: &'a str,
    /// Whether nothing will be stored.
    pub dry_run: bool,
    /// The sender of the request.
    pub user: &'a UserInfo,
    /// The stored object, in an update or a deletion.
    pub old: Option<&'a Object>,
    reader: Reader,
    denials: Vec<String>,
    warnings: Vec<String>,
}

impl<C> AdmissionContext<'_, C> {
    /// Rejects the request. The handler continues, and the client receives all messages.
    pub fn deny(&mut self, message: impl Into<String>) {
        // The handler has already failed, and the denial may be due to a missing value.
        if misuse::check().is_ok() {
            self.denials.push(message.into());
        }
    }

    /// Shows a warning to the client.
    pub fn warn(&mut self, message: impl Into<String>) {
        if self.warnings.len() < MAX_WARNINGS {
            let mut message = message.into();
            message.truncate(message.floor_char_boundary(MAX_WARNING_BYTES));
            self.warnings.push(message);
        }
    }
}

impl<C> Deref for AdmissionContext<'_, C> {
    type Target = Reader;

    fn deref(&self) -> &Reader {
        &self.reader
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Attributes {
    now: i64,
    user: UserInfo,
    answers: Vec<Answer>,
}

impl<C> Rule<C> {
    fn matches(&self, phase: Phase, request: &Request) -> bool {
        let covers = |pattern: &str, value: &str| pattern == "*" || pattern == value;
        let selects = |resource: &Resource| {
            covers(resource.group(), &request.group)
                && covers(resource.plural, &request.resource)
                && covers(resource.subresource, &request.subresource)
        };
        self.phase == phase
            && self.operations.contains(&request.operation)
            && self.resources.iter().any(selects)
    }
}

impl<C> Admission<C> {
    pub(super) fn serve(&self, config: &C, phase: Phase, mut request: Request) -> Result<Verdict> {
        let Attributes { now, user, answers } = serde_json::from_slice(&request.attributes)?;
        let old = Some(Object::from(request.old_object.take())).filter(|old| !old.is_null());
        let mut ctx = AdmissionContext {
            config,
            operation: request.operation,
            name: &request.name,
            subresource: &request.subresource,
            dry_run: request.dry_run,
            user: &user,
            old: old.as_ref(),
            reader: Reader::new(
                &request.namespace,
                Timestamp::from_millisecond(now)?,
                Round::new(answers),
                &self.access,
            ),
            denials: Vec::new(),
            warnings: Vec::new(),
        };

        let original = (phase == Phase::Mutate && !request.object.is_null()).then(|| request.object.clone());
        let mut object = Object::from(request.object.take());
        if object.is_null() {
            object = old.clone().unwrap_or_else(|| json!({}).into());
        }
        let mut rules = self.rules.iter().filter(|rule| rule.matches(phase, &request));
        let result = rules.try_for_each(|rule| (rule.handler)(&mut object, &mut ctx));

        let AdmissionContext { reader, denials, warnings, .. } = ctx;
        match reader.round.finish(result) {
            Err(Interruption::Query(query)) => {
                Ok(Verdict { decision: Decision::Ask(serde_json::to_vec(&[query])?), warnings })
            }
            // A denial takes precedence over a later error, which the failure policy might ignore.
            outcome if !denials.is_empty() => {
                let mut status = Status::forbidden(&request.gvr(), &request.name, &denials.join("; "));
                // The host compares the causes with those of the stored object, so they must be complete.
                if outcome.is_ok() {
                    status.details.get_or_insert_default().causes =
                        denials.into_iter().map(violation).collect();
                }
                Ok(Verdict { decision: Decision::Deny(status.to_json()), warnings })
            }
            Err(Interruption::Error(error)) => Err(error),
            Ok(()) => {
                let patch = original.map(|original| diff(&original, &object)).unwrap_or_default();
                Ok(Verdict { decision: Decision::Allow(patch.into_bytes()), warnings })
            }
        }
    }
}

fn violation(message: String) -> Cause {
    Cause { reason: "Violation".to_owned(), message, field: String::new() }
}
