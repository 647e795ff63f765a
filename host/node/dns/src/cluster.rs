//! Answers queries from this node's view of the cluster's Services and endpoints.

use crate::model::{self, Service};
use crate::records::{Owner, Records};
use crate::wire::{Query, Reply};
use crate::zone::{Found, TTL, Zone};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use orlop_apimachinery::Object;
use orlop_client::Delta;
use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;

/// The maximum length of a CNAME chain that is followed.
const MAX_ALIASES: usize = 8;
/// The zone transfers IXFR and AXFR, and the obsolete MAILB and MAILA.
const REFUSED_TYPES: std::ops::RangeInclusive<u16> = 251..=254;

/// The result of resolving a query locally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Done(Reply),
    /// `name` must be resolved upstream. The CNAME records that lead to it come first in the response.
    Ask {
        aliases: Vec<Record>,
        name: Name,
    },
}

#[derive(Default)]
struct State {
    records: Records,
    /// Whether the initial lists are in `records`.
    complete: bool,
    /// The records of the saved objects, which are used until `records` is complete.
    remembered: Option<Records>,
}

/// The cluster's zone and its records.
pub(crate) struct Cluster {
    zone: Zone,
    state: RwLock<State>,
    /// Whether the Service with our address belongs to the built-in DNS.
    is_ours: watch::Sender<bool>,
    /// Counts responses, to rotate the order of addresses.
    turn: AtomicUsize,
}

/// Returns the update for a Service change. The object is parsed here, before the records are locked.
fn service_change(delta: &Delta) -> impl FnOnce(&mut Records) {
    let service = delta.new.as_deref().and_then(model::service);
    move |records| {
        if let Some(object) = delta.latest() {
            records.set_service(object.namespace(), object.name(), service);
        }
    }
}

/// Like [`service_change`], for an EndpointSlice. A changed label moves the slice to another Service.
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

    /// Applies a Service change.
    pub(crate) fn service(&self, delta: &Delta) {
        let change = service_change(delta);
        let mut state = self.state.write();
        change(&mut state.records);
        self.update_ownership(&state.records);
    }

    /// Applies an EndpointSlice change.
    pub(crate) fn slice(&self, delta: &Delta) {
        let change = slice_change(delta);
        change(&mut self.state.write().records);
    }

    /// Marks the initial lists as complete.
    pub(crate) fn complete(&self) {
        let mut state = self.state.write();
        state.complete = true;
        state.remembered = None;
    }

    /// Serves these objects until the initial lists are complete.
    pub(crate) fn remember(&self, services: &[Delta], slices: &[Delta]) {
        let mut records = Records::default();
        services.iter().for_each(|delta| service_change(delta)(&mut records));
        slices.iter().for_each(|delta| slice_change(delta)(&mut records));
        let mut state = self.state.write();
        if !state.complete {
            self.update_ownership(&records);
            state.remembered = Some(records);
        }
    }

    /// Checks whether another DNS server has taken over our Service or our address.
    fn update_ownership(&self, records: &Records) {
        let is_dns = |owner: &Owner| {
            let entry = records.service(&owner.namespace, &owner.service);
            matches!(entry.and_then(|e| e.service.as_ref()), Some(Service::Addressed { is_dns: true, .. }))
        };
        let is_ours = records.owners(self.zone.server.into()).iter().all(is_dns);
        self.is_ours.send_if_modified(|was| std::mem::replace(was, is_ours) != is_ours);
    }

    /// Returns whether this server should listen on the DNS address.
    pub(crate) fn is_ours(&self) -> watch::Receiver<bool> {
        self.is_ours.subscribe()
    }

    /// Looks up a name. Returns an error code if the records are not known yet.
    fn find(&self, name: &Name, kind: RecordType) -> Result<Option<Found>, ResponseCode> {
        let state = self.state.read();
        let known = if state.complete { Some(&state.records) } else { state.remembered.as_ref() };
        match known {
            Some(records) => Ok(self.zone.find(records, name, kind)),
            // Whether a name is in our zone does not depend on the Services.
            None => match self.zone.find(&Records::default(), name, kind) {
                Some(_) => Err(ResponseCode::ServFail),
                None => Ok(None),
            },
        }
    }

    /// Resolves a query as far as the cluster's records allow.
    pub(crate) fn answer(&self, query: &Query) -> Step {
        if query.edns.as_ref().is_some_and(|edns| edns.version() != 0) {
            return Step::Done(Reply::default());
        }
        if query.class != DNSClass::IN || REFUSED_TYPES.contains(&query.kind.into()) {
            return Step::Done(Reply::failed(ResponseCode::Refused));
        }
        let mut aliases: Vec<Record> = Vec::new();
        let mut name = query.name.clone();
        loop {
            let found = match self.find(&name, query.kind) {
                Ok(Some(found)) => found,
                Ok(None) if !query.metadata.recursion_desired && aliases.is_empty() => {
                    return Step::Done(Reply::failed(ResponseCode::Refused));
                }
                Ok(None) => return Step::Ask { aliases, name },
                Err(code) => return Step::Done(Reply::failed(code)),
            };
            let mut reply = Reply { authoritative: true, answers: aliases, ..Reply::default() };
            match found {
                Found::Records(mut records, additional) => {
                    // Rotate the addresses, because many clients use the first one and some responses are truncated.
                    let turn = self.turn.fetch_add(1, Ordering::Relaxed) % records.len().max(1);
                    records.rotate_left(turn);
                    reply.answers.extend(records);
                    reply.additional = additional;
                }
                Found::NoData => reply.authority.push(self.zone.authority(&name)),
                Found::NoName => {
                    reply.code = ResponseCode::NXDomain;
                    reply.authority.push(self.zone.authority(&name));
                }
                Found::Alias(target) => {
                    reply.answers.push(Record::from_rdata(name, TTL, RData::CNAME(CNAME(target.clone()))));
                    if reply.answers.len() > MAX_ALIASES {
                        return Step::Done(Reply::failed(ResponseCode::ServFail));
                    }
                    if query.kind != RecordType::CNAME && query.kind != RecordType::ANY {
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
