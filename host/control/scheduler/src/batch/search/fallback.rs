//! What is tried for a group whose pods do not fit one by one on their best nodes.

use super::backtracking::Backtracking;
use super::effort::{Allowance, Effort};
use super::{Interrupted, Placed, Search, Timing, evaluate_pod, shapes};
use crate::batch::reserved::Claims;
use crate::batch::what_if::Trial;
use crate::class::{bit, put_bit};
use crate::error::Failed;
use crate::pod::Uid;
use crate::table::Slot;

impl Trial<'_> {
    /// Adds the pods to the table within one of the domains. Returns `None` if that is impossible.
    pub(super) fn search_further(
        &mut self,
        search: &Search<'_>,
        effort: &mut Effort,
        pods: &[Uid],
        domains: &[&[Slot]],
    ) -> Result<Option<Placed>, Interrupted> {
        if pods.len() < 2 || domains.is_empty() {
            return Ok(None);
        }

        let reserved: Option<Placed> =
            pods.iter().map(|uid| Some((uid.clone(), *search.previous.get(uid)?))).collect();
        for known in effort.found.get(&search.group).into_iter().flatten().rev().chain(&reserved) {
            let contains =
                |domain: &&[Slot]| known.iter().all(|(_, slot)| domain.binary_search(slot).is_ok());
            if domains.iter().any(contains)
                && let Some(placed) = self.replay(search, known)
            {
                return Ok(Some(placed));
            }
        }

        let mut allowance = effort.allowance(pods.len());
        let result = self.backtrack(search, &mut allowance, pods, domains);
        effort.record(&allowance, matches!(result, Err(Interrupted::Exhausted)));
        if let Ok(Some(placed)) = &result {
            effort.found.entry(search.group).or_default().push(placed.clone());
        }
        result
    }

    /// Adds pods to given nodes if they all fit. One that does not fit yet is tried again after the others.
    fn replay(&mut self, search: &Search<'_>, known: &Placed) -> Option<Placed> {
        const MAX_ROUNDS: usize = 4;

        let mut placed = Placed::new();
        let mut left = known.clone();
        for _ in 0..MAX_ROUNDS {
            let before = placed.len();
            placed.extend(left.extract_if(.., |(uid, slot)| {
                let fits = self.fitting(search, uid, &[*slot]).is_ok_and(|fits| fits == [true]);
                if fits {
                    self.placer.shift(uid, *slot, 1);
                }
                fits
            }));

            if left.is_empty() {
                return Some(placed);
            } else if placed.len() == before {
                break;
            }
        }

        self.unplace(&placed);
        None
    }

    fn backtrack(
        &mut self,
        search: &Search<'_>,
        allowance: &mut Allowance,
        pods: &[Uid],
        domains: &[&[Slot]],
    ) -> Result<Option<Placed>, Interrupted> {
        let shapes = shapes::of(self.placer, pods, allowance, search.now)?;
        if matches!(&*shapes, [only] if only.is_greedy_optimal) {
            return Ok(None);
        }

        let mut result = Ok(None);
        for (at, nodes) in domains.iter().enumerate() {
            // A hard domain must leave something for the next.
            let parts = if at + 1 < domains.len() { 2 } else { 1 };
            match allowance.with_part(parts, |part| Backtracking::run(self, search, part, &shapes, nodes)) {
                Ok(None) => {}
                Err(Interrupted::Exhausted) => result = Err(Interrupted::Exhausted),
                decided => return decided,
            }
        }
        result
    }

    /// Returns for each node whether a pod passes the filters and leaves room for the reservations.
    pub(super) fn fitting(
        &mut self,
        search: &Search<'_>,
        uid: &Uid,
        nodes: &[Slot],
    ) -> Result<Vec<bool>, Failed> {
        let open = evaluate_pod(self.placer, uid, search.now)?;
        let mut evaluator = self.placer.evaluator(&open, search.now);
        let mut feasible = evaluator.feasible().to_vec();

        if let Some(Timing { at: from, until, .. }) = search.timing {
            let claims = Claims { what_if: Some(search.what_if), from, until, priority: search.priority };
            let only = nodes.first().copied().filter(|_| nodes.len() == 1);
            for slot in claims.without_room(self.jobs, &mut evaluator, uid, only)? {
                put_bit(&mut feasible, slot as usize, false);
            }
        }

        // These searches do not count a limit on a GPU type, so they avoid a type whose limit the group could exceed.
        let is_limited = |slot: Slot| {
            let requests = |resource| {
                self.jobs
                    .members
                    .get(uid)
                    .is_some_and(|it| self.jobs.resources.thousandths(&it.requests, resource) > 0)
            };
            search.allowances.iter().any(|it| it.covers(slot) && requests(it.resource))
        };

        let fits = |slot: &Slot| {
            bit(&feasible, *slot as usize) && !bit(&search.closed.0, *slot as usize) && !is_limited(*slot)
        };
        Ok(nodes.iter().map(fits).collect())
    }
}
