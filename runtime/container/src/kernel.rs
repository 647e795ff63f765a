//! Detects the host kernel's version and security modules.

/// Returns the major and minor version, or 0.0 if it is unknown.
pub fn version() -> (u32, u32) {
    let release = nix::sys::utsname::uname().ok().map(|n| n.release().to_string_lossy().into_owned());
    release.and_then(|r| parse(&r)).unwrap_or((0, 0))
}

/// Whether it enforces AppArmor profiles.
pub fn has_apparmor() -> bool {
    std::path::Path::new("/sys/kernel/security/apparmor").exists()
}

/// Whether SELinux is enabled.
pub fn has_selinux() -> bool {
    std::path::Path::new("/sys/fs/selinux/enforce").exists()
}

fn parse(release: &str) -> Option<(u32, u32)> {
    let mut parts = release.split(|c: char| !c.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_kernel_releases() {
        assert_eq!(parse("6.18.44-cloud"), Some((6, 18)));
        assert_eq!(parse("4.4.0-210-generic"), Some((4, 4)));
        assert_eq!(parse("6.1-rc3"), Some((6, 1)));
        assert_eq!(parse("x"), None);
        assert!(version() > (2, 6));
    }
}
