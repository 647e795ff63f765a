//! Instances share the memory of their interpreter.

use anyhow::{Result, ensure};
use orlop_tests::handler_memory::{HANDLERS, WaitingHandlers};

#[test]
fn a_waiting_handler_has_no_copy_of_the_interpreter() -> Result<()> {
    let added = WaitingHandlers::start()?.cost_of_waiting()?;

    // A copy takes more than 30 MiB.
    ensure!(added < 8.0 * HANDLERS as f64, "{HANDLERS} waiting handlers take {added:.0} MiB");
    Ok(())
}
