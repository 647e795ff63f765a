//! `orlop cluster fits`: whether this binary may replace the one that runs on this host.
//!
//! `orlop upgrade` of this and the previous release, and the packages' scripts, run it before they restart anything.

use super::{plugins, settings};
use crate::block_on;
use anyhow::{Context, Result};
use orlop_kubeconfig::ClusterFlags;
use orlop_machines::version::{Version, check_directory, last_version};
use orlop_roles::directories::Layout;
use std::path::Path;

pub(crate) fn run(data: &Path) -> Result<()> {
    check_directory(data, Version::own())?;

    if last_version(data).is_some_and(|last| last < Version::own()) {
        settings::check_node(data)?;
        check_plugins(data)?;
    }
    settings::check_supervisor()?;

    println!("{}", Version::own());
    Ok(())
}

fn check_plugins(data: &Path) -> Result<()> {
    let layout = Layout::existing(data)?;
    if !layout.has_store() {
        return Ok(());
    }

    let modules = layout.plugin_modules();
    let findings = block_on(async {
        let client = ClusterFlags::default().of_data_directory(data).https_client().await?;
        plugins::findings(&client, Some(&modules)).await
    });
    let advice = "this master's API must be available; if it cannot serve, stop its service, and install the package or tarball";
    plugins::ensure_none_in_use(&findings.context(advice)?)
}
