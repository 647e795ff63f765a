//! Decides what becomes of something that happened: a new Event, a higher count of one that is there, or
//! nothing.
//!
//! Source of the numbers and of the order of the rules: `k8s.io/client-go/tools/record/events_cache.go`.

use super::Occurrence;
use jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};

/// Different messages of one reason before they are combined.
const SIMILAR: usize = 10;
/// Time after which what happens is no longer similar to what happened.
const SIMILAR_WITHIN: SignedDuration = SignedDuration::from_mins(10);
/// Events about one object at once, and seconds until the next one afterwards.
const BURST: f64 = 25.0;
const REFILL_SECONDS: f64 = 300.0;
/// Remembered objects, and remembered Events of one object; those longest unused go first.
const OBJECTS: usize = 4096;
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
    /// Of something that happened for the first time.
    pub(super) fn first(o: &Occurrence) -> Self {
        Self { name: name_of(o), count: 1, first: o.at, message: o.message.clone() }
    }
}

fn name_of(o: &Occurrence) -> String {
    format!("{}.{:x}", o.about.name, o.at.as_nanosecond())
}

/// What is remembered of one Event.
struct Series {
    name: String,
    count: u64,
    first: Timestamp,
    written: Timestamp,
    used: Timestamp,
}

/// What happened lately for one reason.
struct Similar {
    last: Timestamp,
    messages: Vec<u64>,
}

/// What is remembered of one object.
struct Object {
    tokens: f64,
    used: Timestamp,
    similar: HashMap<u64, Similar>,
    series: HashMap<u64, Series>,
}

/// See the module.
pub(super) struct Correlator {
    /// Time between two writes of a count, after the second one.
    count_every: SignedDuration,
    hasher: RandomState,
    objects: HashMap<u64, Object>,
}

/// Makes room for one more: the half longest unused goes, so that this is rarely done.
fn make_room<V>(map: &mut HashMap<u64, V>, most: usize, used: impl Fn(&V) -> Timestamp) {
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

    /// Takes in what happened; `None` where it is not to be written.
    pub(super) fn take(&mut self, o: &Occurrence) -> Option<Entry> {
        let about = &o.about;
        let id = self.hash((&about.api_version, &about.kind, &about.namespace, &about.name, &about.uid));
        let reason = self.hash((&o.kind, &o.reason));
        let message = self.hash((&o.field_path, &o.message));
        let own = self.hash((reason, message));
        if !self.objects.contains_key(&id) {
            make_room(&mut self.objects, OBJECTS, |object| object.used);
        }
        let fresh = || Object { tokens: BURST, used: o.at, similar: HashMap::new(), series: HashMap::new() };
        let object = self.objects.entry(id).or_insert_with(fresh);
        let rested = o.at.duration_since(object.used).as_secs_f64().max(0.0);
        object.tokens = (object.tokens + rested / REFILL_SECONDS).min(BURST);
        object.used = o.at;

        if !object.similar.contains_key(&reason) {
            make_room(&mut object.similar, SERIES, |similar| similar.last);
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
        let combined = similar.messages.len() >= SIMILAR;
        if combined {
            // One of them makes room, so that the next message is found to be one too many again.
            similar.messages.remove(0);
        }

        let key = if combined { reason } else { own };
        if !object.series.contains_key(&key) {
            make_room(&mut object.series, SERIES, |series| series.used);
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
    fn the_same_again_counts() {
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
    fn a_count_is_written_now_and_then() {
        let mut c = Correlator::new(SignedDuration::from_mins(5));
        let written: Vec<(i64, u64)> =
            (0..700).filter_map(|i| Some((i, c.take(&happened("web", "BackOff", "m", i))?.count))).collect();
        assert_eq!(written, [(0, 1), (1, 2), (301, 302), (601, 602)]);
    }

    #[test]
    fn many_messages_become_one() {
        let mut c = Correlator::new(SignedDuration::ZERO);
        let told: Vec<Entry> = (0..20)
            .filter_map(|i| c.take(&happened("web", "Unhealthy", &format!("took {i} ms"), i)))
            .collect();
        let combined: Vec<&Entry> = told.iter().filter(|e| e.message.starts_with("(combined")).collect();
        assert_eq!((told.len(), combined.len()), (20, 11), "the tenth is the first that is combined");
        assert!(combined.iter().zip(1..).all(|(e, count)| e.name == combined[0].name && e.count == count));
        let later = c.take(&happened("web", "Unhealthy", "took 99 ms", 1000)).unwrap();
        assert_eq!((later.message.as_str(), later.count), ("took 99 ms", 1), "much later it is news again");
    }

    #[test]
    fn one_object_cannot_flood() {
        let mut c = Correlator::new(SignedDuration::ZERO);
        let told = (0..100).filter_map(|_| c.take(&happened("web", "BackOff", "m", 0))).count();
        assert_eq!(told, 25);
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
        assert!(c.objects.len() <= OBJECTS);
        assert_eq!(c.take(&happened("p9999", "Started", "m", 10_000)).unwrap().count, 2, "the newest stay");
        for i in 0..1000 {
            c.take(&happened("web", &format!("r{i}"), &format!("m{i}"), 20_000 + i));
        }
        let web = c.objects.values().max_by_key(|o| o.used).unwrap();
        assert!(web.series.len() <= SERIES && web.similar.len() <= SERIES);
    }
}
