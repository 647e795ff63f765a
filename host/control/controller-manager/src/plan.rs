//! What a plugin answers: plans, as documented in `wit/controller/controller.wit`.

use crate::framework::PluginFailure;
pub use orlop_client::write::{Event, Op, Reference, Write};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::fmt;
use std::io;
use std::marker::PhantomData;

/// Most plans of one answer: no request has more items.
const MAX_PLANS: usize = 256;
/// Most writes of one answer; a write with a `count` is so many.
const MAX_WRITES: usize = 100_000;
/// Largest `count` of one creation; of a larger one so many are made.
const MAX_COUNT: usize = 10_000;
/// Longest memo, in bytes of JSON: the host keeps one for each key.
const MAX_MEMO: usize = 64 << 10;

/// The answer to one request: one plan per item, in the same order.
#[derive(Debug)]
pub struct Response {
    /// The plans.
    pub plans: Vec<Plan>,
}

/// The plans as they were written.
#[derive(Deserialize)]
struct Unread<'a> {
    #[serde(borrow, deserialize_with = "at_most::<MAX_PLANS, _, _>")]
    plans: Vec<&'a RawValue>,
}

impl Response {
    /// Reads the answer to a request with so many items.
    ///
    /// # Errors
    /// [`PluginFailure::Invalid`] where it is no list of plans, not one for each item, or asks for too much.
    pub fn parse(answer: &[u8], items: usize) -> Result<Self, PluginFailure> {
        let invalid = |message: String| Err(PluginFailure::Invalid(message));
        let unread: Unread<'_> =
            serde_json::from_slice(answer).map_err(|e| PluginFailure::Invalid(e.to_string()))?;
        if unread.plans.len() != items {
            return invalid(format!("{} plans for {items} keys", unread.plans.len()));
        }
        let mut plans = Vec::with_capacity(items);
        let mut writes = 0_usize;
        for (i, unread) in unread.plans.into_iter().enumerate() {
            let plan: Plan = serde_json::from_str(unread.get())
                .map_err(|e| PluginFailure::Invalid(format!("plan {i}: {e}")))?;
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

/// How often a write is done.
pub(crate) fn times(write: &Write) -> usize {
    write.count.unwrap_or(1).min(MAX_COUNT)
}

/// The length of a value's JSON; `None` where it is more than `most`.
pub(crate) fn measure(value: &Value, most: usize) -> Option<usize> {
    let mut room = Room(most);
    serde_json::to_writer(&mut room, value).ok()?;
    Some(most - room.0)
}

/// What shall happen for one key.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Plan {
    /// In this order; the first failure ends the plan.
    #[serde(deserialize_with = "at_most::<MAX_WRITES, _, _>")]
    pub writes: Vec<Write>,
    /// Look again when so much time has passed, even where nothing changed.
    pub after_milliseconds: Option<u64>,
    /// What the plugin could not decide; the key is retried with back-off.
    pub error: String,
    /// Handed back with the key's next request; `null` forgets it.
    pub memo: Value,
}

/// Reads a list of at most `MOST` items; a longer one is an error before it takes the memory that it asks for.
fn at_most<'de, const MOST: usize, T, D>(from: D) -> Result<Vec<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    struct Items<const MOST: usize, T>(PhantomData<T>);

    impl<'de, const MOST: usize, T: Deserialize<'de>> Visitor<'de> for Items<MOST, T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a list of at most {MOST}")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Vec<T>, A::Error> {
            let mut items = Vec::new();
            while let Some(item) = from.next_element()? {
                if items.len() == MOST {
                    return Err(A::Error::custom(format_args!("a list of more than {MOST}")));
                }
                items.push(item);
            }
            Ok(items)
        }
    }

    from.deserialize_seq(Items::<MOST, T>(PhantomData))
}

/// Counts bytes, and takes no more than there is room for.
struct Room(usize);

impl io::Write for Room {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(bytes.len()).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// How the last plan of a key failed; handed to the plugin with the key's next request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    /// `create`, `update`, `patch`, `delete`, `deletecollection`.
    pub op: &'static str,
    /// Plural name of the resource.
    pub resource: String,
    /// `Status.reason`; empty where the API could not be reached.
    pub reason: String,
    /// For a reader.
    pub message: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(answer: &str) -> String {
        Response::parse(answer.as_bytes(), 1).unwrap_err().to_string()
    }

    #[test]
    fn plans_are_read_and_are_one_for_each_item() {
        let answer = br#"{"plans": [{}, {"memo": {"seen": 1}, "afterMilliseconds": 5}]}"#;
        let plans = Response::parse(answer, 2).unwrap().plans;
        assert_eq!((plans.len(), plans[1].after_milliseconds), (2, Some(5)));
        assert!(refused(r#"{"plans": []}"#).contains("0 plans for 1 keys"));
        assert!(refused(r#"{"plans": {}}"#).contains("a list of at most 256"));
        assert!(refused("plans").contains("expected value"));
    }

    #[test]
    fn nobody_fills_the_memory_by_an_answer() {
        let many = |item: &str, count| vec![item; count].join(",");
        let said = refused(&format!(r#"{{"plans": [{}]}}"#, many("{}", 257)));
        assert!(said.contains("a list of more than 256"), "{said}");
        let write = r#"{"op": "delete", "apiVersion": "v1", "resource": "pods", "name": "p"}"#;
        let plan = |count| format!(r#"{{"plans": [{{"writes": [{}]}}]}}"#, many(write, count));
        assert_eq!(Response::parse(plan(100_000).as_bytes(), 1).unwrap().plans[0].writes.len(), 100_000);
        assert!(refused(&plan(100_001)).contains("a list of more than 100000"));
        let memo = |length| format!(r#"{{"plans": [{{"memo": "{}"}}]}}"#, "m".repeat(length));
        assert!(Response::parse(memo((64 << 10) - 2).as_bytes(), 1).is_ok());
        assert!(refused(&memo((64 << 10) - 1)).contains("a memo of more than 65536 bytes"));
    }

    #[test]
    fn writes_are_counted_over_the_whole_answer_and_by_what_they_make() {
        let plan = |count: u64, writes| {
            let write =
                format!(r#"{{"op": "create", "apiVersion": "v1", "resource": "pods", "count": {count}}}"#);
            format!(r#"{{"writes": [{}]}}"#, vec![write.as_str(); writes].join(","))
        };
        let answer = |plans: &[String]| format!(r#"{{"plans": [{}]}}"#, plans.join(","));
        let parse = |plans: &[String]| Response::parse(answer(plans).as_bytes(), plans.len());
        // One large number is as good as the largest that is done at once.
        assert_eq!(times(&parse(&[plan(u64::MAX, 1)]).unwrap().plans[0].writes[0]), 10_000);
        assert!(parse(&[plan(10_000, 10)]).is_ok());
        for plans in [vec![plan(10_000, 11)], vec![plan(u64::MAX, 11)], vec![plan(10_000, 4); 3]] {
            assert_eq!(
                parse(&plans).unwrap_err().to_string(),
                "gave an invalid answer: more than 100000 writes"
            );
        }
        let said = parse(&[plan(1, 1), r#"{"writes": [{"op": "explode"}]}"#.to_owned()]).unwrap_err();
        assert!(said.to_string().contains("plan 1: unknown variant `explode`"), "{said}");
    }
}
