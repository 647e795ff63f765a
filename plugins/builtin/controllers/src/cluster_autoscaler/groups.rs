//! NodeGroups with their Instances.

use crate::cluster_autoscaler::Memo;
use crate::cluster_autoscaler::fit::{Cluster, Node};
use crate::cluster_autoscaler::pod::HOSTNAME;
use orlop_sdk::apimachinery::Quantity;
use orlop_sdk::apimachinery::json::text;
use orlop_sdk::apimachinery::resources::list;
use orlop_sdk::controller::{Event, Item, Meta, Object, OwnerReference, Plan, Write, parse_time};
use serde::Deserialize;
use serde_json::{Value, json};

const API: &str = "orlop.dev/v1";
const GROUP: &str = "orlop.dev/node-group";
/// How long a provider may fail to create an instance before other groups are tried, in milliseconds.
const PROVIDER_ERROR_TIMEOUT: i64 = 60_000;
/// How long a group is backed off after one of its instances was abandoned, in milliseconds.
const BACKOFF: i64 = 5 * 60_000;

pub(crate) struct Instance(Object<Value>);

impl Instance {
    pub(crate) const fn meta(&self) -> &Meta {
        &self.0.metadata
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.status["phase"] == "Running"
    }

    /// When its phase began.
    pub(crate) fn since(&self) -> i64 {
        parse_time(text(&self.0.status["lastTransitionTime"])).unwrap_or_else(|| self.meta().created())
    }

    pub(crate) fn node<'c, 'p>(&self, cluster: &'c Cluster<'p>) -> Option<&'c Node<'p>> {
        cluster.nodes.get(text(&self.0.status["nodeName"])).filter(|_| self.is_running())
    }
}

pub(crate) struct Group {
    object: Object<Value>,
    pub(crate) min: usize,
    pub(crate) max: usize,
    /// The instances that are not being deleted.
    pub(crate) instances: Vec<Instance>,
    /// The number of instances that are being deleted but still exist.
    pub(crate) leaving: usize,
    /// The number of instances added by this scan.
    pub(crate) added: usize,
    /// Whether `max` prevented adding an instance for a pending pod.
    pub(crate) is_at_max: bool,
}

impl Group {
    /// Reads all groups, sorted by name.
    pub(crate) fn read(item: &Item<'_>) -> Result<Vec<Self>, String> {
        let group = |object: Object<Value>| {
            let [min, max] = ["minSize", "maxSize"]
                .map(|field| usize::deserialize(&object.spec[field]).unwrap_or_default());
            Self { object, min, max, instances: Vec::new(), leaving: 0, added: 0, is_at_max: false }
        };
        let mut all: Vec<Self> = item.input("groups")?.into_iter().map(group).collect();
        all.retain(|group| !group.object.metadata.is_being_deleted());
        all.sort_by(|a, b| a.name().cmp(b.name()));
        for instance in item.input::<Object<Value>>("instances")? {
            match all.iter_mut().find(|group| instance.metadata.is_controlled_by(&group.object.metadata)) {
                Some(group) if instance.metadata.is_being_deleted() => group.leaving += 1,
                Some(group) => group.instances.push(Instance(instance)),
                None => {}
            }
        }
        Ok(all)
    }

    pub(crate) fn name(&self) -> &str {
        &self.object.metadata.name
    }

    pub(crate) fn size(&self) -> usize {
        self.instances.len() + self.added
    }

    pub(crate) fn ready(&self, cluster: &Cluster<'_>) -> usize {
        self.instances.iter().filter_map(|it| it.node(cluster)).filter(|node| node.is_ready).count()
    }

    /// Whether the group can grow. Instances that are being drained still cost money, so they count.
    pub(crate) fn has_capacity(&self) -> bool {
        self.size() + self.leaving < self.max
    }

    pub(crate) fn setting(&self, field: &str, default: i64) -> i64 {
        self.object.spec[field].as_i64().unwrap_or(default)
    }

    fn about(&self, event: Event) -> Event {
        event.about(API, "NodeGroup", &self.object.metadata)
    }

