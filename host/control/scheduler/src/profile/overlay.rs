//! Runs filters on nodes with hypothetical pods added or removed.

use super::{Failed, Loaded};
use crate::class::{Class, bit};
use crate::framework::Hooks;
use crate::table::{NodeTable, PodChange, Slot};
use std::time::Instant;

/// A row and the pods that are hypothetically added to or removed from it.
pub type Row<'a> = (Slot, Vec<PodChange<'a>>);

/// The filter result for a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterResult {
    /// The row passes all filters.
    Fits,
    /// The plugin at this position rejects it; those before it do not.
    Rejected(usize),
    /// The row holds no node, or the class is rejected on every node.
    Out,
}

/// Filters the rows for a class that was just evaluated. For a plugin without the overlay hook, the result for the
/// unchanged row is used.
pub(super) fn filter_changed_rows(
    plugins: &mut [Loaded],
    class: &Class,
    table: &NodeTable,
    rows: &[Row<'_>],
    now: Instant,
) -> Result<Vec<FilterResult>, Failed> {
    let mut judged = vec![FilterResult::Out; rows.len()];
    if class.rejection().is_some() {
        return Ok(judged);
    }
    let mut left: Vec<usize> = Vec::with_capacity(rows.len());
    for (at, ((slot, _), judged)) in rows.iter().zip(&mut judged).enumerate() {
        if table.is_live(*slot) {
            *judged = FilterResult::Fits;
            left.push(at);
        }
    }
    for (position, (loaded, answers)) in plugins.iter_mut().zip(&class.answers).enumerate() {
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
                match plugin.overlay(answers.number, &delta) {
                    Ok(mask) if mask.len() != words => {
                        let message =
                            format!("a mask of {} words for {} overlay rows", mask.len(), left.len());
                        Err(plugin.reject_output(message))
                    }
                    other => other,
                }
            });
            match mask {
                Ok(mut mask) => {
                    if answers.may_be_left_out {
                        loaded.accept_failed_rows(&mut mask);
                    }
                    (0..left.len()).map(|at| bit(&mask, at)).collect()
                }
                Err(error) => {
                    loaded.fail_on(&class.key, &error, table, now);
                    if loaded.is_required_for(&class.pod) {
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
                *judged = FilterResult::Rejected(position);
            }
            passes
        });
    }
    Ok(judged)
}
