//! Packs the Helm chart of `orlop attach`. That needs no Helm.

use crate::package::{MODE, Packing, VERSION};
use crate::shell::{root, run};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::Path;

const MANIFEST: &str = "host/packaging/helm/orlop/Chart.yaml";

/// The chart's `appVersion` is the tag of its image, so it must be this release's.
pub(super) fn check_version() -> Result<()> {
    let manifest =
        fs::read_to_string(root().join(MANIFEST)).with_context(|| format!("cannot read {MANIFEST}"))?;
    for field in ["version", "appVersion"] {
        let expected = format!("{field}: {VERSION}");
        ensure!(manifest.lines().any(|line| line == expected), "set `{expected}` in {MANIFEST}");
    }
    Ok(())
}

/// The archive is the same for every architecture.
pub(super) fn write_archive(packing: &Packing, out: &Path) -> Result<()> {
    let mut tar = packing.tar(&out.join(format!("orlop-{VERSION}.tgz")));
    run(tar.args(["-I", "gzip -n9", "--mode", MODE, "orlop"]).current_dir(root().join("host/packaging/helm")))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_chart_has_the_version_of_the_workspace() {
        super::check_version().unwrap();
    }
}
