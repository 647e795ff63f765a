//! `orlop dashboard`.

#[derive(clap::Args, Debug)]
pub(crate) struct DashboardArgs {}

pub(crate) fn run(_: &DashboardArgs) -> anyhow::Result<()> {
    anyhow::bail!("`orlop dashboard` is not supported")
}
