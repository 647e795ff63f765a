//! Reuses the results of a plugin that reports what it reads, for all pods and nodes that agree in those values.
//!
//! A rule is a pure function. If it has read only certain values of a pod and a node, it takes the same steps for every
//! other pair with those values. A rule that compares two labels is therefore called once for each combination of them.
//!
//! Invariant: every result equals that of calling the plugin.

mod cache;
mod details;
mod lookups;
mod nodes;
mod reads;
#[cfg(test)]
mod tests;
mod waiting;

pub use reads::{Path, describe};

use crate::class::{bit, put_bit};
use crate::framework::{
    Call, Delta, Descriptor, Details, Explanation, ObjectChange, PluginError, Prepared, Reason, Reply,
    ResultCache, Rows, SchedulerPlugin, Stale, Supervised, Synced,
};
use crate::table::Slot;
use cache::{Cache, Hook, Outcome};
use lookups::Key;
use reads::Reads;
use serde_json::Value;
use std::collections::HashMap;
use waiting::Waiting;

/// A rule that still reads something new after this many calls is assumed to read everything.
const MAX_ROUNDS: usize = 6;

/// A plugin whose results depend only on the pod, the node and its watched objects.
pub trait Traced: SchedulerPlugin {
    /// Returns what `prepare` and all later calls for a class have read.
    fn reads(&mut self, class: u32) -> Result<Vec<Path>, PluginError>;

    /// Takes the lookups of the latest `prepare`, `filter`, `score`, `score_raw`, `explain` or `overlay`. Returns `None`
    /// if the plugin never reports them.
    fn take_lookups(&mut self) -> Option<Vec<Lookup>> {
        None
    }
}

/// A result depends on a watched object, or on its absence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// An index into the rows of the call, or 0 for `prepare`.
    pub position: u32,
    /// An index into [`Descriptor::watches`].
    pub watch: u32,
    /// The object's namespace.
    pub namespace: String,
    /// Empty if the rule has listed the watch.
    pub name: String,
}

impl Lookup {
    fn key(&self) -> Key {
        Key::new(self.watch, &self.namespace, &self.name)
    }
}

struct Class {
    pod: Value,
    /// `None` until the class is first evaluated.
    reads: Option<Reads>,
    /// What `prepare` has looked up. All results depend on it.
    keys: Vec<Key>,
}

/// A plugin behind a cache of its results.
pub struct Reusing<P> {
    plugin: P,
    classes: HashMap<u32, Class>,
    cache: Cache,
    waiting: Waiting,
    /// Otherwise any result may depend on any watched object.
    reports_lookups: bool,
    /// Those of the latest call, unless that went straight to the plugin.
    details: Option<Details>,
}

impl<P: Traced> Reusing<P> {
    /// The plugin must not have been called yet.
    pub fn new(plugin: P) -> Self {
        Self {
            plugin,
            classes: HashMap::new(),
            cache: Cache::default(),
            waiting: Waiting::default(),
            reports_lookups: false,
            details: None,
        }
    }

    /// Returns the outcome for each row. The plugin is called for one node of each group that has none yet.
    fn resolve(&mut self, hook: Hook, number: u32, rows: Rows<'_>) -> Result<Vec<Outcome>, PluginError> {
        let Some(class) = self.classes.get_mut(&number) else {
            return Err(self.plugin.reject_output(format!("the class {number} is not prepared")));
        };
        let rows = match rows {
            Rows::All => (0..self.cache.slots()).collect(),
            Rows::Some(rows) => rows.to_vec(),
        };

        self.cache.trim();
        let reads = class.reads.get_or_insert_with(|| self.cache.widest_match(&class.pod));
        let mut rounds = 0;
        let mut failure = None;
        let outcomes = loop {
            let missing = match self.cache.look_up(reads, &reads.pod_key(&class.pod), hook, &rows) {
                Ok(outcomes) => break outcomes,
                Err(missing) => missing,
            };

            let outcomes = call(&mut self.plugin, &mut self.cache, hook, number, &missing)?;
            failure = failure.or_else(|| self.plugin.details()?.failure.clone());
            let keys = take_keys(&mut self.plugin, &class.keys, missing.len())?;
            reads.extend(self.plugin.reads(number)?);
            rounds += 1;
            if rounds == MAX_ROUNDS {
                *reads = Reads::everything();
            }
            self.cache.store(reads, &class.pod, hook, missing.into_iter().zip(outcomes).zip(keys));
        };
        self.restore_details(hook, number, &rows, outcomes, failure)
    }
}

/// Returns the keys on which each position of the latest call depends.
fn take_keys(
    plugin: &mut impl Traced,
    prepared: &[Key],
    positions: usize,
) -> Result<Vec<Vec<Key>>, PluginError> {
    let mut keys = vec![prepared.to_vec(); positions];
    for lookup in plugin.take_lookups().unwrap_or_default() {
        let Some(keys) = keys.get_mut(lookup.position as usize) else {
            let message = format!("a lookup for the position {} of {positions} nodes", lookup.position);
            return Err(plugin.reject_output(message));
        };
        keys.push(lookup.key());
    }
    Ok(keys)
}

