//! Manages the servers, load balancers, routes and volumes of one Hetzner Cloud project.
//!
//! Based on the specification of version 1 of the Hetzner Cloud API.

mod annotations;
mod api;
mod balancers;
mod routes;
mod servers;
mod volumes;

use api::Api;
use orlop_sdk::cloud::{
    Cloud, Context, Ingress, Instance, LoadBalancer, NewInstance, NewVolume, Outcome, Routes, Volume,
};
use serde::Deserialize;

/// The plugin and its configuration.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hetzner {
    /// The default location for new resources, such as `fsn1`.
    location: String,
    /// The private network that servers and load balancers are attached to.
    network: Option<u64>,
}

impl Hetzner {
    const fn api<'a>(&'a self, cx: &'a Context<'a>) -> Api<'a> {
        Api { cx, config: self }
    }
}

impl Cloud for Hetzner {
    fn new(config: &[u8]) -> Result<Self, String> {
        orlop_sdk::parse_config(config)
    }

    fn list_instances(&self, cx: &Context<'_>) -> Outcome<Vec<Instance>> {
        self.api(cx).servers(servers::instance)
    }

    fn get_instance(&self, cx: &Context<'_>, id: &str) -> Outcome<Option<Instance>> {
        self.api(cx).get("server", servers::number(id)?)?.as_ref().map(servers::instance).transpose()
    }

    fn ensure_instance(&self, cx: &Context<'_>, wanted: &NewInstance) -> Outcome<Instance> {
        servers::ensure(&self.api(cx), wanted)
    }

    fn delete_instance(&self, cx: &Context<'_>, name: &str, id: &str) -> Outcome<()> {
        let id = (!id.is_empty()).then(|| servers::number(id)).transpose()?;
        self.api(cx).delete("server", name, id)
    }

    fn ensure_load_balancer(&self, cx: &Context<'_>, wanted: &LoadBalancer) -> Outcome<Vec<Ingress>> {
        balancers::ensure(&self.api(cx), wanted)
    }

    fn delete_load_balancer(&self, cx: &Context<'_>, name: &str) -> Outcome<()> {
        self.api(cx).delete("load_balancer", name, None)
    }

    fn ensure_routes(&self, cx: &Context<'_>, wanted: &Routes) -> Outcome<()> {
        routes::ensure(&self.api(cx), wanted)
    }

    fn create_volume(&self, cx: &Context<'_>, wanted: &NewVolume) -> Outcome<Volume> {
        volumes::create(&self.api(cx), wanted)
    }

    fn attach_volume(&self, cx: &Context<'_>, id: &str, instance: &str) -> Outcome<String> {
        volumes::attach(&self.api(cx), volumes::number(id)?, servers::number(instance)?)
    }

    fn detach_volume(&self, cx: &Context<'_>, id: &str, instance: &str) -> Outcome<()> {
        volumes::detach(&self.api(cx), volumes::number(id)?, servers::number(instance)?)
    }

    fn delete_volume(&self, cx: &Context<'_>, name: &str, id: &str) -> Outcome<()> {
        let id = (!id.is_empty()).then(|| volumes::number(id)).transpose()?;
        self.api(cx).delete("volume", name, id)
    }
}

orlop_sdk::export_cloud!(Hetzner);
