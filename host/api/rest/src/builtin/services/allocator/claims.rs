//! Records allocations in the store: an IPAddress for each cluster IP and a key for each node port.
//!
//! The keys are written in the same transaction as the Service and must not exist yet. Two masters therefore never
//! allocate the same value, even if their in-memory state is stale.

use super::{Holding, Port, Reservation};
use crate::hooks::Reserved;
use crate::transaction::Claims;
use bytes::Bytes;
use orlop_admission::context::rfc3339;
use orlop_apimachinery::Status;
use orlop_cacher::status;
use orlop_cacher::storage::{self, StorageError};
use orlop_store::{Compare, Op, Range, Store, StoreError, Txn};
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

/// The storage prefix of IPAddresses.
const ADDRESSES: &str = "ipaddresses";
/// The storage prefix of node ports. They are not API objects, so it is outside the registry.
const PORTS: &str = "/orlop/nodeports/";
/// The number of writes in one repair transaction.
const BATCH: usize = 100;

fn address_key(ip: IpAddr) -> Bytes {
    storage::key(ADDRESSES, "", &ip.to_string())
}

fn port_key((protocol, number): &Port) -> Bytes {
    Bytes::from(format!("{PORTS}{protocol}/{number}"))
}

/// Builds the IPAddress of a Service as upstream's allocator does.
fn address(ip: IpAddr, service: &Value) -> Result<Bytes, StorageError> {
    let text = |key| orlop_admission::metadata::text(service, key);
    storage::encode(&json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IPAddress",
        "metadata": {
            "name": ip.to_string(), "uid": orlop_admission::context::new_uid(),
            "creationTimestamp": rfc3339(jiff::Timestamp::now()),
            "labels": {
                "ipaddress.kubernetes.io/ip-family": super::addresses::family(ip),
                "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io",
            },
        },
        "spec": {"parentRef": {
            "group": "", "resource": "services", "namespace": text("namespace"), "name": text("name"),
        }},
    }))
}

fn claim(claims: &mut Claims, key: Bytes, value: Bytes) {
    claims.compares.push(Compare::ModRevision { key: key.clone(), revision: 0 });
    claims.ops.push(Op::Put { key, value });
}

/// Returns the keys that the write of `service` claims and releases.
fn claims(reservation: &Reservation, service: &Value) -> Result<Claims, StorageError> {
    let mut claims = Claims::default();
    for ip in &reservation.ips {
        claim(&mut claims, address_key(*ip), address(*ip, service)?);
    }
    for port in &reservation.ports {
        claim(&mut claims, port_key(port), Bytes::copy_from_slice(reservation.owner.as_bytes()));
    }
    let freed = reservation.freed_ips.iter().map(|ip| address_key(*ip));
    let freed = freed.chain(reservation.freed_ports.iter().map(port_key));
    claims.ops.extend(freed.map(|key| Op::Delete { key }));
    Ok(claims)
}

/// Returns the operations that delete the keys of a Service.
pub(crate) fn release_operations(service: &Value) -> Vec<Op> {
    let had = Holding::of(service);
    let keys = had.ips.into_iter().map(address_key).chain(had.ports.iter().map(port_key));
    keys.map(|key| Op::Delete { key }).collect()
}

impl Reserved for Reservation {
    fn claims(&self, service: &Value) -> Result<Claims, Status> {
        claims(self, service).map_err(|e| status::from_storage(&e))
    }

    fn keep(self: Box<Self>) {
        Self::keep(*self);
    }
}

/// The keys of all claimed addresses and ports, each with the revision of its last change.
pub struct StoredClaims(HashMap<Bytes, u64>);

impl StoredClaims {
    /// Reads the current keys. A read at a past revision would fail if another master compacted the store meanwhile.
    pub async fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let mut there = HashMap::new();
        for start in [Bytes::from_static(PORTS.as_bytes()), storage::key(ADDRESSES, "", "")] {
            let end = storage::prefix_end(&start);
            let found = store.range(Range { start, end, ..Range::default() }).await?;
            there.extend(found.kvs.into_iter().map(|kv| (kv.key, kv.mod_revision)));
        }
        Ok(Self(there))
    }

    /// Creates the missing keys of every Service and removes orphaned keys. An administrator can create and delete
    /// IPAddresses through the API.
    ///
    /// `services` must have been read after the keys, or the keys of a new Service would be taken for orphans.
    pub async fn repair(self, store: &dyn Store, services: &[Value]) -> Result<(), StoreError> {
        let Self(there) = self;
        let mut wanted = HashSet::new();
        let mut txns = Vec::new();
        for service in services {
            let had = Holding::of(service);
            let owner = Bytes::copy_from_slice(orlop_admission::metadata::text(service, "uid").as_bytes());
            let addresses =
                had.ips.iter().filter_map(|ip| Some((address_key(*ip), address(*ip, service).ok()?)));
            let ports = had.ports.iter().map(|port| (port_key(port), owner.clone()));
            for (key, value) in addresses.chain(ports) {
                if !there.contains_key(&key) && !wanted.contains(&key) {
                    let compares = vec![Compare::ModRevision { key: key.clone(), revision: 0 }];
                    let success = vec![Op::Put { key: key.clone(), value }];
                    txns.push(Txn { compares, success, failure: Vec::new() });
                }
                wanted.insert(key);
            }
        }
        for (key, revision) in there.into_iter().filter(|(key, _)| !wanted.contains(key)) {
            let compares = vec![Compare::ModRevision { key: key.clone(), revision }];
            txns.push(Txn { compares, success: vec![Op::Delete { key }], failure: Vec::new() });
        }
        for some in txns.chunks(BATCH) {
            let writes = some.iter().map(|txn| store.txn(txn.clone()));
            futures::future::try_join_all(writes).await?;
        }
        Ok(())
    }
}
