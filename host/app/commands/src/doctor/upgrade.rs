//! Predicts the effects of an upgrade to this binary, if the cluster runs an earlier release.

use crate::upgrade::{defaults, plugins};
use anyhow::Result;
use orlop_client::HttpsClient;
use orlop_doctor::{Report, Severity};
use orlop_plugin_manager::upgrade_check::Problem;
use std::path::Path;

const SUBJECT: &str = concat!("the upgrade to ", env!("CARGO_PKG_VERSION"));

/// `modules` is the directory in which a master on this host stores modules.
pub(super) async fn examine(client: &HttpsClient, modules: Option<&Path>, report: &mut Report) {
    if let Err(error) = add_findings(client, modules, report).await {
        report.not_examined.push(format!("{SUBJECT}: {error:#}"));
    }
}

async fn add_findings(client: &HttpsClient, modules: Option<&Path>, report: &mut Report) -> Result<()> {
    if !defaults::is_before_upgrade(client).await? {
        return Ok(());
    }

    for finding in plugins::findings(client, modules).await? {
        match finding.problem {
            // Only a master has the files of modules.
            Problem::Unloadable(_) if modules.is_none() => {
                report
                    .not_examined
                    .push(format!("the module of plugin {}: run this on a master", finding.plugin));
            }
            _ if finding.is_in_use => add(report, Severity::Error, "upgrade-refused", &finding.to_string()),
            _ => add(report, Severity::Warning, "upgrade-changes", &finding.to_string()),
        }
    }

    for warning in defaults::warnings(client).await? {
        add(report, Severity::Warning, "upgrade-changes", &warning);
    }

    report.findings.sort_by_key(|finding| finding.severity);
    Ok(())
}

/// `text` has the cause in its first line, and may have a remedy in the others.
fn add(report: &mut Report, severity: Severity, code: &str, text: &str) {
    let (cause, remedy) = text.split_once(".\n  ").unwrap_or((text, "see the manual's page \"Upgrading\""));
    report.add(severity, code, SUBJECT, cause, remedy);
}