    /// Predicts a new node. An existing node from the same template is the best model, and includes DaemonSet pods.
    pub(crate) fn template<'p>(&self, cluster: &Cluster<'p>) -> Node<'p> {
        let (spec, mut new) = (&self.object.spec, Node::default());
        let template = &spec["template"];
        let mut alike =
            self.instances.iter().filter(|it| it.0.spec == *template).filter_map(|it| it.node(cluster));
        if let Some(sample) = alike.find(|node| node.is_ready) {
            new.meta.labels = sample.meta.labels.clone();
            new.allocatable = sample.allocatable.clone();
            sample.pods.iter().filter(|pod| pod.is_daemon).for_each(|pod| new.take(pod));
        }
        // This also covers resources that a device plugin has not advertised yet.
        let usual = ("pods".to_owned(), Quantity::from_milli(110_000, Quantity::ZERO.format()));
        for (resource, amount) in list(spec.pointer("/allocatable")).into_iter().chain([usual]) {
            new.allocatable.entry(resource).or_insert(amount);
        }
        let known = [
            ("kubernetes.io/os", "linux"),
            ("orlop.dev/cloud", text(&template["cloud"])),
            (GROUP, self.name()),
            (HOSTNAME, ""),
        ];
        let given = template["labels"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(key, value)| (key.as_str(), text(value)));
        new.meta.labels.extend(given.chain(known).map(|(key, value)| (key.to_owned(), value.to_owned())));
        new.taints = Vec::deserialize(&template["taints"]).unwrap_or_default();
        new
    }

    /// Creates the added Instances.
    pub(crate) fn create(&self) -> Option<Write> {
        let meta = &self.object.metadata;
        let body = json!({ "apiVersion": API, "kind": "Instance", "spec": self.object.spec["template"],
            "metadata": { "generateName": format!("{}-", meta.name), "labels": { GROUP: meta.name },
                "ownerReferences": [OwnerReference::controller_of(API, "NodeGroup", meta)] } });
        let write = Write { count: Some(self.added), ..Write::create(API, "instances", "", body) }
            .then(self.about(Event::normal("ScaledUpGroup", "Added the Instance {name}")))
            .or_else(self.about(Event::warning("FailedToScaleUpGroup", "{error}")));
        (self.added > 0).then_some(write)
    }

    pub(crate) fn remove(&mut self, name: &str, event: Event) -> Option<Write> {
        let instance = self.instances.remove(self.instances.iter().position(|it| it.meta().name == name)?);
        self.leaving += 1;
        Some(Write::delete(API, "instances", instance.meta()).then(self.about(event)))
    }

    /// Deletes the instances that fail to become nodes.
    pub(crate) fn abandon_failed(&mut self, now: i64, memo: &mut Memo, plan: &mut Plan) {
        let patience = self.setting("maxNodeProvisionSeconds", 900).saturating_mul(1000);
        let is_late = |it: &&Instance| match text(&it.0.status["phase"]) {
            "Running" => false,
            "Joining" => now - it.since() > patience,
            phase => {
                phase == "Failed" && now - it.since() > PROVIDER_ERROR_TIMEOUT
                    || now - it.meta().created() > patience
            }
        };
        let said =
            |it: &Instance| (it.meta().name.clone(), format!("{:.300}", text(&it.0.status["message"])));
        for (name, why) in self.instances.iter().filter(is_late).map(said).collect::<Vec<_>>() {
            let why = format!("{name} was abandoned: {why}");
            plan.writes.extend(self.remove(&name, Event::warning("ScaleUpFailed", &why)));
            memo.paused.insert(self.name().to_owned(), (now + BACKOFF, why));
        }
    }

    /// Returns the write that updates the group's status, or `None` if it is unchanged.
    pub(crate) fn report(&self, cluster: &Cluster<'_>, memo: &Memo) -> Option<Write> {
        let message = match memo.paused.get(self.name()) {
            Some((_, why)) => Some(format!("scale-up is paused because {why}")),
            None => self.is_at_max.then(|| "pods are pending, but maxSize is reached".to_owned()),
        };
        let status = json!({ "size": self.size(), "ready": self.ready(cluster), "message": message });
        let differs =
            ["size", "ready", "message"].iter().any(|field| self.object.status[field] != status[field]);
        let write = Write::patch(API, "nodegroups", &self.object.metadata, json!({ "status": status }));
        differs.then(|| write.subresource("status").ignoring("NotFound"))
    }
}
