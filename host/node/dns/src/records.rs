//! All names of the cluster in hash maps. The cost of a query depends only on its result, and the cost of an update
//! only on what changed.

use crate::model::{Endpoint, Port, Service, Slice};
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

/// A Service and its endpoints. Either may arrive first.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(crate) service: Option<Service>,
    /// The endpoints by EndpointSlice name.
    slices: HashMap<Box<str>, Slice>,
}

/// The owner of an address: a Service, or one of its endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) namespace: Box<str>,
    pub(crate) service: Box<str>,
    pub(crate) endpoint: Option<Box<str>>,
}

/// The forward and reverse indexes of the cluster's names.
#[derive(Debug, Default)]
pub(crate) struct Records {
    /// Services by namespace and name.
    services: HashMap<Box<str>, HashMap<Box<str>, Entry>>,
    owners: HashMap<IpAddr, Vec<Owner>>,
}

impl Entry {
    fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.slices.values().flat_map(|slice| &slice.endpoints)
    }

    /// Returns the addresses of all endpoints. An endpoint that is moving between slices may be in two of them.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let mut seen = HashSet::new();
        self.endpoints().map(|endpoint| endpoint.address).filter(|address| seen.insert(*address)).collect()
    }

    /// Returns the addresses of the endpoints with this hostname, or of the endpoint without a hostname that has this
    /// address.
    pub(crate) fn named(&self, hostname: Option<&str>, address: Option<IpAddr>) -> Vec<IpAddr> {
        let mut found = Vec::new();
        for slice in self.slices.values() {
            // The endpoints are sorted by the ordering of `Endpoint`.
            let begin = slice.endpoints.partition_point(|endpoint| {
                let key = (endpoint.hostname.as_deref(), endpoint.address);
                key.0 < hostname || (key.0 == hostname && address.is_some_and(|address| key.1 < address))
            });
            let rest = slice.endpoints.get(begin..).unwrap_or_default();
            let same = |endpoint: &&Endpoint| {
                endpoint.hostname.as_deref() == hostname && address.is_none_or(|a| a == endpoint.address)
            };
            found.extend(rest.iter().take_while(same).map(|endpoint| endpoint.address));
        }
        found.sort();
        found.dedup();
        found
    }

    /// Returns each endpoint with each of its ports that `wanted` accepts.
    pub(crate) fn ports(&self, wanted: impl Fn(&Port) -> bool) -> Vec<(&Endpoint, u16)> {
        let mut seen = HashSet::new();
        let mut found = Vec::new();
        for slice in self.slices.values() {
            for port in slice.ports.iter().filter(|port| wanted(port)) {
                let new = slice.endpoints.iter().map(|endpoint| (endpoint, port.number));
                found.extend(new.filter(|(endpoint, port)| seen.insert((endpoint.address, *port))));
            }
        }
        found
    }

    /// Returns whether `wanted` accepts any port of the Service or of its endpoints.
    pub(crate) fn has_port(&self, wanted: impl Fn(&Port) -> bool) -> bool {
        match &self.service {
            Some(Service::Addressed { ports, .. }) => ports.iter().any(wanted),
            Some(Service::Headless) => self
                .slices
                .values()
                .any(|slice| !slice.endpoints.is_empty() && slice.ports.iter().any(&wanted)),
            _ => false,
        }
    }

    fn is_empty(&self) -> bool {
        self.service.is_none() && self.slices.is_empty()
    }
}

impl Records {
    /// Updates a Service, or removes it if `service` is `None`.
    pub(crate) fn set_service(&mut self, namespace: &str, name: &str, service: Option<Service>) {
        let owner = Owner { namespace: namespace.into(), service: name.into(), endpoint: None };
        let old =
            self.change(namespace, name, |entry| std::mem::replace(&mut entry.service, service.clone()));
        for address in old.iter().flat_map(Service::addresses) {
            self.remove_owner(*address, &owner);
        }
        for address in service.iter().flat_map(Service::addresses) {
            self.owners.entry(*address).or_default().push(owner.clone());
        }
    }

    /// Updates an EndpointSlice of a Service, or removes it if `slice` is `None`.
    pub(crate) fn set_slice(&mut self, namespace: &str, service: &str, name: &str, slice: Option<Slice>) {
        let new: Vec<Endpoint> = slice.iter().flat_map(Slice::named).cloned().collect();
        let old = self.change(namespace, service, |entry| match slice {
            Some(slice) => entry.slices.insert(name.into(), slice),
            None => entry.slices.remove(name),
        });
        let old: Vec<Endpoint> = old.iter().flat_map(Slice::named).cloned().collect();
        let owner = |endpoint: &Endpoint| Owner {
            namespace: namespace.into(),
            service: service.into(),
            endpoint: Some(endpoint.label().into()),
        };
        for endpoint in old.iter().filter(|endpoint| new.binary_search(endpoint).is_err()) {
            self.remove_owner(endpoint.address, &owner(endpoint));
        }
        for endpoint in new.iter().filter(|endpoint| old.binary_search(endpoint).is_err()) {
            self.owners.entry(endpoint.address).or_default().push(owner(endpoint));
        }
    }

    /// Removes one occurrence of an owner. There are two while an endpoint moves between slices.
    fn remove_owner(&mut self, address: IpAddr, owner: &Owner) {
        let Some(owners) = self.owners.get_mut(&address) else { return };
        if let Some(at) = owners.iter().position(|known| known == owner) {
            owners.swap_remove(at);
        }
        if owners.is_empty() {
            self.owners.remove(&address);
        }
    }

    fn change<T>(&mut self, namespace: &str, name: &str, change: impl FnOnce(&mut Entry) -> T) -> T {
        let of_namespace = self.services.entry(namespace.into()).or_default();
        let entry = of_namespace.entry(name.into()).or_default();
        let old = change(entry);
        if entry.is_empty() {
            of_namespace.remove(name);
            if of_namespace.is_empty() {
                self.services.remove(namespace);
            }
        }
        old
    }

    /// Returns a Service with its endpoints.
    pub(crate) fn service(&self, namespace: &str, name: &str) -> Option<&Entry> {
        self.services.get(namespace)?.get(name).filter(|entry| entry.service.is_some())
    }

    /// Returns whether a namespace has any records.
    pub(crate) fn has_namespace(&self, namespace: &str) -> bool {
        self.services.get(namespace).is_some_and(|all| all.values().any(|entry| entry.service.is_some()))
    }

    /// Returns the owners of an address.
    pub(crate) fn owners(&self, address: IpAddr) -> &[Owner] {
        self.owners.get(&address).map_or(&[], Vec::as_slice)
    }
}
