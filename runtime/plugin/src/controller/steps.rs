//! The host's side of `orlop:handler/steps`: passes each step of a run to the caller, and limits their number and size.

use super::handler::bindings::orlop::handler::steps as wit;
use crate::instance::HostState;
use crate::reserved_key;
use crate::wasi::Stop;
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_apimachinery::json::text;
use orlop_queries::steps::{Event, Perform, Propagation, RecordedStep, Rejection, Reply, Step, Verb, Write};
use orlop_queries::{Get, Https, Image, IndexKey, List, Query};
use serde_json::Value;
use std::time::{Duration, Instant};
use wasmtime::component::{HasSelf, Linker};
use wit::{StepError, Target};

const MAX_STEPS: usize = 100_000;
/// The total size of what a run passes to the host, which keeps it until the run ends.
const MAX_BYTES: usize = 32 << 20;
/// The size of one write, which needs many times as much memory once it is parsed.
const MAX_BODY_BYTES: usize = 16 << 20;
const MAX_SLEEP: Duration = Duration::from_secs(120);

type StepResult<T> = wasmtime::Result<Result<T, StepError>>;

/// The steps of one call of a handler.
pub(crate) struct Run {
    perform: Perform,
    count: usize,
    bytes: usize,
    slept: Duration,
    pub(super) is_interrupted: bool,
    pub(super) suspended: Duration,
    /// The writes and Events so far.
    pub(super) writes: Vec<Value>,
    /// `None` unless the call is recorded.
    pub(super) recorded: Option<Vec<RecordedStep>>,
}

impl Run {
    pub(super) fn new(perform: Perform, is_recorded: bool) -> Self {
        Self {
            perform,
            count: 0,
            bytes: 0,
            slept: Duration::ZERO,
            is_interrupted: false,
            suspended: Duration::ZERO,
            writes: Vec::new(),
            recorded: is_recorded.then(Vec::new),
        }
    }

    /// Returns the error of a run that has exceeded a limit.
    pub(super) fn exceeded_limit(&self) -> Option<String> {
        if self.slept > MAX_SLEEP {
            return Some(slept_too_long());
        }
        (self.count > MAX_STEPS || self.bytes > MAX_BYTES).then(|| {
            format!(
                "a run can have {MAX_STEPS} steps, with {MAX_BYTES} bytes in total; continue in a later run"
            )
        })
    }

    fn perform(&mut self, step: Step) -> Reply {
        self.count += 1;
        self.bytes += super::size::json_bytes(&step);
        self.is_interrupted |= self.exceeded_limit().is_some();
        if self.is_interrupted {
            return Reply::Interrupted;
        }

        let write = step.to_planned_write();
        let is_recorded = self.recorded.is_some() && !matches!(step, Step::Sleep(_));
        let copy = is_recorded.then(|| step.clone());
        let reply = (self.perform)(step);

        self.is_interrupted = reply == Reply::Interrupted;
        self.writes.extend(write.filter(|_| !self.is_interrupted));
        if let (Some(recorded), Some(step)) = (&mut self.recorded, copy) {
            recorded.push(RecordedStep { step, reply: reply.clone() });
        }
        reply
    }
}

fn slept_too_long() -> String {
    format!("a run can sleep for {MAX_SLEEP:?} in total; call `requeue` and return instead")
}

/// An interpreter imports the steps whatever the kind of its plugin, so every world has them.
pub(crate) fn define(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    wit::add_to_linker::<_, HasSelf<_>>(linker, |state| state)
}

impl HostState {
    /// Performs a handler's sleep.
    ///
    /// WASI's sleep has no error, and a trap would lose the status so far. If the run is interrupted, the sleep therefore
    /// returns early, and the next step ends the handler. Only one that keeps sleeping beyond the limit traps.
    pub(crate) fn suspend(&mut self, wanted: Duration) -> Result<(), Stop> {
        let (Some(run), Some(wasi)) = (&mut self.run, &mut self.wasi) else { return Ok(()) };
        if wanted.is_zero() {
            return Ok(());
        }
        if run.slept > MAX_SLEEP {
            return Err(Stop::Denied(slept_too_long()));
        }

        self.log.begin_step();
        run.slept = run.slept.saturating_add(wanted);
        run.is_interrupted |= run.slept > MAX_SLEEP;
        let begun = Instant::now();
        if !wasi.clocks.is_simulated() {
            run.perform(Step::Sleep(wanted));
        }

        let waited = begun.elapsed();
        run.suspended += waited;
        wasi.clocks.advance(wanted, waited);
        self.exclude_wait(waited);
        Ok(())
    }

    fn step(&mut self, step: Step) -> StepResult<Reply> {
        self.check_deadline()?;
        let Some(run) = &mut self.run else {
            return Ok(Err(StepError::Failed("steps are only available inside a handler".to_owned())));
        };

        self.log.begin_step();
        let begun = Instant::now();
        let reply = run.perform(step);
        let waited = begun.elapsed();
        run.suspended += waited;
        self.exclude_wait(waited);

        Ok(match reply {
            Reply::Rejected(Rejection { code, reason, message }) => {
                Err(StepError::Rejected(wit::Rejection { code, reason, message }))
            }
            Reply::Failed(message) => Err(StepError::Failed(message)),
            Reply::Interrupted => Err(StepError::Interrupted),
            reply => Ok(reply),
        })
    }

