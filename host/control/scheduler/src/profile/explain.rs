//! Explains why a class fits on no node, as the number of nodes per reason.

use super::{Failed, Loaded, PluginChain};
use crate::class::{Class, Unfit, bit, put_bit};
use crate::framework::{EventSet, Explanation, Hooks, PluginError, Reason};
use crate::table::{NodeTable, Slot};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// The plugin whose PreFilter restricts the candidate nodes by name.
const NAMES_NODES: &str = "NodeAffinity";
/// Its reason for the other nodes.
const NOT_NAMED: &str = "node(s) didn't satisfy plugin(s) [NodeAffinity]";

/// Asks the plugins why they have rejected an evaluated class.
pub struct Explainer<'a> {
    pub(super) plugins: &'a mut PluginChain,
    /// `None` if it is closed, and then no node is rejected.
    pub(super) class: Option<&'a mut Class>,
    pub(super) table: &'a NodeTable,
    pub(super) now: Instant,
}

impl Explainer<'_> {
    /// Explains why an evaluated class fits on no node. As in Kubernetes, a node counts for the first plugin that
    /// rejected it, and if a PreFilter names nodes, no filter sees the others. The result is cached until the class
    /// changes.
    ///
    /// # Errors
    /// [`Failed`] if a plugin failed.
    pub fn unfit(&mut self) -> Result<Arc<Unfit>, Failed> {
        let Self { table, now, .. } = *self;
        let plugins = &mut self.plugins.loaded;
        let nodes = table.nodes();
        let nobody = Unfit {
            nodes,
            rejected: None,
            reasons: Vec::new(),
            unresolvable: 0,
            resolvable: table.live().to_vec(),
            deallocates: plugins
                .iter()
                .any(|p| p.descriptor.name == "DynamicResources" && p.enabled.hooks.has(Hooks::POST_FILTER)),
            events: EventSet::NODE_ADD.or(EventSet::PROFILE),
        };
        let Some(class) = self.class.as_deref_mut() else { return Ok(Arc::new(nobody)) };
        if let Some(unfit) = &class.unfit
            && unfit.nodes == nodes
        {
            return Ok(unfit.clone());
        }
        let mut unfit = nobody;
        if let Some((plugin, reason)) = class.rejection() {
            unfit.rejected = Some(reason.text.clone());
            if reason.unresolvable {
                unfit.unresolvable = nodes;
                unfit.resolvable.fill(0);
            }
            unfit.events = plugins.get(plugin).map_or(EventSet::ALL, |p| p.descriptor.events);
            let unfit = Arc::new(unfit);
            class.unfit = Some(unfit.clone());
            return Ok(unfit);
        }
        let mut left: Vec<Slot> = (0..table.slots()).filter(|slot| table.is_live(*slot)).collect();
        let mut counts: BTreeMap<String, u32> = BTreeMap::new();
        let mut filters = plugins.iter_mut().zip(&class.answers).filter(|(_, a)| a.filters);
        if names_nodes(&class.pod)
            && let Some((loaded, answers)) = filters.find(|(p, _)| p.descriptor.name == NAMES_NODES)
        {
            let rejected = left.iter().copied().filter(|slot| !bit(&answers.mask, *slot as usize));
            let out = loaded.rejects_by(
                NOT_NAMED,
                (answers.number, &class.key),
                rejected.collect(),
                (table, now),
            )?;
            if !out.is_empty() {
                left.retain(|slot| out.binary_search(slot).is_err());
                unfit.events = unfit.events.or(loaded.descriptor.events);
                unfit.unresolvable += u32::try_from(out.len()).unwrap_or(u32::MAX);
                out.iter().for_each(|slot| put_bit(&mut unfit.resolvable, *slot as usize, false));
                counts.insert(NOT_NAMED.to_owned(), u32::try_from(out.len()).unwrap_or(u32::MAX));
            }
        }
        for (loaded, answers) in plugins.iter_mut().zip(&class.answers).filter(|(_, a)| a.filters) {
            let (kept, rows): (Vec<Slot>, Vec<Slot>) =
                left.iter().partition(|slot| bit(&answers.mask, **slot as usize));
            left = kept;
            if rows.is_empty() {
                continue;
            }
            unfit.events = unfit.events.or(loaded.descriptor.events);
            let explained = match loaded.explain((answers.number, &class.key), &rows, table, now) {
                Err(_) if answers.may_be_left_out => Explanation::default(),
                result => result?,
            };
            tally(&explained, &rows, &loaded.descriptor.name, &mut counts, &mut unfit);
        }
        // Preemption does not consider nodes that already fit.
        for (word, feasible) in unfit.resolvable.iter_mut().zip(&class.feasible) {
            *word &= !feasible;
        }
        unfit.reasons = counts.into_iter().collect();
        let unfit = Arc::new(unfit);
        class.unfit = Some(unfit.clone());
        Ok(unfit)
    }

    /// Returns the reasons of all plugins, with their positions, for each node that an evaluated class does not fit. The
    /// first plugin of a node is the one for which [`Self::unfit`] counts it.
    ///
    /// # Errors
    /// [`Failed`] if a plugin failed.
    pub(crate) fn all_reasons(&mut self) -> Result<BTreeMap<Slot, Vec<(usize, Reason)>>, Failed> {
        let mut all: BTreeMap<Slot, Vec<(usize, Reason)>> = BTreeMap::new();
        let Some(class) = self.class.as_deref() else { return Ok(all) };
        let table = self.table;
        let mut rows = Vec::new();
        for (plugin, answers) in class.answers.iter().enumerate().filter(|(_, a)| a.filters) {
            let is_rejected = |slot: &Slot| table.is_live(*slot) && !bit(&answers.mask, *slot as usize);
            rows.extend((0..table.slots()).filter(is_rejected).map(|slot| (slot, plugin)));
        }
        let names_nodes = names_nodes(&class.pod);
        for ((slot, plugin), reasons) in rows.iter().zip(self.reasons_of(&rows)?) {
            let of_node = all.entry(*slot).or_default();
            for reason in reasons {
                let is_first = names_nodes && reason.text == NOT_NAMED;
                of_node.insert(if is_first { 0 } else { of_node.len() }, (*plugin, reason));
            }
        }
        Ok(all)
    }

    /// Returns why each row's plugin rejects it for an evaluated class, or no reasons if it passes.
    ///
    /// # Errors
    /// [`Failed`] if a plugin failed.
    pub(crate) fn reasons_of(&mut self, rows: &[(Slot, usize)]) -> Result<Vec<Vec<Reason>>, Failed> {
        let mut all = vec![Vec::new(); rows.len()];
        let Self { table, now, .. } = *self;
        let plugins = &mut self.plugins.loaded;
        let Some(class) = self.class.as_deref() else { return Ok(all) };
        for (position, (loaded, answers)) in plugins.iter_mut().zip(&class.answers).enumerate() {
            let rejects = |(slot, by): &(Slot, usize)| *by == position && !bit(&answers.mask, *slot as usize);
            let asked: Vec<(usize, Slot)> = if answers.filters {
                rows.iter()
                    .enumerate()
                    .filter(|(_, row)| rejects(row))
                    .map(|(at, (slot, _))| (at, *slot))
                    .collect()
            } else {
                Vec::new()
            };
            if asked.is_empty() {
                continue;
            }
            let slots: Vec<Slot> = asked.iter().map(|(_, slot)| *slot).collect();
            let explained = loaded.explain((answers.number, &class.key), &slots, table, now)?;
            for (row, (at, _)) in asked.iter().enumerate() {
                let Some(of_row) = all.get_mut(*at) else { continue };
                of_row.extend(explained.reasons_at(row).cloned());
                if of_row.is_empty() {
                    of_row.push(Reason { text: loaded.descriptor.name.clone(), unresolvable: false });
                }
            }
        }
        Ok(all)
    }
}

