//! The lifecycle of an Instance: `Pending`, `Provisioning`, `Joining` and `Running`, then `Draining` and `Deleting`
//! after deletion. `Failed` replaces the first two while the provider returns errors.

use super::nodes::{CLOUD_LABEL, NOT_READY_POLL_INTERVAL, Node};
use super::{Loops, Requeue};
use crate::api::{INSTANCES, NODES, has_finalizer};
use crate::provider::{Incomplete, Machine, State};
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::{Gvr, Object};
use orlop_client::ListOptions;
use orlop_gateway::JOIN_TOKEN;
use serde_json::{Value, json};
use std::sync::Arc;

static EVENT_OBJECT: (&Gvr, &str) = (&INSTANCES, "Instance");
/// Label of an Instance and of its Node.
const GROUP: &str = "orlop.dev/node-group";

/// An Instance as last read or written.
struct Instance {
    object: Arc<Object>,
    spec: Value,
    status: Value,
}

impl Instance {
    fn of(object: Arc<Object>) -> Self {
        Self { spec: object.value_at("spec"), status: object.value_at("status"), object }
    }

    fn id(&self) -> &str {
        text(&self.status["providerID"])
    }

    fn phase(&self) -> &str {
        text(&self.status["phase"])
    }
}

impl Loops {
    pub(super) async fn instance(&self, name: &str) -> Requeue {
        let found = self.api.get(&INSTANCES, "", name).await?.map(Instance::of);
        let Some(mut it) = found.filter(|it| it.spec["cloud"] == self.name()) else { return Ok(None) };
        let is_leaving = it.object.is_being_deleted();
        let result = if is_leaving { self.deprovision(&mut it).await } else { self.bring_up(&mut it).await };
        if let Err(stop @ (Incomplete::Wait(why) | Incomplete::Failed(why))) = &result {
            let is_making = !is_leaving && !["Joining", "Running"].contains(&it.phase());
            let phase = match stop {
                Incomplete::Failed(_) if is_making => "Failed".to_owned(),
                _ if is_making => "Provisioning".to_owned(),
                _ => it.phase().to_owned(),
            };
            self.enter(&mut it, &phase, json!({ "message": why })).await?;
        }
        self.report_failure(
            EVENT_OBJECT,
            &it.object,
            if is_leaving { "FailedDelete" } else { "FailedCreate" },
            result,
        )
    }

    /// Writes the phase and other status fields, unless they are unchanged.
    async fn enter(&self, it: &mut Instance, phase: &str, mut status: Value) -> Result<(), Incomplete> {
        if it.phase() != phase {
            status["phase"] = phase.into();
            status["lastTransitionTime"] =
                jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string().into();
        }
        if status.as_object().into_iter().flatten().any(|(field, value)| it.status[field] != *value) {
            *it = Instance::of(self.api.set_status(&INSTANCES, &it.object, status).await?);
        }
        Ok(())
    }

    async fn bring_up(&self, it: &mut Instance) -> Requeue {
        if !has_finalizer(&it.object, &self.mark) {
            // Otherwise that node's machine would be mistaken for this one and deleted with it.
            if self.api.get(&NODES, "", it.object.name()).await?.is_some() {
                return Err(Incomplete::Failed(
                    "a Node with this name already exists; choose another name".to_owned(),
                ));
            }
            *it = Instance::of(self.api.set_finalizer(&INSTANCES, &it.object, &self.mark, true).await?);
        }
        // Do this first, because pods are scheduled as soon as a node is ready.
        let mut node = self.bind(it).await?;
        if !["Joining", "Running"].contains(&it.phase()) {
            self.provision(it).await?;
            node = self.bind(it).await?;
        }
        match node {
            Some(node) if node.is_ready && it.phase() != "Running" => {
                self.revoke_tokens(&it.object).await?;
                self.enter(it, "Running", json!({ "message": null })).await?;
                let message = format!("{} has joined as the node {}", it.id(), text(&it.status["nodeName"]));
                self.record(EVENT_OBJECT, &it.object, "Normal", "Joined", message);
            }
            Some(_) => {}
            None if self
                .provider
                .call::<Option<Machine>>("getInstance", json!({ "id": it.id() }))
                .await?
                .is_none() =>
            {
                self.record(
                    EVENT_OBJECT,
                    &it.object,
                    "Warning",
                    "Vanished",
                    format!("{} no longer exists", it.id()),
                );
                self.api.delete(&INSTANCES, &it.object).await?;
            }
            None => {
                let message = "the machine is running, but its node has not joined yet";
                self.enter(it, "Joining", json!({ "message": message })).await?;
            }
        }
        Ok((it.phase() != "Running").then_some(NOT_READY_POLL_INTERVAL))
    }

