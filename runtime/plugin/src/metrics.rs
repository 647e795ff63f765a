//! The host's side of `orlop:extensions/metrics`: validates the samples of a call, and holds them for the caller.

use crate::instance::HostState;
use crate::manifest::{Manifest, MetricKind};
use std::sync::Arc;
use wasmtime::StoreContextMut;
use wasmtime::component::Linker;

const MAX_SAMPLES: usize = 1000;
const MAX_LABEL_BYTES: usize = 253;

/// A valid observation of a declared metric.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The position in the manifest's `metrics`.
    pub metric: usize,
    /// One value for each label of that metric.
    pub labels: Vec<String>,
    /// The increment of a counter, or the value of a gauge.
    pub value: f64,
}

#[derive(Debug, thiserror::Error)]
enum SampleError {
    #[error("it is not in the manifest's `metrics`")]
    Undeclared,
    #[error("it needs {0} label values of at most {MAX_LABEL_BYTES} bytes")]
    Labels(usize),
    #[error("{0} is not a valid value")]
    Value(f64),
    #[error("a call can report at most {MAX_SAMPLES} samples")]
    TooMany,
}

/// The samples of the current call.
pub(crate) struct Samples {
    manifest: Arc<Manifest>,
    samples: Vec<Sample>,
}

impl Samples {
    pub(crate) const fn new(manifest: Arc<Manifest>) -> Self {
        Self { manifest, samples: Vec::new() }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.samples.is_empty()
    }

    pub(crate) fn take(&mut self) -> Vec<Sample> {
        std::mem::take(&mut self.samples)
    }

    fn push(&mut self, name: &str, labels: Vec<String>, value: f64) -> Result<(), SampleError> {
        let mut metrics = self.manifest.metrics.iter().enumerate();
        let (metric, declared) =
            metrics.find(|(_, metric)| metric.name == name).ok_or(SampleError::Undeclared)?;

        if labels.len() != declared.labels.len() || labels.iter().any(|label| label.len() > MAX_LABEL_BYTES) {
            return Err(SampleError::Labels(declared.labels.len()));
        }
        if !value.is_finite() || (declared.kind == MetricKind::Counter && value < 0.0) {
            return Err(SampleError::Value(value));
        }
        if self.samples.len() == MAX_SAMPLES {
            return Err(SampleError::TooMany);
        }

        self.samples.push(Sample { metric, labels, value });
        Ok(())
    }
}

pub(crate) fn define(linker: &mut Linker<HostState>) -> wasmtime::Result<()> {
    let observe = |mut store: StoreContextMut<'_, HostState>,
                   (name, labels, value): (String, Vec<String>, f64)| {
        let state = store.data_mut();
        state.check_deadline()?;
        if let Err(error) = state.samples.push(&name, labels, value) {
            state.log(1, &format!("a sample of the metric {name:.63} is dropped: {error}"));
        }
        Ok(())
    };
    linker.instance("orlop:extensions/metrics@1.0.0")?.func_wrap("observe", observe)
}
