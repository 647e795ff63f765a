//! `orlop plugin enable` and `disable`: edit a SchedulerProfile, and wait for the scheduler to accept it.

use super::api::{FIELD_MANAGER, MAX_ATTEMPTS, api, field, find, items, number, plugins, until};
use super::cluster::TIMEOUT;
use super::{ClusterFlags, Verdict, attached, spec};
use anyhow::{Context, Result, bail, ensure};
use clap::builder::{StringValueParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{Arg, Command};
use kube::api::{Api, DeleteParams, ListParams, PostParams, Preconditions, ResourceExt};
use kube::core::DynamicObject;
use orlop_attach::installation::SCHEDULER_NAME;
use orlop_scheduler::config::{DEFAULT_PLUGINS, Remark, RemarkReason};
use orlop_scheduler::profile_spec;
use serde::Deserialize;
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::time::Duration;

pub(super) const DEFAULT_PROFILE: &str = "default-scheduler";
/// How long the status of a plugin may lag behind that of a profile.
const LAG: Duration = Duration::from_secs(10);

#[derive(clap::Args, Debug)]
pub(crate) struct Target {
    /// Name of the Plugin object, or the name in its manifest
    name: String,
    /// Scheduler profile, which is the `schedulerName` of its pods; a new profile starts with the default plugins. With
    /// `orlop attach`, the default is `orlop`
    #[arg(long, default_value = DEFAULT_PROFILE, value_parser = ProfileParser)]
    profile: Profile,
    #[command(flatten)]
    connection: ClusterFlags,
}

/// The value of `--profile`, whose default depends on the cluster.
#[derive(Clone, Debug)]
enum Profile {
    Default,
    Named(String),
}

#[derive(Clone)]
struct ProfileParser;

impl TypedValueParser for ProfileParser {
    type Value = Profile;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Profile, clap::Error> {
        StringValueParser::new().parse_ref(command, arg, value).map(Profile::Named)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<Profile, clap::Error> {
        match source {
            ValueSource::DefaultValue => Ok(Profile::Default),
            _ => self.parse_ref(command, arg, value),
        }
    }
}

#[derive(clap::Args, Debug)]
pub(crate) struct EnableArgs {
    #[command(flatten)]
    target: Target,
    /// Weight of the plugin's score [default: the current weight, or 1]
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..=1_000_000))]
    weight: Option<i64>,
    /// Arguments for the plugin in this profile, as a JSON object or a JSON or YAML file [default: the current arguments]
    #[arg(long, value_name = "JSON|FILE")]
    config: Option<String>,
}

pub(super) async fn enable(args: EnableArgs) -> Result<Verdict> {
    let config = args.config.as_deref().map(spec::config).transpose()?;
    let edit = |spec: &mut Value, name: &str| {
        profile_spec::enable(spec, name, args.weight);
        if let Some(config) = &config {
            profile_spec::configure(spec, name, config);
        }
    };
    change(&args.target, true, &edit).await
}

/// Enables a plugin in the cluster's default profile.
pub(super) async fn enable_by_default(name: String, connection: ClusterFlags) -> Result<Verdict> {
    let target = Target { name, profile: Profile::Default, connection };
    enable(EnableArgs { target, weight: None, config: None }).await
}

pub(super) async fn disable(target: Target) -> Result<Verdict> {
    change(&target, false, &profile_spec::disable).await
}

/// Removes every mention of a plugin from the SchedulerProfiles, and returns the names of those that had one.
pub(super) async fn remove_everywhere(client: kube::Client, plugin: &str) -> Result<Vec<String>> {
    // A default plugin of this name would be enabled by removing the entry that disables it.
    if DEFAULT_PLUGINS.iter().any(|(default, _)| *default == plugin) {
        return Ok(Vec::new());
    }
    let remove = |spec: &mut Value| profile_spec::disable(spec, plugin);
    let profiles = api(client, "SchedulerProfile", "schedulerprofiles");
    let mut changed = Vec::new();
    for profile in
        profiles.list(&ListParams::default()).await.context("cannot list the scheduler profiles")?
    {
        let mut spec = profile.data["spec"].clone();
        remove(&mut spec);
        if let Some(name) = profile.metadata.name.filter(|_| spec != profile.data["spec"]) {
            write(&profiles, &name, &remove).await?;
            changed.push(name);
        }
    }
    Ok(changed)
}

