//! The names and sizes of the nodes, which `orlop queue submit` needs for `--nodelist`, `--exclude` and `--exclusive`.
//!
//! Its users cannot list nodes. They learn only what their own pods would show them: a node's name, its size, and
//! whether it matches their selector.

use super::capacity::{Nodes, PLACED_PODS};
use super::list;
use crate::views::NodeOffer;
use crate::{UserRequest, internal, status};
use orlop_apimachinery::{Object, Selector, Status};
use orlop_batch::JOB_LABEL;
use orlop_client::ApiClient;
use orlop_client::authorization::Attributes;
use orlop_device_report::{Report, Snapshot};
use orlop_responses::devices::DeviceState;
use orlop_responses::queues::QueueNode;
use orlop_types::decode_or_warn;
use orlop_types::resources::{BATCH_QUEUES, DEVICE_CLASSES, NODES, PODS};
use std::sync::Arc;

const MAX_SELECTORS: usize = 64;

/// Each node, with what pods without a queue leave of it.
#[derive(Default)]
pub(crate) struct NodeSizes(Vec<(Arc<Object>, QueueNode)>);

pub(crate) async fn may_read(request: &UserRequest<'_>) -> bool {
    let namespace = request.text("namespace");
    let create_jobs = Attributes {
        verb: "create",
        group: "batch",
        version: "v1",
        resource: "jobs",
        namespace,
        ..Attributes::default()
    };
    request.may(create_jobs).await
}

impl NodeSizes {
    pub(crate) async fn read(client: Arc<dyn ApiClient>) -> Result<Self, Status> {
        // A cluster that does not use the batch queue does not reveal its nodes.
        if list(&*client, &BATCH_QUEUES, "", "").await?.is_empty() {
            return Ok(Self::default());
        }

        let nodes = list(&*client, &NODES, "", "").await?;
        let mut pods = list(&*client, &PODS, "", PLACED_PODS).await?;
        pods.retain(|pod| pod.label(JOB_LABEL).is_none());
        let classes = list(&*client, &DEVICE_CLASSES, "", "").await?;
        let snapshot = match classes.is_empty() {
            true => Snapshot::default(),
            false => Snapshot::with_pods(&*client, None).await.map_err(status)?,
        };

        let count = move || {
            // The jobs that hold devices now will have ended.
            let mut devices = Report::of_cluster(&snapshot).devices;
            for device in devices.iter_mut().filter(|device| device.state == DeviceState::Allocated) {
                device.state = DeviceState::Free;
            }

            let mut amounts = Nodes::new(&nodes);
            amounts.subtract_requests(&pods);
            amounts.add_devices(&devices, &classes);
            Self(nodes.iter().map(|node| (node.clone(), describe(node, &amounts))).collect())
        };
        tokio::task::spawn_blocking(count).await.map_err(internal)
    }

    /// `selectors` are label selectors, separated by `|`.
    pub(crate) fn answer(&self, selectors: &str) -> Result<Vec<QueueNode>, Status> {
        if selectors.split('|').count() > MAX_SELECTORS {
            return Err(Status::bad_request(format!("pass at most {MAX_SELECTORS} selectors")));
        }
        let selectors: Result<Vec<_>, _> = selectors.split('|').map(Selector::parse).collect();
        let selectors = selectors.map_err(|error| Status::bad_request(error.to_string()))?;

        let select = |(object, node): &(Arc<Object>, QueueNode)| {
            let is_selected = selectors.iter().any(|selector| selector.matches_with(|key| object.label(key)));
            QueueNode { is_selected, ..node.clone() }
        };
        Ok(self.0.iter().map(select).collect())
    }
}

fn describe(node: &Object, amounts: &Nodes) -> QueueNode {
    let whole = |thousandths: i64| u64::try_from(thousandths / 1000).unwrap_or(0);

    QueueNode {
        name: node.name().to_owned(),
        hostname: node.label("kubernetes.io/hostname").unwrap_or(node.name()).to_owned(),
        is_selected: false,
        is_schedulable: decode_or_warn::<NodeOffer>(node)
            .is_some_and(|offer| offer.is_available() && !offer.is_tainted()),
        total: amounts.of(node.name()).map(|(name, amount)| (name.clone(), whole(amount.total))).collect(),
        free: amounts.of(node.name()).map(|(name, amount)| (name.clone(), whole(amount.free))).collect(),
    }
}
