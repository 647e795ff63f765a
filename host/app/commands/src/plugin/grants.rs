//! `orlop plugin grant` and `revoke`, and the flags that `apply` shares with them.

use super::connection::connect;
use super::{NameArgs, Verdict};
use anyhow::Result;
use clap::Args;
use orlop_plugin_admin::delegation::{BindOptions, Role, parse_role};
use orlop_plugin_admin::endpoints::{self, EndpointFlags};

#[derive(Args, Debug)]
pub(crate) struct GrantArgs {
    #[command(flatten)]
    endpoints: EndpointArgs,
    #[command(flatten)]
    roles: BindArgs,
    #[command(flatten)]
    pub(super) plugin: NameArgs,
}

#[derive(Args, Debug)]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    pub(super) plugin: NameArgs,
    /// Name of an endpoint, or a registry as in --registry
    #[arg(required = true)]
    endpoint: Vec<String>,
}

#[derive(Args, Debug)]
pub(super) struct EndpointArgs {
    /// HTTPS endpoint that the plugin may call; may be repeated [default: the current endpoints]
    ///
    /// An endpoint replaces the one with the same NAME, and the others are kept. The endpoints of a cloud plugin have no
    /// NAME, and replace all others. The options are secret=NAME (a Secret in kube-system), ca=FILE, fingerprint=SHA256,
    /// side-effects=none, timeout-seconds=N, requests-per-minute=N, concurrency=N, request-bytes=N and response-bytes=N.
    #[arg(long = "endpoint", value_name = "[NAME=]URL[,OPTION...]")]
    endpoints: Vec<String>,
    /// Registry in which the plugin may look up images; may be repeated [default: the current registries]
    ///
    /// The options are those of --endpoint except side-effects, and allow=HOST (for tokens and redirects; may be
    /// repeated), url=URL (a mirror), name=NAME and cache-seconds=N.
    #[arg(long = "registry", value_name = "HOST[/PATH][,OPTION...]")]
    registries: Vec<String>,
}

impl From<EndpointArgs> for EndpointFlags {
    fn from(EndpointArgs { endpoints, registries }: EndpointArgs) -> Self {
        Self { endpoints, registries }
    }
}

#[derive(Args, Debug)]
pub(super) struct BindArgs {
    /// Let a plugin that does not name its roles bind these, such as clusterrole/view or role/deployer
    #[arg(long, value_name = "KIND/NAME,...", value_delimiter = ',', value_parser = parse_role)]
    bind: Vec<Role>,
    /// Let such a plugin bind any role, and put any permission in its roles; whoever controls its input can then become an administrator
    #[arg(long, conflicts_with = "bind")]
    bind_any_role: bool,
}

impl From<BindArgs> for BindOptions {
    fn from(BindArgs { bind, bind_any_role }: BindArgs) -> Self {
        Self { bind, bind_any_role }
    }
}

pub(super) async fn grant(args: GrantArgs) -> Result<Verdict> {
    let NameArgs { name, connection } = &args.plugin;
    endpoints::grant(connect(connection), name, &args.endpoints.into(), &args.roles.into()).await
}

pub(super) async fn revoke(args: RevokeArgs) -> Result<Verdict> {
    endpoints::revoke(&connect(&args.plugin.connection).await?, &args.plugin.name, &args.endpoint).await
}
