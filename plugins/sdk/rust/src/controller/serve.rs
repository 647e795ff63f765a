//! Runs a controller's handler for an input, and builds the outcome.

use super::{Children, Context, Controller, Primary};
use crate::round::{Interruption, Round};
use crate::steps::{Input, Outcome};
use crate::{Error, Object, Reader, Result};
use jiff::Timestamp;
use orlop_sdk::controller::Failure;
use serde::de::DeserializeOwned;
use serde_json::Value;

impl Outcome {
    pub(crate) fn new(error: Option<Error>) -> Self {
        let error = error.map(String::from);
        Self { error, children: None, status: None, conditions: Vec::new(), requeue_after: None, memo: None }
    }
}

fn parse<T: DeserializeOwned + Default>(json: Option<&[u8]>) -> Result<T> {
    Ok(json.map(serde_json::from_slice).transpose()?.unwrap_or_default())
}

impl<C> Controller<C> {
    pub(super) fn serve(&self, config: &C, input: Input) -> Result<Outcome> {
        let key = &input.key;
        let primary = self.primaries.iter().find(|Primary { resource, .. }| {
            resource.api_version == key.api_version && resource.plural == key.plural
        });
        let handler = match primary {
            None => self.timers.get(key.name.as_str()),
            Some(_) if input.object.is_none() => None,
            Some(primary) if input.finalizing => primary.finalize.as_ref(),
            Some(primary) => primary.reconcile.as_ref(),
        };
        let Some(handler) = handler else { return Ok(Outcome::new(None)) };

        let object: Object = parse(input.object.as_deref())?;
        let children: Vec<Object> =
            input.children.into_iter().map(|json| parse(Some(&json))).collect::<Result<_>>()?;
        let now = Timestamp::from_millisecond(input.now.try_into()?)?;
        let mut ctx = Context {
            config,
            object: &object,
            children: &children,
            status: object["status"].clone(),
            memo: parse(input.memo.as_deref())?,
            attempt: input.attempt,
            failure: input.failure.map(|it| Failure {
                op: it.op,
                resource: it.plural,
                reason: it.reason,
                message: it.message,
            }),
            reader: Reader::new(&key.namespace, now, Round::with_steps(), &self.access),
            access: &self.access,
            conditions: Vec::new(),
            requeue_after: None,
            written: Object::default(),
        };
        let result = handler(&mut ctx).and_then(encode_children);

        let Context { reader, status, conditions, memo, requeue_after, .. } = ctx;
        let result = reader.round.finish(result);
        let status = changed_fields(&object["status"], status);
        if (status.is_some() || !conditions.is_empty()) && !primary.is_some_and(|primary| primary.has_status)
        {
            return Err(Error::new("status and conditions require `reconcile(..).status()`"));
        }

        let mut outcome = match result {
            Ok(children) => Outcome { children, requeue_after, ..Outcome::new(None) },
            Err(Interruption::Error(error)) => Outcome::new(Some(error)),
            Err(Interruption::Query(_)) => Outcome::new(None),
        };
        outcome.status = status.map(|status| status.to_string().into_bytes());
        outcome.conditions = conditions;

        // After an error, the host keeps the previous memo unless the outcome has one.
        if !memo.is_null() {
            outcome.memo = Some(memo.to_string().into_bytes());
        } else if outcome.error.is_some() && input.memo.is_some() {
            outcome.memo = Some(b"{}".to_vec());
        }
        Ok(outcome)
    }
}

fn encode_children(children: Children) -> Result<Option<Vec<Vec<u8>>>> {
    children.map(|children| children.into_iter().map(encode).collect()).transpose()
}

/// Frees the object and the buffer's spare capacity, because the children can take most of the memory.
fn encode(child: Object) -> Result<Vec<u8>> {
    let mut json = serde_json::to_vec(&child)?;
    json.shrink_to_fit();
    Ok(json)
}

/// Returns `None` if nothing has changed.
fn changed_fields(old: &Value, mut status: Value) -> Option<Value> {
    if let Some(fields) = status.as_object_mut() {
        fields.retain(|name, value| old[name] != *value);
    }
    Some(status)
        .filter(|status| !status.is_null() && status.as_object().is_none_or(|fields| !fields.is_empty()))
}
