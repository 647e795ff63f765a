//! Seat borrowing between priority levels.
//!
//! Source: `util/flowcontrol/conc_alloc.go`. Each level keeps as many of its own seats as it needs, and the rest is
//! divided proportionally among the levels that need more.

use super::level::Level;
use std::sync::Arc;

/// The demand and the bounds of one level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Demand {
    least: usize,
    most: usize,
    wanted: usize,
}

/// Sets each level's seat limit until the next adjustment.
pub(super) fn share(levels: &[Arc<Level>], seats: usize) {
    let mut needs = Vec::with_capacity(levels.len());
    let mut is_settled = true;
    for level in levels {
        needs.push(level.with(|state| {
            let demand = std::mem::replace(&mut state.demand, state.taken);
            is_settled &= state.limit == state.nominal && demand <= state.nominal;
            let least = (state.nominal - state.lendable).max(demand.min(state.nominal));
            Demand { least, most: state.nominal + state.borrowable, wanted: demand.max(least) }
        }));
    }
    if is_settled {
        return;
    }
    for (level, limit) in levels.iter().zip(divide(&needs, seats)) {
        level.grant(limit);
    }
}

fn divide(needs: &[Demand], seats: usize) -> Vec<usize> {
    let given = |part: f64| -> Vec<usize> {
        let one = |need: &Demand| {
            ((need.wanted as f64 * part) as usize).clamp(need.least, need.most.max(need.least))
        };
        needs.iter().map(one).collect()
    };
    let (mut low, mut high) = (0.0, seats.max(1) as f64);
    // Search for the largest fraction of its demand that every level can get.
    for _ in 0..32 {
        let middle = (low + high) / 2.0;
        if given(middle).iter().sum::<usize>() <= seats { low = middle } else { high = middle }
    }
    given(low)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_seats_are_lent() {
        let idle = Demand { least: 10, most: 1000, wanted: 10 };
        let busy = Demand { least: 50, most: 1000, wanted: 400 };
        let bounded = Demand { least: 20, most: 30, wanted: 400 };
        let limits = divide(&[idle, busy, bounded], 200);
        assert!(limits.iter().sum::<usize>() <= 200 && limits[1] >= 150, "{limits:?}");
        assert_eq!((limits[0], limits[2]), (10, 30));
    }

    #[test]
    fn a_busy_level_keeps_its_nominal_seats() {
        let needs =
            [Demand { least: 100, most: 100, wanted: 500 }, Demand { least: 100, most: 200, wanted: 100 }];
        assert_eq!(divide(&needs, 150), [100, 100]);
    }
}
