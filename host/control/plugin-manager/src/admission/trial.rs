//! Candidates of admission plugins: a canary decides about some requests, a shadow is asked about
//! requests that were decided.
//!
//! A request is told by operation, resource, namespace and name of its object, so that all requests about one object
//! go to the same revision. The shadow has a thread of its own and a queue that is short in number and bytes; what does
//! not fit in is dropped and counted, and no request waits for it.

use super::chain::Link;
use super::context::{ContextSource, Place, Prefetched};
use super::mutations::{Mutation, Mutations, rebase};
use super::wire;
use crate::comparison::{Candidate, Example, Mode};
use crate::health::{MemoryUse, ORDINARY_BYTES};
use crate::room::{Load, Room};
use orlop_apimachinery::Status;
use orlop_client::admission::AdmissionRequest;
use orlop_plugin::admission::{AdmissionWorld, Request};
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin::{PluginError, Slot};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// Requests that may wait for the shadow.
const QUEUE: usize = 256;
/// Bytes that they take, about.
const BYTES: usize = 32 << 20;
/// Instances that were not asked for so long are dropped.
const IDLE: Duration = Duration::from_secs(60);

/// A candidate, linked like any plugin of the chain.
pub(super) struct Trial {
    pub(super) candidate: Arc<Candidate>,
    pub(super) link: Arc<Link>,
}

impl Trial {
    pub(super) fn is_shadow(&self) -> bool {
        self.candidate.mode == Mode::Shadow
    }

    /// Whether the candidate decides about this request, be it by not wanting it.
    pub(super) fn decides(&self, request: &AdmissionRequest) -> bool {
        !self.is_shadow() && self.candidate.decides(&key(request))
    }
}

pub(super) fn key(request: &AdmissionRequest) -> String {
    format!("{}/{}/{}", request.gvr.resource, request.namespace, request.name)
}

/// What the active revision made of a request, or the absence of one.
pub(super) struct Decided {
    pub(super) trial: Arc<Trial>,
    pub(super) phase: Phase,
    /// As it came to the plugin.
    pub(super) request: AdmissionRequest,
    pub(super) denied: Option<Status>,
    pub(super) object: Option<Value>,
    pub(super) took: Option<Duration>,
    /// Given back with the rest.
    pub(super) _room: Room,
}

/// Handle of the shadow's thread, which ends when the last handle is dropped.
#[derive(Clone)]
pub(super) struct Shadow {
    inbox: SyncSender<Decided>,
    load: Arc<Load>,
}

impl Shadow {
    pub(super) fn start(context: &Arc<ContextSource>) -> std::io::Result<Self> {
        let (inbox, questions) = sync_channel(QUEUE);
        let watcher =
            Watcher { slots: HashMap::new(), context: context.clone(), mutations: Mutations::default() };
        thread::Builder::new().name("admission-shadow".to_owned()).spawn(move || watcher.run(&questions))?;
        Ok(Self { inbox, load: Load::new(QUEUE, BYTES) })
    }

    /// Room for one more; where there is none, that is counted.
    pub(super) fn room(&self, trial: &Trial, request: &AdmissionRequest) -> Option<Room> {
        // Before and after it was decided.
        let objects = 2 * request.object.as_ref().map_or(0, wire::weigh);
        let old = request.old_object.as_ref().map_or(0, |o| o.size());
        let room = Room::take(&self.load, objects + old);
        if room.is_none() {
            trial.candidate.comparison.dropped();
        }
        room
    }

    /// Hands over a decision; never waits.
    pub(super) fn watch(&self, decided: Decided) {
        let trial = decided.trial.clone();
        if self.inbox.try_send(decided).is_err() {
            trial.candidate.comparison.dropped();
        }
    }
}

struct Watcher {
    slots: HashMap<u64, (Slot<AdmissionWorld>, MemoryUse)>,
    context: Arc<ContextSource>,
    mutations: Mutations,
}

/// Denial and object afterwards.
type Outcome = (Option<Status>, Option<Value>);

