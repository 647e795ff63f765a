//! The `queues` and `reservations` of a scenario.

use super::values::{Amount, Labels, Name, Resources, check_fields};
use crate::input::InputError;
use crate::queues::object;
use crate::span::{Millis, Span};
use crate::workload::ContextObject;
use orlop_batch::{GPU_TYPE_PREFIX, QueueSpec};
use orlop_types::resources::{ADVANCE_RESERVATIONS, BATCH_QUEUES};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::num::NonZeroU16;

/// The `name` of a BatchQueue, and the fields of its spec.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(try_from = "Map<String, Value>")]
pub struct Queue {
    pub(crate) object: ContextObject,
    pub(super) parent: String,
}

impl TryFrom<Map<String, Value>> for Queue {
    type Error = InputError;

    fn try_from(mut spec: Map<String, Value>) -> Result<Self, InputError> {
        let name = spec.remove("name").ok_or_else(|| InputError::new("a queue needs a name"))?;
        let Name(name) = Name::deserialize(name).map_err(InputError::new)?;
        spec.entry("namespaces").or_insert(json!(["*"]));
        let spec = Value::Object(spec);
        let queue = object(&BATCH_QUEUES, &name, spec.clone());
        check_fields(&queue.api_version, &queue.resource, &queue.object)?;
        let invalid = |problem: &dyn std::fmt::Display| InputError::new(format!("queue {name:?}: {problem}"));
        let spec = QueueSpec::deserialize(&spec).map_err(|error| invalid(&error))?;
        let budgeted = spec.budgets.iter().map(|budget| (budget.resource.clone(), 1.into())).collect();

        // The scheduler checks the GPU types that the limits name.
        let limits = [spec.limit, spec.user_limit].map(|mut limit| {
            limit.retain(|resource, _| !resource.starts_with(GPU_TYPE_PREFIX));
            limit
        });
        for quantities in [spec.guaranteed, budgeted].into_iter().chain(limits) {
            Resources::<Amount>::deserialize(Value::Object(quantities)).map_err(|error| invalid(&error))?;
        }
        if spec.weight == Some(0) || spec.budgets.iter().any(|budget| budget.hours < 0.0) {
            return Err(invalid(&"the weight must be at least 1, and the hours of a budget at least 0"));
        }
        Ok(Self { object: queue, parent: spec.parent })
    }
}

/// An AdvanceReservation.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Reservation {
    name: Name,
    #[serde(default)]
    node_selector: Labels,
    start: Span,
    duration: Span,
    repeat: Option<Repeat>,
    #[serde(default)]
    pub(super) queues: Vec<Name>,
    #[serde(default)]
    namespaces: Vec<Name>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Repeat {
    every: Span,
    count: NonZeroU16,
}

impl Reservation {
    pub(super) fn object(&self, epoch_millis: i64) -> Result<ContextObject, InputError> {
        let (every, count) =
            self.repeat.as_ref().map_or((0, 1), |repeat| (repeat.every.0, repeat.count.get()));
        let invalid = |problem| InputError::new(format!("reservation {:?}: {problem}", self.name.0));
        if self.duration.0 == 0 || (count > 1 && every < self.duration.0) {
            return Err(invalid("`duration` must be above 0, and at most `repeat.every`"));
        }
        let time = |since_start: Millis| {
            jiff::Timestamp::from_millisecond(epoch_millis + since_start.cast_signed())
                .map_err(|_| invalid("its last window is too late"))
        };
        let window = |number| {
            let start = self.start.0 + Millis::from(number) * every;
            Ok(json!({ "start": time(start)?, "end": time(start + self.duration.0)? }))
        };
        let names = |names: &[Name]| names.iter().map(|name| name.0.clone()).collect::<Vec<_>>();
        let spec = json!({
            "nodeSelector": { "matchLabels": self.node_selector.0 },
            "windows": (0..count).map(window).collect::<Result<Vec<_>, InputError>>()?,
            "queues": names(&self.queues),
            "namespaces": names(&self.namespaces),
        });
        Ok(object(&ADVANCE_RESERVATIONS, &self.name.0, spec))
    }
}
