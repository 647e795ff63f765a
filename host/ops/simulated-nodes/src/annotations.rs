//! The `simulation.orlop.dev` annotations of pods and nodes.

use orlop_apimachinery::duration;
use orlop_types::meta::v1::ObjectMeta;
use std::collections::BTreeMap;

const PREFIX: &str = "simulation.orlop.dev/";
/// A Node on which this is `false` has failed.
pub(crate) const READY: &str = "simulation.orlop.dev/ready";
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// An annotation that its author must correct.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AnnotationError {
    #[error("unknown annotation {PREFIX}{name}; expected {expected}")]
    Unknown { name: String, expected: &'static str },
    #[error("invalid annotation {PREFIX}{name}: \"{value:.64}\"; expected {expected}")]
    Invalid { name: String, value: String, expected: &'static str },
}

/// How a pod's containers behave. Durations are in seconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Behavior {
    pub(crate) start_delay: i64,
    pub(crate) run_time: Option<i64>,
    pub(crate) exit_code: Option<u8>,
    pub(crate) is_unready: bool,
}

impl Behavior {
    pub(crate) fn of(pod: &ObjectMeta) -> Result<Self, AnnotationError> {
        let mut behavior = Self::default();
        for annotation in pod.annotations.iter().flat_map(annotations) {
            match annotation.name {
                "start-delay" => behavior.start_delay = annotation.seconds()?,
                "run-time" => behavior.run_time = Some(annotation.seconds()?),
                "exit-code" => behavior.exit_code = Some(annotation.exit_code()?),
                "ready" => behavior.is_unready = !annotation.flag()?,
                _ => return Err(annotation.unknown("start-delay, run-time, exit-code or ready")),
            }
        }
        Ok(behavior)
    }
}

pub(crate) fn check_node(node_annotations: &BTreeMap<String, String>) -> Result<(), AnnotationError> {
    annotations(node_annotations).try_for_each(|annotation| match annotation.name {
        "ready" => annotation.flag().map(drop),
        _ => Err(annotation.unknown("ready")),
    })
}

struct Annotation<'a> {
    name: &'a str,
    value: &'a str,
}

fn annotations(all: &BTreeMap<String, String>) -> impl Iterator<Item = Annotation<'_>> {
    all.iter().filter_map(|(key, value)| Some(Annotation { name: key.strip_prefix(PREFIX)?, value }))
}

impl Annotation<'_> {
    /// Rounds up, because the times in a status have no fractions.
    fn seconds(&self) -> Result<i64, AnnotationError> {
        let nanos = duration::parse(self.value).ok().and_then(|nanos| u64::try_from(nanos).ok());
        let nanos = nanos.ok_or_else(|| self.invalid("a duration such as 30s or 1h30m"))?;
        Ok(nanos.div_ceil(NANOS_PER_SECOND).cast_signed())
    }

    fn exit_code(&self) -> Result<u8, AnnotationError> {
        self.value.parse().map_err(|_| self.invalid("a number from 0 to 255"))
    }

    fn flag(&self) -> Result<bool, AnnotationError> {
        self.value.parse().map_err(|_| self.invalid("true or false"))
    }

    fn invalid(&self, expected: &'static str) -> AnnotationError {
        AnnotationError::Invalid { name: self.name.to_owned(), value: self.value.to_owned(), expected }
    }

    fn unknown(&self, expected: &'static str) -> AnnotationError {
        AnnotationError::Unknown { name: self.name.to_owned(), expected }
    }
}
