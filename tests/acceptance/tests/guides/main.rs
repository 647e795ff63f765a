//! The blocks of the operating guides that need many hosts or many starts. See [`orlop_tests::guides`].

use anyhow::Result;
use orlop_tests::guides;

#[test]
fn server_flags_and_a_restore() -> Result<()> {
    guides::run(include_str!("flags.sh"), &[])
}

#[test]
fn three_masters_and_a_supervisor() -> Result<()> {
    guides::run(include_str!("masters.sh"), &[])
}

#[test]
fn hosts_over_ssh() -> Result<()> {
    guides::run(include_str!("ssh.sh"), &[])
}
