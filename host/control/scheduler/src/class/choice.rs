//! Chooses the best node from a part of the feasible nodes.

use super::Class;
use crate::table::Slot;

/// Returns the best feasible node that is `allowed`. `draw` breaks ties.
pub(crate) fn choose_among(class: &Class, allowed: impl Fn(Slot) -> bool, draw: u64) -> Option<Slot> {
    let slots = (0_u32..).zip(class.feasible()).flat_map(|(block, word)| {
        let word = *word;
        (0..64_u32).filter(move |at| word >> at & 1 == 1).map(move |at| block * 64 + at)
    });
    best_of(class, slots.filter(|slot| allowed(*slot)), draw)
}

/// Returns the best of these nodes. `draw` breaks ties.
pub(crate) fn best_of(class: &Class, slots: impl Iterator<Item = Slot>, draw: u64) -> Option<Slot> {
    let mut best: Vec<Slot> = Vec::new();
    for slot in slots {
        match best.first().map(|b| class.total(*b).cmp(&class.total(slot))) {
            Some(std::cmp::Ordering::Greater) => {}
            Some(std::cmp::Ordering::Equal) => best.push(slot),
            _ => best = vec![slot],
        }
    }
    draw_among(class, best, draw)
}

/// Returns one of the nodes that have the same total.
pub(super) fn draw_among(class: &Class, mut best: Vec<Slot>, draw: u64) -> Option<Slot> {
    class.break_ties(&mut best);
    let at = usize::try_from(draw % best.len().max(1) as u64).unwrap_or(0);
    best.get(at).copied()
}
