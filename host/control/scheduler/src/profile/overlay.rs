//! What filters would say if other pods were on some nodes.

use super::{Failed, Profile};
use crate::class::bit;
use crate::framework::Hooks;
use crate::table::{NodeTable, PodChange, Slot};
use std::time::Instant;

/// A row and the pods that are thought onto it or away from it.
pub(crate) type Row<'a> = (Slot, Vec<PodChange<'a>>);

/// What filters say of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judged {
    /// All pass it.
    Fits,
    /// The plugin at this position rejects it; those before it do not.
    Rejected(usize),
    /// It holds no node, or no node is of use for the class.
    Out,
}

impl Profile {
    /// Which of the rows would pass all filters for the class if the pods were added to or taken from each
    /// of them, each row on its own. A slot may come several times. A plugin that has no overlay is taken at
    /// what it says of the row as it is.
    ///
    /// The class is brought up to date first.
    ///
    /// # Errors
    /// [`Failed`] where a required filter plugin gave no answer.
    pub fn overlay(
        &mut self,
        id: u32,
        table: &NodeTable,
        rows: &[(Slot, Vec<PodChange<'_>>)],
        now: Instant,
    ) -> Result<Vec<bool>, Failed> {
        let judged = self.judge(id, table, rows, now)?;
        Ok(judged.into_iter().map(|judged| judged == Judged::Fits).collect())
    }

    /// The same, and who is against it.
    ///
    /// # Errors
    /// [`Failed`] where a required filter plugin gave no answer.
    pub(crate) fn judge(
        &mut self,
        id: u32,
        table: &NodeTable,
        rows: &[Row<'_>],
        now: Instant,
    ) -> Result<Vec<Judged>, Failed> {
        let mut judged = vec![Judged::Out; rows.len()];
        self.evaluate(id, table, now)?;
        let Some(class) = self.classes.get_mut(&id) else { return Ok(judged) };
        if class.rejection().is_some() {
            return Ok(judged);
        }
        let mut left: Vec<usize> = Vec::with_capacity(rows.len());
        for (at, ((slot, _), judged)) in rows.iter().zip(&mut judged).enumerate() {
            if table.is_live(*slot) {
                *judged = Judged::Fits;
                left.push(at);
            }
        }
        for (position, (loaded, answers)) in self.plugins.iter_mut().zip(&class.answers).enumerate() {
            let has_overlay = loaded.hooks.has(Hooks::OVERLAY);
            if !(answers.filters || has_overlay && answers.prepared.until_stale) || left.is_empty() {
                continue;
            }
            let passes: Vec<bool> = if has_overlay {
                let of_left: Vec<(Slot, &[PodChange<'_>])> = left
                    .iter()
                    .filter_map(|at| rows.get(*at))
                    .map(|(slot, pods)| (*slot, pods.as_slice()))
                    .collect();
                let words = left.len().div_ceil(64);
                let mask = loaded.sync_mirror(table, now).and_then(|()| {
                    let delta = table.overlay(loaded.descriptor.columns, &mut loaded.state, &of_left);
                    let plugin = &mut loaded.enabled.plugin;
                    match plugin.overlay(id, &delta) {
                        Ok(mask) if mask.len() != words => {
                            let message =
                                format!("a mask of {} words for {} overlay rows", mask.len(), left.len());
                            Err(plugin.nonsense(message))
                        }
                        other => other,
                    }
                });
                match mask {
                    Ok(mask) => (0..left.len()).map(|at| bit(&mask, at)).collect(),
                    Err(error) => {
                        loaded.fail_on(&class.key, &error, table, now);
                        if loaded.enabled.required {
                            let plugin = loaded.descriptor.name.clone();
                            let message = format!("running {plugin:?} filter plugin: {error}");
                            return Err(Failed { plugin, message });
                        }
                        continue;
                    }
                }
            } else {
                let slots = left.iter().filter_map(|at| rows.get(*at));
                slots.map(|(slot, _)| bit(&answers.mask, *slot as usize)).collect()
            };
            let mut passes = passes.into_iter();
            left.retain(|at| {
                let passes = passes.next().unwrap_or(false);
                if !passes && let Some(judged) = judged.get_mut(*at) {
                    *judged = Judged::Rejected(position);
                }
                passes
            });
        }
        Ok(judged)
    }
}
