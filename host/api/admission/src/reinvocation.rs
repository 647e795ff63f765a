//! Tracks which mutating webhooks or policies must run a second time because another one changed the object.

use orlop_apimachinery::Status;
use serde_json::Value;
use std::collections::BTreeSet;

/// Normalizes a mutated object according to its type's schema.
pub(crate) type Normalize<'m> = dyn Fn(&mut Value) -> Result<(), Status> + Send + Sync + 'm;

/// The state that the first round passes to the second.
#[derive(Default)]
pub(crate) struct Reinvocation {
    pub(crate) is_second: bool,
    /// The reinvocable hooks that were called since the last change.
    asked: BTreeSet<usize>,
    /// The hooks to call again.
    again: BTreeSet<usize>,
    /// The object at the end of the first round.
    last: Option<Value>,
}

impl Reinvocation {
    /// Records that the object changed after the hooks that have been called so far.
    pub(crate) fn changed(&mut self) {
        self.again.append(&mut self.asked);
    }

    /// Whether the hook with this index runs in the current round.
    pub(crate) fn wants(&self, index: usize) -> bool {
        !self.is_second || self.again.contains(&index)
    }

    /// Records that a hook was called. With `is_reinvoked`, it runs again if the object changes later.
    pub(crate) fn asked(&mut self, index: usize, is_reinvoked: bool) {
        if is_reinvoked {
            self.asked.insert(index);
        }
    }

    /// Ends a round. After the first, it saves the object so that changes before the second round can be detected.
    pub(crate) fn end(&mut self, object: Option<&Value>) {
        let may_reinvoke = !self.asked.is_empty() || !self.again.is_empty();
        if may_reinvoke && !self.is_second {
            self.last = object.cloned();
        }
    }

    /// Begins the second round, with the object as returned by the plugins.
    pub(crate) fn next(&mut self, object: Option<&Value>) {
        self.is_second = true;
        if self.last.as_ref() != object {
            self.changed();
        }
    }
}
