//! Integrates gauges over time, and keeps a bounded number of evenly spaced samples, however long the simulation gets.

use super::outcome::Point;
use super::{NodeState, ratio};
use crate::span::{Millis, to_seconds};

/// When this many samples exist, every other one is dropped and the interval doubles.
const MAX_SAMPLES: usize = 256;

/// Totals of the whole cluster, or their integrals.
#[derive(Clone, Debug, Default)]
pub(super) struct Gauges {
    requested: Vec<f64>,
    allocatable: Vec<f64>,
    pub(super) waiting: f64,
    pub(super) nodes: f64,
    pub(super) nodes_in_use: f64,
    pub(super) overloaded_nodes: f64,
}

impl Gauges {
    pub(super) fn new(resources: usize) -> Self {
        Self { requested: vec![0.0; resources], allocatable: vec![0.0; resources], ..Self::default() }
    }

    pub(super) fn add_node(&mut self, node: &NodeState, sign: f64) {
        self.requested
            .iter_mut()
            .zip(&node.requested)
            .for_each(|(sum, amount)| *sum += sign * *amount as f64);
        self.allocatable
            .iter_mut()
            .zip(&node.allocatable)
            .for_each(|(sum, amount)| *sum += sign * *amount as f64);
        self.nodes += sign * f64::from(node.is_up);
        self.nodes_in_use += sign * f64::from(node.pods > 0);
        self.overloaded_nodes += sign * f64::from(node.is_overloaded());
    }

    fn add(&mut self, other: &Self, factor: f64) {
        self.requested.iter_mut().zip(&other.requested).for_each(|(sum, value)| *sum += factor * value);
        self.allocatable.iter_mut().zip(&other.allocatable).for_each(|(sum, value)| *sum += factor * value);
        self.waiting += factor * other.waiting;
        self.nodes += factor * other.nodes;
        self.nodes_in_use += factor * other.nodes_in_use;
        self.overloaded_nodes += factor * other.overloaded_nodes;
    }

    pub(super) fn utilisation(&self, resource: usize) -> f64 {
        let of = |values: &[f64]| values.get(resource).copied().unwrap_or(0.0);
        ratio(of(&self.requested), of(&self.allocatable)).max(0.0)
    }
}

struct Sample {
    at: Millis,
    integral: Gauges,
    fragmentation: Vec<f64>,
}

/// See the module.
pub(super) struct Timeline {
    now: Millis,
    integral: Gauges,
    interval: Millis,
    samples: Vec<Sample>,
}

impl Timeline {
    /// `length` is a lower bound of the simulation's length. It only saves early samples that would be dropped.
    pub(super) fn new(resources: usize, length: Millis) -> Self {
        let interval = (length / (MAX_SAMPLES as Millis - 1)).max(1);
        Self { now: 0, integral: Gauges::new(resources), interval, samples: Vec::new() }
    }

    pub(super) const fn now(&self) -> Millis {
        self.now
    }

    /// Moves to `now`, given the state that has held since the last call.
    pub(super) fn advance(&mut self, now: Millis, gauges: &Gauges, fragmentation: impl Fn() -> Vec<f64>) {
        let mut current = None;
        while let at = (self.samples.len() as Millis + 1) * self.interval
            && at <= now
        {
            self.integral.add(gauges, to_seconds(at - self.now));
            self.now = at;
            let fragmentation = current.get_or_insert_with(&fragmentation).clone();
            self.samples.push(Sample { at, integral: self.integral.clone(), fragmentation });
            if self.samples.len() == MAX_SAMPLES {
                self.interval *= 2;
                self.samples.retain(|sample| sample.at % self.interval == 0);
            }
        }
        if now > self.now {
            self.integral.add(gauges, to_seconds(now - self.now));
            self.now = now;
        }
    }

    /// Returns the time averages, or `current` if no time has passed.
    pub(super) fn mean(&self, current: &Gauges) -> Gauges {
        if self.now == 0 {
            return current.clone();
        }
        let mut mean = Gauges::new(current.requested.len());
        mean.add(&self.integral, 1.0 / to_seconds(self.now));
        mean
    }

    pub(super) fn mean_fragmentation(&self, current: &[f64]) -> Vec<f64> {
        if self.samples.is_empty() {
            return current.to_vec();
        }
        let sum = |resource| {
            self.samples.iter().filter_map(|sample| sample.fragmentation.get(resource)).sum::<f64>()
        };
        (0..current.len()).map(|resource| sum(resource) / self.samples.len() as f64).collect()
    }

    pub(super) fn series(&self, current: &Gauges) -> Vec<Point> {
        let resources = current.requested.len();
        let mut before = &Gauges::new(resources);
        let mut points = Vec::new();
        for sample in &self.samples {
            let mut change = sample.integral.clone();
            change.add(before, -1.0);
            before = &sample.integral;
            points.push(Point {
                seconds: to_seconds(sample.at),
                waiting: (change.waiting / to_seconds(self.interval)).max(0.0),
                utilisation: (0..resources).map(|resource| change.utilisation(resource)).collect(),
                fragmentation: sample.fragmentation.clone(),
            });
        }
        points
    }
}
