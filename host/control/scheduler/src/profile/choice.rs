//! Reports the outcome of node selection to the plugins that request it.

use super::Loaded;
use crate::class::Class;
use crate::framework::Choice;
use crate::table::{NodeTable, Slot};

/// Costs one pass over all nodes for each plugin that requests it, and nothing otherwise.
pub(super) fn report(
    plugins: &mut [Loaded],
    class: &Class,
    (namespace, name): (&str, &str),
    slot: Option<Slot>,
    table: &NodeTable,
) {
    for (at, (loaded, own)) in plugins.iter_mut().zip(&class.answers).enumerate() {
        if !loaded.judges() || !loaded.enabled.plugin.follows_choices() {
            continue;
        }
        // Plugins after one that rejects the whole class were not called.
        if own.generation == 0 || class.rejection().is_some() {
            continue;
        }

        let mut others = class.sample.clone().unwrap_or_else(|| table.live().to_vec());
        let rest =
            class.answers.iter().enumerate().filter(|(other, answers)| *other != at && answers.filters);
        for (_, answers) in rest {
            for (word, mask) in others.iter_mut().zip(&answers.mask) {
                *word &= mask;
            }
        }
        let mut totals = class.totals.clone();
        own.take_from(&mut totals);

        let choice = Choice {
            class: own.number,
            pod: format!("{namespace}/{name}"),
            slot,
            others,
            totals,
            filters: loaded.filters(),
            weight: if loaded.scores() { loaded.enabled.weight } else { 0 },
        };
        loaded.enabled.plugin.chosen(choice);
    }
}
