//! Gives a group that was held the reservation or the claim on a limit that it had before.

use super::Pass;
use crate::memory::{Absence, Holders};

impl Pass<'_> {
    /// Adds the groups that wait again to the holders of the last pass, in place of those that succeeded them.
    pub(super) async fn resume(&mut self, holders: &mut Holders) {
        let waiting = &self.view.cluster.waiting;
        let returned = self.memory.absent.extract_if(.., |id, _| waiting.contains_key(id));
        let returned: Vec<_> =
            returned.filter_map(|(id, absence)| Some((waiting.get(&id)?, absence))).collect();

        for (group, Absence { since, reservation, turn, claim_number }) in returned {
            if !self.is_allowed(group) || self.check(group).await == Some(false) {
                continue;
            }

            let note = self.memory.note(group.id);
            note.turn = turn;
            note.claim_number = claim_number;

            // Its user may have filled the user limit in the meantime.
            match reservation.filter(|_| !self.room.waits_for_user_limit(group)) {
                Some(reservation) => {
                    let partitions = &self.memory.partitions;
                    holders
                        .reservations
                        .retain(|it| it.since < since || !partitions.compete(group.id, it.group));
                    holders.reservations.push(reservation);
                }
                None => {
                    let is_later =
                        |id| self.memory.notes.get(id).is_some_and(|it| it.claim_number > claim_number);
                    let position = holders.limits.iter().position(is_later).unwrap_or(holders.limits.len());
                    holders.limits.insert(position, group.id);
                }
            }
            self.memory.changed();
        }
    }
}
