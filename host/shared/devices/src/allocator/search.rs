//! A depth-first search for one candidate per needed device. Its only state is the stack of picks.

use super::solution::{Pick, Solution};
use super::{Allocator, Candidate, Choices, Unsatisfied, consumed_counters};
use crate::MAX_RESULTS;
use crate::classes::{Alternative, Demand, min_count};
use std::collections::BTreeSet;

/// The most requests, and the most devices, in all claims of a pod. It bounds the recursion.
const MAX_DEPTH: usize = 256;

/// A request of one of the claims.
struct Level<'a> {
    claim: usize,
    demand: &'a Demand,
    alternatives: &'a [Alternative],
    /// For each alternative.
    choices: Vec<Result<Choices<'a>, Unsatisfied>>,
}

/// An alternative that is being tried.
#[derive(Clone, Copy)]
struct Attempt<'s, 'a> {
    level: &'s Level<'a>,
    rank: usize,
    alternative: &'a Alternative,
}

struct Search<'s, 'a> {
    allocator: &'s Allocator<'a>,
    picks: Vec<(Attempt<'s, 'a>, &'s Candidate<'a>)>,
    budget: &'s mut u64,
    /// The attribute of a constraint that has ruled out a device.
    violated: Option<&'a str>,
    exceeds_results: bool,
}

pub(super) fn run<'a>(
    allocator: &Allocator<'a>,
    claims: &[&'a Demand],
    is_quick: bool,
    budget: &mut u64,
) -> Result<Solution<'a>, Unsatisfied> {
    let mut levels = Vec::new();
    for (claim, demand) in claims.iter().enumerate() {
        for alternatives in &demand.requests {
            let choices: Vec<_> =
                alternatives.iter().map(|it| allocator.choices(it, is_quick, budget)).collect();
            if choices.iter().all(Result::is_err) {
                let reason = choices.into_iter().filter_map(Result::err).min_by_key(|it| !is_fatal(it));
                return Err(reason.unwrap_or(Unsatisfied::Together));
            }
            levels.push(Level { claim, demand, alternatives, choices });
        }
    }
    if levels.len() > MAX_DEPTH {
        return Err(Unsatisfied::TooExpensive);
    } else if levels.len() > 1 && is_outnumbered(&levels) {
        return Err(Unsatisfied::Together);
    }
    let mut search = Search { allocator, picks: Vec::new(), budget, violated: None, exceeds_results: false };
    if !search.satisfy(&levels)? {
        return Err(match search.violated {
            Some(attribute) => Unsatisfied::Constraint(attribute.to_owned()),
            None if search.exceeds_results => Unsatisfied::TooManyDevices,
            None => Unsatisfied::Together,
        });
    }
    let picks = search.picks.into_iter().map(|(Attempt { level, rank, alternative }, candidate)| Pick {
        claim: level.claim,
        rank,
        alternative,
        candidate: candidate.clone(),
    });
    Ok(Solution { claims: claims.to_vec(), picks: picks.collect() })
}

/// Whether a reason ends the search, instead of leading to the next alternative.
const fn is_fatal(reason: &Unsatisfied) -> bool {
    !matches!(reason, Unsatisfied::Request { .. })
}

