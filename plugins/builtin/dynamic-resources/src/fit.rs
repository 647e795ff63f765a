//! Whether nodes can satisfy the claims of a pod.

use orlop_claims::{PodClaims, RowCache, Tracker};
use orlop_devices::{Demand, Unsatisfied};
use orlop_sdk::scheduler::{Asked, Mirror, Node};
use std::fmt;
use std::sync::Arc;

/// Why a node cannot be used.
pub(crate) enum Unfit {
    /// A claim is missing or invalid, or is allocated elsewhere.
    Claim(String),
    Devices(Unsatisfied),
}

impl fmt::Display for Unfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Claim(message) => f.write_str(message),
            Self::Devices(reason) => write!(f, "cannot allocate all claims ({reason})"),
        }
    }
}

/// A node's raw score, or why it cannot be used.
pub(crate) type Fit = Result<usize, Arc<Unfit>>;

/// Evaluates these rows, or all if there are none.
pub(crate) fn evaluate(
    (tracker, cache): (&mut Tracker, &mut RowCache<Fit>),
    mirror: &Mirror,
    pod: &PodClaims,
    rows: &[u32],
    budget: &mut u64,
) -> Vec<Fit> {
    let asked = Asked::new(rows, mirror.slots());
    let needs = match tracker.needs(pod, mirror) {
        Ok(needs) => needs,
        Err(message) => return vec![Err(Arc::new(Unfit::Claim(message))); asked.len()],
    };
    let unavailable = Arc::new(Unfit::Claim("resourceclaim not available on the node".to_owned()));
    let cached = cache.rows(&needs, mirror.slots());
    asked.map(|slot| {
        let (node, version) = (Node::new(mirror, slot), tracker.version(slot));
        match cached.get_mut(slot).filter(|_| mirror.is_live(slot) && needs.is_available_on(&node)) {
            None => Err(unavailable.clone()),
            Some(Some((known, fit))) if *known == version => fit.clone(),
            Some(cell) => {
                let fit = tracker.demands(pod, &needs, &node).map_err(Unfit::Claim).and_then(|demands| {
                    let demands: Vec<&Demand> = demands.iter().map(AsRef::as_ref).collect();
                    let solution = tracker.allocator(&node, true).allocate(&demands, budget);
                    solution.map(|solution| solution.score()).map_err(Unfit::Devices)
                });
                cell.insert((version, fit.map_err(Arc::new))).1.clone()
            }
        }
    })
}
