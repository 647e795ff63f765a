//! AppArmor profiles of containers. All calls block.

use super::facts;
use crate::cri::{ContainerSecurityContext, Result, RuntimeError, SecurityProfile};
use crate::kernel::has_apparmor;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Once;
use std::{fs, io};

const DEFAULT: &str = "orlop-default";
const PARSER: &str = "apparmor_parser";

/// Capabilities and seccomp already restrict a container. These rules also deny mounts, changes to host settings, and
/// access to other processes. In `/proc` and `/sys`, only a process's own files, the limits of shared memory and cgroups
/// stay writable, as with containerd.
const RULES: &str = "
  capability, file, network, umount, unix,
  signal receive,
  signal send peer=@{profile_name}{,//&*},
  ptrace (readby,tracedby),
  ptrace (read,trace) peer=@{profile_name}{,//&*},
  deny mount,
  deny /proc/{kcore,sysrq-trigger} rw,
  deny /proc/sys/{abi,debug,dev,fs,vm}/** w,
  deny /proc/sys/kernel/{[^s],s[^h],sh[^m]}** w,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rw,
  deny /sys/{block,bus,class,devices,kernel,module,power}/** w,
  deny /proc/* w,
  deny /proc/{[^0-9s/],s[^y/]}*/** w,
  deny /proc/sys/[^k]** w,
  deny /sys/[^f/]*/** w,
  deny /sys/fs/{[^c/],c[^g/]}*/** w,
";

/// Selects and loads the profiles of a node's containers.
#[derive(Default)]
pub(crate) struct Profiles {
    /// Whether this process has loaded the default profile. Another one may have left other rules in the kernel.
    has_loaded: Mutex<bool>,
}

impl Profiles {
    /// Returns the name of a loaded profile, or `None` for a container that is not confined.
    pub(crate) fn select(
        &self,
        context: &ContainerSecurityContext,
        scratch: &Path,
    ) -> Result<Option<String>> {
        match &context.apparmor {
            _ if context.privileged => Ok(None),
            Some(SecurityProfile::Unconfined) => Ok(None),
            None if !Self::confines_by_default() => Ok(None),
            None | Some(SecurityProfile::RuntimeDefault) => {
                self.load_default(scratch)?;
                Ok(Some(DEFAULT.to_owned()))
            }
            Some(SecurityProfile::Localhost(name)) => {
                let name = name.to_string_lossy().into_owned();
                if !is_loaded(&name)? {
                    return Err(RuntimeError::FailedPrecondition(format!(
                        "apparmor profile not found {name}: load it on the node with {PARSER}"
                    )));
                }
                Ok(Some(name))
            }
        }
    }

    /// As in containerd, a host without the parser does not support AppArmor: Debian's kernel always enables it.
    fn confines_by_default() -> bool {
        static WARNING: Once = Once::new();
        if !has_apparmor() {
            return false;
        }

        let has_parser = facts::in_path(PARSER).is_some();
        if !has_parser {
            WARNING.call_once(|| {
                let fix = orlop_preflight::install(&["apparmor"]);
                tracing::warn!(
                    fix,
                    "containers without an AppArmor profile are unconfined: {PARSER} is missing"
                );
            });
        }
        has_parser
    }

    fn load_default(&self, scratch: &Path) -> Result<()> {
        let mut has_loaded = self.has_loaded.lock();
        // An operator can unload it at any time.
        if *has_loaded && is_loaded(DEFAULT)? {
            return Ok(());
        }

        let parser = facts::in_path(PARSER).ok_or_else(|| {
            let fix = orlop_preflight::install(&["apparmor"]);
            RuntimeError::FailedPrecondition(format!("the default AppArmor profile needs {PARSER}: {fix}"))
        })?;
        let text = format!("profile {DEFAULT} flags=(attach_disconnected,mediate_deleted) {{{RULES}}}\n");
        load(&parser, &scratch.join(DEFAULT), &text)
            .map_err(|e| RuntimeError::io(format!("load the AppArmor profile {DEFAULT}"), e))?;

        *has_loaded = true;
        Ok(())
    }
}

fn is_loaded(name: &str) -> Result<bool> {
    let loaded = fs::read_to_string("/sys/kernel/security/apparmor/profiles")
        .map_err(|e| RuntimeError::io("list the AppArmor profiles", e))?;
    Ok(loaded.lines().any(|line| line.rsplit_once(" (").is_some_and(|(loaded, _)| loaded == name)))
}

fn load(parser: &Path, file: &Path, text: &str) -> io::Result<()> {
    fs::write(file, text)?;
    let out = std::process::Command::new(parser).args(["--replace", "--skip-cache"]).arg(file).output()?;
    if out.status.success() { Ok(()) } else { Err(io::Error::other(String::from_utf8_lossy(&out.stderr))) }
}
