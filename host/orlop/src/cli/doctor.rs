//! `orlop doctor`.

#[derive(clap::Args, Debug)]
pub(crate) struct DoctorArgs {}

pub(crate) fn run(_: &DoctorArgs) -> anyhow::Result<std::process::ExitCode> {
    anyhow::bail!("`orlop doctor` is not supported")
}
