//! Finds nodes for all pods of a group, with the filter and score plugins of their profile.
//!
//! The pods are placed one after another, the largest first, each on the best node that leaves room for the reservations.
//! If that fails, a bounded search tries other nodes and orders.
//!
//! Invariant: a search that was interrupted never says that a group cannot fit.

mod backtracking;
mod effort;
mod fallback;
mod freed;
mod packing;
mod shapes;

pub(super) use effort::Effort;
pub(super) use freed::Freed;

use super::limits::{self, Allowance};
use super::reserved::Claims;
use super::state::Jobs;
use super::what_if::{Trial, WhatIf};
use crate::class::{Preemption, Unfit, best_of, bit, choose_among};
use crate::error::Failed;
use crate::placement::{OpenClass, Placer};
use crate::pod::Uid;
use crate::table::Slot;
use orlop_apimachinery::protocol::planner::{Amounts, GroupId, Time};
use orlop_batch::Topology;
use orlop_devices::Unsatisfied;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

/// The maximum number of label keys whose domains are cached.
const MAX_TOPOLOGY_KEYS: usize = 16;
const GAVE_UP: &str = "the search for nodes reached its limit and will be repeated; the job may fit, and fewer pod \
                       sizes or constraints make it easier to place";

/// Pods and their nodes.
pub(super) type Placed = Vec<(Uid, Slot)>;

/// For each label key, the sets of nodes that have the same value.
pub(super) type Domains = HashMap<String, Arc<[Vec<Slot>]>>;

/// When a group would run.
#[derive(Clone, Copy)]
pub(super) struct Timing {
    /// It must leave room for the reservations in this period.
    pub(super) at: Time,
    pub(super) until: Time,
    /// It must avoid the advance reservations in this period.
    pub(super) closed: (Time, Time),
}

/// What limits the nodes of a group, besides the filters.
struct Search<'a> {
    group: GroupId,
    now: Instant,
    what_if: &'a WhatIf,
    timing: Option<Timing>,
    priority: i32,
    /// The nodes that an advance reservation needs, and its name.
    closed: (Vec<u64>, String),
    /// The nodes of the group's last reservation. Keeping them guarantees that it does not move to a later time.
    previous: HashMap<Uid, Slot>,
    /// The nodes without room for pods of a class beside the reservations, by its key.
    full: HashMap<usize, HashSet<Slot>>,
    allowances: Vec<Allowance>,
    freed: Freed,
}

impl Search<'_> {
    /// Returns a limit on a GPU type that has too little left for `requests` on a node.
    fn exceeded(&self, jobs: &Jobs, requests: &Amounts, slot: Slot) -> Option<&Allowance> {
        let mut covering = self.allowances.iter().filter(|it| it.covers(slot));
        covering.find(|it| jobs.resources.thousandths(requests, it.resource) > it.left)
    }

    /// Counts a pod on a node if `sign` is 1, and takes that back if it is -1.
    fn shift(&mut self, jobs: &Jobs, uid: &Uid, slot: Slot, sign: i64) {
        let Some(member) = jobs.members.get(uid) else { return };
        self.freed.shift(slot, &member.requests, sign);
        for allowance in self.allowances.iter_mut().filter(|it| it.covers(slot)) {
            allowance.left -= sign * jobs.resources.thousandths(&member.requests, allowance.resource);
        }
    }
}

/// Why a pod has no node.
enum Failure {
    Plugin(Failed),
    NoNode(OpenClass),
}

impl From<Failed> for Failure {
    fn from(failed: Failed) -> Self {
        Self::Plugin(failed)
    }
}

/// Why a search ended without an answer.
enum Interrupted {
    Exhausted,
    Plugin(Failed),
}

impl From<effort::Exhausted> for Interrupted {
    fn from(_: effort::Exhausted) -> Self {
        Self::Exhausted
    }
}

impl From<Failed> for Interrupted {
    fn from(failed: Failed) -> Self {
        Self::Plugin(failed)
    }
}

/// Why a group was not placed.
struct Unplaced {
    message: String,
    /// Whether it is known not to fit.
    is_certain: bool,
}

impl From<Interrupted> for Unplaced {
    fn from(interrupted: Interrupted) -> Self {
        match interrupted {
            Interrupted::Exhausted => Self { message: GAVE_UP.to_owned(), is_certain: false },
            // A failure without a plugin's name is a verdict on the pod: see `evaluate_pod`.
            Interrupted::Plugin(failed) => {
                Self { is_certain: failed.plugin.is_empty(), message: failed.message }
            }
        }
    }
}

