//! Admission candidates: a canary decides some requests, and a shadow replays requests that were already decided.
//!
//! Requests are keyed by operation, resource, namespace and object name, so all such requests for one object go to the
//! same revision. The shadow has its own thread and a queue that is bounded in length and bytes. Overflow is dropped
//! and counted, so no request waits for the shadow.

use super::baseline::{Baseline, Input, Review};
use super::chain::Link;
use super::context::{ContextSource, Place, Prefetched};
use super::decision::{Decision, Transcript};
use super::mutations::{Mutation, Mutations, rebase};
use super::resolver::QueryContext;
use super::worker::Case;
use super::{failure, versions, waiting, wire};
use orlop_apimachinery::Status;
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_plugin::admission::{AdmissionWorld, Request, Verdict};
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin::manifest::policy;
use orlop_plugin::{PluginError, Slot};
use orlop_plugin_set::backlog::{Backlog, BacklogPermit};
use orlop_plugin_set::comparison::{Candidate, Example, Mode};
use orlop_plugin_set::health::{MemoryUse, ORDINARY_BYTES};
use orlop_queries::{Origin, Query, SideEffects};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum number of requests in the shadow's queue.
const QUEUE: usize = 256;
/// The approximate maximum size of that queue in bytes.
const BYTES: usize = 32 << 20;
/// Instances that are idle for this long are dropped.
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

    /// Whether the candidate decides this request, even if only by not matching it.
    pub(super) fn decides(&self, request: &AdmissionRequest) -> bool {
        !self.is_shadow() && self.candidate.decides(correlation(request).unwrap_or(&key(request)))
    }

    /// Keeps those of the active revision's answers that the shadow would have received too. Asking again would find
    /// the request already stored, and could not repeat a POST.
    pub(super) fn reusable(&self, active: &Link, mut transcript: Transcript) -> Transcript {
        let candidate = &self.link.active;
        let active = &active.active;
        let declared = active.manifest().queries.as_ref().zip(candidate.manifest().queries.as_ref());

        transcript.answers.retain(|answer| {
            declared.is_some_and(|(old, new)| match &answer.query {
                Query::Get(_) | Query::List(_) => {
                    old.reads == new.reads && active.namespaces() == candidate.namespaces()
                }
                Query::Https(https) => new.endpoints.contains(&https.endpoint),
                Query::Image(_) => new.images,
            })
        });
        transcript
    }
}

pub(super) fn key(request: &AdmissionRequest) -> String {
    format!("{}/{}/{}", request.gvr.resource, request.namespace, request.name)
}

/// Prefixes the UID with a key that is the same in both phases, for an API server that sends a new UID with each call
/// and generates names between the phases.
pub(super) fn correlate(request: &mut AdmissionRequest) {
    let created = request.object.as_ref().filter(|_| request.operation == Operation::Create);
    let name =
        created.and_then(|object| object["metadata"]["generateName"].as_str()).unwrap_or(&request.name);
    request.uid = format!("{}/{}/{name}#{}", request.gvr.resource, request.namespace, request.uid);
}

/// Returns the key that [`correlate`] has added.
fn correlation(request: &AdmissionRequest) -> Option<&str> {
    request.uid.rsplit_once('#').map(|(key, _)| key)
}

/// The result of the active revision for a request, or of no plugin if none is active.
pub(super) struct Decided {
    pub(super) trial: Arc<Trial>,
    pub(super) phase: Phase,
    /// The request as the plugin received it.
    pub(super) request: AdmissionRequest,
    pub(super) denied: Option<Status>,
    pub(super) object: Option<Value>,
    pub(super) took: Option<Duration>,
    /// Set if the active revision has `queries`, or has read the clock.
    pub(super) transcript: Option<Transcript>,
    /// Released when this is dropped.
    pub(super) _permit: BacklogPermit,
}

/// Handle of the shadow's thread, which ends when the last handle is dropped.
#[derive(Clone)]
pub(super) struct Shadow {
    inbox: SyncSender<Decided>,
    load: Arc<Backlog>,
}

impl Shadow {
    pub(super) fn start(context: &Arc<ContextSource>) -> std::io::Result<Self> {
        let (inbox, questions) = sync_channel(QUEUE);
        let watcher =
            Watcher { slots: HashMap::new(), context: context.clone(), mutations: Mutations::default() };
        thread::Builder::new().name("admission-shadow".to_owned()).spawn(move || watcher.run(&questions))?;
        Ok(Self { inbox, load: Backlog::new(QUEUE, BYTES) })
    }

