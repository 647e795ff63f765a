//! Maps object changes to keys. The loops' own writes produce no keys, or failures would be retried without backoff.

use super::nodes::{CLOUD_LABEL, Node};
use super::{Key, volumes};
use crate::api::{
    ATTACHMENTS, CLAIMS, GROUPS, INSTANCES, NODES, POOLS, SECRETS, SERVICES, SYSTEM, VOLUMES, has_finalizer,
};
use crate::provider::Cloud;
use crate::run::Options;
use orlop_apimachinery::json::text;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{Cache, Delta, Informer, ListOptions, WorkQueue};
use orlop_plugin::manifest::cloud::Feature;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Node changes within this interval are batched into one operation.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);

/// Name of the one index of each cache.
pub(super) const INDEX: &str = "index";

pub(super) struct Caches {
    /// Indexed by the name of their cloud.
    pub(super) nodes: Cache,
    /// Indexed by the name of their node.
    pub(super) instances: Cache,
    /// Services of type LoadBalancer are indexed under the empty string.
    pub(super) services: Option<Cache>,
}

/// Whether the object was added or deleted, or its desired state changed.
fn desired_state_changed(delta: &Delta) -> bool {
    let (Some(old), Some(new)) = (&delta.old, &delta.new) else { return true };
    old.part("spec") != new.part("spec")
        || old.is_being_deleted() != new.is_being_deleted()
        || old.value_at("metadata")["annotations"] != new.value_at("metadata")["annotations"]
}

fn is_balanced(service: &Object) -> bool {
    service.value_at("spec")["type"] == "LoadBalancer"
}

impl Caches {
    /// Starts the caches and waits until they are synced.
    pub(super) async fn start(
        options: &Options,
        cloud: &Cloud,
        (domain, mark): (&str, &str),
        queue: &WorkQueue<Key>,
        cancel: &CancellationToken,
    ) -> Self {
        type Handle = Box<dyn Fn(&WorkQueue<Key>, &Delta, &Object) + Send + Sync>;
        let watch = |gvr: &Gvr, index: fn(&Object) -> Option<String>, handle: Handle| {
            let queue = queue.clone();
            let (cache, following) =
                Informer::new(options.client.clone(), gvr.clone(), ListOptions::default())
                    .with_index(INDEX, Box::new(move |object| index(object).into_iter().collect()))
                    .with_handler(Box::new(move |delta| {
                        delta.latest().into_iter().for_each(|it| handle(&queue, delta, it))
                    }))
                    .start(cancel.clone());
            options.tasks.spawn(following);
            cache
        };
        let name = cloud.name.clone();
        let instances = watch(
            &INSTANCES,
            |instance| instance.value_at("status")["nodeName"].as_str().map(str::to_owned),
            Box::new(move |queue, delta, instance| {
                if desired_state_changed(delta) && instance.value_at("spec")["cloud"] == *name {
                    queue.add(Key::Instance(instance.name().to_owned()));
                }
            }),
        );
        let of_node = instances.clone();
        let nodes = watch(
            &NODES,
            |node| node.label(CLOUD_LABEL).map(str::to_owned),
            Box::new(move |queue, delta, node| {
                let [old, new] = [&delta.old, &delta.new].map(|node| node.as_deref().map(Node::of));
                let differs = |what: fn(&Node) -> String| old.as_ref().map(what) != new.as_ref().map(what);
                if differs(|node| node.is_ready.to_string()) {
                    let instances = of_node.by_index(INDEX, node.name());
                    instances
                        .iter()
                        .for_each(|instance| queue.add(Key::Instance(instance.name().to_owned())));
                    queue.add_after(Key::Nodes, BATCH_INTERVAL);
                }
                if differs(|node| format!("{} {} {} {}", node.cloud, node.id, node.pods, node.address)) {
                    queue.add_after(Key::Routes, BATCH_INTERVAL);
                }
                if differs(|node| format!("{} {} {}", node.cloud, node.id, node.is_target)) {
                    queue.add_after(Key::Balancers, BATCH_INTERVAL);
                }
            }),
        );
        watch(
            &GROUPS,
            |_| None,
            Box::new(|queue, delta, _| {
                if delta.old.is_none() {
                    queue.add(Key::Autoscaler);
                }
            }),
        );
        let secrets: BTreeSet<String> = cloud.endpoints.secret_names().collect();
        let (of_system, report_failure) =
            (ListOptions { namespace: SYSTEM.to_owned(), ..ListOptions::default() }, queue.clone());
        let changed = move |delta: &Delta| {
            if delta.new.as_ref().is_some_and(|secret| secrets.contains(secret.name())) {
                report_failure.add(Key::Failures);
            }
        };
        let informer =
            Informer::new(options.client.clone(), SECRETS.clone(), of_system).with_handler(Box::new(changed));
        options.tasks.spawn(informer.start(cancel.clone()).1);
        let services = cloud.features.contains(&Feature::LoadBalancers).then(|| {
            watch(
                &POOLS,
                |_| None,
                Box::new(|queue, delta, _| {
                    if delta.new.is_none() {
                        queue.add(Key::Balancers);
                    }
                }),
            );
            let mark = mark.to_owned();
            watch(
                &SERVICES,
                |service| is_balanced(service).then(String::new),
                Box::new(move |queue, delta, service| {
                    if (is_balanced(service) || has_finalizer(service, &mark)) && desired_state_changed(delta)
                    {
                        queue.add(Key::Service(service.namespace().to_owned(), service.name().to_owned()));
                    }
                }),
            )
        });
        if cloud.features.contains(&Feature::Volumes) {
            let [a, b, c] = [(); 3].map(|()| domain.to_owned());
            let mark = mark.to_owned();
            watch(
                &CLAIMS,
                |_| None,
                Box::new(move |queue, _, claim| {
                    if has_finalizer(claim, &mark) || volumes::waits_for(claim, &a) {
                        queue.add(Key::Claim(claim.namespace().to_owned(), claim.name().to_owned()));
                    }
                }),
            );
            watch(
                &VOLUMES,
                |_| None,
                Box::new(move |queue, _, volume| {
                    if text(&volume.value_at("spec")["csi"]["driver"]) == b {
                        queue.add(Key::Volume(volume.name().to_owned()));
                    }
                }),
            );
            watch(
                &ATTACHMENTS,
                |_| None,
                Box::new(move |queue, delta, attachment| {
                    if text(&attachment.value_at("spec")["attacher"]) == c && desired_state_changed(delta) {
                        queue.add(Key::Attachment(attachment.name().to_owned()));
                    }
                }),
            );
        }
        for cache in [&nodes, &instances].into_iter().chain(&services) {
            cache.synced().await;
        }
        Self { nodes, instances, services }
    }
}
