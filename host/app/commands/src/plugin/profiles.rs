//! `orlop plugin enable` and `disable`.

use super::connection::connect;
use super::{ClusterFlags, Verdict};
use anyhow::Result;
use clap::builder::{StringValueParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{Arg, Command};
use orlop_plugin_admin::profiles::{self, DEFAULT_PROFILE};
use orlop_plugin_admin::spec;
use std::ffi::OsStr;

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

impl Profile {
    fn name(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Named(name) => Some(name),
        }
    }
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
    let Target { name, profile, connection } = args.target;
    let config = args.config.as_deref().map(spec::config).transpose()?;

    let session = connect(&connection).await?;
    profiles::enable(&session, &name, profile.name(), args.weight, config.as_ref()).await
}

pub(super) async fn disable(Target { name, profile, connection }: Target) -> Result<Verdict> {
    profiles::disable(&connect(&connection).await?, &name, profile.name()).await
}
