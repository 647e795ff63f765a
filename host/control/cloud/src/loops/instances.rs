//! The lifecycle of an Instance: `Pending`, `Provisioning`, `Joining` and `Running`, then `Draining` and `Deleting`
//! after deletion. `Failed` replaces the first two while the provider returns errors.

use super::nodes::{CLOUD_LABEL, NOT_READY_POLL_INTERVAL, Node, NodeChange, SpecChange};
use super::{Loops, Requeue, reference};
use crate::provider::{Incomplete, Machine, State};
use orlop_client::{DeleteOptions, Patch};
use orlop_gateway::JOIN_TOKEN;
use orlop_types::core::v1::Taint;
use orlop_types::meta::v1::Time;
use orlop_types::orlop::{Instance, InstancePhase as Phase, InstanceStatus};
use orlop_types::prelude::*;
use serde_json::json;
use std::collections::BTreeMap;

const KIND: &str = "Instance";
/// Label of an Instance and of its Node.
const GROUP: &str = "orlop.dev/node-group";

/// Returns the ID of the machine, or an empty string before the provider has chosen one.
fn provider_id(instance: &Instance) -> &str {
    instance.status.provider_id.as_deref().unwrap_or_default()
}

fn node_name(instance: &Instance) -> &str {
    instance.status.node_name.as_deref().unwrap_or_default()
}

impl Loops {
    pub(super) async fn instance(&self, name: &str) -> Requeue {
        let found = self.api::<Instance>().get_opt(name).await?;
        let Some(mut instance) = found.filter(|it| it.spec.cloud == self.name()) else { return Ok(None) };

        let is_leaving = instance.is_being_deleted();
        let result = if is_leaving {
            self.deprovision(&mut instance).await
        } else {
            self.bring_up(&mut instance).await
        };

        if let Err(stop @ (Incomplete::Wait(why) | Incomplete::Failed(why))) = &result {
            let is_making = !is_leaving && !instance.status.phase.is_started();
            let phase = match stop {
                Incomplete::Failed(_) if is_making => Phase::Failed,
                _ if is_making => Phase::Provisioning,
                _ => instance.status.phase.clone(),
            };
            self.enter(&mut instance, phase, Some(why)).await?;
        }

        let reason = if is_leaving { "FailedDelete" } else { "FailedCreate" };
        self.report_failure(reference(KIND, &instance), reason, result)
    }

    async fn enter(
        &self,
        instance: &mut Instance,
        phase: Phase,
        message: Option<&str>,
    ) -> Result<(), Incomplete> {
        let status = InstanceStatus { phase, message: message.map(str::to_owned), ..instance.status.clone() };
        self.set_status(instance, status).await
    }

    /// Writes the status, unless it is unchanged. `instance` becomes the stored object.
    async fn set_status(
        &self,
        instance: &mut Instance,
        mut status: InstanceStatus,
    ) -> Result<(), Incomplete> {
        if status == instance.status {
            return Ok(());
        }
        if status.phase != instance.status.phase {
            status.last_transition_time = Some(Time(jiff::Timestamp::now()));
        }

        let patch = Patch::merge(json!({ "status": status })).if_uid(instance.uid());
        let stored = self.api::<Instance>().patch_status(instance.name(), patch).await?;
        *instance = Instance::decode(&stored)?;
        Ok(())
    }

    async fn bring_up(&self, instance: &mut Instance) -> Requeue {
        // Otherwise that node's machine would be mistaken for this one and deleted with it.
        if !self.holds(instance) && self.api::<Node>().undecoded().get_opt(instance.name()).await?.is_some() {
            return Err(Incomplete::Failed(
                "a Node with this name already exists; choose another name".to_owned(),
            ));
        }
        self.hold(instance).await?;

        // Do this first, because pods are scheduled as soon as a node is ready.
        let mut node = self.bind(instance).await?;
        if !instance.status.phase.is_started() {
            self.provision(instance).await?;
            node = self.bind(instance).await?;
        }

        match node {
            Some(node) if node.is_ready() && instance.status.phase != Phase::Running => {
                self.revoke_tokens(instance).await?;
                self.enter(instance, Phase::Running, None).await?;

                let message =
                    format!("{} has joined as the node {}", provider_id(instance), node_name(instance));
                self.record(reference(KIND, instance), "Normal", "Joined", &message);
            }
            Some(_) => {}
            None => self.await_node(instance).await?,
        }
        Ok((instance.status.phase != Phase::Running).then_some(NOT_READY_POLL_INTERVAL))
    }

