//! `orlop plugin rbac`.

use super::connection::{connect, environment, open};
use super::{ClusterFlags, Verdict, module};
use anyhow::{Context, Result};
use orlop_plugin_admin::rbac;
use std::io::Write;
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
pub(crate) struct RbacArgs {
    /// Name of a Plugin in the cluster; the roles cover its spec and the revisions in use
    #[arg(required_unless_present = "filename", conflicts_with = "filename")]
    pub(super) name: Option<String>,
    /// YAML or JSON file with a Plugin object (`-` for standard input); the roles cover only its spec
    #[arg(long, short, value_name = "FILE")]
    filename: Option<String>,
    /// Module of the Plugin in --filename [default: the one in its `spec.source`]
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    module: Option<PathBuf>,
    /// User as which `orlop attach` runs [default: read from the cluster]
    #[arg(long, value_name = "USER")]
    host_user: Option<String>,
    #[command(flatten)]
    output: super::Output,
    #[command(flatten)]
    pub(super) connection: ClusterFlags,
}

pub(super) async fn print(args: RbacArgs) -> Result<Verdict> {
    let roles = match &args.filename {
        Some(file) => {
            let module = args.module.as_deref().map(module::load_or_pull);
            let roles = rbac::roles_from_file(&environment(), file, module, open(&args.connection)).await;
            roles.with_context(|| format!("--filename {file}"))?
        }
        None => {
            let session = connect(&args.connection).await?;
            rbac::roles_in_use(&session, args.name.as_deref().unwrap_or_default()).await?
        }
    };

    let host_user = match args.host_user {
        Some(user) => user,
        None => rbac::attached_user(&open(&args.connection).await?).await?,
    };

    // Each document starts with a separator, so that the output of several plugins can be joined.
    let objects = roles.objects(&host_user);
    if args.output.is_text() && !objects.is_empty() {
        writeln!(std::io::stdout(), "---")?;
    }
    args.output.print_objects(&objects)?;
    Ok(Verdict::Success)
}
