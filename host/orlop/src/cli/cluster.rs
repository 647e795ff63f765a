//! `orlop cluster`.

#[derive(clap::Args, Debug)]
pub(crate) struct ClusterArgs {}

pub(crate) fn run(_: &ClusterArgs) -> anyhow::Result<()> {
    anyhow::bail!("`orlop cluster` is not supported")
}
