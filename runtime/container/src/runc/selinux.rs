//! SELinux labels for containers whose pod requests one. All calls block.

use crate::cri::{Result, RuntimeError, SeLinuxOption};
use sha2::{Digest, Sha256};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The labels of one container.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Labels {
    pub(crate) process: String,
    pub(crate) files: String,
}

impl Labels {
    /// Returns `None` if the kernel has no SELinux or the container is unconfined.
    pub(crate) fn of(options: Option<&SeLinuxOption>, pod_uid: &str) -> Result<Option<Self>> {
        let confines =
            |options: &&SeLinuxOption| **options != SeLinuxOption::default() && options.r#type != "spc_t";
        let Some(options) = options.filter(confines).filter(|_| crate::kernel::has_selinux()) else {
            return Ok(None);
        };
        let config = fs::read_to_string("/etc/selinux/config").unwrap_or_default();
        let file = format!(
            "/etc/selinux/{}/contexts/lxc_contexts",
            setting(&config, "SELINUXTYPE").unwrap_or("targeted")
        );
        let contexts = fs::read_to_string(&file)
            .map_err(|e| RuntimeError::io(format!("read {file} of the container policy"), e))?;
        let unusable =
            || RuntimeError::InvalidArgument(format!("seLinuxOptions and {file} do not form a valid label"));
        Self::new(&contexts, options, pod_uid).map(Some).ok_or_else(unusable)
    }

    fn new(contexts: &str, options: &SeLinuxOption, pod_uid: &str) -> Option<Self> {
        // Derive two categories that all containers of the pod share, and that another pod is unlikely to have.
        let hash = Sha256::digest(pod_uid);
        let category = |at: usize| u16::from_be_bytes([hash[at], hash[at + 1]]) % 512;
        let level = format!("s0:c{},c{}", category(0), 512 + category(2));
        let label = |name, wanted: [&str; 4]| {
            let defaults = setting(contexts, name)?.split(':').take(3).chain([level.as_str()]);
            let parts: Vec<&str> = defaults
                .zip(wanted)
                .map(|(default, own)| if own.is_empty() { default } else { own })
                .collect();
            // The label becomes a mount option.
            Some(parts.join(":"))
                .filter(|label| label.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-.,:".contains(&b)))
        };
        let SeLinuxOption { user, role, r#type, level: own } = options;
        Some(Self {
            process: label("process", [user, role, r#type, own])?,
            files: label("file", [user, "", "", own])?,
        })
    }

    /// Recursively applies the container's file label to `path`, without following links.
    pub(crate) fn relabel(&self, path: &Path) -> Result<()> {
        let out = Command::new("chcon")
            .env("LC_ALL", "C")
            .args(["-R", "-h", "-P", "--", &self.files])
            .arg(path)
            .output();
        let out = out.map_err(|e| RuntimeError::io("run chcon", e))?;
        let stderr = String::from_utf8_lossy(&out.stderr);
        // A file system that does not support labels uses the label of its mount.
        match stderr.lines().find(|line| {
            !line.ends_with("Operation not supported") && !line.ends_with("Read-only file system")
        }) {
            Some(why) => Err(RuntimeError::Internal(why.to_owned())),
            None => Ok(()),
        }
    }
}

fn setting<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, value) =
        text.lines().filter_map(|line| line.split_once('=')).find(|(key, _)| key.trim() == name)?;
    Some(value.trim().trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_replace_parts_of_the_policys_labels() {
        let labels = |level: &str, uid| {
            let options =
                SeLinuxOption { r#type: "own_t".into(), level: level.into(), ..SeLinuxOption::default() };
            Labels::new(
                "process = \"u:r:c_t:s0\"\nro_file=\"no\"\nfile = \"u:object_r:f_t:s0\"\n",
                &options,
                uid,
            )
        };
        let wanted = Labels { process: "u:r:own_t:s0:c1,c2".into(), files: "u:object_r:f_t:s0:c1,c2".into() };
        assert_eq!(labels("s0:c1,c2", "a"), Some(wanted));
        assert_eq!(labels("", "a"), labels("", "a"));
        assert_ne!(labels("", "a"), labels("", "b"));
        assert_eq!(labels("s0\",upperdir=/", "a"), None);
    }
}
