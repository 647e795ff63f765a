//! Decides whether an occurrence creates an Event, increments the count of an existing one, or is dropped.
//!
//! Source of the constants and of the order of the rules: `k8s.io/client-go/tools/record/events_cache.go`.

use super::Occurrence;
use jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};

/// The number of distinct messages with one reason at which events are combined.
const MAX_SIMILAR: usize = 10;
/// Events that are further apart than this are not combined.
const SIMILAR_WITHIN: SignedDuration = SignedDuration::from_mins(10);
/// The burst of events allowed per object, and the seconds between events after that.
const BURST: f64 = 25.0;
const REFILL_SECONDS: f64 = 300.0;
/// Maximum number of cached objects, and of cached Events per object. The least recently used are evicted.
const MAX_OBJECTS: usize = 4096;
const SERIES: usize = 64;

/// An Event as it is to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: String,
    /// 1 for a new Event.
    pub(super) count: u64,
    pub(super) first: Timestamp,
    pub(super) message: String,
}

impl Entry {
    /// Returns the entry for a first occurrence.
    pub(super) fn first(o: &Occurrence) -> Self {
        Self { name: name_of(o), count: 1, first: o.at, message: o.message.clone() }
    }
}

fn name_of(o: &Occurrence) -> String {
    format!("{}.{:x}", o.about.name, o.at.as_nanosecond())
}

/// The cached state of one Event.
struct Series {
    name: String,
    count: u64,
    first: Timestamp,
    written: Timestamp,
    used: Timestamp,
}

/// The recent messages for one reason.
struct Similar {
    last: Timestamp,
    messages: Vec<u64>,
}

/// The cached state of one object.
struct Object {
    tokens: f64,
    used: Timestamp,
    similar: HashMap<u64, Similar>,
    series: HashMap<u64, Series>,
}

/// Counts, combines and rate-limits events.
pub(super) struct Correlator {
    /// Minimum interval between updates of a count, after the second write.
    count_every: SignedDuration,
    hasher: RandomState,
    objects: HashMap<u64, Object>,
}

/// Evicts the least recently used half of a full map, so that eviction is rare.
fn evict<V>(map: &mut HashMap<u64, V>, most: usize, used: impl Fn(&V) -> Timestamp) {
    if map.len() < most {
        return;
    }
    let mut times: Vec<Timestamp> = map.values().map(&used).collect();
    let (_, median, _) = times.select_nth_unstable(most / 2);
    let median = *median;
    map.retain(|_, v| used(v) > median);
}

impl Correlator {
    pub(super) fn new(count_every: SignedDuration) -> Self {
        Self { count_every, hasher: RandomState::new(), objects: HashMap::new() }
    }

    fn hash(&self, value: impl Hash) -> u64 {
        self.hasher.hash_one(value)
    }

