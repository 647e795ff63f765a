//! Powers bare-metal machines on and off through their management controllers (BMCs).
//!
//! The machines form a pool: each has Orlop installed and has joined the cluster once. An Instance takes a machine that
//! is off, and powers it off again when it is deleted. Based on the `ComputerSystem` schema of DMTF Redfish.

use orlop_sdk::cloud::{Cloud, Context, Instance, NewInstance, Outcome, Response, State, Stop};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const SCHEME: &str = "redfish://";

/// The plugin and its configuration.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Redfish {
    /// The URL of each machine's ComputerSystem, by the name of its node.
    machines: BTreeMap<String, String>,
    /// The `ResetType` that powers a machine off.
    shutdown: Option<String>,
}

/// `spec.parameters` of an Instance.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    /// The machines that may be used. Defaults to all.
    machines: Option<Vec<String>>,
}

/// A ComputerSystem.
struct System<'a> {
    name: &'a str,
    url: &'a str,
    json: Value,
}

fn instance(name: &str, state: State) -> Instance {
    Instance { id: format!("{SCHEME}{name}"), name: name.to_owned(), state, ..Instance::default() }
}

fn name_of(id: &str) -> &str {
    id.strip_prefix(SCHEME).unwrap_or(id)
}

fn rejection(name: &str, response: &Response) -> Stop {
    let error = &response.json()["error"];
    let said = error["@Message.ExtendedInfo"][0]["Message"].as_str().or(error["message"].as_str());
    format!("{name}: status {}: {}", response.status, said.unwrap_or("no error message")).into()
}

impl System<'_> {
    fn power(&self) -> &str {
        self.json["PowerState"].as_str().unwrap_or_default()
    }

    fn state(&self) -> State {
        match self.power() {
            "On" => State::Running,
            "Off" => State::Stopped,
            _ => State::Unknown,
        }
    }

    /// Resets the machine with the first of these types that it supports.
    fn reset(&self, cx: &Context<'_>, types: &[&str]) -> Outcome<()> {
        let (name, action) = (self.name, &self.json["Actions"]["#ComputerSystem.Reset"]);
        let target =
            action["target"].as_str().ok_or_else(|| format!("{name} has no action ComputerSystem.Reset"))?;
        let allowed = action["ResetType@Redfish.AllowableValues"].as_array();
        let kind = types.iter().find(|kind| allowed.is_none_or(|all| all.iter().any(|one| one == **kind)));
        let kind =
            kind.ok_or_else(|| format!("{name} does not support the ResetType {}", types.join(" or ")))?;
        let origin = self.url.splitn(4, '/').take(3).collect::<Vec<_>>().join("/");
        let url = if target.starts_with('/') { format!("{origin}{target}") } else { target.to_owned() };
        let response = cx.json("POST", &url, &json!({ "ResetType": kind }))?;
        // A conflict means that the machine is already changing to that state.
        if response.is_success() || response.status == 409 { Ok(()) } else { Err(rejection(name, &response)) }
    }
}

impl Redfish {
    fn system<'a>(&'a self, cx: &Context<'_>, name: &'a str) -> Outcome<System<'a>> {
        let url = self
            .machines
            .get(name)
            .ok_or_else(|| format!("{name} is not listed under machines in the plugin's config"))?;
        let response = cx.json("GET", url, &Value::Null)?;
        if !response.is_success() {
            return Err(rejection(name, &response));
        }
        let system = System { name, url, json: response.json() };
        if system.power().is_empty() {
            return Err(format!(
                "{name}: {url} has no PowerState; use the URL of a member of /redfish/v1/Systems"
            )
            .into());
        }
        Ok(system)
    }

    /// Chooses a machine that is off and not used by another Instance.
    fn choose(&self, cx: &Context<'_>, wanted: &NewInstance) -> Outcome<Instance> {
        let given = Parameters::deserialize(&wanted.parameters).map_err(|e| format!("parameters: {e}"))?;
        let mut why = Stop::from("no machine is available: all are powered on or in use");
        for name in given.machines.unwrap_or_else(|| self.machines.keys().cloned().collect()) {
            if !wanted.taken.iter().any(|id| name_of(id) == name) {
                match self.system(cx, &name) {
                    Ok(system) if system.state() == State::Stopped => {
                        return Ok(instance(&name, State::Stopped));
                    }
                    Ok(_) => {}
                    Err(stop) => why = stop,
                }
            }
        }
        Err(why)
    }
}

impl Cloud for Redfish {
    fn new(config: &[u8]) -> Result<Self, String> {
        let plugin: Self = orlop_sdk::parse_config(config)?;
        for (name, url) in &plugin.machines {
            if !orlop_sdk::apimachinery::names::dns1123_subdomain(name).is_empty()
                || !url.starts_with("https://")
            {
                return Err(format!(
                    "machines.{name}: the key must be a node name, and the value the https:// URL of its system"
                ));
            }
        }
        Ok(plugin)
    }

    /// An unresponsive BMC reveals nothing about its machine. This fails only if no BMC responds.
    fn list_instances(&self, cx: &Context<'_>) -> Outcome<Vec<Instance>> {
        let states: Vec<_> =
            self.machines.keys().map(|name| self.system(cx, name).map(|it| it.state())).collect();
        if let Some(Err(stop)) = states.first().filter(|_| states.iter().all(Result::is_err)) {
            return Err(stop.clone());
        }
        Ok(self
            .machines
            .keys()
            .zip(states)
            .map(|(name, state)| instance(name, state.unwrap_or_default()))
            .collect())
    }

    /// A bare-metal machine never ceases to exist.
    fn get_instance(&self, cx: &Context<'_>, id: &str) -> Outcome<Option<Instance>> {
        let name = name_of(id);
        Ok(Some(instance(name, self.system(cx, name).map(|it| it.state()).unwrap_or_default())))
    }

    fn ensure_instance(&self, cx: &Context<'_>, wanted: &NewInstance) -> Outcome<Instance> {
        if wanted.id.is_empty() {
            return self.choose(cx, wanted);
        }
        let system = self.system(cx, name_of(&wanted.id))?;
        if system.state() == State::Stopped {
            system.reset(cx, &["On", "ForceOn"])?;
        }
        Ok(instance(system.name, system.state()))
    }

    fn delete_instance(&self, cx: &Context<'_>, _name: &str, id: &str) -> Outcome<()> {
        if id.is_empty() {
            return Ok(());
        }
        let system = self.system(cx, name_of(id))?;
        match system.power() {
            "Off" => return Ok(()),
            "PoweringOff" | "PoweringOn" => {}
            _ => system.reset(cx, &[self.shutdown.as_deref().unwrap_or("GracefulShutdown")])?,
        }
        Err(Stop::Wait(format!("{} is shutting down", system.name)))
    }
}

orlop_sdk::export_cloud!(Redfish);
