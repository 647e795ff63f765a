//! The state that the host keeps for each key of a controller between calls.
//!
//! Invariant: the total size of all memos is bounded. A memo that does not fit is dropped, as all memos are when
//! leadership changes.

use crate::framework::Memo;
use crate::keys::Key;
use crate::plan::Failure;
use std::collections::HashMap;

/// The maximum total size of one controller's memos, in bytes of JSON.
const MAX_BYTES: usize = 32 << 20;

/// The memos and failures of all keys.
#[derive(Default)]
pub(crate) struct KeyStates {
    by_key: HashMap<Key, KeyState>,
    /// The total size of all memos.
    bytes: usize,
}

/// The state of one key.
struct KeyState {
    /// JSON text, which needs a tenth of the memory of a tree. Empty if there is no memo.
    memo: Box<str>,
    failure: Option<Failure>,
}

impl KeyStates {
    /// The memo and the failure of a key's last plan.
    pub(crate) fn of(&self, key: &Key) -> (Memo, Option<Failure>) {
        self.by_key
            .get(key)
            .map(|note| (serde_json::from_str(&note.memo).unwrap_or_default(), note.failure.clone()))
            .unwrap_or_default()
    }

    /// Replaces the state of a key. Returns `false` if the memo did not fit.
    pub(crate) fn keep(&mut self, key: &Key, memo: Memo, failure: Option<Failure>) -> bool {
        if let Some(before) = self.by_key.remove(key) {
            self.bytes -= before.memo.len();
        }
        let memo = if memo.is_null() { String::new() } else { memo.to_string() };
        let fits = memo.len() <= MAX_BYTES - self.bytes;
        let memo: Box<str> = if fits { memo.into() } else { Box::default() };
        if !memo.is_empty() || failure.is_some() {
            self.bytes += memo.len();
            self.by_key.insert(key.clone(), KeyState { memo, failure });
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn failure() -> Failure {
        Failure { op: "create", resource: "pods".into(), reason: String::new(), message: "no".into() }
    }

    #[test]
    fn a_key_is_remembered_until_it_is_forgotten() {
        let mut notes = KeyStates::default();
        let key = Key::named("a");
        assert!(notes.keep(&key, json!({ "seen": 1 }), Some(failure())));
        assert_eq!(notes.of(&key), (json!({ "seen": 1 }), Some(failure())));
        assert_eq!(notes.of(&Key::named("b")), (Value::Null, None));
        assert!(notes.keep(&key, Value::Null, Some(failure())));
        assert_eq!(notes.of(&key), (Value::Null, Some(failure())));
        assert!(notes.keep(&key, Value::Null, None));
        assert!(notes.by_key.is_empty() && notes.bytes == 0);
    }

    #[test]
    fn memos_are_bounded_together() {
        let mut notes = KeyStates::default();
        let memo = || Value::from("m".repeat((64 << 10) - 2));
        let key = |i: usize| Key::named(&i.to_string());
        for i in 0..512 {
            assert!(notes.keep(&key(i), memo(), None), "{i}");
        }
        assert_eq!(notes.bytes, MAX_BYTES);
        assert!(!notes.keep(&key(512), json!(1), Some(failure())));
        assert_eq!(notes.of(&key(512)), (Value::Null, Some(failure())), "only its memo is lost");
        assert!(
            notes.keep(&key(7), json!(1), None),
            "another memo of a key takes the room of the one before"
        );
        assert!(notes.keep(&key(513), json!(1), None));
        assert_eq!(notes.bytes, MAX_BYTES - (64 << 10) + 2);
    }
}
