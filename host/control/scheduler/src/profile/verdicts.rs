//! Extracts each plugin's results for individual nodes from an evaluated class.

use super::chain::PluginChain;
use super::{Explainer, Failed};
use crate::class::{Class, MAX_NODE_SCORE, bit};
use crate::decisions::{PluginColumn, Question, REJECTS, Verdicts};
use crate::table::{NodeTable, Slot};
use std::cmp::Reverse;

/// Up to this many nodes, a decision records all of them.
const ALL_UP_TO: u32 = 16;
/// Otherwise it records this many of the best nodes, and [`REJECTED`] of the nodes that each plugin rejects.
const BEST: usize = 8;
const REJECTED: usize = 2;

/// The slots of a packed bit set.
pub(super) fn slots(words: impl Iterator<Item = u64>) -> impl Iterator<Item = Slot> {
    (0_u32..).zip(words).flat_map(|(block, word)| {
        let rest = std::iter::successors(Some(word), |word| Some(word & word.wrapping_sub(1)));
        rest.take_while(|word| *word != 0).map(move |word| block * 64 + word.trailing_zeros())
    })
}

fn total(class: &Class, slot: Slot) -> Option<i64> {
    bit(class.feasible(), slot as usize).then(|| class.total(slot))
}

impl Verdicts {
    /// Returns the results for the chosen node, the runners-up and some rejected nodes. No plugin is called.
    pub(crate) fn sample(
        plugins: &PluginChain,
        class: &Class,
        chosen: Option<Slot>,
        table: &NodeTable,
    ) -> Self {
        let mut rows: Vec<Slot> = Vec::with_capacity(ALL_UP_TO as usize);
        rows.extend(chosen);
        let mut add = |slot: Slot| {
            if !rows.contains(&slot) {
                rows.push(slot);
            }
        };
        if table.nodes() <= ALL_UP_TO {
            slots(table.live().iter().copied()).for_each(add);
        } else {
            class.best(BEST).into_iter().for_each(&mut add);
            for answers in class.answers.iter().filter(|answers| answers.filters) {
                let out = table.live().iter().zip(&answers.mask).map(|(live, mask)| live & !mask);
                slots(out).take(REJECTED).for_each(&mut add);
            }
        }
        Self::of_rows(plugins, class, &rows, table)
    }

    /// Returns the results for the nodes of a query, with the reasons for rejections.
    ///
    /// # Errors
    /// [`Failed`] if a plugin failed.
    pub(crate) fn query(explainer: &mut Explainer<'_>, question: &Question) -> Result<Self, Failed> {
        let table = explainer.table;
        let Some(class) = explainer.class.as_deref() else { return Ok(Self::default()) };
        let is_meant =
            |slot: &Slot| table.name(*slot).is_some_and(|name| name.contains(&question.containing));
        let mut rows: Vec<Slot> = slots(table.live().iter().copied()).filter(is_meant).collect();
        let matching = rows.len();
        // Among rejected nodes, those with the fewest objections come first.
        let objections =
            |slot: Slot| class.answers.iter().filter(|a| a.filters && !bit(&a.mask, slot as usize)).count();
        rows.sort_by_cached_key(|slot| (Reverse(total(class, *slot)), objections(*slot), table.name(*slot)));
        let rows: Vec<Slot> = rows.into_iter().skip(question.offset).take(question.limit).collect();
        let mut verdicts =
            Self { matching: Some(matching), ..Self::of_rows(explainer.plugins, class, &rows, table) };
        let pairs = rows.iter().flat_map(|slot| {
            verdicts.plugin_columns.iter().map(|plugin_column| (*slot, plugin_column.plugin))
        });
        let cells = pairs.zip(0..).zip(&verdicts.cells).filter(|(_, cell)| **cell & REJECTS != 0);
        let mut rejected: Vec<((Slot, usize), usize)> = cells.map(|(place, _)| place).collect();
        rejected.sort_unstable();
        let (asked, places): (Vec<(Slot, usize)>, Vec<usize>) = rejected.into_iter().unzip();
        for (place, reasons) in places.into_iter().zip(explainer.reasons_of(&asked)?) {
            let texts: Vec<String> = reasons.into_iter().map(|reason| reason.text).collect();
            verdicts.reasons.push((place, texts.join(", ")));
        }
        Ok(verdicts)
    }

    fn of_rows(plugins: &PluginChain, class: &Class, rows: &[Slot], table: &NodeTable) -> Self {
        let mut verdicts = Self { judges: plugins.judges.clone(), nodes: table.nodes(), ..Self::default() };
        if let Some((plugin, reason)) = class.rejection() {
            verdicts.refusal = Some((plugin, reason.text.clone()));
            return verdicts;
        }
        verdicts.feasible = class.feasible().iter().map(|word| word.count_ones()).sum();
        verdicts.is_sampled = class.sample.is_some();
        let all_fit = verdicts.feasible == verdicts.nodes;
        let heard = || class.answers.iter().enumerate().filter(|(_, a)| a.is_called() || a.everywhere != 0);
        verdicts.plugin_columns.reserve_exact(heard().count());
        verdicts.plugin_columns.extend(heard().map(|(plugin, answers)| {
            let out = table.live().iter().zip(&answers.mask).map(|(live, mask)| (live & !mask).count_ones());
            let rejects = answers.filters.then(|| if all_fit { 0 } else { out.sum() });
            PluginColumn { plugin, rejects, weight: answers.weight + answers.everywhere / MAX_NODE_SCORE }
        }));
        let row = |slot: &Slot| (table.name(*slot).cloned().unwrap_or_default(), total(class, *slot));
        verdicts.rows = rows.iter().map(row).collect();
        verdicts.cells.reserve_exact(rows.len() * verdicts.plugin_columns.len());
        for slot in rows {
            let answers = verdicts
                .plugin_columns
                .iter()
                .filter_map(|plugin_column| class.answers.get(plugin_column.plugin));
            verdicts.cells.extend(answers.map(|answers| {
                let is_out = answers.filters && !bit(&answers.mask, *slot as usize);
                answers.score(*slot) | if is_out { REJECTS } else { 0 }
            }));
        }
        verdicts
    }
}
