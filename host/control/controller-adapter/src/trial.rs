//! The candidate of a controller: its shadow, and its share of a batch of keys.

use super::Linked;
use orlop_apimachinery::raw;
use orlop_plugin::{PluginError, Seed};
use orlop_plugin_set::backlog::{Backlog, BacklogPermit};
use orlop_plugin_set::comparison::{Candidate, Example, Mode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// The maximum number of requests in the shadow's queue.
const QUEUE: usize = 32;
/// The maximum size of the queued requests and responses in bytes.
const BYTES: usize = 32 << 20;
/// Stands for the response of an active revision that has failed on one key.
pub(super) const FAILED: &[u8] = br#"{"plans":[{"error":"the plugin failed"}]}"#;

/// A request and the active revision's response.
struct Decided {
    request: Vec<u8>,
    answer: Vec<u8>,
    seed: Option<Seed>,
    took: Duration,
    permit: BacklogPermit,
}

/// A running candidate.
pub(super) struct Trial {
    pub(super) candidate: Arc<Candidate>,
    pub(super) linked: Linked,
    shadow: Option<SyncSender<Decided>>,
    load: Arc<Backlog>,
    has_dropped: AtomicBool,
}

impl Trial {
    /// Starts the trial. In shadow mode this starts a thread, which exits when the trial is dropped.
    pub(super) fn start(candidate: Arc<Candidate>, linked: Linked) -> std::io::Result<Self> {
        let shadow = match candidate.mode {
            Mode::Canary { .. } => None,
            Mode::Shadow => {
                let (sender, inbox) = sync_channel(QUEUE);
                let (candidate, linked) = (candidate.clone(), linked.clone());
                std::thread::Builder::new()
                    .name("plugin-shadow".to_owned())
                    .spawn(move || serve(&candidate, &linked, &inbox))?;
                Some(sender)
            }
        };
        Ok(Self {
            candidate,
            linked,
            shadow,
            load: Backlog::new(QUEUE, BYTES),
            has_dropped: AtomicBool::new(false),
        })
    }

    pub(super) const fn is_shadow(&self) -> bool {
        self.shadow.is_some()
    }

    /// Whether the shadow has caught up with the active revision.
    pub(super) fn has_capacity(&self) -> bool {
        self.load.is_empty()
    }

    /// Returns `true` only once.
    pub(super) fn take_first_drop(&self) -> bool {
        !self.has_dropped.swap(true, Ordering::Relaxed)
    }

    /// Queues a decision for the shadow without waiting. Returns `false` if it was dropped.
    pub(super) fn watch(&self, request: &[u8], answer: &[u8], seed: Option<Seed>, took: Duration) -> bool {
        let Some(shadow) = &self.shadow else { return false };
        let permit = BacklogPermit::take(&self.load, request.len().saturating_add(answer.len()));
        let sent = permit.is_some_and(|permit| {
            let decided = Decided { request: request.to_vec(), answer: answer.to_vec(), seed, took, permit };
            shadow.try_send(decided).is_ok()
        });
        if !sent {
            self.candidate.comparison.dropped();
        }
        sent
    }
}

fn serve(candidate: &Candidate, linked: &Linked, inbox: &Receiver<Decided>) {
    let mut loaded = linked.loaded();
    while let Ok(decided) = inbox.recv() {
        drop(decided.permit);
        let began = Instant::now();
        let keys = keys(&decided.request);
        loaded.slot.repeat_seed(decided.seed);
        let Ok(answer) = loaded.reconcile(&decided.request, keys.len()) else { continue };
        let comparison = &candidate.comparison;
        comparison.active.add(decided.took);
        comparison.candidate.add(began.elapsed());
        // Both responses were already validated as lists of plans.
        let (Some(before), Some(now)) = (outline(&decided.answer), outline(&answer)) else { continue };
        for (i, (before, now)) in before.into_iter().zip(now).enumerate() {
            if before == now {
                comparison.same();
            } else {
                comparison.differs(|| Example {
                    key: keys.get(i).cloned().unwrap_or_default(),
                    active: shown(before),
                    candidate: shown(now),
                });
            }
        }
    }
}

#[derive(Default)]
struct Request<'a> {
    now: i64,
    items: Vec<&'a str>,
}