    /// Deletes an Instance without a Node if its machine is gone too.
    async fn await_node(&self, instance: &mut Instance) -> Result<(), Incomplete> {
        let id = provider_id(instance);
        if self.provider.call::<Option<Machine>>("getInstance", json!({ "id": id })).await?.is_some() {
            let message = "the machine is running, but its node has not joined yet";
            return self.enter(instance, Phase::Joining, Some(message)).await;
        }

        self.record(reference(KIND, instance), "Warning", "Vanished", &format!("{id} no longer exists"));
        self.api::<Instance>().delete_with(instance.name(), &DeleteOptions::if_uid(instance.uid())).await?;
        Ok(())
    }

    /// Asks the provider to create the machine. Succeeds once it is running.
    async fn provision(&self, instance: &mut Instance) -> Result<(), Incomplete> {
        let mut taken = Vec::new();
        let _choosing = if provider_id(instance).is_empty() {
            let alone = self.choosing.lock().await;
            let all = self.api::<Instance>().list().await?;
            taken.extend(all.into_iter().filter_map(|other| other.status.provider_id));
            Some(alone)
        } else {
            None
        };

        let name = instance.name();
        let user_data =
            instance.spec.user_data.replace("{{server}}", &self.options.url).replace("{{name}}", name);
        let token = if user_data.contains(JOIN_TOKEN) { Some(self.token(instance).await?) } else { None };
        let fields = json!({
            "name": name, "id": provider_id(instance), "taken": taken, "userData": user_data,
            "parameters": instance.spec.parameters.clone().unwrap_or_else(|| json!({})),
        });

        let machine: Machine = self.provider.call_with_token("ensureInstance", fields, token).await?;
        if taken.contains(&machine.id) {
            return Err(Incomplete::Failed(format!(
                "the plugin returned {}, which belongs to another Instance",
                machine.id
            )));
        }

        let is_running = machine.state == State::Running;
        if is_running || provider_id(instance) != machine.id {
            let status = InstanceStatus {
                phase: if is_running { Phase::Joining } else { Phase::Provisioning },
                provider_id: Some(machine.id),
                node_name: Some(machine.name),
                message: None,
                ..instance.status.clone()
            };
            self.set_status(instance, status).await?;
        }
        if is_running { Ok(()) } else { Err(Incomplete::Wait("the machine is starting".to_owned())) }
    }

    /// Returns the Instance's Node once it exists. A new Node gets the labels and taints, which the user may change
    /// afterwards.
    async fn bind(&self, instance: &Instance) -> Result<Option<Node>, Incomplete> {
        let Some(node) = self.api::<Node>().get_opt(node_name(instance)).await? else { return Ok(None) };
        let id = node.provider_id();
        if !id.is_empty() && id != provider_id(instance) {
            return Err(Incomplete::Failed(format!(
                "the Node {} belongs to another instance, {id}",
                node.name()
            )));
        }
        if instance.status.phase == Phase::Running {
            return Ok(Some(node));
        }

        let mut labels: BTreeMap<&str, &str> =
            instance.spec.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        labels.insert(CLOUD_LABEL, self.name());
        labels.extend(instance.label(GROUP).map(|group| (GROUP, group)));
        labels.retain(|key, value| node.label(key) != Some(value));

        let is_missing =
            |new: &&Taint| !node.taints().iter().any(|it| it.key == new.key && it.effect == new.effect);
        let missing: Vec<Taint> = instance.spec.taints.iter().filter(is_missing).cloned().collect();

        if id.is_empty() || !labels.is_empty() || !missing.is_empty() {
            let taints = Some([node.taints(), &missing].concat());
            let spec = SpecChange { provider_id: Some(provider_id(instance)), taints };
            self.change_node(&node, NodeChange { labels, spec }).await?;
        }
        Ok(Some(node))
    }

    /// Returns the Node that is known to belong to this instance.
    async fn node_of(&self, instance: &Instance) -> Result<Option<Node>, Incomplete> {
        let id = provider_id(instance);
        let node = self.api::<Node>().get_opt(node_name(instance)).await?;
        Ok(node.filter(|node| !id.is_empty() && node.provider_id() == id))
    }

    async fn deprovision(&self, instance: &mut Instance) -> Requeue {
        if !self.holds(instance) {
            return Ok(None);
        }
        self.revoke_tokens(instance).await?;

        if instance.status.phase != Phase::Deleting {
            if let Some(node) = self.node_of(instance).await? {
                let draining = InstanceStatus { phase: Phase::Draining, ..instance.status.clone() };
                self.set_status(instance, draining).await?;
                self.drain(&node).await?;
            }
            self.enter(instance, Phase::Deleting, None).await?;
        }

        let fields = json!({ "name": instance.name(), "id": provider_id(instance) });
        self.provider.call::<()>("deleteInstance", fields).await?;

        // Delete the Node last, because a running agent would register it again.
        if let Some(node) = self.node_of(instance).await? {
            self.api::<Node>().delete_with(node.name(), &DeleteOptions::if_uid(node.uid())).await?;
        }
        self.release(instance).await?;
        Ok(None)
    }
}
