//! A master's dashboard.

use super::master::Master;
use anyhow::Result;

pub(super) fn of_master(_: &Master<'_>) -> Result<()> {
    Ok(())
}
