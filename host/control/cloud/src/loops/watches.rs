//! Maps object changes to keys. The loops' own writes produce no keys, or failures would be retried without backoff.

use super::nodes::{CLOUD_LABEL, Node};
use super::routes::Route;
use super::{Key, volumes};
use crate::SYSTEM;
use crate::provider::Cloud;
use crate::run::Options;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{Cache, Delta, Informer, ListOptions, WorkQueue};
use orlop_plugin::manifest::cloud::Feature;
use orlop_types::Kind;
use orlop_types::core::v1::{PersistentVolume, PersistentVolumeClaim, Service};
use orlop_types::decode_or_warn;
use orlop_types::orlop::Instance;
use orlop_types::prelude::*;
use orlop_types::resources::{
    ADDRESS_POOLS, INSTANCES, NODE_GROUPS, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, SECRETS,
    SERVICES, VOLUME_ATTACHMENTS,
};
use orlop_types::storage::v1::VolumeAttachment;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Node changes within this interval are batched into one operation.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Name of the one index of each cache.
pub(super) const INDEX: &str = "index";

pub(super) struct WatchedObjects {
    /// Indexed by the name of their cloud.
    pub(super) nodes: Cache,
    /// Indexed by the name of their node.
    pub(super) instances: Cache,
    /// Services of type LoadBalancer are indexed under the empty string.
    pub(super) services: Option<Cache>,
}

/// Starts informers whose handlers add to the queue.
pub(super) struct Watcher<'a> {
    pub(super) options: &'a Options,
    pub(super) queue: &'a WorkQueue<Key>,
    pub(super) cancel: &'a CancellationToken,
}

/// Whether the object was added or deleted, or its desired state changed.
fn desired_state_changed(delta: &Delta) -> bool {
    let (Some(old), Some(new)) = (&delta.old, &delta.new) else { return true };
    old.part("spec") != new.part("spec")
        || old.is_being_deleted() != new.is_being_deleted()
        || old.written("metadata.annotations") != new.written("metadata.annotations")
}

fn latest<K: Kind>(delta: &Delta) -> Option<K> {
    decode_or_warn(delta.latest()?)
}

fn is_balanced(service: &Service) -> bool {
    service.spec().type_.as_deref() == Some("LoadBalancer")
}

fn no_index(_: &Object) -> Option<String> {
    None
}

