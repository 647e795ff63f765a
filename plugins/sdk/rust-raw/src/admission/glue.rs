//! Adapts [`AdmissionPlugin`] to the generated exports.

use super::bindings::exports::orlop::admission::plugin as wit;
use super::request::ANNOTATION;
use super::{AdmissionPlugin, Operation, Outcome, Request, Response};
use crate::lifecycle::bindings::exports::orlop::types::lifecycle;
use orlop_apimachinery::Status;
use serde_json::Value;
use std::cell::RefCell;
use std::marker::PhantomData;

thread_local! {
    static PLUGIN: RefCell<Option<Box<dyn AdmissionPlugin>>> = const { RefCell::new(None) };
}

/// Creates the plugin of an instance. A module with several plugins implements this to choose one.
pub trait Factory {
    /// See [`AdmissionPlugin::new`].
    fn create(config: &[u8]) -> Result<Box<dyn AdmissionPlugin>, String>;
}

impl<P: AdmissionPlugin> Factory for P {
    fn create(config: &[u8]) -> Result<Box<dyn AdmissionPlugin>, String> {
        Ok(Box::new(P::new(config)?))
    }
}

/// Implements the generated traits for a plugin type.
pub struct Glue<P>(PhantomData<P>);

impl<P: Factory> lifecycle::Guest for Glue<P> {
    fn init(config: Vec<u8>) -> Result<(), String> {
        crate::log::install_panic_hook();
        let plugin = P::create(&config)?;
        PLUGIN.with_borrow_mut(|slot| *slot = Some(plugin));
        Ok(())
    }

    fn self_test() -> Result<(), String> {
        with(|plugin| plugin.self_test())
    }
}

impl<P: Factory> wit::Guest for Glue<P> {
    fn mutate(requests: Vec<wit::Request>) -> Vec<wit::Verdict> {
        with(|plugin| requests.into_iter().map(|r| decide(r, |r| plugin.mutate(r))).collect())
    }

    fn validate(requests: Vec<wit::Request>) -> Vec<wit::Verdict> {
        with(|plugin| requests.into_iter().map(|r| decide(r, |r| plugin.validate(r))).collect())
    }
}

#[expect(clippy::panic, reason = "traps if the host calls out of order")]
fn with<R>(f: impl FnOnce(&dyn AdmissionPlugin) -> R) -> R {
    PLUGIN.with_borrow(|plugin| match plugin {
        Some(plugin) => f(plugin.as_ref()),
        None => panic!("called before init"),
    })
}

/// Denies a request that cannot be parsed, because the plugin cannot check it.
fn decide(r: wit::Request, check: impl FnOnce(&Request) -> Response) -> wit::Verdict {
    answer(request(r).map_or_else(|error| Response::deny(Status::internal(error)), |r| check(&r)))
}

fn parse(what: &str, json: &[u8]) -> Result<Value, String> {
    if json.is_empty() {
        return Ok(Value::Null);
    }
    serde_json::from_slice(json).map_err(|error| format!("an admission plugin cannot parse {what}: {error}"))
}

fn request(r: wit::Request) -> Result<Request, String> {
    Ok(Request {
        operation: Operation::from_code(r.operation),
        group: r.group,
        version: r.version,
        resource: r.resource,
        subresource: r.subresource,
        kind: r.kind,
        namespace: r.namespace,
        name: r.name,
        dry_run: r.dry_run,
        object: parse("the object", &r.object)?,
        old_object: parse("the stored object", &r.old_object)?,
        context: r.context.iter().map(|bytes| parse("its context", bytes)).collect::<Result<_, _>>()?,
        attributes: r.attributes,
        seed: r.seed,
    })
}

fn answer(response: Response) -> wit::Verdict {
    let outcome = match response.outcome {
        Outcome::Allow(patch) => wit::Outcome::Allow(patch.into_bytes()),
        Outcome::Deny(status) => wit::Outcome::Deny(status.to_json()),
    };
    let message = |text: String| match text.strip_prefix(ANNOTATION).and_then(|rest| rest.split_once('=')) {
        Some((key, value)) => wit::Message::AuditAnnotation((key.to_owned(), value.to_owned())),
        None => wit::Message::Warning(text),
    };
    wit::Verdict { outcome, messages: response.warnings.into_iter().map(message).collect() }
}
