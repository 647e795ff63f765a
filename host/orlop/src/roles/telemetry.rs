//! Metrics and traces of this process.

use super::master::Master;
use anyhow::Result;

pub(super) fn of_master(_: &Master<'_>) -> Result<()> {
    Ok(())
}

pub(super) fn of_process(_: &super::settings::NodeSettings, _: &super::Tasks) -> Result<()> {
    Ok(())
}