fn call(
    plugin: &mut impl Traced,
    cache: &mut Cache,
    hook: Hook,
    class: u32,
    slots: &[Slot],
) -> Result<Vec<Outcome>, PluginError> {
    // A call that has failed or was repeated leaves its lookups behind.
    plugin.take_lookups();

    let rows = Rows::Some(slots);
    let mut outcomes: Vec<_> = match hook {
        Hook::Filter => {
            let mask = plugin.filter(class, rows)?;
            (0..slots.len()).map(|at| bit(&mask, at).into()).collect()
        }
        Hook::Score => plugin.score(class, rows)?.into_iter().map(Outcome::from).collect(),
        Hook::RawScore => plugin.score_raw(class, rows)?,
        Hook::Explain => {
            let explanation = plugin.explain(class, slots)?;
            (0..slots.len()).map(|at| cache.intern(explanation.reasons_at(at).cloned().collect())).collect()
        }
    };

    if outcomes.len() != slots.len() {
        return Err(plugin.reject_output(format!("{} scores for {} nodes", outcomes.len(), slots.len())));
    }
    if let Some(details) = plugin.details() {
        details::pack(hook, details, &mut outcomes);
    }
    Ok(outcomes)
}

impl<P: Traced> Supervised for Reusing<P> {
    fn wrapped(&self) -> Option<&dyn Supervised> {
        Some(&self.plugin)
    }

    fn wrapped_mut(&mut self) -> Option<&mut dyn Supervised> {
        Some(&mut self.plugin)
    }

    fn set_time(&mut self, unix_millis: u64) -> bool {
        let has_expired = self.plugin.set_time(unix_millis);
        if has_expired {
            self.cache.clear_results();
        }
        has_expired
    }

    fn result_cache(&mut self) -> Option<&mut dyn ResultCache> {
        // Filling it takes one more class than older modules expect.
        self.reports_lookups.then_some(self)
    }

    fn details(&self) -> Option<&Details> {
        self.details.as_ref().or_else(|| self.plugin.details())
    }

    fn is_observed(&self) -> bool {
        self.plugin.is_observed()
    }
}

impl<P: Traced> SchedulerPlugin for Reusing<P> {
    fn descriptor(&self) -> &Descriptor {
        self.plugin.descriptor()
    }

    fn reset(&mut self) -> Result<(), PluginError> {
        self.classes.clear();
        self.cache = Cache::default();
        self.plugin.reset()
    }

    fn sync(&mut self, delta: &Delta) -> Result<Synced, PluginError> {
        self.cache.sync(delta);
        self.plugin.sync(delta)
    }

    fn prepare(&mut self, class: u32, pod: &[u8]) -> Result<Prepared, PluginError> {
        self.details = None;
        self.plugin.take_lookups();
        let mut prepared = self.plugin.prepare(class, pod)?;
        let lookups = self.plugin.take_lookups();
        self.reports_lookups = lookups.is_some();
        let keys: Vec<_> = lookups.iter().flatten().map(Lookup::key).collect();
        if self.reports_lookups {
            prepared.reads_objects = !keys.is_empty();
        }

        let pod = serde_json::from_slice(pod)
            .map_err(|error| PluginError::Refused { message: format!("cannot parse the pod: {error}") })?;
        self.classes.insert(class, Class { pod, reads: None, keys });
        Ok(prepared)
    }

    fn release(&mut self, class: u32) -> Result<(), PluginError> {
        self.classes.remove(&class);
        self.plugin.release(class)
    }

    fn filter(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u64>, PluginError> {
        let outcomes = self.resolve(Hook::Filter, class, rows)?;

        let mut mask = vec![0; outcomes.len().div_ceil(64)];
        for (at, outcome) in outcomes.into_iter().enumerate() {
            put_bit(&mut mask, at, outcome != 0);
        }
        Ok(mask)
    }

    fn score(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<u8>, PluginError> {
        let outcomes = self.resolve(Hook::Score, class, rows)?;
        Ok(outcomes.into_iter().map(|score| u8::try_from(score).unwrap_or(u8::MAX)).collect())
    }

    fn score_raw(&mut self, class: u32, rows: Rows<'_>) -> Result<Vec<i64>, PluginError> {
        self.resolve(Hook::RawScore, class, rows)
    }

    fn normalize(&mut self, class: u32, feasible: &[u64], raw: &[i64]) -> Result<Vec<u8>, PluginError> {
        self.plugin.normalize(class, feasible, raw)
    }

    fn explain(&mut self, class: u32, rows: &[u32]) -> Result<Explanation, PluginError> {
        let outcomes = self.resolve(Hook::Explain, class, Rows::Some(rows))?;

        let mut explanation = Explanation { offsets: vec![0], ..Explanation::default() };
        let mut positions: HashMap<&Reason, u32> = HashMap::new();
        for outcome in outcomes {
            for reason in self.cache.reasons(outcome) {
                let position = positions.entry(reason).or_insert_with(|| {
                    explanation.reasons.push(reason.clone());
                    u32::try_from(explanation.reasons.len() - 1).unwrap_or(u32::MAX)
                });
                explanation.refs.push(*position);
            }
            explanation.offsets.push(u32::try_from(explanation.refs.len()).unwrap_or(u32::MAX));
        }
        Ok(explanation)
    }

    fn overlay(&mut self, class: u32, delta: &Delta) -> Result<Vec<u64>, PluginError> {
        self.details = None;
        self.cache.add_dictionaries(delta);
        self.plugin.take_lookups();
        let mask = self.plugin.overlay(class, delta)?;

        // The results are not cached, but a failed preemption is retried when they may have changed.
        let keys = take_keys(&mut self.plugin, &[], delta.rows.len())?;
        self.cache.add_lookups(delta.rows.iter().copied().zip(keys));
        Ok(mask)
    }

    fn objects(&mut self, full: bool, changes: &[ObjectChange]) -> Result<Stale, PluginError> {
        let stale = self.plugin.objects(full, changes)?;
        if self.reports_lookups && !full {
            return Ok(self.cache.change_objects(changes));
        }

        self.cache.clear_results();
        Ok(if self.reports_lookups { Stale::Everything } else { stale })
    }

    fn call(&mut self, call: Call<'_>) -> Result<Reply, PluginError> {
        self.plugin.call(call)
    }
}
