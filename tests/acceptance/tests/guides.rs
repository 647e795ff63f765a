//! The blocks of the operating guides that need many hosts or many starts. See [`orlop_tests::guides`].

use anyhow::Result;
use orlop_tests::guides;

#[test]
fn server_flags_and_a_restore() -> Result<()> {
    guides::run(include_str!("guides/flags.sh"), &[])
}

#[test]
fn three_masters_and_a_supervisor() -> Result<()> {
    guides::run(include_str!("guides/masters.sh"), &[])
}

#[test]
fn hosts_over_ssh() -> Result<()> {
    guides::run(include_str!("guides/ssh.sh"), &[])
}
