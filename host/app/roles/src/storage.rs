//! Opens what a control plane stores: the cluster's keys, the store backend, and the encryption above it.

use super::joining::Candidate;
use super::store::{Ports, StoreBackend};
use super::store_health::RevisionMark;
use super::{Tasks, encryption};
use crate::directories::Layout;
use crate::flags::etcd::EtcdArgs;
use anyhow::Result;
use orlop_apimachinery::ErrorChain;
use orlop_encryption::Encrypted;
use orlop_pki::{Names, Pki};
use std::sync::Arc;

pub(super) struct Options<'a> {
    pub(super) layout: &'a Layout,
    /// `None` selects the built-in store.
    pub(super) etcd: Option<&'a EtcdArgs>,
    /// The size limit of the built-in store; 0 for none.
    pub(super) quota_bytes: u64,
    /// Whether the built-in store preallocates the disk space that it needs.
    pub(super) reserves_space: bool,
    pub(super) names: Names,
    /// Whether the data directory had no cluster keys when the process started.
    pub(super) is_new: bool,
    /// Whether another master has created the cluster.
    pub(super) joins: bool,
    /// The application to join, unless an earlier start has completed it.
    pub(super) candidate: Option<&'a Candidate>,
    /// Runs the users of the store, such as the etcd API.
    pub(super) tasks: &'a Tasks,
    /// Runs the store itself.
    pub(super) store_tasks: &'a Tasks,
}

/// The keys and the backend, before [`Opened::prepare`].
pub(super) struct Opened {
    pki: Pki,
    backend: StoreBackend,
}

/// A store that is ready for an API server.
pub(super) struct Storage {
    pub(super) pki: Pki,
    pub(super) backend: StoreBackend,
    pub(super) store: Arc<Encrypted>,
    pub(super) revision: RevisionMark,
}

/// Opens the keys and the backend, and waits for a quorum. A failure withdraws the application to join.
pub(super) async fn open(options: &Options<'_>, ports: Ports) -> Result<Opened> {
    let opened = open_backend(options, ports).await;
    if opened.is_err() {
        options.store_tasks.end("the store").await;
        if let Some(candidate) = options.candidate {
            candidate.give_up(options.layout);
        }
    }
    opened
}

async fn open_backend(options: &Options<'_>, ports: Ports) -> Result<Opened> {
    let Options { layout, etcd, is_new, joins, candidate, store_tasks, .. } = *options;

    // Check etcd before generating keys, which would not match a cluster that is already stored there.
    let external = StoreBackend::external(etcd, layout, is_new, joins, store_tasks).await?;
    let pki = Pki::load_or_create(&layout.pki(), &options.names)?;

    let backend = match external {
        Some(backend) => {
            if let Some(candidate) = candidate {
                candidate.joined(layout)?;
            }
            backend
        }
        None => StoreBackend::own(options, &pki, ports).await?,
    };
    Ok(Opened { pki, backend })
}

impl Opened {
    /// Checks the store's revision, adds encryption at rest, and brings the keys up to date.
    pub(super) async fn prepare(
        self,
        options: &Options<'_>,
        encryption: Option<encryption::File>,
    ) -> Storage {
        let Self { mut pki, backend } = self;

        let id = match backend.member() {
            Some(member) => member.cluster().to_string(),
            None => options.etcd.map(|etcd| etcd.etcd_prefix.clone()).unwrap_or_default(),
        };
        let revision = RevisionMark::check(options.layout.data().to_owned(), backend.store(), id).await;
        let store = encryption::wrap(backend.store(), encryption, options.tasks);

        // Apply the revocations made while this master was down before it serves any request.
        if let Err(error) = orlop_keys::catch_up(&mut pki, &*backend.store()).await {
            tracing::warn!(error = %ErrorChain(&error), "cannot update the keyring; starting with this master's previous keys");
        }

        Storage { pki, backend, store, revision }
    }
}