/// Whether some requests together need more exclusive devices than they can choose from. The search would find that out
/// only after trying every permutation.
fn is_outnumbered(levels: &[Level<'_>]) -> bool {
    let exclusive = levels.iter().filter_map(|level| {
        let candidates = || level.choices.iter().flatten().flat_map(|it| &it.candidates);
        let shares = level.alternatives.iter().any(|it| it.request.admin_access)
            || candidates().any(|it| it.located.device.allow_multiple_allocations);
        (!shares).then(|| (candidates().map(|it| it.position).collect(), min_count(level.alternatives)))
    });
    let exclusive: Vec<(BTreeSet<usize>, usize)> = exclusive.collect();
    let distinct: BTreeSet<_> = exclusive.iter().map(|(devices, _)| devices).collect();
    distinct.into_iter().any(|devices| {
        let confined = exclusive.iter().filter(|(other, _)| other.is_subset(devices));
        confined.map(|(_, count)| count).sum::<usize>() > devices.len()
    })
}

impl<'s, 'a> Search<'s, 'a> {
    /// Picks devices for these requests. If that is not possible, the picks are unchanged.
    fn satisfy(&mut self, levels: &'s [Level<'a>]) -> Result<bool, Unsatisfied> {
        let Some((level, rest)) = levels.split_first() else { return Ok(true) };
        let earlier = self.picks.iter().filter(|(it, _)| it.level.claim == level.claim).count();
        let later = rest.iter().take_while(|it| it.claim == level.claim);
        let fewest = later.filter_map(|it| it.choices.iter().flatten().map(|it| it.count).min());
        let results = earlier + fewest.sum::<usize>();
        for (rank, (alternative, choices)) in level.alternatives.iter().zip(&level.choices).enumerate() {
            match choices {
                Err(reason) if is_fatal(reason) => return Err(reason.clone()),
                Err(_) => {}
                Ok(Choices { count, .. }) if results + count > MAX_RESULTS => self.exceeds_results = true,
                Ok(Choices { candidates, count }) => {
                    if self.pick(Attempt { level, rank, alternative }, candidates, *count, rest)? {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// Picks `count` of the candidates, and then satisfies the remaining requests.
    fn pick(
        &mut self,
        attempt: Attempt<'s, 'a>,
        mut candidates: &'s [Candidate<'a>],
        count: usize,
        rest: &'s [Level<'a>],
    ) -> Result<bool, Unsatisfied> {
        if count == 0 {
            return self.satisfy(rest);
        }
        while let Some((candidate, later)) = candidates.split_first().filter(|_| candidates.len() >= count) {
            candidates = later;
            let checks =
                1 + attempt.alternative.constraints.len() + consumed_counters(candidate.located).count();
            let left = self.budget.checked_sub((1 + checks * self.picks.len() / 2) as u64);
            *self.budget = left.unwrap_or(0);
            if left.is_none() || self.picks.len() >= MAX_DEPTH {
                return Err(Unsatisfied::TooExpensive);
            } else if !self.has_room(attempt, candidate) {
                continue;
            } else if let Some(error) = &candidate.error {
                return Err((**error).clone());
            } else if let Some(attribute) = self.violation(attempt, candidate) {
                self.violated = Some(attribute);
                continue;
            }
            self.picks.push((attempt, candidate));
            if self.pick(attempt, later, count - 1, rest)? {
                return Ok(true);
            }
            self.picks.pop();
        }
        Ok(false)
    }

    /// Whether the earlier picks leave the device, its capacity and its counters.
    fn has_room(&self, attempt: Attempt<'_, 'a>, candidate: &Candidate<'a>) -> bool {
        let device = candidate.located.device;
        let same = || self.picks.iter().filter(|(_, other)| other.position == candidate.position);
        if attempt.alternative.request.admin_access {
            return device.allow_multiple_allocations
                || same().all(|(it, _)| it.level.claim != attempt.level.claim);
        } else if !device.allow_multiple_allocations && same().next().is_some() {
            return false;
        }
        let consuming =
            || self.picks.iter().filter(|(it, _)| !it.alternative.request.admin_access).map(|it| it.1);
        let sharing = || consuming().filter(|other| other.position == candidate.position);
        if sharing().next().is_some() {
            return device.capacity.values().zip(&candidate.consumed).enumerate().all(
                |(at, (capacity, consumed))| {
                    let wanted = sharing().chain([candidate]).filter_map(|it| it.wanted.get(at));
                    wanted.fold(*consumed, |sum, it| sum.add(*it)) <= capacity.value
                },
            );
        } else if candidate.is_held || device.consumes_counters.is_empty() {
            return true;
        }
        // A device consumes its counters once, however many claims share it.
        let mut seen = BTreeSet::new();
        let new = consuming().filter(|it| !it.is_held && seen.insert(it.position));
        let taken: Vec<_> = new.flat_map(|it| consumed_counters(it.located)).collect();
        consumed_counters(candidate.located).all(|(key, amount)| {
            let needed = taken.iter().filter(|it| it.0 == key).fold(amount, |sum, it| sum.add(it.1));
            self.allocator.counters.get(&key).is_some_and(|left| needed <= *left)
        })
    }

    /// Returns the attribute of a constraint that the device would violate.
    fn violation(&self, attempt: Attempt<'_, 'a>, candidate: &Candidate<'a>) -> Option<&'a str> {
        attempt.alternative.constraints.iter().find_map(|position| {
            let constraint = attempt.level.demand.claim.constraints.get(*position)?;
            let must_match = constraint.match_attribute.is_some();
            let name = constraint.match_attribute.as_deref().or(constraint.distinct_attribute.as_deref());
            let name = name.unwrap_or_default();
            let value = |it: &Candidate<'a>| it.located.device.attribute(&it.located.slice.driver, name);
            let mut others = self.picks.iter().filter(|(other, _)| {
                other.level.claim == attempt.level.claim && other.alternative.constraints.contains(position)
            });
            let own = value(candidate);
            (own.is_none() || others.any(|(_, other)| (value(other) == own) != must_match)).then_some(name)
        })
    }
}
