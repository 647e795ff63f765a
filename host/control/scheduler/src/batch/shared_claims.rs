//! Counts a ResourceClaim that several pods use once in each queue.
//!
//! A member that *pays* for a claim has its devices in its requests. Among the members that have a node, exactly one pays.
//! If there are none, one member of each waiting group pays, because any of those groups may start first.

use super::bound::Members;
use super::groups::Groups;
use super::queues::Queues;
use super::resources::Resources;
use crate::action::Key;
use crate::devices::ClaimId;
use crate::placement::Placer;
use crate::pod::Uid;
use orlop_apimachinery::protocol::planner::Amounts;
use orlop_batch::Submission;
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

    /// Adds the devices that a pod pays for to its `requests`, which must then become those of its member.
    pub(super) fn count_devices(
        &mut self,
        placer: &mut Placer,
        uid: &Uid,
        requests: &mut Amounts,
        resources: &mut Resources,
    ) {
        let devices = placer.count_devices(uid, |name| resources.position(name).is_some());
        // They include the extended resources that a class backs.
        for name in devices.own.keys() {
            *requests.entry(resources.number(name)) = 0;
        }
        *requests += &resources.of_devices(&devices.own);

        let paid = self.remove(uid);
        let Some(pod) = placer.pods().get(uid).filter(|_| !devices.shared.is_empty()) else { return };
        let Ok(Some((_, submission))) = Submission::of(&pod.object) else { return };

        for (claim, devices) in devices.shared {
            let share = Share { claim, queue: submission.queue.clone() };
            let amounts = resources.of_devices(&devices);
            let users = self.users.entry(share.clone()).or_default();
            let pays = paid.get(&share).copied().unwrap_or(users.holder.is_none());
            if pays {
                *requests += &amounts;
            }
            if pays && pod.slot().is_some() {
                users.holder.get_or_insert_with(|| uid.clone());
            }

            users.all.insert(uid.clone(), User { amounts, pays });
            self.of_pod.entry(uid.clone()).or_default().push(share.clone());
            self.changed.insert(share);
        }
    }

    /// Chooses again who pays for the claims whose users have changed.
    pub(super) fn reassign(
        &mut self,
        members: &Members,
        groups: &Groups,
        queues: &Queues,
        resources: &Resources,
    ) -> Vec<Charge> {
        let mut charges = Vec::new();
        for share in std::mem::take(&mut self.changed) {
            let Some(mut users) = self.users.remove(&share) else { continue };
            for (uid, _) in users.all.extract_if(.., |uid, _| !members.contains(uid)) {
                self.of_pod.remove(&uid);
            }

            if !users.all.is_empty() {
                charges.extend(self.assign(&share, &mut users, members, groups, queues, resources));
                self.users.insert(share, users);
            }
        }
        charges
    }

    fn assign(
        &mut self,
        share: &Share,
        users: &mut Users,
        members: &Members,
        groups: &Groups,
        queues: &Queues,
        resources: &Resources,
    ) -> Vec<Charge> {
        let is_placed = |uid: &&Uid| members.get(uid).is_some_and(|member| member.is_placed);
        let previous = users.holder.iter().filter(|uid| users.all.contains_key(*uid));
        let paying = users.all.iter().filter(|(_, user)| user.pays).map(|(uid, _)| uid);
        users.holder = previous.chain(paying).chain(users.all.keys()).find(is_placed).cloned();

        let mut charges = Vec::new();
        let mut paying_groups = BTreeSet::new();
        for (uid, user) in &mut users.all {
            let Some(member) = members.get(uid) else { continue };
            self.of_job.entry(member.job.clone()).or_default().insert(share.clone());

            let pays = match member.group.and_then(|id| groups.get(id)) {
                _ if member.is_placed => users.holder.as_ref() == Some(uid),
                None => users.holder.is_none(),
                Some(group) => {
                    // The group may outlast the holder. A chain of such groups must not evade a budget.
                    let mut wholes = user.amounts.iter().map(|(it, _)| resources.whole(it));
                    let needs_budget =
                        group.completes.is_none() && wholes.any(|it| queues.has_budget(&share.queue, it));
                    (users.holder.is_none() || needs_budget) && paying_groups.insert(group.id)
                }
            };
            if std::mem::replace(&mut user.pays, pays) != pays {
                charges.push(Charge { uid: uid.clone(), amounts: user.amounts.clone(), pays });
            }
        }
        charges
    }
}

/// A claim that a member begins or ceases to pay for.
pub(super) struct Charge {
    pub(super) uid: Uid,
    amounts: Amounts,
    pays: bool,
}

impl Charge {
    pub(super) fn apply(&self, requests: &mut Amounts) {
        match self.pays {
            true => *requests += &self.amounts,
            false => *requests -= &self.amounts,
        }
    }
}