    /// Asks the provider to create the machine. Succeeds once it is running.
    async fn provision(&self, it: &mut Instance) -> Result<(), Incomplete> {
        let (name, mut taken) = (it.object.name().to_owned(), Vec::new());
        let _choosing = if it.id().is_empty() {
            let alone = self.choosing.lock().await;
            let all = self.api.0.list(&INSTANCES, &ListOptions::default()).await?.items;
            taken.extend(
                all.iter()
                    .map(|other| other.value_at("status")["providerID"].take())
                    .filter(Value::is_string),
            );
            Some(alone)
        } else {
            None
        };
        let data =
            text(&it.spec["userData"]).replace("{{server}}", &self.options.url).replace("{{name}}", &name);
        let token = if data.contains(JOIN_TOKEN) { Some(self.token(&it.object).await?) } else { None };
        let parameters = it.spec.get("parameters").cloned().unwrap_or_else(|| json!({}));
        let fields = json!({ "name": name, "id": it.id(), "taken": taken, "parameters": parameters, "userData": data });
        let machine: Machine = self.provider.call_with_token("ensureInstance", fields, token).await?;
        if taken.iter().any(|other| *other == machine.id) {
            return Err(Incomplete::Failed(format!(
                "the plugin returned {}, which belongs to another Instance",
                machine.id
            )));
        }
        let runs = machine.state == State::Running;
        let status = json!({ "providerID": machine.id, "nodeName": machine.name, "message": null });
        if runs || it.id() != machine.id {
            self.enter(it, if runs { "Joining" } else { "Provisioning" }, status).await?;
        }
        if runs { Ok(()) } else { Err(Incomplete::Wait("the machine is starting".to_owned())) }
    }

    /// Returns the Instance's Node once it exists. A new Node gets the labels and taints, which the user may change
    /// afterwards.
    async fn bind(&self, it: &Instance) -> Result<Option<Node>, Incomplete> {
        let Some(object) = self.api.get(&NODES, "", text(&it.status["nodeName"])).await? else {
            return Ok(None);
        };
        let node = Node::of(&object);
        if !node.id.is_empty() && node.id != it.id() {
            return Err(Incomplete::Failed(format!(
                "the Node {} belongs to another instance, {}",
                object.name(),
                node.id
            )));
        }
        if it.phase() == "Running" {
            return Ok(Some(node));
        }
        let mut labels = it.spec["labels"].as_object().cloned().unwrap_or_default();
        labels.insert(CLOUD_LABEL.to_owned(), self.name().into());
        labels.extend(it.object.label(GROUP).map(|group| (GROUP.to_owned(), group.into())));
        labels.retain(|key, value| object.label(key) != value.as_str());
        let is_there =
            |new: &Value| node.taints.iter().any(|t| t["key"] == new["key"] && t["effect"] == new["effect"]);
        let missing: Vec<Value> =
            list(&it.spec["taints"]).iter().filter(|new| !is_there(new)).cloned().collect();
        if node.id.is_empty() || !labels.is_empty() || !missing.is_empty() {
            let taints = [node.taints.as_slice(), &missing].concat();
            let mut patch = self.volume_patch(&object);
            patch["metadata"]["labels"] = labels.into();
            patch["spec"] = json!({ "providerID": it.id(), "taints": taints });
            self.api.patch(&NODES, &object, patch).await?;
        }
        Ok(Some(node))
    }

    /// Returns the Node that is known to belong to this instance.
    async fn node_of(&self, it: &Instance) -> Result<Option<Arc<Object>>, Incomplete> {
        let node = self.api.get(&NODES, "", text(&it.status["nodeName"])).await?;
        Ok(node.filter(|node| !it.id().is_empty() && Node::of(node).id == it.id()))
    }

    async fn deprovision(&self, it: &mut Instance) -> Requeue {
        if !has_finalizer(&it.object, &self.mark) {
            return Ok(None);
        }
        self.revoke_tokens(&it.object).await?;
        if it.phase() != "Deleting" {
            if let Some(node) = self.node_of(it).await? {
                self.enter(it, "Draining", json!({})).await?;
                self.drain(&node).await?;
            }
            self.enter(it, "Deleting", json!({ "message": null })).await?;
        }
        self.provider
            .call::<()>("deleteInstance", json!({ "name": it.object.name(), "id": it.id() }))
            .await?;
        // Delete the Node last, because a running agent would register it again.
        if let Some(node) = self.node_of(it).await? {
            self.api.delete(&NODES, &node).await?;
        }
        self.api.set_finalizer(&INSTANCES, &it.object, &self.mark, false).await?;
        Ok(None)
    }
}
