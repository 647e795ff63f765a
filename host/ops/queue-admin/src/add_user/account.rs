//! Reads a user's IDs from this host's user database.

use anyhow::{Context, Result};
use std::process::Command;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) groups: Vec<u32>,
}

impl Account {
    /// Runs `id`, because a statically linked binary cannot load the NSS modules for LDAP or SSSD.
    pub(super) fn look_up(name: &str) -> Result<Option<Self>> {
        let Some(uid) = id("-u", name)? else { return Ok(None) };

        let failed = || format!("`id` cannot read the groups of {name}");
        let gid = id("-g", name)?.with_context(failed)?.parse().with_context(failed)?;
        let groups = id("-G", name)?.with_context(failed)?;
        let mut groups: Vec<u32> =
            groups.split(' ').map(str::parse).collect::<Result<_, _>>().with_context(failed)?;
        groups.retain(|group| *group != gid);

        Ok(Some(Self { uid: uid.parse().context("`id -u` did not print a number")?, gid, groups }))
    }

    /// Returns the supplementary groups, separated by commas.
    pub(super) fn group_list(&self) -> String {
        self.groups.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
    }
}

fn id(flag: &str, name: &str) -> Result<Option<String>> {
    let output = Command::new("id").args([flag, "--", name]).output().context("cannot run `id`")?;
    Ok(output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned()))
}
