//! AppArmor profiles of containers. All calls block.

use crate::cri::{Result, RuntimeError, SecurityProfile};
use std::path::Path;
use std::{fs, io};

const DEFAULT: &str = "orlop-default";

/// Capabilities and seccomp already restrict a container. These rules also deny mounts, changes to host settings, and
/// access to other processes.
const RULES: &str = "flags=(attach_disconnected,mediate_deleted) {
  capability, file, network, umount, unix,
  signal receive,
  signal send peer=@{profile_name}{,//&*},
  ptrace (readby,tracedby),
  ptrace (read,trace) peer=@{profile_name}{,//&*},
  deny mount,
  deny /proc/{kcore,sysrq-trigger} rw,
  deny /proc/sys/{abi,debug,dev,fs,kernel,vm}/** w,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rw,
  deny /sys/{block,bus,class,devices,kernel,module,power}/** w,
}
";

/// Returns the name of a loaded profile. The default profile is loaded on first use.
pub(crate) fn profile(wanted: Option<&SecurityProfile>, scratch: &Path) -> Result<Option<String>> {
    let name = match wanted {
        None | Some(SecurityProfile::Unconfined) => return Ok(None),
        Some(SecurityProfile::RuntimeDefault) => DEFAULT.to_owned(),
        Some(SecurityProfile::Localhost(name)) => name.to_string_lossy().into_owned(),
    };
    let loaded = fs::read_to_string("/sys/kernel/security/apparmor/profiles")
        .map_err(|e| RuntimeError::io("list the AppArmor profiles", e))?;
    if !loaded.lines().any(|line| line.rsplit_once(" (").is_some_and(|(loaded, _)| loaded == name)) {
        if name != DEFAULT {
            return Err(RuntimeError::FailedPrecondition(format!(
                "apparmor profile not found {name}: load it on the node with apparmor_parser"
            )));
        }
        load(&scratch.join(DEFAULT))
            .map_err(|e| RuntimeError::io("run apparmor_parser (Debian: apt-get install apparmor)", e))?;
    }
    Ok(Some(name))
}

fn load(file: &Path) -> io::Result<()> {
    fs::write(file, format!("profile {DEFAULT} {RULES}"))?;
    let out = std::process::Command::new("apparmor_parser")
        .args(["--replace", "--skip-cache"])
        .arg(file)
        .output()?;
    if out.status.success() { Ok(()) } else { Err(io::Error::other(String::from_utf8_lossy(&out.stderr))) }
}