impl Watcher {
    fn run(mut self, inbox: &Receiver<Decided>) {
        loop {
            let decided = if self.slots.is_empty() {
                inbox.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                inbox.recv_timeout(IDLE)
            };
            match decided {
                Ok(decided) => self.compare(decided),
                Err(RecvTimeoutError::Timeout) => self.slots.clear(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn compare(&mut self, decided: Decided) {
        let Decided { trial, phase, mut request, denied, mut object, took, _room } = decided;
        let (comparison, revision) = (&trial.candidate.comparison, trial.link.active.revision);
        if phase == Phase::Validate && trial.link.wants(Phase::Mutate, &request) {
            match (self.mutations.take(revision, &request.uid), &mut request.object) {
                (None, _) => return comparison.dropped(),
                // The request would not have got this far, which was counted as a difference.
                (Some(Mutation::Denied), _) => return,
                (Some(Mutation::Differs { active, candidate }), Some(own)) => {
                    rebase(own, &active, &candidate);
                    object = Some(own.clone());
                }
                _ => {}
            }
        }
        let began = Instant::now();
        let nothing = &mut Prefetched::new();
        let Ok(selected) = super::namespaces::is_selected(
            &self.context,
            &trial.link,
            Place::Candidate(0),
            &request,
            nothing,
        ) else {
            return comparison.dropped();
        };
        let outcome = if selected && trial.link.wants(phase, &request) {
            let asked = prepare(&self.context, &trial.link, nothing, Place::Candidate(0), &request)
                .and_then(|wired| self.ask(&trial, phase, &request, &wired));
            // A failure is counted by the candidate's health.
            let Ok(outcome) = asked else { return };
            comparison.candidate.add(began.elapsed());
            if let Some(took) = took {
                comparison.active.add(took);
            }
            outcome
        } else {
            (None, request.object.clone())
        };
        let before = (denied, object);
        if alike(&before, &outcome) {
            comparison.same();
        } else {
            comparison.differs(|| Example {
                key: format!("{} {}", request.operation.as_str().to_lowercase(), key(&request)),
                active: describe(&request, &before),
                candidate: describe(&request, &outcome),
            });
        }
        if phase == Phase::Mutate && trial.link.wants(Phase::Validate, &request) {
            let mutation = match (before, outcome) {
                (_, (Some(_), _)) => Mutation::Denied,
                ((_, Some(active)), (_, Some(candidate))) if active != candidate => {
                    Mutation::Differs { active, candidate }
                }
                _ => Mutation::Same,
            };
            self.mutations.put(revision, &request.uid, mutation);
        }
    }

    fn ask(
        &mut self,
        trial: &Trial,
        phase: Phase,
        request: &AdmissionRequest,
        wired: &Request,
    ) -> Result<Outcome, PluginError> {
        let active = &trial.link.active;
        self.slots.retain(|revision, _| *revision == active.revision);
        let (slot, memory) = self
            .slots
            .entry(active.revision)
            .or_insert_with(|| (Slot::new(trial.link.plugin.clone()), MemoryUse::new(active.health.clone())));
        let began = Instant::now();
        let (size, wired) = (wire::size(wired), std::slice::from_ref(wired));
        let answered = match phase {
            Phase::Mutate => slot.mutate(wired),
            Phase::Validate => slot.validate(wired),
        };
        active.health.latency.add(began.elapsed());
        let outcome = answered.and_then(|verdicts| {
            let Some(verdict) = verdicts.into_iter().next() else { return Err(PluginError::Gone) };
            if !verdict.allowed {
                return Ok((Some(wire::refusal(request, &verdict)?), request.object.clone()));
            }
            let mut object = request.object.clone();
            wire::apply(object.as_mut(), &verdict.patch)?;
            Ok((None, object))
        });
        match &outcome {
            Ok(_) => active.health.succeeded(),
            Err(error) if size > ORDINARY_BYTES => active.health.count_oversized(error, Some(&key(request))),
            Err(error) => active.health.count(error, Some(&key(request))),
        }
        if outcome.is_err() {
            slot.clear();
        }
        memory.set(if outcome.is_ok() { slot.instance().map_or(0, |(i, _)| i.memory_bytes()) } else { 0 });
        outcome
    }
}

/// The request as the candidate sees it. Context objects that were not looked up before are looked up now. Where that
/// fails, the candidate's health is told, unless it is not to blame.
pub(super) fn prepare(
    context: &ContextSource,
    link: &Link,
    prefetched: &mut Prefetched,
    place: Place,
    request: &AdmissionRequest,
) -> Result<Request, PluginError> {
    let denied = |message: String| PluginError::Denied { message };
    let manifest = link.manifest().ok_or_else(|| denied("it is no admission plugin".to_owned()))?;
    let mut found = Vec::with_capacity(manifest.context.len());
    for (i, declared) in manifest.context.iter().enumerate() {
        let fetched = context.get(prefetched, place, i, declared, request, link.memory());
        found.push(fetched.map_err(|error| {
            if let Some(blame) = error.blame() {
                link.active.health.count(&blame, Some(&key(request)));
            }
            denied(error.to_string())
        })?);
    }
    Ok(wire::request(manifest, request, found))
}

fn alike(a: &Outcome, b: &Outcome) -> bool {
    match (&a.0, &b.0) {
        (None, None) => a.1 == b.1,
        (Some(a), Some(b)) => (a.code, &a.message) == (b.code, &b.message),
        _ => false,
    }
}

/// For a reader: the refusal, or what was changed.
fn describe(request: &AdmissionRequest, (denied, object): &Outcome) -> String {
    if let Some(status) = denied {
        return format!("denied ({}): {}", status.code, status.message);
    }
    let none = Value::Null;
    let before = request.object.as_ref().unwrap_or(&none);
    let mut changes = Vec::new();
    list_changes("", before, object.as_ref().unwrap_or(&none), &mut changes);
    if &*request.gvr.resource == "secrets" {
        // Whoever may read Plugins need not be one who may read Secrets.
        for change in &mut changes {
            change.truncate(change.find(": ").unwrap_or(0));
        }
    }
    match changes.is_empty() {
        true => "allowed".to_owned(),
        false => format!("allowed with {}", changes.join(", ")),
    }
}

/// Where two values differ, as `path: new`; what went is `null`.
fn list_changes(path: &str, before: &Value, after: &Value, out: &mut Vec<String>) {
    if before == after {
        return;
    }
    let (Value::Object(old), Value::Object(new)) = (before, after) else {
        out.push(format!("{path}: {after}"));
        return;
    };
    for (key, value) in new {
        list_changes(&format!("{path}/{key}"), old.get(key).unwrap_or(&Value::Null), value, out);
    }
    for key in old.keys().filter(|k| !new.contains_key(*k)) {
        out.push(format!("{path}/{key}: null"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn changes_are_listed_by_path() {
        let mut out = Vec::new();
        let before = json!({ "a": 1, "b": { "c": [1], "d": 2 }, "e": 0 });
        list_changes("", &before, &json!({ "a": 1, "b": { "c": [2], "d": 2, "f": "x" } }), &mut out);
        assert_eq!(out, ["/b/c: [2]", "/b/f: \"x\"", "/e: null"]);
    }
}
