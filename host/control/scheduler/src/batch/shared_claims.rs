//! Counts a ResourceClaim that several pods use once in each queue.
//!
//! A member that *pays* for a claim has its devices in its requests. Among the members that have a node, exactly one pays.
//! If there are none, one member of each waiting group pays, because any of those groups may start first.

use super::Jobs;
use crate::action::Key;
use crate::devices::ClaimId;
use crate::placement::Placer;
use crate::pod::Uid;
use orlop_batch::Submission;
use orlop_sdk::planner::{Amounts, Time};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A claim in a queue.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    claim: ClaimId,
    queue: String,
}

struct User {
    amounts: Amounts,
    pays: bool,
}

#[derive(Default)]
struct Users {
    all: BTreeMap<Uid, User>,
    /// The one that has a node and pays.
    holder: Option<Uid>,
}

/// See the module.
#[derive(Default)]
pub(super) struct SharedClaims {
    users: BTreeMap<Share, Users>,
    of_pod: HashMap<Uid, Vec<Share>>,
    of_job: HashMap<Key, BTreeSet<Share>>,
    changed: BTreeSet<Share>,
}

impl SharedClaims {
    /// Must be called when a job's groups have changed, or one of its pods has got or lost a node.
    pub(super) fn job_changed(&mut self, job: &Key) {
        self.changed.extend(self.of_job.remove(job).into_iter().flatten());
    }

    pub(super) fn queues_changed(&mut self) {
        self.changed.extend(self.users.keys().cloned());
    }

    /// Removes a pod, and returns whether it paid for each of its claims.
    fn remove(&mut self, uid: &Uid) -> BTreeMap<Share, bool> {
        let mut paid = BTreeMap::new();
        for share in self.of_pod.remove(uid).unwrap_or_default() {
            let user = self.users.get_mut(&share).and_then(|users| users.all.remove(uid));
            paid.insert(share.clone(), user.is_some_and(|user| user.pays));
            self.changed.insert(share);
        }
        paid
    }
}

impl Jobs {
    /// Adds the devices that a pod pays for to its `requests`, which must then become those of its member.
    pub(super) fn count_devices(&mut self, placer: &mut Placer, uid: &Uid, requests: &mut Amounts) {
        self.restore_devices(placer, uid);
        let devices = placer.count_devices(uid, |name| self.resources.position(name).is_some());
        // They include the extended resources that a class backs.
        for name in devices.own.keys() {
            *requests.entry(self.resources.number(name)) = 0;
        }
        *requests += &self.resources.of_devices(&devices.own);

        let claims = &mut self.shared_claims;
        let paid = claims.remove(uid);
        let Some(pod) = placer.pods().get(uid).filter(|_| !devices.shared.is_empty()) else { return };
        let Ok(Some((_, submission))) = Submission::of(&pod.object) else { return };

        for (claim, devices) in devices.shared {
            let share = Share { claim, queue: submission.queue.clone() };
            let amounts = self.resources.of_devices(&devices);
            let users = claims.users.entry(share.clone()).or_default();
            let pays = paid.get(&share).copied().unwrap_or(users.holder.is_none());
            if pays {
                *requests += &amounts;
            }
            if pays && pod.slot().is_some() {
                users.holder.get_or_insert_with(|| uid.clone());
            }

            users.all.insert(uid.clone(), User { amounts, pays });
            claims.of_pod.entry(uid.clone()).or_default().push(share.clone());
            claims.changed.insert(share);
        }
    }

    /// Chooses again who pays for the claims whose users have changed.
    pub(super) fn assign_shared_claims(&mut self, now: Time) {
        for share in std::mem::take(&mut self.shared_claims.changed) {
            let Some(mut users) = self.shared_claims.users.remove(&share) else { continue };
            for (uid, _) in users.all.extract_if(.., |uid, _| !self.members.contains_key(uid)) {
                self.shared_claims.of_pod.remove(&uid);
            }

            if !users.all.is_empty() {
                self.assign(&share, &mut users, now);
                self.shared_claims.users.insert(share, users);
            }
        }
    }

    fn assign(&mut self, share: &Share, users: &mut Users, now: Time) {
        let is_placed = |uid: &&Uid| self.members.get(*uid).is_some_and(|member| member.is_placed);
        let previous = users.holder.iter().filter(|uid| users.all.contains_key(*uid));
        let paying = users.all.iter().filter(|(_, user)| user.pays).map(|(uid, _)| uid);
        users.holder = previous.chain(paying).chain(users.all.keys()).find(is_placed).cloned();

        let mut paying_groups = BTreeSet::new();
        for (uid, user) in &mut users.all {
            let Some(member) = self.members.get(uid) else { continue };
            self.shared_claims.of_job.entry(member.job.clone()).or_default().insert(share.clone());

            let pays = match member.group.and_then(|id| self.groups.get(&id)) {
                _ if member.is_placed => users.holder.as_ref() == Some(uid),
                None => users.holder.is_none(),
                Some(group) => {
                    // The group may outlast the holder. A chain of such groups must not evade a budget.
                    let mut resources = user.amounts.iter().map(|(it, _)| self.resources.whole(it));
                    let needs_budget = group.completes.is_none()
                        && resources.any(|it| self.queues.has_budget(&share.queue, it));
                    (users.holder.is_none() || needs_budget) && paying_groups.insert(group.id)
                }
            };
            if std::mem::replace(&mut user.pays, pays) != pays {
                self.move_charge(uid, user, now);
            }
        }
    }

    /// Adds a claim to a member's requests, or removes it. A waiting group stays as it is, and keeps its reservation.
    fn move_charge(&mut self, uid: &Uid, user: &User, now: Time) {
        let apply = |requests: &mut Amounts| match user.pays {
            true => *requests += &user.amounts,
            false => *requests -= &user.amounts,
        };

        let is_placed = self.members.get(uid).is_some_and(|member| member.is_placed);
        self.set_placed(uid, false, now);
        let Some(member) = self.members.get_mut(uid) else { return };
        let before = member.requests.clone();
        apply(&mut member.requests);

        let requests = member.requests.clone();
        if let Some(id) = member.group {
            self.update_group(id, |group, _| {
                apply(&mut group.requests);
                group.largest.raise_to(&requests);
                if let Some(whole) = &mut group.whole {
                    whole.raise_to(&group.requests);
                }
            });
        }
        self.set_placed(uid, is_placed, now);
        self.settle_summary(uid, &before, now);
    }
}