    fn objects(&mut self, step: Step) -> StepResult<Vec<Vec<u8>>> {
        Ok(self.step(step)?.map(|reply| match reply {
            Reply::Objects(all) => {
                all.iter().map(|json| reserved_key::rename(json.as_bytes()).into()).collect()
            }
            _ => Vec::new(),
        }))
    }

    fn outside(&mut self, query: Query) -> StepResult<Value> {
        Ok(self.step(Step::Query(query))?.map(|reply| match reply {
            Reply::Result(result) => result,
            _ => Value::Null,
        }))
    }
}

fn write(verb: Verb, target: Target, uid: String) -> Write {
    let Target { api_version, plural: resource, namespace, name } = target;
    Write { verb, api_version, resource, namespace, name, subresource: String::new(), uid, body: Value::Null }
}

impl wit::Host for HostState {
    fn get_object(&mut self, target: Target) -> StepResult<Option<Vec<u8>>> {
        let Target { api_version, plural: resource, namespace, name } = target;
        let found = self.objects(Step::Query(Query::Get(Get { api_version, resource, namespace, name })))?;
        Ok(found.map(|mut objects| objects.pop()))
    }

    fn list_objects(&mut self, selection: wit::Selection) -> StepResult<Vec<Vec<u8>>> {
        let wit::Selection { api_version, plural: resource, namespace, label_selector, index } = selection;
        let index = index.map(|wit::IndexKey { path, value }| IndexKey { path, value });
        self.objects(Step::Query(Query::List(List {
            api_version,
            resource,
            namespace,
            label_selector,
            index,
        })))
    }

    fn write_object(
        &mut self,
        verb: wit::Verb,
        mut target: Target,
        subresource: String,
        uid: String,
        body: Vec<u8>,
    ) -> StepResult<Vec<u8>> {
        self.check_deadline()?;
        if body.len() > MAX_BODY_BYTES {
            let message = format!("the body has {} bytes, and the limit is {MAX_BODY_BYTES}", body.len());
            return Ok(Err(StepError::Failed(message)));
        }
        let body: Value = match serde_json::from_slice(&body) {
            Ok(body) => body,
            Err(error) => return Ok(Err(StepError::Failed(format!("the body is not valid JSON: {error}")))),
        };

        let verb = match verb {
            wit::Verb::Create => Verb::Create,
            wit::Verb::Apply => Verb::Apply,
            wit::Verb::MergePatch => Verb::MergePatch,
            wit::Verb::StrategicMergePatch => Verb::StrategicMergePatch,
            wit::Verb::JsonPatch => Verb::JsonPatch,
        };
        if verb == Verb::Create && subresource.is_empty() {
            text(&body["metadata"]["name"]).clone_into(&mut target.name);
        }

        let stored = self.objects(Step::Write(Write { subresource, body, ..write(verb, target, uid) }))?;
        Ok(stored.map(|mut objects| objects.pop().unwrap_or_else(|| b"{}".to_vec())))
    }

    fn delete_object(
        &mut self,
        target: Target,
        uid: String,
        propagation: wit::Propagation,
    ) -> StepResult<()> {
        let propagation = match propagation {
            wit::Propagation::Background => Propagation::Background,
            wit::Propagation::Foreground => Propagation::Foreground,
            wit::Propagation::Orphan => Propagation::Orphan,
        };
        Ok(self.step(Step::Write(write(Verb::Delete(propagation), target, uid)))?.map(drop))
    }

    fn send_request(&mut self, request: wit::Request) -> StepResult<wit::Response> {
        let wit::Request { endpoint, method, url, headers, body } = request;
        let headers = headers.into_iter().map(|header| (header.name, header.value)).collect();
        let query =
            Query::Https(Https { endpoint, method, url, headers, body: BASE64_STANDARD.encode(body) });

        let result = match self.outside(query)? {
            Ok(result) => result,
            Err(error) => return Ok(Err(error)),
        };
        let headers = result["headers"].as_object().into_iter().flatten();
        Ok(Ok(wit::Response {
            status: result["status"].as_u64().unwrap_or(0).try_into()?,
            headers: headers
                .map(|(name, value)| wit::Header { name: name.clone(), value: text(value).to_owned() })
                .collect(),
            body: BASE64_STANDARD.decode(text(&result["body"]))?,
        }))
    }

    fn look_up_image(&mut self, reference: String, public_keys: Vec<String>) -> StepResult<wit::Image> {
        Ok(self.outside(Query::Image(Image { reference, public_keys }))?.map(|result| wit::Image {
            digest: text(&result["digest"]).to_owned(),
            verified: result["verified"] == true,
        }))
    }

    fn record_event(&mut self, warning: bool, reason: String, message: String) -> StepResult<()> {
        let kind = if warning { "Warning" } else { "Normal" }.to_owned();
        Ok(self.step(Step::Event(Event { kind, reason, message }))?.map(drop))
    }
}
