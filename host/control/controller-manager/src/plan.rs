//! A plugin's response: plans, as documented in `wit/controller/controller.wit`.

mod check;
mod desired;
mod write;

pub use check::{InvalidWrite, check_write};
pub(crate) use desired::check_metadata;
pub use desired::{Condition, ConditionStatus, PlanError};
pub use write::PlannedWrite;

use crate::framework::PluginFailure;
use orlop_apimachinery::raw;
use orlop_client::write::UnknownFields;
pub use orlop_client::write::{Event, Op, Reference, Write};
use orlop_types::nullable;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use std::io;
use std::marker::PhantomData;

/// The maximum number of plans in a response. No request has more items.
const MAX_PLANS: usize = 256;
/// The maximum number of writes in a response. A write with a `count` counts that many times.
const MAX_WRITES: usize = 100_000;
/// The maximum `count` of one create.
const MAX_COUNT: usize = 10_000;
/// The maximum size of a memo in bytes of JSON. The host keeps one per key.
const MAX_MEMO: usize = 64 << 10;

/// The response to one request: one plan per item, in the same order.
#[derive(Debug)]
pub struct Response {
    /// The plans.
    pub plans: Vec<Plan>,
}

impl Response {
    /// Parses the response to a request with `items` items.
    ///
    /// # Errors
    /// [`PluginFailure::Invalid`] if it is not a list with one plan per item, exceeds a limit, or has an unknown field
    /// outside a write. See [`check_write`] for those inside.
    pub fn parse(answer: &[u8], items: usize) -> Result<Self, PluginFailure> {
        let invalid = |message: String| Err(PluginFailure::Invalid(message));
        let unread = split_plans(answer).map_err(|e| PluginFailure::Invalid(e.to_string()))?;
        if unread.len() != items {
            return invalid(format!("{} plans for {items} keys", unread.len()));
        }
        let mut plans = Vec::with_capacity(items);
        let mut writes = 0_usize;
        for (i, unread) in unread.into_iter().enumerate() {
            let plan = Plan::parse(unread).map_err(|e| PluginFailure::Invalid(format!("plan {i}: {e}")))?;
            if measure(&plan.memo, MAX_MEMO).is_none() {
                return invalid(format!("plan {i}: a memo of more than {MAX_MEMO} bytes"));
            }
            writes = plan.writes.iter().map(times).fold(writes, usize::saturating_add);
            if writes > MAX_WRITES {
                return invalid(format!("more than {MAX_WRITES} writes"));
            }
            plans.push(plan);
        }
        Ok(Self { plans })
    }
}

/// Returns the JSON of each plan.
fn split_plans(answer: &[u8]) -> serde_json::Result<Vec<&str>> {
    let mut plans = None;
    let mut count = 0;
    raw::Reader::document(answer, |field, reader| {
        if field != "plans" {
            return Err(serde_json::Error::unknown_field(&format!("{field:.64}"), &["plans"]));
        }

        plans = Some(reader.array(|reader| {
            count += 1;
            if count > MAX_PLANS {
                return Err(serde_json::Error::custom(format_args!("a list of more than {MAX_PLANS}")));
            }
            reader.text()
        })?);
        Ok(())
    })?;
    plans.ok_or_else(|| serde_json::Error::missing_field("plans"))
}

/// Returns how many times a write is performed.
pub(crate) fn times(write: &PlannedWrite) -> usize {
    write.count.unwrap_or(1).min(MAX_COUNT)
}

/// Returns the length of a value's JSON, or `None` if it exceeds `limit`.
fn measure(value: &Value, limit: usize) -> Option<usize> {
    let mut max_input_bytes = ByteCounter(limit);
    serde_json::to_writer(&mut max_input_bytes, value).ok()?;
    Some(limit - max_input_bytes.0)
}

/// The actions for one key.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Plan {
    /// The writes, in order. The first failure ends the plan.
    #[serde(deserialize_with = "at_most::<MAX_WRITES, _, _>")]
    pub writes: Vec<PlannedWrite>,
    /// Reconcile again after this time, even if nothing changed.
    pub after_milliseconds: Option<u64>,
    /// The plugin's error for this key, which is then retried with backoff.
    #[serde(deserialize_with = "nullable")]
    pub error: String,
    /// Passed back with the key's next request. `null` deletes it.
    pub memo: Value,
    /// Of a handler: the children that should exist. `None` leaves them untouched.
    pub children: Option<Vec<Value>>,
    /// Of a handler: the fields of the primary's status that it has changed.
    #[serde(deserialize_with = "nullable")]
    pub status: Map<String, Value>,
    /// Of a handler: replaces the conditions of the same types in the primary's status.
    #[serde(deserialize_with = "nullable")]
    pub conditions: Vec<Condition>,
    /// All other fields, which must be null.
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Plan {
    fn parse(json: &str) -> serde_json::Result<Self> {
        let plan: Self = serde_json::from_str(json).or_else(|_| {
            // Tracking the path is slow, so only an invalid plan is parsed that way.
            serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(json))
                .map_err(serde_json::Error::custom)
        })?;

        match check::first_unknown(&plan.unknown) {
            Some(field) => Err(serde_json::Error::unknown_field(
                &field,
                &["writes", "afterMilliseconds", "error", "memo"],
            )),
            None => Ok(plan),
        }
    }
}