    /// Reserves queue capacity for a request.
    pub(super) fn permit(&self, case: &Case) -> Option<BacklogPermit> {
        let request = &case.request;
        // The object is stored both before and after the decision.
        let objects = 2 * request.object.as_ref().map_or(0, wire::weigh);
        let old = request.old_object.as_ref().map_or(0, |o| o.size());
        let answers = case.pending.as_ref().map_or(0, |pending| pending.decision.transcript.size());
        BacklogPermit::take(&self.load, objects + old + answers)
    }

    /// Queues a decision for comparison without waiting.
    pub(super) fn watch(&self, decided: Decided) {
        let trial = decided.trial.clone();
        if self.inbox.try_send(decided).is_err() {
            trial.candidate.comparison.dropped();
        }
    }
}

/// The instance of one shadow, which is kept while its rollout lasts.
struct ShadowSlot {
    slot: Slot<AdmissionWorld>,
    memory: MemoryUse,
    candidate: Weak<Candidate>,
}

struct Watcher {
    slots: HashMap<u64, ShadowSlot>,
    context: Arc<ContextSource>,
    mutations: Mutations,
}

/// The denial, if any, and the resulting object.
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
        let Decided { trial, phase, mut request, denied, mut object, took, transcript, _permit } = decided;
        let (comparison, revision) = (&trial.candidate.comparison, trial.link.active.revision);
        if let Some(version) = versions::needed(&trial.link, &request) {
            let converter = &self.context.converter;
            let converting = async {
                let object = converter.object(&request.gvr, version, object).await.ok()?;
                Some((converter.request(&request, version).await.ok()?, object))
            };
            let Some(converted) = self.context.block_on(converting).flatten() else {
                return comparison.dropped();
            };
            (request, object) = converted;
        }

        let id = correlation(&request).unwrap_or(&request.uid).to_owned();
        if phase == Phase::Validate && trial.link.wants(Phase::Mutate, &request) {
            match (self.mutations.take(revision, &id), &mut request.object) {
                (None, _) => return comparison.dropped(),
                // The candidate would have denied the request earlier, which was already counted as a difference.
                (Some(Mutation::Denied), _) => return,
                (Some(Mutation::Differs { active, candidate }), Some(own)) => {
                    rebase(own, &active, &candidate);
                    object = Some(own.clone());
                }
                _ => {}
            }
        }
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
                .and_then(|wired| self.ask(&trial, phase, &request, wired, transcript));
            // A failure is counted by the candidate's health.
            let Ok((outcome, duration)) = asked else { return };
            comparison.candidate.add(duration);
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
            self.mutations.put(revision, &id, mutation);
        }
    }

    /// Returns the outcome, and the duration of the call that produced it.
    fn ask(
        &mut self,
        trial: &Trial,
        phase: Phase,
        request: &AdmissionRequest,
        wired: Request,
        transcript: Option<Transcript>,
    ) -> Result<(Outcome, Duration), PluginError> {
        if trial.link.lacks_context(&wired) {
            return Ok(((None, request.object.clone()), Duration::ZERO));
        }

        let active = &trial.link.active;
        self.slots.retain(|_, shadow| shadow.candidate.strong_count() > 0);
        let ShadowSlot { slot, memory, .. } =
            self.slots.entry(active.revision).or_insert_with(|| ShadowSlot {
                slot: Slot::new(trial.link.plugin.clone()),
                memory: MemoryUse::new(active.health.clone()),
                candidate: Arc::downgrade(&trial.candidate),
            });

        let mut duration = Duration::ZERO;
        let now = transcript.as_ref().and_then(|transcript| u64::try_from(transcript.now).ok());
        let call = |wired: &Request| {
            slot.set_next_time(now);
            let began = Instant::now();
            let verdict = wire::call(slot, phase, wired);
            duration = began.elapsed();
            active.health.latency.add(duration);
            verdict
        };

        let size = trial.link.request_size(&wired);
        let mut decision = Decision::new(&active.object, &request.uid, wired);
        let answered = play(&self.context, &trial.link, phase, request, &mut decision, transcript, call);
        let outcome = answered.and_then(|verdict| {
            let (denial, patched) = trial.link.read(request, &verdict)?;
            let denial = denial.filter(|_| trial.link.settings.mode == policy::Mode::Deny);
            Ok((denial, patched.or_else(|| request.object.clone())))
        });
        if let Err(error) = &outcome {
            failure::log(&trial.link, request, error);
        }
        match &outcome {
            Ok(_) => {
                active.health.succeeded();
                active.health.set_proven(phase);
            }
            Err(error) if size > ORDINARY_BYTES || decision.has_asked => {
                active.health.count_oversized(error, Some(&key(request)))
            }
            Err(error) => active.health.count(error, Some(&key(request))),
        }

        let is_usable = matches!(outcome, Ok(_) | Err(PluginError::Undecided { .. }));
        if !is_usable {
            slot.clear();
        }
        memory.set(if is_usable { slot.instance().map_or(0, |(i, _)| i.memory_bytes()) } else { 0 });
        outcome.map(|outcome| (outcome, duration))
    }
}