impl<'a> Request<'a> {
    fn read(text: &'a [u8]) -> serde_json::Result<Self> {
        let mut request = Self::default();
        raw::Reader::document(text, |key, reader| {
            match key {
                "now" => request.now = reader.parse()?,
                "items" => request.items = reader.array(raw::Reader::text)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(request)
    }
}

#[derive(Deserialize)]
struct Item {
    key: Key,
}

#[derive(Deserialize)]
struct Key {
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    name: String,
}

fn key_of(item: &str) -> String {
    match serde_json::from_str::<Item>(item) {
        Ok(Item { key }) if key.namespace.is_empty() => key.name,
        Ok(Item { key }) => format!("{}/{}", key.namespace, key.name),
        Err(_) => String::new(),
    }
}

fn keys(request: &[u8]) -> Vec<String> {
    let items = Request::read(request).map(|r| r.items).unwrap_or_default();
    items.into_iter().map(key_of).collect()
}

/// Names the keys of a request on which a plugin failed.
pub(super) fn describe_keys(request: &[u8]) -> Option<String> {
    const SHOWN: usize = 3;
    let keys = keys(request);
    Some(match keys.as_slice() {
        [] => return None,
        [key] => key.clone(),
        keys => {
            let more = if keys.len() > SHOWN { ", …" } else { "" };
            format!("one of {}{more}", keys.get(..SHOWN).unwrap_or(keys).join(", "))
        }
    })
}

/// Returns the raw JSON of each plan in a response.
pub(super) fn plans(answer: &[u8], count: usize) -> Result<Vec<String>, PluginError> {
    let plans =
        raw::split_array(answer, "plans", count).map_err(|e| PluginError::bad_output(e.to_string()))?;
    if plans.len() != count {
        return Err(PluginError::bad_output(format!("{} plans for {count} keys", plans.len())));
    }
    Ok(plans.into_iter().map(str::to_owned).collect())
}

/// Plans that do nothing.
pub(super) fn idle(request: &[u8]) -> Result<Vec<u8>, PluginError> {
    let request = Request::read(request).map_err(|e| PluginError::bad_output(e.to_string()))?;
    Ok(json!({ "plans": vec![json!({}); request.items.len()] }).to_string().into_bytes())
}

/// Returns the parts of each plan that are compared: its effects, but not its memo.
fn outline(answer: &[u8]) -> Option<Vec<Value>> {
    let answer: Value = serde_json::from_slice(answer).ok()?;
    let plans = answer.get("plans").and_then(Value::as_array)?;
    let outline = |plan: &Value| {
        let mut kept = json!({ "writes": [] });
        for field in ["writes", "afterMilliseconds", "error"] {
            if let Some(value) = plan.get(field).filter(|v| !v.is_null() && **v != "") {
                kept[field] = value.clone();
            }
        }
        kept
    };
    Some(plans.iter().map(outline).collect())
}

/// Formats a plan for users who may read Plugins but perhaps not Secrets.
fn shown(mut plan: Value) -> String {
    for write in plan["writes"].as_array_mut().into_iter().flatten() {
        if write["resource"] == "secrets"
            && let Some(body) = write.get_mut("body")
        {
            *body = "not shown".into();
        }
    }
    plan.to_string()
}

/// A request in two parts.
pub(super) struct Split {
    /// The candidate's part.
    pub(super) candidates: Vec<u8>,
    pub(super) count: usize,
    /// The active revision's part, or `None` if it is empty.
    pub(super) others: Option<Vec<u8>>,
    pub(super) others_count: usize,
    /// By item: whether it is the candidate's.
    chosen: Vec<bool>,
}

/// Splits a request by the keys of its items. Returns `None` if no item is chosen.
pub(super) fn split(request: &[u8], chosen: impl Fn(&str) -> bool) -> Option<Split> {
    let parsed = Request::read(request).ok()?;
    let chosen: Vec<bool> = parsed.items.iter().map(|item| chosen(&key_of(item))).collect();
    let count = chosen.iter().filter(|c| **c).count();
    if count == 0 {
        return None;
    }
    let part = |wanted: bool| {
        let items = parsed.items.iter().zip(&chosen).filter(|(_, c)| **c == wanted);
        let items: Vec<&str> = items.map(|(item, _)| *item).collect();
        format!("{{\"now\":{},\"items\":[{}]}}", parsed.now, items.join(",")).into_bytes()
    };
    let others_count = chosen.len() - count;
    let others = (others_count > 0).then(|| part(false));
    Some(Split { candidates: part(true), count, others, others_count, chosen })
}

impl Split {
    /// Puts the plans of both parts into the order of the request.
    pub(super) fn merge(&self, candidates: Vec<String>, others: Vec<String>) -> Vec<u8> {
        let (mut candidates, mut others) = (candidates.into_iter(), others.into_iter());
        let plans: Vec<String> = self
            .chosen
            .iter()
            .map(|chosen| if *chosen { candidates.next() } else { others.next() }.unwrap_or_default())
            .collect();
        format!("{{\"plans\":[{}]}}", plans.join(",")).into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &[u8] = br#"{"now":7,"items":[{"key":{"namespace":"a","name":"x"},"inputs":{"pods":[]}},{"key":{"namespace":"","name":"y"}},{"key":{"namespace":"b","name":"z"}}]}"#;

    #[test]
    fn a_request_is_split_by_key_and_its_plans_come_back_in_order() {
        let split = split(REQUEST, |key| key == "y").unwrap();
        let part: Value = serde_json::from_slice(&split.candidates).unwrap();
        assert_eq!(part, json!({ "now": 7, "items": [{ "key": { "namespace": "", "name": "y" } }] }));
        let others: Value = serde_json::from_slice(split.others.as_ref().unwrap()).unwrap();
        assert_eq!(others["items"][0]["inputs"], json!({ "pods": [] }));
        assert_eq!((split.count, split.others_count), (1, 2));
        let plans = |text: &str, n| plans(text.as_bytes(), n).unwrap();
        let merged =
            split.merge(plans(r#"{"plans":[{"n":2}]}"#, 1), plans(r#"{"plans":[{"n":1},{"n":3}]}"#, 2));
        let merged: Value = serde_json::from_slice(&merged).unwrap();
        assert_eq!(merged, json!({ "plans": [{ "n": 1 }, { "n": 2 }, { "n": 3 }] }));
        assert_eq!(describe_keys(&split.candidates).unwrap(), "y");
        assert_eq!(describe_keys(REQUEST).unwrap(), "one of a/x, y, b/z");
        assert!(super::split(REQUEST, |_| false).is_none());
        assert!(super::split(REQUEST, |_| true).unwrap().others.is_none());
        assert!(super::plans(br#"{"plans":[{}]}"#, 2).is_err());
    }

    #[test]
    fn only_the_effects_of_plans_are_compared() {
        let outline = |plan: Value| outline(json!({ "plans": [plan] }).to_string().as_bytes()).unwrap();
        assert_eq!(outline(json!({})), outline(json!({ "writes": [], "memo": { "seen": 1 }, "error": "" })));
        assert_ne!(outline(json!({})), outline(json!({ "afterMilliseconds": 5 })));
        assert_ne!(outline(json!({})), outline(json!({ "writes": [{ "op": "delete" }] })));
        let plan = json!({ "writes": [{ "op": "create", "resource": "secrets", "body": { "data": { "k": "dG9w" } } }] });
        let text = shown(plan);
        assert!(text.contains("secrets") && !text.contains("dG9w"), "{text}");
        let idle: Value = serde_json::from_slice(&idle(REQUEST).unwrap()).unwrap();
        assert_eq!(idle, json!({ "plans": [{}, {}, {}] }));
    }
}