impl Trial<'_> {
    /// Adds a group's pods to the table, preferably in the place of what is `freed`.
    ///
    /// # Errors
    /// Why the group does not fit. The table is then unchanged.
    pub(super) fn place_group(
        &mut self,
        what_if: &mut WhatIf,
        id: GroupId,
        timing: Timing,
        freed: Freed,
        now: Instant,
    ) -> Result<Placed, String> {
        self.search_group(what_if, id, Some(timing), freed, now).map_err(|unplaced| unplaced.message)
    }

    /// Checks a group on a table without the other groups, and leaves the table unchanged.
    ///
    /// # Errors
    /// Why it can never fit, if that is certain.
    pub(super) fn check_group(
        &mut self,
        what_if: &mut WhatIf,
        id: GroupId,
        now: Instant,
    ) -> Result<(), String> {
        match self.search_group(what_if, id, None, Freed::default(), now) {
            Ok(placed) => self.unplace(&placed),
            Err(Unplaced { message, is_certain }) => {
                let group = self.jobs.groups.get(id);
                let pods: Vec<Uid> = group.iter().flat_map(|group| group.members.values()).cloned().collect();
                if is_certain && !shapes::needs_other_pods(self.placer, &pods) {
                    return Err(message);
                }
            }
        }
        Ok(())
    }

    /// Without `timing`, reservations are ignored.
    fn search_group(
        &mut self,
        what_if: &mut WhatIf,
        id: GroupId,
        timing: Option<Timing>,
        freed: Freed,
        now: Instant,
    ) -> Result<Placed, Unplaced> {
        let Some(group) = self.jobs.groups.get(id) else { return Ok(Vec::new()) };
        let allowances = limits::allowances(self.jobs, what_if, group, timing)
            .map_err(|message| Unplaced { message, is_certain: true })?;

        let mut pods: Vec<Uid> = group.members.values().cloned().collect();
        // Devices are the scarcest resources, and the last in the amounts.
        pods.sort_by_cached_key(|uid| {
            let requests = self.jobs.members.get(uid).map_or(&[][..], |member| &member.requests.0);
            Reverse((
                requests.iter().skip(4).fold(0_i64, |sum, it| sum.saturating_add(*it)),
                requests.to_vec(),
            ))
        });

        let path = self.jobs.admission.queues.path(&group.submission.queue);
        let closed =
            timing.map(|it| self.jobs.reservations.closed(&group.job.0, path, it.closed.0, it.closed.1));

        let hold =
            self.jobs.groups.holds.all.iter().filter(|hold| hold.group == id).flat_map(|hold| &hold.pods);
        let mut effort = std::mem::take(&mut what_if.effort);
        let mut search = Search {
            group: id,
            now,
            what_if,
            timing,
            priority: group.priority,
            closed: closed.map(|(nodes, name)| (nodes, name.to_owned())).unwrap_or_default(),
            previous: hold.flat_map(|(slot, uids)| uids.iter().map(|uid| (uid.clone(), *slot))).collect(),
            full: HashMap::new(),
            allowances,
            freed,
        };

        let result = self.search_nodes(&mut search, &mut effort, &pods, group.submission.topology.as_ref());
        what_if.effort = effort;
        result
    }

    fn search_nodes(
        &mut self,
        search: &mut Search<'_>,
        effort: &mut Effort,
        pods: &[Uid],
        topology: Option<&Topology>,
    ) -> Result<Placed, Unplaced> {
        if let Some(Topology { key, required }) = topology {
            let result = self.search_domains(search, effort, pods, key);
            if result.is_ok() || *required {
                return result;
            }
            search.full.clear();
        }

        let explains = search.what_if.explains || search.timing.is_none();
        let message = match self.place_pods(search, pods, None, explains, search.now) {
            Ok(placed) => return Ok(placed),
            Err((Failure::Plugin(failed), message)) => {
                return Err(Interrupted::Plugin(Failed { message, ..failed }).into());
            }
            Err((Failure::NoNode(_), message)) => message,
        };

        let is_certain = !is_too_expensive(&message);
        let unplaced = Unplaced { message, is_certain };
        if pods.len() == 1 || !is_certain {
            return Err(unplaced);
        }

        let nodes: Vec<Slot> = self.placer.table().live_slots().collect();
        self.search_further(search, effort, pods, &[&nodes])?.ok_or(unplaced)
    }

    /// Places the pods on nodes that have the same value of a label.
    fn search_domains(
        &mut self,
        search: &mut Search<'_>,
        effort: &mut Effort,
        pods: &[Uid],
        key: &str,
    ) -> Result<Placed, Unplaced> {
        let domains = self.domains(key);
        let ranked = self.rank_domains(search.group, &domains, search);
        let checks_devices =
            search.timing.is_none() && pods.iter().any(|uid| self.placer.devices().has_claims(uid));

        let mut is_certain = true;
        for domain in &ranked {
            search.full.clear();
            match self.place_pods(search, pods, Some(domain), checks_devices, search.now) {
                Ok(placed) => return Ok(placed),
                Err((Failure::Plugin(failed), _)) => return Err(Interrupted::Plugin(failed).into()),
                Err((Failure::NoNode(_), message)) => is_certain &= !is_too_expensive(&message),
            }
        }

        let message = match domains.is_empty() {
            true => format!("no node has the label {key}"),
            false => format!("no set of nodes with the same {key} has room for all {} pods", pods.len()),
        };
        self.search_further(search, effort, pods, &ranked)?.ok_or(Unplaced { message, is_certain })
    }

    fn domains(&mut self, key: &str) -> Arc<[Vec<Slot>]> {
        if let Some(known) = self.domains.get(key) {
            return known.clone();
        }

        let mut domains: BTreeMap<&str, Vec<Slot>> = BTreeMap::new();
        for slot in self.placer.table().live_slots() {
            if let Some(value) = self.placer.table().label(slot, key) {
                domains.entry(value).or_default().push(slot);
            }
        }

        let domains: Arc<[Vec<Slot>]> = domains.into_values().collect();
        if self.domains.len() >= MAX_TOPOLOGY_KEYS {
            self.domains.clear();
        }
        self.domains.insert(key.to_owned(), domains.clone());
        domains
    }

    /// Returns the domains whose free resources suffice in total: that of the last reservation, and then the tightest first,
    /// which keeps large domains free. Replacements can use only the domain of their gang.
    fn rank_domains<'a>(
        &self,
        id: GroupId,
        domains: &'a [Vec<Slot>],
        search: &Search<'_>,
    ) -> Vec<&'a [Slot]> {
        let Some(group) = self.jobs.groups.get(id) else { return Vec::new() };
        let gang = group.completes.and_then(|gang| self.jobs.groups.get(gang));
        let mut members = gang.into_iter().flat_map(|gang| gang.members.values());
        let home = members.find_map(|uid| {
            self.placer.pods().get(uid)?.slot().filter(|slot| self.placer.table().is_live(*slot))
        });

        let previous = search.previous.values().min();
        // The table does not have the devices of DRA drivers.
        let mut requests = group.requests.clone();
        for (resource, amount) in requests.0.iter_mut().enumerate() {
            let name =
                self.jobs.resources.names().get(self.jobs.resources.whole(resource)).map_or("", |it| it);
            *amount *= i64::from(!self.placer.devices().provides(name));
        }

        let rank = |domain: &'a Vec<Slot>| {
            let open = domain.iter().copied().filter(|slot| !bit(&search.closed.0, *slot as usize));
            let free = self.jobs.resources.capacity(self.placer.table(), open).free;
            let room = requests
                .iter()
                .map(|(it, amount)| i128::from(free.get(it)) * 1000 / i128::from(amount))
                .min();
            let is_new = previous.is_none_or(|slot| domain.binary_search(slot).is_err());
            let is_home = home.is_none_or(|slot| domain.binary_search(&slot).is_ok());
            (is_home && requests.fits_in(&free)).then_some(((is_new, room), domain.as_slice()))
        };

        let mut ranked: Vec<_> = domains.iter().filter_map(rank).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, domain)| domain).collect()
    }

    fn place_pods(
        &mut self,
        search: &mut Search<'_>,
        pods: &[Uid],
        domain: Option<&[Slot]>,
        explains: bool,
        now: Instant,
    ) -> Result<Placed, (Failure, String)> {
        let mut placed = Placed::with_capacity(pods.len());
        for uid in pods {
            match self.find_node(search, uid, domain, now) {
                Ok(slot) => {
                    self.placer.shift(uid, slot, 1);
                    search.shift(self.jobs, uid, slot, 1);
                    placed.push((uid.clone(), slot));
                }
                Err(failure) => {
                    let cause = self.describe(&failure, search, uid, explains, now);
                    self.unplace(&placed);
                    placed.iter().for_each(|(uid, slot)| search.shift(self.jobs, uid, *slot, -1));
                    let message = match placed.len() {
                        0 => cause,
                        count => {
                            format!("only {count} of its {} pods fit; for the next, {cause}", pods.len())
                        }
                    };
                    return Err((failure, message));
                }
            }
        }
        Ok(placed)
    }

    fn describe(
        &mut self,
        failure: &Failure,
        search: &Search<'_>,
        uid: &Uid,
        explains: bool,
        now: Instant,
    ) -> String {
        let mut evaluator = match failure {
            Failure::Plugin(failed) => return failed.message.clone(),
            Failure::NoNode(class) => self.placer.evaluator(class, now),
        };

        let feasible = evaluator.feasible();
        if let Some(member) = self.jobs.members.get(uid).filter(|_| !search.allowances.is_empty()) {
            let mut nodes = evaluator.table().live_slots().filter(|slot| bit(feasible, *slot as usize));
            if let Some(allowance) = nodes.find_map(|slot| search.exceeded(self.jobs, &member.requests, slot))
            {
                return format!("on the free nodes, it has to respect {}", allowance.description);
            }
        }

        if feasible.iter().zip(&search.closed.0).any(|(fits, closed)| fits & closed != 0) {
            return format!(
                "the advance reservation {:?} needs the free nodes before the job would end",
                search.closed.1
            );
        } else if feasible.iter().any(|word| *word != 0) {
            return "the free nodes are reserved for another job".to_owned();
        }

        match explains.then(|| evaluator.explain()) {
            Some(Ok(unfit)) => {
                let unfit = Unfit { deallocates: false, ..(*unfit).clone() };
                unfit.message(&Preemption::Unavailable).trim_end_matches('.').to_owned()
            }
            Some(Err(failed)) => failed.message,
            None => "no node has room".to_owned(),
        }
    }

    fn find_node(
        &mut self,
        search: &mut Search<'_>,
        uid: &Uid,
        domain: Option<&[Slot]>,
        now: Instant,
    ) -> Result<Slot, Failure> {
        let open = evaluate_pod(self.placer, uid, now)?;
        let mut evaluator = self.placer.evaluator(&open, now);
        let draw = evaluator.draw(uid);
        let none = Amounts::default();
        let requests = self.jobs.members.get(uid).map_or(&none, |member| &member.requests);
        let key = open.class().key();

        loop {
            let Some(class) = evaluator.results() else { return Err(Failure::NoNode(open)) };
            let full = search.full.get(&key);
            let is_open = |slot: Slot| {
                bit(class.feasible(), slot as usize)
                    && !bit(&search.closed.0, slot as usize)
                    && full.is_none_or(|full| !full.contains(&slot))
                    && search.exceeded(self.jobs, requests, slot).is_none()
            };

            let is_in_domain = |slot: &Slot| domain.is_none_or(|domain| domain.binary_search(slot).is_ok());
            let previous =
                search.previous.get(uid).copied().filter(|slot| is_open(*slot) && is_in_domain(slot));
            let busy =
                search.freed.better_nodes(requests, previous, |slot| is_open(slot) && is_in_domain(&slot));
            let best = best_of(class, busy.into_iter(), draw).or(previous).or_else(|| match domain {
                Some(domain) => best_of(class, domain.iter().copied().filter(|slot| is_open(*slot)), draw),
                None => class.choose(draw).and_then(|best| {
                    if is_open(best) { Some(best) } else { choose_among(class, is_open, draw) }
                }),
            });

            let Some(best) = best else { return Err(Failure::NoNode(open)) };
            let Some(Timing { at: from, until, .. }) = search.timing else { return Ok(best) };
            let claims = Claims { what_if: Some(search.what_if), from, until, priority: search.priority };
            if claims.without_room(self.jobs, &mut evaluator, uid, Some(best))?.is_empty() {
                return Ok(best);
            }

            // One call for all reserved nodes costs less than trying them one by one.
            let full = search.full.entry(key).or_default();
            if full.is_empty() {
                full.extend(claims.without_room(self.jobs, &mut evaluator, uid, None)?);
            }
            full.insert(best);
        }
    }
}

/// Whether the search for devices has reached its own limit, which its plugin can report only as a reason.
fn is_too_expensive(reasons: &str) -> bool {
    reasons.contains(&Unsatisfied::TooExpensive.to_string())
}

/// Returns a waiting pod's evaluated class.
pub(super) fn evaluate_pod(placer: &mut Placer, uid: &Uid, now: Instant) -> Result<OpenClass, Failed> {
    let failed = |message: &str| Failed { plugin: String::new(), message: message.to_owned() };
    let gone = || failed("the pod's scheduler profile does not exist");
    let class = placer.pods().get(uid).and_then(|pod| pod.class.clone()).ok_or_else(gone)?;

    // A plugin that keeps a pod out of the queue may change its mind, but one that admits it does not.
    if placer.plugins().gate(&class, false, now)?.is_some()
        && let Some(blocked) = placer.plugins().gate(&class, true, now)?
    {
        return Err(failed(&blocked.message));
    }

    let open = placer.open(class).ok_or_else(gone)?;
    placer.evaluator(&open, now).evaluate()?;
    Ok(open)
}
