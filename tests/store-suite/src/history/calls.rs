//! Reads and writes are linearizable, in the order of their revisions.

use super::{Asked, Call, Change, History, Log, Moment, State, Told};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(history: &History, log: &Log) -> Result<(), String> {
    let mut states = BTreeMap::from([(0, State::new())]);
    let mut state = State::new();
    for (revision, changes) in log {
        for (key, value) in changes {
            match value {
                Some(value) => state.insert(key.clone(), (value.clone(), *revision)),
                None => state.remove(key),
            };
        }
        states.insert(*revision, state.clone());
    }
    let at = |revision: u64| states.range(..=revision).next_back().unwrap().1;
    let floor = floors(history);
    // Whether a write could have produced this revision.
    let makes = |call: &Call, revision: u64, made: &Change| {
        matches!(&call.asked, Asked::Write { change, if_revision, .. }
            if change == made && floor(call.begun) < revision && would_change(at(revision - 1), change, *if_revision))
    };
    let mut explained = BTreeSet::new();
    for call in &history.calls {
        let is_right = match (&call.asked, &call.told) {
            (_, Told::Nothing | Told::Refused) => true,
            (_, Told::State { revision, .. } | Told::Written { revision, .. })
                if *revision < floor(call.begun) =>
            {
                return Err(format!("{call:?} began after revision {} was seen", floor(call.begun)));
            }
            (_, Told::State { revision, state }) => state == at(*revision),
            (_, Told::Written { revision, changed: true }) => {
                matches!(log.get(revision).map(Vec::as_slice), Some([made]) if makes(call, *revision, made))
                    && explained.insert(*revision)
            }
            (Asked::Write { change, if_revision, .. }, Told::Written { revision, .. }) => {
                !would_change(at(*revision), change, *if_revision)
            }
            (Asked::Read, Told::Written { .. }) => false,
        };
        if !is_right {
            return Err(format!("the revisions do not explain {call:?}"));
        }
    }
    // All other changes come from calls without a response, each at most once, or from lease expiry.
    let mut unanswered: Vec<&Call> =
        history.calls.iter().filter(|call| matches!(call.told, Told::Nothing)).collect();
    for (revision, changes) in log.iter().filter(|(revision, _)| !explained.contains(*revision)) {
        for made in changes {
            let earliest = unanswered.iter().position(|call| makes(call, *revision, made));
            let has_ended = made.1.is_none() && super::leases::of(history, &made.0).is_some();
            if earliest.map(|place| unanswered.remove(place)).is_none() && !has_ended {
                return Err(format!("nobody asked for {made:?} at revision {revision}"));
            }
        }
    }
    Ok(())
}

fn would_change(state: &State, (key, value): &Change, if_revision: Option<u64>) -> bool {
    let revision = state.get(key).map_or(0, |(_, revision)| *revision);
    if_revision.is_none_or(|wanted| wanted == revision) && (value.is_some() || revision != 0)
}

/// Returns the newest revision that any client had observed at a given moment.
fn floors(history: &History) -> impl Fn(Moment) -> u64 + use<> {
    let answers = history.calls.iter().filter_map(|call| Some((call.ended, call.told.revision()?)));
    let batches =
        history.watches.iter().flat_map(|watch| &watch.batches).map(|(when, revision, _)| (*when, *revision));
    let mut heard: BTreeMap<Moment, u64> = answers.chain(batches).collect();
    let mut newest = 0;
    for revision in heard.values_mut() {
        newest = newest.max(*revision);
        *revision = newest;
    }
    move |moment| heard.range(..moment).next_back().map_or(0, |(_, revision)| *revision)
}