impl Watcher<'_> {
    /// Starts the caches and waits until they are synced.
    pub(super) async fn start(&self, cloud: &Cloud, domain: &str, mark: &str) -> WatchedObjects {
        let instances = self.instances(cloud.name.clone());
        let nodes = self.nodes(instances.clone());
        self.credentials(cloud.endpoints.secret_names().collect());
        self.watch(&NODE_GROUPS, no_index, |queue, delta| {
            if delta.old.is_none() {
                queue.add(Key::Autoscaler);
            }
        });

        let services =
            cloud.features.contains(&Feature::LoadBalancers).then(|| self.services(mark.to_owned()));
        if cloud.features.contains(&Feature::Volumes) {
            self.volumes(domain, mark.to_owned());
        }

        for cache in [&nodes, &instances].into_iter().chain(&services) {
            cache.synced().await;
        }
        WatchedObjects { nodes, instances, services }
    }

    fn watch(
        &self,
        resource: &Gvr,
        index: fn(&Object) -> Option<String>,
        handle: impl Fn(&WorkQueue<Key>, &Delta) + Send + Sync + 'static,
    ) -> Cache {
        let queue = self.queue.clone();
        let (cache, following) =
            Informer::new(self.options.client.clone(), resource.clone(), ListOptions::default())
                .with_index(INDEX, Box::new(move |object| index(object).into_iter().collect()))
                .with_handler(Box::new(move |delta| handle(&queue, delta)))
                .start(self.cancel.clone());

        self.options.tasks.spawn(following);
        cache
    }

    fn instances(&self, cloud: String) -> Cache {
        let node_name = |instance: &Object| decode_or_warn::<Instance>(instance)?.status.node_name;
        self.watch(&INSTANCES, node_name, move |queue, delta| {
            if desired_state_changed(delta)
                && let Some(instance) = latest::<Instance>(delta).filter(|it| it.spec.cloud == cloud)
            {
                queue.add(Key::Instance(instance.name().to_owned()));
            }
        })
    }

    fn nodes(&self, instances: Cache) -> Cache {
        let cloud = |node: &Object| node.label(CLOUD_LABEL).map(str::to_owned);
        self.watch(&NODES, cloud, move |queue, delta| {
            let old = delta.old.as_deref().and_then(decode_or_warn::<Node>);
            let new = delta.new.as_deref().and_then(decode_or_warn::<Node>);
            let differs = |is_same: fn(&Node, &Node) -> bool| match (&old, &new) {
                (Some(old), Some(new)) => !is_same(old, new),
                _ => true,
            };

            if differs(|old, new| old.is_ready() == new.is_ready()) {
                for instance in delta.latest().iter().flat_map(|node| instances.by_index(INDEX, node.name()))
                {
                    queue.add(Key::Instance(instance.name().to_owned()));
                }
                queue.add_after(Key::Nodes, BATCH_INTERVAL);
            }

            let has_moved =
                differs(|old, new| old.cloud() == new.cloud() && old.provider_id() == new.provider_id());
            if has_moved || differs(|old, new| Route::to(old) == Route::to(new)) {
                queue.add_after(Key::Routes, BATCH_INTERVAL);
            }
            if has_moved || differs(|old, new| old.is_target() == new.is_target()) {
                queue.add_after(Key::Balancers, BATCH_INTERVAL);
            }
        })
    }

    fn credentials(&self, names: BTreeSet<String>) {
        let queue = self.queue.clone();
        let changed = move |delta: &Delta| {
            if delta.new.as_ref().is_some_and(|secret| names.contains(secret.name())) {
                queue.add(Key::Failures);
            }
        };

        let informer = Informer::new(
            self.options.client.clone(),
            SECRETS.clone(),
            ListOptions::default().within(SYSTEM),
        );
        self.options.tasks.spawn(informer.with_handler(Box::new(changed)).start(self.cancel.clone()).1);
    }

    fn services(&self, mark: String) -> Cache {
        self.watch(&ADDRESS_POOLS, no_index, |queue, delta| {
            if delta.new.is_none() {
                queue.add(Key::Balancers);
            }
        });

        let balanced = |service: &Object| is_balanced(&decode_or_warn(service)?).then(String::new);
        self.watch(&SERVICES, balanced, move |queue, delta| {
            if desired_state_changed(delta)
                && let Some(service) = latest::<Service>(delta)
                && (is_balanced(&service) || service.has_finalizer(&mark))
            {
                queue.add(Key::Service(service.namespace().to_owned(), service.name().to_owned()));
            }
        })
    }

    fn volumes(&self, domain: &str, mark: String) {
        let provisioner = domain.to_owned();
        self.watch(&PERSISTENT_VOLUME_CLAIMS, no_index, move |queue, delta| {
            if let Some(claim) = latest::<PersistentVolumeClaim>(delta)
                && (claim.has_finalizer(&mark) || volumes::waits_for(&claim, &provisioner))
            {
                queue.add(Key::Claim(claim.namespace().to_owned(), claim.name().to_owned()));
            }
        });

        let driver = domain.to_owned();
        self.watch(&PERSISTENT_VOLUMES, no_index, move |queue, delta| {
            if let Some(volume) = latest::<PersistentVolume>(delta)
                && volume.spec().csi.as_ref().is_some_and(|csi| csi.driver == driver)
            {
                queue.add(Key::Volume(volume.name().to_owned()));
            }
        });

        let attacher = domain.to_owned();
        self.watch(&VOLUME_ATTACHMENTS, no_index, move |queue, delta| {
            if desired_state_changed(delta)
                && let Some(attachment) =
                    latest::<VolumeAttachment>(delta).filter(|it| it.spec.attacher == attacher)
            {
                queue.add(Key::Attachment(attachment.name().to_owned()));
            }
        });
    }
}
