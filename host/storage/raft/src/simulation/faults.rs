//! Injected faults and concurrent operator actions.

use super::random::{below, one_in, within};
use super::world::{MACHINES, TICK, World, id};
use std::time::Duration;

impl World {
    /// Injects one fault into one machine, usually the leader's.
    pub(super) fn inject_fault(&mut self) {
        let at = self.leader().filter(|_| one_in(2)).unwrap_or_else(|| below(MACHINES));
        let (other, until) =
            (below(MACHINES), self.tick + if one_in(2) { within(1..20) } else { within(20..250) });
        let what = match below(15) {
            0 | 1 => {
                let cut = &mut self.network.lock().cut;
                (0..MACHINES).for_each(|other| (cut[at][other], cut[other][at]) = (until, until));
                "is cut off"
            }
            2 => {
                self.network.lock().cut[at][other] = until;
                "cannot send to the other"
            }
            3 => {
                self.network.lock().slow[at] = until;
                "sends slowly"
            }
            4 => {
                self.network.lock().reset(at);
                "loses its connections"
            }
            5 => {
                self.kill(at, false, until);
                "is killed"
            }
            6 | 7 => {
                self.kill(at, true, until);
                "loses its power"
            }
            8 => {
                (0..MACHINES).for_each(|at| self.kill(at, true, self.tick + within(1..60)));
                "loses its power with all others"
            }
            9 => {
                self.machines[at].disk.set(within(1..8), one_in(3));
                "has a disk that is slow, or fails"
            }
            10 => {
                self.machines[at].paused = (until, one_in(2));
                "is paused, maybe with its clock"
            }
            11 => {
                let jump = TICK * within(1..200) as u32;
                self.machines[at].jump += jump;
                self.slack += jump;
                "has a clock that jumps"
            }
            12 => {
                self.operate(at, async move |store| _ = store.move_leadership(id(other)).await);
                "asks the other to lead"
            }
            13 => {
                let spare = MACHINES - 1;
                self.operate(at, async move |store| {
                    let name = spare.to_string();
                    let _ = store.add_member(id(spare), &name, &name).await;
                    tokio::time::sleep(Duration::from_millis(within(0..3000))).await;
                    let _ = store.remove_member(id(spare)).await;
                });
                "adds the spare member, and removes it later"
            }
            _ => {
                self.stop(at, until);
                "is stopped"
            }
        };
        tracing::info!(tick = self.tick, member = id(at), other = id(other), until, "{what}");
    }

    /// Makes a member purge as much of its log as possible, so that lagging members need a snapshot.
    pub(super) fn purge(&self, at: usize) {
        self.operate(at, async |store| {
            let raft = &store.replica.raft;
            let _ = raft.trigger().snapshot().await;
            tokio::time::sleep(TICK * 3).await;
            let _ = raft.trigger().purge_log(store.progress().applied).await;
        });
    }
}
