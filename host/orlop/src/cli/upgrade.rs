//! `orlop upgrade`.

#[derive(clap::Args, Debug)]
pub(crate) struct UpgradeArgs {}

pub(crate) fn run(_: &UpgradeArgs) -> anyhow::Result<()> {
    anyhow::bail!("`orlop upgrade` is not supported")
}