    /// Processes an occurrence. Returns `None` if nothing should be written.
    pub(super) fn take(&mut self, o: &Occurrence) -> Option<Entry> {
        let about = &o.about;
        let id = self.hash((&about.api_version, &about.kind, &about.namespace, &about.name, &about.uid));
        let reason = self.hash((&o.kind, &o.reason));
        let message = self.hash((&o.field_path, &o.message));
        let own = self.hash((reason, message));
        if !self.objects.contains_key(&id) {
            evict(&mut self.objects, MAX_OBJECTS, |object| object.used);
        }
        let fresh = || Object { tokens: BURST, used: o.at, similar: HashMap::new(), series: HashMap::new() };
        let object = self.objects.entry(id).or_insert_with(fresh);
        let rested = o.at.duration_since(object.used).as_secs_f64().max(0.0);
        object.tokens = (object.tokens + rested / REFILL_SECONDS).min(BURST);
        object.used = o.at;

        if !object.similar.contains_key(&reason) {
            evict(&mut object.similar, SERIES, |similar| similar.last);
        }
        let similar =
            object.similar.entry(reason).or_insert_with(|| Similar { last: o.at, messages: Vec::new() });
        if o.at.duration_since(similar.last) > SIMILAR_WITHIN {
            similar.messages.clear();
        }
        similar.last = o.at;
        if !similar.messages.contains(&message) {
            similar.messages.push(message);
        }
        let combined = similar.messages.len() >= MAX_SIMILAR;
        if combined {
            // Drop one message, so that the next new one reaches the limit again.
            similar.messages.remove(0);
        }

        let key = if combined { reason } else { own };
        if !object.series.contains_key(&key) {
            evict(&mut object.series, SERIES, |series| series.used);
        }
        let series = object.series.entry(key).or_insert_with(|| Series {
            name: name_of(o),
            count: 0,
            first: o.at,
            written: o.at,
            used: o.at,
        });
        series.count += 1;
        series.used = o.at;
        let is_due = series.count <= 2 || o.at.duration_since(series.written) >= self.count_every;
        if !is_due || object.tokens < 1.0 {
            return None;
        }
        series.written = o.at;
        object.tokens -= 1.0;
        let message = match combined {
            true => format!("(combined from similar events): {}", o.message),
            false => o.message.clone(),
        };
        Some(Entry { name: series.name.clone(), count: series.count, first: series.first, message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::Reference;

    fn happened(name: &str, reason: &str, message: &str, second: i64) -> Occurrence {
        Occurrence {
            about: Reference {
                api_version: "v1".into(),
                kind: "Pod".into(),
                namespace: "default".into(),
                name: name.into(),
                uid: name.into(),
                resource_version: second.to_string(),
            },
            field_path: String::new(),
            kind: "Warning".into(),
            reason: reason.into(),
            message: message.into(),
            at: Timestamp::from_second(1_800_000_000 + second).unwrap(),
            ..Occurrence::default()
        }
    }

    #[test]
    fn identical_events_are_counted() {
        let mut c = Correlator::new(SignedDuration::ZERO);
        let first = c.take(&happened("web", "BackOff", "m", 0)).unwrap();
        let again = c.take(&happened("web", "BackOff", "m", 9)).unwrap();
        assert_eq!((first.count, again.count), (1, 2));
        assert_eq!((&first.name, first.first), (&again.name, again.first));
        let other = c.take(&happened("web", "BackOff", "n", 9)).unwrap();
        assert_eq!(other.count, 1);
        assert_ne!(other.name, first.name);
    }

    #[test]
    fn count_updates_are_throttled() {
        let mut c = Correlator::new(SignedDuration::from_mins(5));
        let written: Vec<(i64, u64)> =
            (0..700).filter_map(|i| Some((i, c.take(&happened("web", "BackOff", "m", i))?.count))).collect();
        assert_eq!(written, [(0, 1), (1, 2), (301, 302), (601, 602)]);
    }

    #[test]
    fn similar_events_are_combined() {
        let mut c = Correlator::new(SignedDuration::ZERO);
        let on_change: Vec<Entry> = (0..20)
            .filter_map(|i| c.take(&happened("web", "Unhealthy", &format!("took {i} ms"), i)))
            .collect();
        let combined: Vec<&Entry> = on_change.iter().filter(|e| e.message.starts_with("(combined")).collect();
        assert_eq!((on_change.len(), combined.len()), (20, 11), "the tenth is the first that is combined");
        assert!(combined.iter().zip(1..).all(|(e, count)| e.name == combined[0].name && e.count == count));
        let later = c.take(&happened("web", "Unhealthy", "took 99 ms", 1000)).unwrap();
        assert_eq!((later.message.as_str(), later.count), ("took 99 ms", 1), "much later it is news again");
    }

    #[test]
    fn events_are_rate_limited_per_object() {
        let mut c = Correlator::new(SignedDuration::ZERO);
        let on_change = (0..100).filter_map(|_| c.take(&happened("web", "BackOff", "m", 0))).count();
        assert_eq!(on_change, 25);
        assert!(c.take(&happened("db", "BackOff", "m", 0)).is_some(), "others have their own measure");
        let next = c.take(&happened("web", "BackOff", "m", 300)).unwrap();
        assert_eq!(next.count, 101, "what was not written is counted");
        assert!(c.take(&happened("web", "BackOff", "m", 301)).is_none());
    }

    #[test]
    fn the_memory_is_bounded() {
        let mut c = Correlator::new(SignedDuration::ZERO);
        for i in 0..10_000 {
            c.take(&happened(&format!("p{i}"), "Started", "m", i));
        }
        assert!(c.objects.len() <= MAX_OBJECTS);
        assert_eq!(c.take(&happened("p9999", "Started", "m", 10_000)).unwrap().count, 2, "the newest stay");
        for i in 0..1000 {
            c.take(&happened("web", &format!("r{i}"), &format!("m{i}"), 20_000 + i));
        }
        let web = c.objects.values().max_by_key(|o| o.used).unwrap();
        assert!(web.series.len() <= SERIES && web.similar.len() <= SERIES);
    }
}
