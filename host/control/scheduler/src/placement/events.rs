//! Records the cluster's events, so that each part can find out what has happened since it last looked.

use crate::framework::EventSet;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Events {
    noted: EventSet,
    /// Processed together with `noted`.
    deferred: EventSet,
    /// For each kind of event, the value of `notes` when it last occurred.
    last: [u64; 32],
    notes: u64,
}

impl Events {
    /// Records events.
    pub(crate) fn note(&mut self, events: EventSet) {
        self.noted = self.noted.or(events);
        self.count(events);
    }

    /// Records events that the scheduling queue need not process before the pending ones.
    pub(crate) fn note_deferred(&mut self, events: EventSet) {
        self.deferred = self.deferred.or(events);
        self.count(events);
    }

    fn count(&mut self, events: EventSet) {
        if events.is_empty() {
            return;
        }

        self.notes += 1;
        for (bit, last) in self.last.iter_mut().enumerate() {
            if events.0 >> bit & 1 == 1 {
                *last = self.notes;
            }
        }
    }

    /// Returns the current position, for use with [`Self::since`].
    pub(crate) const fn mark(&self) -> u64 {
        self.notes
    }

    /// Whether any of `events` occurred after `mark`.
    pub(crate) fn since(&self, mark: u64, events: EventSet) -> bool {
        self.last.iter().enumerate().any(|(bit, last)| events.0 >> bit & 1 == 1 && *last > mark)
    }

    /// The events that the scheduling queue has not processed yet.
    pub(crate) const fn pending(&self) -> EventSet {
        self.noted
    }

    pub(crate) const fn take_pending(&mut self) -> EventSet {
        let deferred = std::mem::replace(&mut self.deferred, EventSet::NONE);
        std::mem::replace(&mut self.noted, EventSet::NONE).or(deferred)
    }
}