/// Plays all rounds of a shadow's decision, without side effects. `transcript` is that of the active revision.
fn play(
    source: &ContextSource,
    link: &Link,
    phase: Phase,
    request: &AdmissionRequest,
    decision: &mut Decision,
    transcript: Option<Transcript>,
    mut call: impl FnMut(&Request) -> Result<Verdict, PluginError>,
) -> Result<Verdict, PluginError> {
    if let Some(transcript) = &transcript {
        decision.transcript.now = transcript.now;
    }

    let context = QueryContext {
        request,
        origin: Origin { namespace: &request.namespace, side_effects: SideEffects::Forbidden },
        deadline: Instant::now() + waiting::TIMEOUT,
        hides_object: request.operation == Operation::Create,
        is_enforced: !link.fails_open_for(request),
        replay: transcript.as_ref().map_or(&[], |transcript| &transcript.answers),
    };
    loop {
        let rounds = link.resolver.as_ref().map(|_| &*decision);
        let verdict = call(&rounds.map_or_else(|| decision.request.clone(), Decision::round))?;

        let asked = rounds.map_or(Ok(None), |decision| decision.queries_in(&verdict))?;
        let input = Input { phase, context: &decision.request.context, decision: rounds };
        let review = asked.map(Review::Asks).or_else(|| {
            Baseline::new(link, request, &verdict).map(|baseline| baseline.review(&verdict, input, &mut call))
        });
        let queries = match review {
            None | Some(Review::Stands) => return Ok(verdict),
            Some(Review::Spared(spared)) => return Ok(spared),
            Some(Review::Asks(queries)) => queries,
        };

        let resolver = link.resolver.as_ref().ok_or(PluginError::Gone)?;
        source.block_on(resolver.answer(decision, queries, context)).ok_or(PluginError::Gone)??;
    }
}

/// Builds the request for the candidate, fetching any context that was not prefetched. A failed lookup is reported to
/// the candidate's health if the plugin is at fault.
pub(super) fn prepare(
    context: &ContextSource,
    link: &Link,
    prefetched: &mut Prefetched,
    place: Place,
    request: &AdmissionRequest,
) -> Result<Request, PluginError> {
    let denied = |message: String| PluginError::Denied { message };
    let manifest =
        link.manifest().ok_or_else(|| denied("the plugin is not an admission plugin".to_owned()))?;
    let mut found = Vec::with_capacity(manifest.context.len());
    for (i, declared) in manifest.context.iter().enumerate() {
        let fetched = context.get(prefetched, place, i, declared, request, link);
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

/// Describes the denial or the changes for users.
fn describe(request: &AdmissionRequest, (denied, object): &Outcome) -> String {
    if let Some(status) = denied {
        return format!("denied ({}): {}", status.code, status.message);
    }
    let none = Value::Null;
    let before = request.object.as_ref().unwrap_or(&none);
    let mut changes = Vec::new();
    list_changes("", before, object.as_ref().unwrap_or(&none), &mut changes);
    if &*request.gvr.resource == "secrets" {
        // Users who may read Plugins may not be allowed to read Secrets.
        for change in &mut changes {
            change.truncate(change.find(": ").unwrap_or(0));
        }
    }
    match changes.is_empty() {
        true => "allowed".to_owned(),
        false => format!("allowed with {}", changes.join(", ")),
    }
}

/// Lists the differences between two values as `path: new`. Removed values are `null`.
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
    use crate::tests::{anybody, create};
    use serde_json::json;

    #[test]
    fn the_phases_of_a_request_with_a_generated_name_are_correlated() {
        let [first, second] = [("1", ""), ("2", "web-bcdfg")].map(|(uid, name)| {
            let object = Some(json!({ "metadata": { "generateName": "web-", "name": name } }));
            let mut request =
                AdmissionRequest { uid: uid.into(), name: name.into(), object, ..create("shop", anybody()) };
            assert_eq!(correlation(&request), None);
            correlate(&mut request);
            request
        });

        assert_eq!([correlation(&first), correlation(&second)], [Some("pods/shop/web-"); 2]);
        assert_ne!(first.uid, second.uid, "random numbers are seeded with the UID");
    }

    #[test]
    fn changes_are_listed_by_path() {
        let mut out = Vec::new();
        let before = json!({ "a": 1, "b": { "c": [1], "d": 2 }, "e": 0 });
        list_changes("", &before, &json!({ "a": 1, "b": { "c": [2], "d": 2, "f": "x" } }), &mut out);
        assert_eq!(out, ["/b/c: [2]", "/b/f: \"x\"", "/e: null"]);
    }
}
