//! A fast path for the common case of one topology key: scores are computed per domain and updated incrementally.

use orlop_sdk::scheduler::Topology;

/// The minimum and maximum sum, for scaling sums to 0 to 100.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    least: i64,
    most: i64,
}

impl Span {
    /// The span of an empty set of nodes.
    pub(crate) const EMPTY: Self = Self { least: i64::MAX, most: i64::MIN };

    pub(crate) fn extend_span(&mut self, sum: i64) {
        self.least = self.least.min(sum);
        self.most = self.most.max(sum);
    }

    /// Whether all nodes have the same sum, and so score 0.
    pub(crate) const fn is_flat(self) -> bool {
        self.least >= self.most
    }

    /// Scales a sum to a score. The sums of infeasible nodes may lie outside the span.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "as upstream; 0 to 100"
    )]
    pub(crate) fn score(self, sum: i64) -> u8 {
        if self.is_flat() {
            return 0;
        }
        let span = (self.most - self.least) as f64;
        // The order of operations is upstream's: 29 of 50 yields 57, not 58.
        (100.0 * ((sum.clamp(self.least, self.most) - self.least) as f64 / span)) as u8
    }
}

/// A group's previous scores and their inputs.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastScores {
    key: usize,
    /// The `moves` counter of the topology key.
    moves: u64,
    feasible: Vec<u64>,
    /// The number of feasible nodes in each domain. The last item counts nodes without a domain.
    nodes: Vec<u32>,
    /// The score of each domain, in the same order.
    by_domain: Vec<u8>,
    /// The score of each slot.
    scores: Vec<u8>,
}

impl LastScores {
    /// Whether there are few enough domains for this fast path to pay off.
    pub(crate) fn suits(topology: &Topology, key: usize, slots: usize) -> bool {
        topology.domains(key) * 8 <= slots
    }

    /// Returns the scores of all slots. `sums` is indexed by the domains of `key`, and domains beyond its end have 0.
    pub(crate) fn follow(
        &mut self,
        topology: &Topology,
        key: usize,
        sums: &[i64],
        slots: usize,
        feasible: &[u64],
    ) -> &[u8] {
        let domains = topology.domains(key);
        let moves = topology.moves(key);
        let same = self.key == key
            && self.moves == moves
            && self.scores.len() == slots
            && self.nodes.len() == domains + 1;
        if !same {
            *self = Self {
                key,
                moves,
                feasible: vec![0; slots.div_ceil(64)],
                nodes: vec![0; domains + 1],
                by_domain: Vec::new(),
                scores: vec![0; slots],
            };
        }
        let by_slot = topology.by_slot(key);
        let place = |domain: u32| (domain as usize).min(domains);
        for (at, (before, now)) in self.feasible.iter_mut().zip(feasible).enumerate() {
            let mut changed = *before ^ now;
            while changed != 0 {
                let bit = changed.trailing_zeros();
                changed &= changed - 1;
                let Some(domain) = by_slot.get(at * 64 + bit as usize) else { break };
                let Some(nodes) = self.nodes.get_mut(place(*domain)) else { continue };
                *nodes = if now >> bit & 1 == 1 { *nodes + 1 } else { nodes.saturating_sub(1) };
            }
            *before = *now;
        }
        let sum = |domain: usize| if domain == domains { 0 } else { sums.get(domain).copied().unwrap_or(0) };
        let mut span = Span::EMPTY;
        let inhabited = self.nodes.iter().enumerate().filter(|(_, nodes)| **nodes > 0);
        inhabited.for_each(|(domain, _)| span.extend_span(sum(domain)));
        let by_domain: Vec<u8> = (0..=domains).map(|domain| span.score(sum(domain))).collect();
        if by_domain != self.by_domain {
            for (score, domain) in self.scores.iter_mut().zip(by_slot) {
                *score = by_domain.get(place(*domain)).copied().unwrap_or(0);
            }
            self.by_domain = by_domain;
        }
        &self.scores
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::scheduler::testing::Cluster;
    use orlop_sdk::scheduler::{Mirror, test_bit};

    #[test]
    fn shares_are_rounded_as_upstream() {
        let score = |part: i64, whole: i64| Span { least: -7, most: whole - 7 }.score(part - 7);
        for whole in 1..=200_i64 {
            for part in 0..=whole {
                let share =
                    i32::try_from(part).map(f64::from).unwrap() / f64::from(i32::try_from(whole).unwrap());
                assert_eq!(i64::from(score(part, whole)), (100.0 * share) as i64, "{part} of {whole}");
            }
        }
        // Go's float64 products lie just below 29, 57 and 58.
        let some = [(29, 50), (29, 100), (57, 100), (58, 100), (58, 200), (1, 2), (3, 3)];
        assert_eq!(some.map(|(part, whole)| score(part, whole)), [57, 28, 56, 57, 28, 50, 100]);
    }

    #[test]
    fn incremental_scores_match_a_full_computation() {
        let mut state = 0x9E37_79B9_7F4A_7C15_u64;
        let mut draw = |end: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % end
        };
        let mut cluster = Cluster::default();
        let (mut mirror, mut topology) = (Mirror::default(), Topology::default());
        let mut last = LastScores::default();
        let mut sums = vec![0_i64; 4];
        let mut feasible = Vec::new();
        for round in 0..2_000 {
            if round < 70 || draw(20) == 0 {
                let name = format!("n{}", draw(90));
                let zone = draw(4).to_string();
                let labels = [("zone", zone.as_str())];
                cluster.node(&name, if zone == "3" { &[] } else { &labels });
            }
            let rows = mirror.apply(cluster.delta());
            topology.update(&mirror, &rows);
            let key = topology.track(&mirror, "zone");
            sums[usize::try_from(draw(4)).unwrap()] += i64::try_from(draw(3)).unwrap() - 1;
            feasible.resize(mirror.live().len(), 0);
            for _ in 0..draw(5) {
                let slot = usize::try_from(draw(mirror.slots() as u64)).unwrap();
                feasible[slot / 64] ^= 1 << (slot % 64);
            }
            let sum = |slot: usize| topology.domain(key, slot).map_or(0, |domain| sums[domain as usize]);
            let mut span = Span::EMPTY;
            let slots = mirror.slots();
            (0..slots).filter(|slot| test_bit(&feasible, *slot)).for_each(|slot| span.extend_span(sum(slot)));
            let anew: Vec<u8> = (0..slots).map(|slot| span.score(sum(slot))).collect();
            assert_eq!(last.follow(&topology, key, &sums, slots, &feasible), anew, "round {round}");
        }
    }
}
