//! Tracks which mutating webhooks or policies must run a second time because another one changed the object.

use orlop_apimachinery::Status;
use serde_json::Value;
use std::collections::BTreeSet;

/// Makes an object of its type of what somebody left behind.
pub(crate) type Normalize<'m> = dyn Fn(&mut Value) -> Result<(), Status> + Send + Sync + 'm;

/// What the first round leaves for the second.
#[derive(Default)]
pub(crate) struct Reinvocation {
    pub(crate) is_second: bool,
    /// Those asked since the last change that may be asked again.
    asked: BTreeSet<usize>,
    /// Those to ask again.
    again: BTreeSet<usize>,
    /// The object as the first round left it.
    last: Option<Value>,
}

impl Reinvocation {
    /// The object is another one than those saw who were asked until now.
    pub(crate) fn changed(&mut self) {
        self.again.append(&mut self.asked);
    }

    /// Whether whoever has this number has a turn in this round.
    pub(crate) fn wants(&self, index: usize) -> bool {
        !self.is_second || self.again.contains(&index)
    }

    /// It had its turn, and wants to have another one where the object changes after it.
    pub(crate) fn asked(&mut self, index: usize, is_reinvoked: bool) {
        if is_reinvoked {
            self.asked.insert(index);
        }
    }

    /// Ends a round: whoever is asked again is so only where somebody else changes the object meanwhile.
    pub(crate) fn end(&mut self, object: Option<&Value>) {
        let somebody_returns = !self.asked.is_empty() || !self.again.is_empty();
        if somebody_returns && !self.is_second {
            self.last = object.cloned();
        }
    }

    /// Begins the second round, with the object as the plugins left it now.
    pub(crate) fn next(&mut self, object: Option<&Value>) {
        self.is_second = true;
        if self.last.as_ref() != object {
            self.changed();
        }
    }
}
