//! How levels lend seats to one another.
//!
//! Source: `util/flowcontrol/conc_alloc.go`: each level keeps what it needs of its own, and what is left goes to those that
//! want more, in proportion.

use super::level::Level;
use std::sync::Arc;

/// What one level needs, and what it may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Need {
    least: usize,
    most: usize,
    wanted: usize,
}

/// Gives every level the seats that it has until the next time.
pub(super) fn share(levels: &[Arc<Level>], seats: usize) {
    let mut needs = Vec::with_capacity(levels.len());
    let mut is_settled = true;
    for level in levels {
        needs.push(level.with(|state| {
            let demand = std::mem::replace(&mut state.demand, state.taken);
            is_settled &= state.limit == state.nominal && demand <= state.nominal;
            let least = (state.nominal - state.lendable).max(demand.min(state.nominal));
            Need { least, most: state.nominal + state.borrowable, wanted: demand.max(least) }
        }));
    }
    if is_settled {
        return;
    }
    for (level, limit) in levels.iter().zip(divide(&needs, seats)) {
        level.grant(limit);
    }
}

fn divide(needs: &[Need], seats: usize) -> Vec<usize> {
    let given = |part: f64| -> Vec<usize> {
        let one =
            |need: &Need| ((need.wanted as f64 * part) as usize).clamp(need.least, need.most.max(need.least));
        needs.iter().map(one).collect()
    };
    let (mut low, mut high) = (0.0, seats.max(1) as f64);
    // The largest part that everybody can have of what he wants.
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
    fn what_nobody_needs_is_lent() {
        let idle = Need { least: 10, most: 1000, wanted: 10 };
        let busy = Need { least: 50, most: 1000, wanted: 400 };
        let bounded = Need { least: 20, most: 30, wanted: 400 };
        let limits = divide(&[idle, busy, bounded], 200);
        assert!(limits.iter().sum::<usize>() <= 200 && limits[1] >= 150, "{limits:?}");
        assert_eq!((limits[0], limits[2]), (10, 30));
    }

    #[test]
    fn nobody_gets_less_than_is_his() {
        let needs =
            [Need { least: 100, most: 100, wanted: 500 }, Need { least: 100, most: 200, wanted: 100 }];
        assert_eq!(divide(&needs, 150), [100, 100]);
    }
}
