//! Reports the stored plugins that this release would refuse, while the previous release still runs.

use anyhow::{Context, Result, ensure};
use orlop_client::ApiClient;
use orlop_plugin_manager::upgrade_check::{Finding, UpgradeCheck};
use orlop_roles::embedded;
use std::path::Path;

/// `modules` is the directory in which a master on this host stores modules.
pub(crate) async fn findings(client: &dyn ApiClient, modules: Option<&Path>) -> Result<Vec<Finding>> {
    let check = UpgradeCheck { client, builtins: embedded::get().plugins, modules };
    check.run().await.context("cannot check whether the new release runs the cluster's plugins")
}

/// Fails with a list of the findings whose modules are in use.
pub(crate) fn ensure_none_in_use(findings: &[Finding]) -> Result<()> {
    let in_use: Vec<_> = findings.iter().filter(|it| it.is_in_use).map(Finding::to_string).collect();

    ensure!(
        in_use.is_empty(),
        "Orlop {} would not run all of the cluster's plugins:\n{}\nCorrect these plugins, and upgrade again",
        env!("CARGO_PKG_VERSION"),
        in_use.join("\n")
    );
    Ok(())
}