/// Deserializes a list of at most `LIMIT` items. A longer one fails before its memory is allocated.
fn at_most<'de, const LIMIT: usize, T, D>(from: D) -> Result<Vec<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    struct Items<const LIMIT: usize, T>(PhantomData<T>);

    impl<'de, const LIMIT: usize, T: Deserialize<'de>> Visitor<'de> for Items<LIMIT, T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a list of at most {LIMIT}")
        }

        fn visit_unit<E>(self) -> Result<Vec<T>, E> {
            Ok(Vec::new())
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Vec<T>, A::Error> {
            let mut items = Vec::new();
            while let Some(item) = from.next_element()? {
                if items.len() == LIMIT {
                    return Err(A::Error::custom(format_args!("a list of more than {LIMIT}")));
                }
                items.push(item);
            }
            Ok(items)
        }
    }

    from.deserialize_any(Items::<LIMIT, T>(PhantomData))
}

/// A writer that only counts bytes and fails beyond a limit.
struct ByteCounter(usize);

impl io::Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(bytes.len()).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// How the last plan of a key failed. It is passed to the plugin with the key's next request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    /// `create`, `update`, `patch`, `delete`, `deletecollection`.
    pub op: &'static str,
    /// Plural name of the resource.
    pub resource: String,
    /// `Status.reason`, or empty if the API could not be reached.
    pub reason: String,
    /// The human-readable message.
    pub message: String,
}

impl Failure {
    pub(crate) fn is_conflict(&self) -> bool {
        self.reason == "Conflict"
    }

    /// Whether the same write may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        !matches!(
            self.reason.as_str(),
            "Forbidden" | "Invalid" | "BadRequest" | "NotFound" | "RequestEntityTooLarge"
        )
    }

    /// Returns the message for users who may read a plugin's status or an Event, but no Secrets.
    pub(crate) fn public_message(&self) -> &str {
        let may_quote_body = matches!(self.reason.as_str(), "Invalid" | "BadRequest" | "InternalError");
        if self.resource == "secrets" && may_quote_body { &self.reason } else { &self.message }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cannot {} {}: {}", self.op, self.resource, self.public_message())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(answer: &str) -> String {
        Response::parse(answer.as_bytes(), 1).unwrap_err().to_string()
    }

    #[test]
    fn null_fields_count_as_absent() {
        let answer = br#"{"plans": [{"writes": null, "error": null, "status": null, "other": null}]}"#;
        assert!(Response::parse(answer, 1).unwrap().plans[0].writes.is_empty());
    }

    #[test]
    fn an_unknown_or_malformed_field_invalidates_the_response() {
        for (answer, expected) in [
            (r#"{"error": "e", "plans": [{}]}"#, "unknown field `error`, expected `plans`"),
            (r#"{"plans": [{"afterMillis": 5}]}"#, "plan 0: unknown field `afterMillis`, expected one of"),
            (r#"{"plans": [{"queries": []}]}"#, "plan 0: unknown field `queries`"),
            (r#"{"plans": [{"status": []}]}"#, "plan 0: status: invalid type"),
        ] {
            assert!(refused(answer).contains(expected), "{}", refused(answer));
        }
    }

    #[test]
    fn plans_are_read_and_are_one_for_each_item() {
        let answer = br#"{"plans": [{}, {"memo": {"seen": 1}, "afterMilliseconds": 5}]}"#;
        let plans = Response::parse(answer, 2).unwrap().plans;
        assert_eq!((plans.len(), plans[1].after_milliseconds), (2, Some(5)));
        assert!(refused(r#"{"plans": []}"#).contains("0 plans for 1 keys"));
        assert!(refused(r#"{"plans": {}}"#).contains("expected `[`"));
        assert!(refused("plans").contains("expected `{`"));
    }

    #[test]
    fn a_response_cannot_exhaust_memory() {
        let many = |item: &str, count| vec![item; count].join(",");
        let text = refused(&format!(r#"{{"plans": [{}]}}"#, many("{}", 257)));
        assert!(text.contains("a list of more than 256"), "{text}");
        let write = r#"{"op": "delete", "apiVersion": "v1", "resource": "pods", "name": "p"}"#;
        let plan = |count| format!(r#"{{"plans": [{{"writes": [{}]}}]}}"#, many(write, count));
        assert_eq!(Response::parse(plan(100_000).as_bytes(), 1).unwrap().plans[0].writes.len(), 100_000);
        assert!(refused(&plan(100_001)).contains("a list of more than 100000"));
        let memo = |length| format!(r#"{{"plans": [{{"memo": "{}"}}]}}"#, "m".repeat(length));
        assert!(Response::parse(memo((64 << 10) - 2).as_bytes(), 1).is_ok());
        assert!(refused(&memo((64 << 10) - 1)).contains("a memo of more than 65536 bytes"));
    }

    #[test]
    fn the_write_limit_covers_the_whole_response_and_includes_counts() {
        let plan = |count: u64, writes| {
            let write =
                format!(r#"{{"op": "create", "apiVersion": "v1", "resource": "pods", "count": {count}}}"#);
            format!(r#"{{"writes": [{}]}}"#, vec![write.as_str(); writes].join(","))
        };
        let answer = |plans: &[String]| format!(r#"{{"plans": [{}]}}"#, plans.join(","));
        let parse = |plans: &[String]| Response::parse(answer(plans).as_bytes(), plans.len());
        // A larger count is refused when its write is due.
        assert_eq!(times(&parse(&[plan(u64::MAX, 1)]).unwrap().plans[0].writes[0]), 10_000);
        assert!(parse(&[plan(10_000, 10)]).is_ok());
        for plans in [vec![plan(10_000, 11)], vec![plan(u64::MAX, 11)], vec![plan(10_000, 4); 3]] {
            assert_eq!(
                parse(&plans).unwrap_err().to_string(),
                "returned an invalid response: more than 100000 writes"
            );
        }
        let text = parse(&[plan(1, 1), r#"{"writes": [{"op": "explode"}]}"#.to_owned()]).unwrap_err();
        assert!(text.to_string().contains("plan 1: writes[0]: unknown variant `explode`"), "{text}");
    }
}
