//! Prometheus' text format.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

/// Samples in any order; they come out by their names.
#[derive(Default)]
pub(super) struct Exposition(BTreeMap<&'static str, String>);

/// Labels, each with a comma after it, so that they can be joined.
pub(super) fn labels(all: &[(&str, &str)]) -> String {
    all.iter()
        .map(|(name, value)| {
            format!("{name}=\"{}\",", value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
        })
        .collect()
}

impl Exposition {
    pub(super) fn add(&mut self, name: &'static str, labels: &str, value: impl Display) {
        let out = self.0.entry(name).or_default();
        let _ = match labels.strip_suffix(',') {
            Some(labels) => writeln!(out, "{name}{{{labels}}} {value}"),
            None => writeln!(out, "{name} {value}"),
        };
    }

    pub(super) fn text(self) -> String {
        let kind = |name: &str| {
            if name.ends_with("_total") || name == "kubelet_evictions" { "counter" } else { "gauge" }
        };
        self.0.into_iter().map(|(name, samples)| format!("# TYPE {name} {}\n{samples}", kind(name))).collect()
    }
}