async fn change(
    Target { name, profile, connection }: &Target,
    enables: bool,
    edit: &(dyn Fn(&mut Value, &str) + Sync),
) -> Result<Verdict> {
    let plugins = plugins(connection).await?;
    let all = plugins.list(&ListParams::default()).await.context("cannot list the cluster's plugins")?;
    let found = find(&all.items, name);
    let plugin =
        found.with_context(|| format!("plugin.orlop.dev/{name} does not exist; see `orlop plugin list`"))?;
    let (object, plugin_name) =
        (plugin.metadata.name.as_ref().unwrap_or(name), field(plugin, "/status/plugin"));
    match &*field(plugin, "/status/kind") {
        "scheduler" => {}
        "" if !enables => {}
        "" => bail!("plugin.orlop.dev/{object} is not running; see `orlop plugin status {object}`"),
        kind => bail!(
            "profiles are for scheduler plugins; this {kind} plugin is in effect unless its spec.enabled is false"
        ),
    }

    let is_attached = attached::is_attached(&plugins.clone().into_client()).await?;
    let profile = match profile {
        Profile::Default if is_attached => SCHEDULER_NAME,
        Profile::Default => DEFAULT_PROFILE,
        Profile::Named(name) => name,
    };
    ensure!(
        !is_attached || profile != DEFAULT_PROFILE,
        "the profile {DEFAULT_PROFILE} belongs to kube-scheduler; Orlop's is {SCHEDULER_NAME}"
    );

    // The profile may call the plugin by the name of its object.
    let is_taken = all.iter().any(|other| field(other, "/status/plugin") == *object);
    let alias = (!is_taken && !plugin_name.is_empty()).then(|| (object.clone(), plugin_name.clone()));
    let aliases = alias.into_iter().collect();
    let edit = |spec: &mut Value, name: &str| {
        profile_spec::rename(spec, &aliases);
        edit(spec, name);
    };

    let verdict = edit_and_wait(&plugins, plugin, profile, enables, &edit).await?;
    if matches!(verdict, Verdict::Success) {
        println!("{plugin_name} is {} in {profile}", if enables { "enabled" } else { "disabled" });
    }
    Ok(verdict)
}

/// Edits a plugin's entry in a profile, and waits for the scheduler. A rejected edit is reported and undone.
pub(super) async fn edit_and_wait(
    plugins: &Api<DynamicObject>,
    plugin: &DynamicObject,
    profile: &str,
    enables: bool,
    edit: &(dyn Fn(&mut Value, &str) + Sync),
) -> Result<Verdict> {
    let plugin_name = field(plugin, "/status/plugin");
    let profiles = api(plugins.clone().into_client(), "SchedulerProfile", "schedulerprofiles");
    let (before, generation) = write(&profiles, profile, &|spec| edit(spec, &plugin_name)).await?;
    let observed =
        until(&profiles, profile, TIMEOUT, |p| number(p, "/status/observedGeneration") >= generation).await?;
    let observed = observed.context("the profile was written, but no scheduler has processed it")?;
    let message = field(&observed, "/status/conditions/0/message");
    if field(&observed, "/status/conditions/0/status") != "True" {
        if let Some(before) = before {
            write(&profiles, profile, &|spec| spec.clone_from(&before)).await?;
        } else {
            let preconditions = Some(Preconditions { uid: observed.uid(), resource_version: None });
            let params = DeleteParams { preconditions, ..DeleteParams::default() };
            let deleted = profiles.delete(profile, &params).await;
            deleted.with_context(|| {
                format!("cannot delete the profile {profile}, which was rejected: {message}")
            })?;
        }
        eprintln!("error: the profile {profile} was rejected: {message}");
        return Ok(Verdict::Failure);
    }
    let is_as_asked = |p: &DynamicObject| items(p, "/status/profiles").contains(&json!(profile)) == enables;
    let remarks = Vec::<Remark>::deserialize(&observed.data["status"]["plugins"]).unwrap_or_default();
    let own = || remarks.iter().filter(|remark| remark.name == plugin_name);
    let is_overruled = own().any(|remark| remark.reason == RemarkReason::Overridden);
    if is_overruled || until(plugins, &plugin.name_any(), LAG, is_as_asked).await?.is_none() {
        eprintln!(
            "error: the server's scheduler.yaml takes precedence for {plugin_name} in {profile}; change it there"
        );
        return Ok(Verdict::Failure);
    }
    for remark in own().filter(|remark| remark.reason == RemarkReason::NotCalled) {
        eprintln!("warning: {}", remark.message);
    }
    Ok(Verdict::Success)
}

/// Edits or creates a profile, and returns its previous spec, if it existed, and its new generation.
async fn write(
    profiles: &Api<DynamicObject>,
    name: &str,
    edit: &(dyn Fn(&mut Value) + Sync),
) -> Result<(Option<Value>, i64)> {
    let params = PostParams { field_manager: Some(FIELD_MANAGER.into()), ..PostParams::default() };
    let new = json!({ "apiVersion": "orlop.dev/v1", "kind": "SchedulerProfile", "metadata": { "name": name }, "spec": {} });
    for _ in 0..MAX_ATTEMPTS {
        let mut object =
            profiles.get_opt(name).await?.map_or_else(|| serde_json::from_value(new.clone()), Ok)?;
        let before = object.data["spec"].clone();
        let maps = [&before["plugins"], &before["plugins"]["multiPoint"]];
        ensure!(
            maps.iter().all(|map| map.is_object() || map.is_null()),
            "spec.plugins is malformed; fix it with `kubectl edit schedulerprofile {name}`"
        );
        let before = object.metadata.uid.is_some().then_some(before);
        edit(&mut object.data["spec"]);
        let written = match object.metadata.uid {
            Some(_) => profiles.replace(name, &params, &object).await,
            None => profiles.create(&params, &object).await,
        };
        match written {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            written => return Ok((before, written?.metadata.generation.unwrap_or(0))),
        }
    }
    bail!("cannot write the profile {name}: too many conflicting updates")
}
