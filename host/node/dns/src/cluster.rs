//! What this node knows of the cluster's names, and what it answers by that alone.

use crate::model::{self, Service};
use crate::records::{Owner, Records};
use crate::wire::{Code, IN, Name, Query, Record, Reply, flag, kind};
use crate::zone::{Found, TTL, Zone};
use orlop_apimachinery::Object;
use orlop_client::Delta;
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;

/// Aliases that are followed, one after the other.
const MAX_ALIASES: usize = 8;

/// How far the answer to a question is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Done(Reply),
    /// Other name servers know `name`. The aliases that lead there come first in the answer.
    Ask {
        aliases: Vec<Record>,
        name: Name,
    },
}

#[derive(Default)]
struct State {
    records: Records,
    /// Whether all is in `records`.
    complete: bool,
    /// What an earlier process knew; counts until there is something newer.
    remembered: Option<Records>,
}

/// See the module.
pub(crate) struct Cluster {
    zone: Zone,
    state: RwLock<State>,
    /// Whether the Service with our address is ours to answer for.
    is_ours: watch::Sender<bool>,
    /// Counts answers, so that each begins with another address.
    turn: AtomicUsize,
}

/// What a change of a Service does to the records. The object is read here, while nobody waits for the records.
fn service_change(delta: &Delta) -> impl FnOnce(&mut Records) {
    let service = delta.new.as_deref().and_then(model::service);
    move |records| {
        if let Some(object) = delta.latest() {
            records.set_service(object.namespace(), object.name(), service);
        }
    }
}

/// As [`service_change`], of an EndpointSlice. Another label makes it that of another Service.
fn slice_change(delta: &Delta) -> impl FnOnce(&mut Records) {
    let service_of =
        |object: &Option<Arc<Object>>| object.as_deref().and_then(model::service_of).map(str::to_owned);
    let (old, new) = (service_of(&delta.old), service_of(&delta.new));
    let slice = delta.new.as_deref().filter(|_| new.is_some()).map(model::slice);
    move |records| {
        let Some(object) = delta.latest() else { return };
        if let Some(old) = old.filter(|old| new.as_ref() != Some(old)) {
            records.set_slice(object.namespace(), &old, object.name(), None);
        }
        if let Some(new) = new {
            records.set_slice(object.namespace(), &new, object.name(), slice);
        }
    }
}

impl Cluster {
    pub(crate) fn new(zone: Zone) -> Self {
        let is_ours = watch::Sender::new(true);
        Self { zone, state: RwLock::default(), is_ours, turn: AtomicUsize::new(0) }
    }

    /// Takes in a change of a Service.
    pub(crate) fn service(&self, delta: &Delta) {
        let change = service_change(delta);
        let mut state = self.state.write();
        change(&mut state.records);
        self.look_whose(&state.records);
    }

    /// Takes in a change of an EndpointSlice.
    pub(crate) fn slice(&self, delta: &Delta) {
        let change = slice_change(delta);
        change(&mut self.state.write().records);
    }

    /// All changes so far together are the whole cluster.
    pub(crate) fn complete(&self) {
        let mut state = self.state.write();
        state.complete = true;
        state.remembered = None;
    }

    /// Answers by these objects as long as nothing newer is known.
    pub(crate) fn remember(&self, services: &[Delta], slices: &[Delta]) {
        let mut records = Records::default();
        services.iter().for_each(|delta| service_change(delta)(&mut records));
        slices.iter().for_each(|delta| slice_change(delta)(&mut records));
        let mut state = self.state.write();
        if !state.complete {
            self.look_whose(&records);
            state.remembered = Some(records);
        }
    }

    /// Somebody else's DNS may have taken our Service over, or our address.
    fn look_whose(&self, records: &Records) {
        let is_dns = |owner: &Owner| {
            let entry = records.service(&owner.namespace, &owner.service);
            matches!(entry.and_then(|e| e.service.as_ref()), Some(Service::Addressed { is_dns: true, .. }))
        };
        let is_ours = records.owners(self.zone.server.into()).iter().all(is_dns);
        self.is_ours.send_if_modified(|was| std::mem::replace(was, is_ours) != is_ours);
    }

    /// Whether pods that ask our address should find us.
    pub(crate) fn is_ours(&self) -> watch::Receiver<bool> {
        self.is_ours.subscribe()
    }

    /// What there is under a name; the reason where nobody knows yet.
    fn find(&self, name: &Name, kind: u16) -> Result<Option<Found>, Code> {
        let state = self.state.read();
        let known = if state.complete { Some(&state.records) } else { state.remembered.as_ref() };
        match known {
            Some(records) => Ok(self.zone.find(records, name, kind)),
            // Without Services, a name is ours or not all the same.
            None => match self.zone.find(&Records::default(), name, kind) {
                Some(_) => Err(Code::ServerFailure),
                None => Ok(None),
            },
        }
    }

    /// Answers as far as the cluster knows.
    pub(crate) fn answer(&self, query: &Query) -> Step {
        if query.edns.is_some_and(|edns| edns.version != 0) {
            return Step::Done(Reply::default());
        }
        if query.class != IN || (kind::AXFR - 1..kind::ANY).contains(&query.kind) {
            return Step::Done(Reply::failed(Code::Refused));
        }
        let mut aliases: Vec<Record> = Vec::new();
        let mut name = query.name.clone();
        loop {
            let found = match self.find(&name, query.kind) {
                Ok(Some(found)) => found,
                Ok(None) if query.flags & flag::RECURSION_DESIRED == 0 && aliases.is_empty() => {
                    return Step::Done(Reply::failed(Code::Refused));
                }
                Ok(None) => return Step::Ask { aliases, name },
                Err(code) => return Step::Done(Reply::failed(code)),
            };
            let mut reply = Reply { authoritative: true, answers: aliases, ..Reply::default() };
            match found {
                Found::Records(mut records, additional) => {
                    // Many a client takes the first address, and some are given no more than fit.
                    let turn = self.turn.fetch_add(1, Ordering::Relaxed) % records.len().max(1);
                    records.rotate_left(turn);
                    reply.answers.extend(records);
                    reply.additional = additional;
                }
                Found::NoData => reply.authority.push(self.zone.authority(&name)),
                Found::NoName => {
                    reply.code = Code::NameError;
                    reply.authority.push(self.zone.authority(&name));
                }
                Found::Alias(target) => {
                    let data = target.wire().into();
                    reply.answers.push(Record { name, kind: kind::CNAME, class: IN, ttl: TTL, data });
                    if reply.answers.len() > MAX_ALIASES {
                        return Step::Done(Reply::failed(Code::ServerFailure));
                    }
                    if query.kind != kind::CNAME && query.kind != kind::ANY {
                        (name, aliases) = (target, reply.answers);
                        continue;
                    }
                }
            }
            return Step::Done(reply);
        }
    }
}

#[cfg(test)]
mod tests;