impl Loaded {
    /// Calls the plugin's `explain` for rows that it rejected.
    pub(super) fn explain(
        &mut self,
        (class, key): (u32, &[u8]),
        rows: &[Slot],
        table: &NodeTable,
        now: Instant,
    ) -> Result<Explanation, Failed> {
        let explained = self.sync_mirror(table, now).and_then(|()| self.enabled.plugin.explain(class, rows));
        let explained = explained.and_then(|e| check(e, rows.len()));
        explained.map_err(|error| {
            self.fail_on(key, &error, table, now);
            let plugin = self.descriptor.name.clone();
            Failed { message: format!("running {plugin:?} filter plugin: {error}"), plugin }
        })
    }

    /// Returns those of the rejected rows that the plugin rejects for this reason.
    fn rejects_by(
        &mut self,
        text: &str,
        class: (u32, &[u8]),
        mut rows: Vec<Slot>,
        (table, now): (&NodeTable, Instant),
    ) -> Result<Vec<Slot>, Failed> {
        if rows.is_empty() {
            return Ok(rows);
        }
        let explained = self.explain(class, &rows, table, now)?;
        let mut row = 0..rows.len();
        rows.retain(|_| {
            row.next().is_some_and(|row| explained.reasons_at(row).any(|reason| reason.text == text))
        });
        Ok(rows)
    }
}

/// Whether every required term of the pod's node affinity matches on fields, such as the name.
fn names_nodes(pod: &Value) -> bool {
    let required =
        "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
    let has_fields = |term: &Value| {
        term.get("matchFields").and_then(Value::as_array).is_some_and(|fields| !fields.is_empty())
    };
    let terms = pod.pointer(required).and_then(Value::as_array);
    terms.is_some_and(|terms| !terms.is_empty() && terms.iter().all(has_fields))
}

fn check(explanation: Explanation, rows: usize) -> Result<Explanation, PluginError> {
    let Explanation { reasons, offsets, refs } = &explanation;
    let ordered = offsets.is_sorted() && offsets.first() == Some(&0);
    let ends = offsets.last().is_some_and(|end| *end as usize == refs.len());
    if offsets.len() != rows + 1 || !ordered || !ends || refs.iter().any(|r| *r as usize >= reasons.len()) {
        return Err(PluginError::BadOutput {
            message: "the parts of the explanation are inconsistent".to_owned(),
        });
    }
    Ok(explanation)
}

fn tally(
    explanation: &Explanation,
    rows: &[Slot],
    plugin: &str,
    counts: &mut BTreeMap<String, u32>,
    unfit: &mut Unfit,
) {
    for (row, slot) in rows.iter().enumerate() {
        let (mut helpless, mut silent) = (false, true);
        for reason in explanation.reasons_at(row) {
            *counts.entry(reason.text.clone()).or_insert(0) += 1;
            helpless |= reason.unresolvable;
            silent = false;
        }
        if silent {
            *counts.entry(plugin.to_owned()).or_insert(0) += 1;
        }
        if helpless {
            unfit.unresolvable += 1;
            put_bit(&mut unfit.resolvable, *slot as usize, false);
        }
    }
}
