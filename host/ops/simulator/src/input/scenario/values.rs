//! The values of a scenario. Each is checked while it is parsed, so that an error has its line.

use crate::input::InputError;
use crate::span::{Millis, Span, from_seconds, to_seconds};
use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::{names, resources};
use orlop_plugin_set::vocabulary::{self, Known};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Rejects fields that a built-in type does not have.
pub(super) fn check_fields(api_version: &str, resource: &str, object: &Value) -> Result<(), InputError> {
    match vocabulary::resource(api_version, resource).map_err(InputError::new)? {
        Known::Type(id) => vocabulary::fields(id, object).map_err(InputError::new),
        Known::Foreign => Ok(()),
    }
}

fn check(value: &str, problems: Vec<String>) -> Result<(), InputError> {
    problems.first().map_or(Ok(()), |problem| Err(InputError::new(format!("{value:?}: {problem}"))))
}

/// A DNS label.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Name(pub(super) String);

impl TryFrom<String> for Name {
    type Error = InputError;

    fn try_from(name: String) -> Result<Self, InputError> {
        check(&name, names::dns1123_label(&name)).map(|()| Self(name))
    }
}

/// Valid labels.
#[derive(Debug, Default, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub(super) struct Labels(pub(super) BTreeMap<String, String>);

impl TryFrom<BTreeMap<String, String>> for Labels {
    type Error = InputError;

    fn try_from(labels: BTreeMap<String, String>) -> Result<Self, InputError> {
        for (key, value) in &labels {
            check(key, names::qualified_name(key))?;
            check(value, names::label_value(value))?;
        }
        Ok(Self(labels))
    }
}

/// A quantity that is not negative.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct Amount(Quantity);

impl TryFrom<Value> for Amount {
    type Error = InputError;

    fn try_from(value: Value) -> Result<Self, InputError> {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let quantity = Quantity::parse(&text).ok().filter(|q| q.signum() >= 0 && q.value() < 1 << 56);
        quantity
            .map(Self)
            .ok_or_else(|| InputError::new(format!("{value} is not a quantity such as 4, 500m or 16Gi")))
    }
}

impl Amount {
    /// Returns it in the scheduler's unit for a resource.
    pub(super) fn of(self, resource: &str) -> i64 {
        if resource == "cpu" { self.0.milli_value() } else { self.0.value() }
    }

    pub(super) const fn is_integer(self) -> bool {
        self.0.is_integer()
    }

    pub(super) fn thousandths(self) -> i64 {
        self.0.milli_value()
    }
}

/// A quantity, or a list from which one is drawn for each job.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct Choice(pub(super) Vec<Amount>);

impl TryFrom<Value> for Choice {
    type Error = InputError;

    fn try_from(value: Value) -> Result<Self, InputError> {
        match value {
            Value::Array(values) if values.is_empty() => {
                Err(InputError::new("the list of quantities is empty"))
            }
            Value::Array(values) => {
                values.into_iter().map(Amount::try_from).collect::<Result<_, _>>().map(Self)
            }
            value => Ok(Self(vec![value.try_into()?])),
        }
    }
}

impl Choice {
    pub(super) fn draw(&self, random: &mut StdRng) -> Option<Amount> {
        self.0.choose(random).copied()
    }
}

/// Values by the names of resources.
#[derive(Debug, Deserialize)]
#[serde(try_from = "BTreeMap<String, T>")]
pub(super) struct Resources<T>(pub(super) BTreeMap<String, T>);

impl<T> TryFrom<BTreeMap<String, T>> for Resources<T> {
    type Error = InputError;

    fn try_from(values: BTreeMap<String, T>) -> Result<Self, InputError> {
        let is_known = |name: &str| {
            ["cpu", "memory", "ephemeral-storage", "pods"].contains(&name)
                || resources::is_hugepages(name)
                || resources::is_extended(name)
        };
        match values.keys().find(|name| !is_known(name)) {
            Some(name) => Err(InputError::new(format!(
                "{name:?} is not a resource; expected cpu, memory, ephemeral-storage, pods, or one such as nvidia.com/gpu"
            ))),
            None => Ok(Self(values)),
        }
    }
}

/// A fixed or random duration.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(super) enum Distribution {
    Fixed(Millis),
    Uniform { min: Millis, max: Millis },
    Exponential { mean: Millis },
    LogNormal { median: Millis, p95: Millis },
}

impl TryFrom<Value> for Distribution {
    type Error = InputError;

    fn try_from(value: Value) -> Result<Self, InputError> {
        let span = |value: &Value| {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            text.parse::<Span>().map(|span| span.0).map_err(InputError::new)
        };
        let Value::Object(map) = &value else { return span(&value).map(Self::Fixed) };

        // The keys are sorted.
        let fields: Vec<_> = map.iter().map(|(key, value)| (key.as_str(), value)).collect();
        let distribution = match fields[..] {
            [("mean", mean)] => Some(Self::Exponential { mean: span(mean)? }),
            [("max", max), ("min", min)] => {
                let (min, max) = (span(min)?, span(max)?);
                (min <= max).then_some(Self::Uniform { min, max })
            }
            [("median", median), ("p95", p95)] => {
                let (median, p95) = (span(median)?, span(p95)?);
                (0 < median && median <= p95).then_some(Self::LogNormal { median, p95 })
            }
            _ => None,
        };
        distribution.ok_or_else(|| {
            InputError::new(
                "expected a duration, or {mean}, {min, max} or {median, p95} with the smaller duration first",
            )
        })
    }
}

impl Distribution {
    /// Returns a duration, or `None` if it is beyond the end of time.
    pub(super) fn draw(self, random: &mut StdRng) -> Option<Millis> {
        /// The 95th percentile of the standard normal distribution.
        const Z95: f64 = 1.644_853_626_951_472;
        let mut exponential = || -(1.0 - random.random::<f64>()).ln();
        match self {
            Self::Fixed(time) => Some(time),
            Self::Uniform { min, max } => Some(random.random_range(min..=max)),
            Self::Exponential { mean } => from_seconds(to_seconds(mean) * exponential()),
            Self::LogNormal { median, p95 } => {
                // The Box-Muller transform.
                let normal =
                    (2.0 * exponential()).sqrt() * (std::f64::consts::TAU * random.random::<f64>()).cos();
                from_seconds(to_seconds(median) * (to_seconds(p95) / to_seconds(median)).powf(normal / Z95))
            }
        }
    }

    pub(super) const fn is_zero(self) -> bool {
        matches!(self, Self::Fixed(0) | Self::Uniform { max: 0, .. } | Self::Exponential { mean: 0 })
    }
}
