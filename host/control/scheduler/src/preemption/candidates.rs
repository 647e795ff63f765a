//! Candidate nodes for preemption, and the plugin calls about them.

use crate::error::Failed;
use crate::framework::{CandidatePods, PluginError, SchedulerPlugin};
use crate::placement::{Evaluator, Pod};
use crate::pod::Uid;
use crate::pod::life::PodLife;
use crate::profile::{FilterResult, Row};
use crate::table::{PodChange, Slot};
use std::sync::Arc;

/// A pod that might be evicted.
pub(super) struct PotentialVictim<'a> {
    pub(super) uid: &'a Uid,
    pub(super) pod: &'a Pod,
    pub(super) started: i64,
    pub(super) violating: bool,
}

/// A node and its potential victims.
pub(super) struct Candidate<'a> {
    pub(super) slot: Slot,
    /// The nominated pods that must be taken into account.
    pub(super) nominated: Vec<PodChange<'a>>,
    /// In order of importance.
    pub(super) pods: Vec<PotentialVictim<'a>>,
    /// The victims' positions in `pods`, in the order in which they may be reprieved.
    pub(super) victims: Vec<usize>,
}

impl<'a> Candidate<'a> {
    /// The row without the victims, but with the one at `spared`.
    fn row(&self, spared: Option<usize>) -> Row<'a> {
        let taken = self.victims.iter().filter(|at| Some(**at) != spared);
        let taken = taken.filter_map(|at| self.pods.get(*at)).map(|p| PodChange::Remove(&p.pod.footprint));
        (self.slot, self.nominated.iter().copied().chain(taken).collect())
    }
}

/// A row without its potential victims, and the plugin that still rejects it.
pub(super) type RejectedRow<'a> = (Row<'a>, usize);

/// Calls the PostFilter plugin about the pod that preempts.
pub(super) struct PostFilter<'a> {
    pub(super) evaluator: Evaluator<'a>,
    pub(super) plugin: usize,
    pub(super) fields: Arc<[u8]>,
}

impl PostFilter<'_> {
    /// Keeps the candidates where the pod fits without all victims; returns the others' rows.
    pub(super) fn fitting<'a>(
        &mut self,
        candidates: &mut Vec<Candidate<'a>>,
    ) -> Result<Vec<RejectedRow<'a>>, Failed> {
        let rows: Vec<Row<'a>> = candidates.iter().map(|c| c.row(None)).collect();
        let judged = self.evaluator.judge(&rows)?;
        let mut fits = judged.iter().map(|judged| *judged == FilterResult::Fits);
        candidates.retain(|_| fits.next().unwrap_or(false));

        let lost = |(row, judged)| match judged {
            FilterResult::Rejected(by) => Some((row, by)),
            FilterResult::Fits | FilterResult::Out => None,
        };
        Ok(rows.into_iter().zip(judged).filter_map(lost).collect())
    }

    /// Asks the plugin which pods may be evicted and in which order to reprieve them. Returns the rows where too few
    /// may be evicted.
    pub(super) fn order<'a>(
        &mut self,
        candidates: &mut Vec<Candidate<'a>>,
    ) -> Result<Vec<RejectedRow<'a>>, Failed> {
        if candidates.is_empty() {
            return Ok(Vec::new());
        }

        let pods = columns(candidates.iter().map(|c| c.pods.iter()));
        let fields = self.fields.clone();
        let chosen = self.ask(|p| p.victims(&fields, &pods))?;
        let ends = pods.offsets.get(1..).unwrap_or(&[]);
        let mut fewer = false;
        let mut chosen = chosen.into_iter().peekable();

        let mut first = 0;
        for (candidate, end) in candidates.iter_mut().zip(ends) {
            candidate.victims.clear();
            while let Some(at) = chosen.next_if(|at| (first..*end).contains(at)) {
                let at = (at - first) as usize;
                if !candidate.victims.contains(&at) {
                    candidate.victims.push(at);
                }
            }
            fewer |= candidate.victims.len() < candidate.pods.len();
            first = *end;
        }

        if chosen.next().is_some() {
            return Err(self.reject_output("the victims are not pods of the candidates, or are out of order"));
        }
        if fewer { self.fitting(candidates) } else { Ok(Vec::new()) }
    }

    /// Adds victims back one by one, on all candidates at once, as long as the preemptor still fits.
    pub(super) fn spare(&mut self, candidates: &mut [Candidate<'_>]) -> Result<(), Failed> {
        let orders: Vec<Vec<usize>> = candidates.iter().map(|c| c.victims.clone()).collect();
        let longest = orders.iter().map(Vec::len).max().unwrap_or(0);
        for step in 0..longest {
            let asked: Vec<(usize, usize)> =
                orders.iter().enumerate().filter_map(|(i, order)| Some((i, *order.get(step)?))).collect();

            let rows: Vec<_> =
                asked.iter().filter_map(|(i, spared)| Some(candidates.get(*i)?.row(Some(*spared)))).collect();
            let fits = self.evaluator.overlay(&rows)?;
            drop(rows);
            for ((i, spared), fits) in asked.into_iter().zip(fits) {
                if fits && let Some(candidate) = candidates.get_mut(i) {
                    candidate.victims.retain(|at| *at != spared);
                }
            }
        }
        Ok(())
    }

    /// The position of the best candidate.
    pub(super) fn choose(&mut self, candidates: &[Candidate<'_>]) -> Result<usize, Failed> {
        let victims =
            columns(candidates.iter().map(|c| {
                c.pods.iter().enumerate().filter(|(at, _)| c.victims.contains(at)).map(|(_, pod)| pod)
            }));

        let fields = self.fields.clone();
        let best = self.ask(|p| p.choose(&fields, &victims))? as usize;
        if best >= candidates.len() {
            return Err(self.reject_output("the chosen node is not a candidate"));
        }
        Ok(best)
    }

    fn ask<R>(
        &mut self,
        ask: impl FnOnce(&mut dyn SchedulerPlugin) -> Result<R, PluginError>,
    ) -> Result<R, Failed> {
        let answer = self.evaluator.call(self.plugin, ask);
        answer.map_err(|error| self.failed(error.message()))
    }

    fn reject_output(&mut self, message: &str) -> Failed {
        let answer: Result<(), Failed> = self.ask(|p| Err(p.reject_output(message.to_owned())));
        answer.err().unwrap_or_else(|| self.failed(message))
    }

    fn failed(&self, message: &str) -> Failed {
        let plugin = self.evaluator.plugin_name(self.plugin).to_owned();
        Failed { message: format!("running PostFilter plugin {plugin:?}: {message}"), plugin }
    }
}

/// The pods of candidates, column by column.
fn columns<'a, 'b: 'a, P: Iterator<Item = &'a PotentialVictim<'b>>>(
    candidates: impl Iterator<Item = P>,
) -> CandidatePods {
    let mut columns = CandidatePods { offsets: vec![0], ..CandidatePods::default() };
    for pods in candidates {
        for lower in pods {
            columns.priorities.push(lower.pod.priority);
            columns.started.push(lower.started);
            columns.violating.push(lower.violating.into());
            columns.terminating.push((lower.pod.evicting || lower.pod.object.is_being_deleted()).into());
        }
        columns.offsets.push(u32::try_from(columns.priorities.len()).unwrap_or(u32::MAX));
    }
    columns
}

/// Returns when a pod started. A pod that has not started counts as the youngest.
pub(super) fn started(pod: &Pod) -> i64 {
    PodLife::of(&pod.object).and_then(|life| life.status.start_time.parse()).unwrap_or(i64::MAX)
}
