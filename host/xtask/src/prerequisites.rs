//! Installs what a fresh Debian host lacks: packages, [tools](crate::tools) and parts of the Rust toolchain.
//!
//! Without root or apt, one error names all missing programs.

use crate::shell::{output, root, run, step, which};
use crate::tools;
use anyhow::{Context, Result, bail, ensure};
use orlop_preflight::{WASM, has_wasm_target};
use std::fs;
use std::process::Command;

/// A program and the Debian package that provides it.
struct Need<'a> {
    program: &'a str,
    package: &'a str,
}

/// The script that installs packages without starting or enabling their services.
const APT_INSTALL: &str = "host/xtask/apt/install";

/// The example image has no libraries.
const STATIC_BUSYBOX: &str = "busybox (statically linked)";
const CNI_BRIDGE: &str = "the CNI plugin bridge";
const PIP: Need = Need { program: "python3 -m pip", package: "python3-pip" };
const KUBECTL: Need = Need { program: "kubectl", package: "kubernetes-client" };

/// The packages that [`orlop_preflight::install`] names correctly for every package manager.
const PORTABLE: [&str; 10] =
    ["clang", "curl", "gcc", "git", "iptables", "kmod", "kubernetes-client", "lld", "make", "runc"];

/// Programs that the node and `up` need.
const TO_RUN: &[Need] = &[
    Need { program: "cc", package: "gcc" },
    Need { program: "runc", package: "runc" },
    Need { program: "iptables-restore", package: "iptables" },
    Need { program: "make", package: "make" },
    Need { program: "ip", package: "iproute2" },
    Need { program: "kill", package: "procps" },
    Need { program: "modprobe", package: "kmod" },
    Need { program: STATIC_BUSYBOX, package: "busybox-static" },
];

/// Additional programs for the main test tier.
const TO_TEST: &[Need] = &[
    Need { program: "docker-registry", package: "docker-registry" },
    Need { program: "containerd", package: "containerd" },
    Need { program: "crun", package: "crun" },
    Need { program: CNI_BRIDGE, package: "containernetworking-plugins" },
    Need { program: "etcd", package: "etcd-server" },
    Need { program: "etcdctl", package: "etcd-client" },
    Need { program: "nft", package: "nftables" },
    Need { program: "conntrack", package: "conntrack" },
    Need { program: "git", package: "git" },
    Need { program: "curl", package: "curl" },
    Need { program: "nsenter", package: "util-linux" },
    Need { program: "ssh", package: "openssh-client" },
    Need { program: "chromium", package: "chromium" },
    Need { program: "promtool", package: "prometheus" },
    Need { program: "sudo", package: "sudo" },
    Need { program: "/lib/systemd/systemd", package: "systemd" },
    Need { program: "oathtool", package: "oathtool" },
    Need { program: "openssl", package: "openssl" },
    Need { program: "mkfs.ext4", package: "e2fsprogs" },
    Need { program: "mkfs.btrfs", package: "btrfs-progs" },
    Need { program: "sqlite3", package: "sqlite3" },
    Need { program: "wg", package: "wireguard-tools" },
    Need { program: "wireguard-go", package: "wireguard-go" },
    // Compilers of plugins in other languages.
    Need { program: "clang", package: "clang" },
    Need { program: "wasm-ld", package: "lld" },
    Need { program: "python3 -m ensurepip", package: "python3-venv" },
    PIP,
];

/// Additional programs for the acceptance tier. Its parts install their large programs themselves.
const TO_ACCEPT: &[Need] = &[
    Need { program: "debootstrap", package: "debootstrap" },
    Need { program: "/usr/sbin/sshd", package: "openssh-server" },
    Need { program: "age", package: "age" },
    Need { program: "zstd", package: "zstd" },
];

/// Additional programs for the benchmarks.
const TO_BENCH: &[Need] =
    &[Need { program: "nginx", package: "nginx" }, Need { program: "wrk", package: "wrk" }];

/// Installs the packages that `up` needs, or prints the command if the user lacks permission.
pub(crate) fn packages_to_run() -> Result<()> {
    let os_release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    if is_present(KUBECTL.program) || has_kubectl_package(has_apt(), &os_release) {
        return install(&[TO_RUN, &[KUBECTL]]);
    }

    install(&[TO_RUN, &[PIP]])?;
    tools::KUBECTL.provide()
}

/// Installs the packages and tools that `test` needs, or prints the command if the user lacks permission.
pub(crate) fn packages_to_test() -> Result<()> {
    install(&[TO_RUN, TO_TEST])?;
    tools::provide_for_tests()?;

    if ["rustfmt", "cargo-clippy"].iter().all(|program| starts(program)) {
        return Ok(());
    }
    step("adding rustfmt and clippy");
    run(Command::new("rustup").args(["component", "add", "rustfmt", "clippy"]).current_dir(root()))
}

/// Installs the packages that `acceptance` needs, or prints the command if the user lacks permission.
pub(crate) fn packages_to_accept() -> Result<()> {
    install(&[TO_ACCEPT])
}

/// Installs the packages that `bench` needs, or prints the command if the user lacks permission.
pub(crate) fn packages_to_bench() -> Result<()> {
    install(&[TO_RUN, TO_TEST, TO_BENCH])?;
    tools::provide_for_tests()
}

/// Installs Python and pip, or prints the command if the user lacks permission.
pub(crate) fn pip() -> Result<()> {
    install(&[&[PIP]])
}

/// Installs the packages of those programs that are missing.
pub(crate) fn programs(all: &[(String, String)]) -> Result<()> {
    install(&[&all.iter().map(|(program, package)| Need { program, package }).collect::<Vec<_>>()])
}

fn install(lists: &[&[Need]]) -> Result<()> {
    let missing: Vec<&Need> =
        lists.iter().copied().flatten().filter(|need| !is_present(need.program)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    ensure!(has_apt(), "{}", advice_without_apt(&missing, orlop_preflight::install));

    let packages: Vec<&str> = missing.iter().map(|need| need.package).collect();
    let names = packages.join(" ");
    let installer = root().join(APT_INSTALL);
    let by_hand = format!("sudo {} {names}", installer.display());
    ensure!(is_root()?, "some packages are missing. Install them, then try again:\n\n    {by_hand}\n");

    step(&format!("installing Debian packages: {names}"));
    run(Command::new(installer).args(&packages)).context("cannot install the packages")?;

    for Need { program, package } in missing {
        ensure!(
            is_present(program),
            "{program} is still missing after installing {package}; check whether another one is earlier on the PATH"
        );
    }
    Ok(())
}

/// Names every missing program, but only those packages whose names are known to be right on this distribution.
fn advice_without_apt(missing: &[&Need], command: impl Fn(&[&str]) -> String) -> String {
    let programs: Vec<&str> = missing.iter().map(|need| need.program).collect();
    let advice = format!(
        "these programs are missing: {}. Install them with your package manager, then try again",
        programs.join(", ")
    );

    let known: Vec<&str> =
        missing.iter().map(|need| need.package).filter(|name| PORTABLE.contains(name)).collect();
    if known.is_empty() { advice } else { format!("{advice}. Start with:\n\n    {}\n", command(&known)) }
}

pub(crate) fn has_apt() -> bool {
    which("apt-get").is_some()
}

/// Debian has a package of kubectl, but a derivative such as Ubuntu may not.
fn has_kubectl_package(has_apt: bool, os_release: &str) -> bool {
    !has_apt || os_release.lines().any(|line| line == "ID=debian")
}

fn is_present(program: &str) -> bool {
    match program {
        STATIC_BUSYBOX => which("busybox").and_then(|path| is_static(&fs::read(path).ok()?)) == Some(true),
        CNI_BRIDGE => {
            ["/usr/lib/cni/bridge", "/usr/libexec/cni/bridge"].into_iter().any(|path| which(path).is_some())
        }
        _ if program.starts_with("python3 -m ") => starts(program),
        _ => which(program).is_some(),
    }
}

/// Whether the command prints its version.
fn starts(command: &str) -> bool {
    output(Command::new("env").args(command.split(' ')).arg("--version").current_dir(root())).is_ok()
}

/// Whether an executable runs without a dynamic linker. `None` if it is not a little-endian ELF64 file.
fn is_static(elf: &[u8]) -> Option<bool> {
    const E_PHOFF: usize = 32;
    const E_PHNUM: usize = 56;
    const PHENTSIZE: usize = 56;
    const PT_INTERP: [u8; 4] = 3_u32.to_le_bytes();

    elf.strip_prefix(b"\x7fELF\x02\x01")?;
    let offset = usize::try_from(u64::from_le_bytes(*elf.get(E_PHOFF..)?.first_chunk()?)).ok()?;
    let count = u16::from_le_bytes(*elf.get(E_PHNUM..)?.first_chunk()?);

    let mut headers = elf.get(offset..)?.chunks(PHENTSIZE).take(count.into());
    Some(!headers.any(|header| header.starts_with(&PT_INTERP)))
}

/// Makes sure that Rust can build for WebAssembly.
pub(crate) fn wasm_target() -> Result<()> {
    if has_wasm_target() {
        return Ok(());
    }
    step(&format!("adding the Rust target {WASM}"));
    run(Command::new("rustup").args(["target", "add", WASM]).current_dir(root()))
}

/// Fails without root. It first runs `check`, so that the user also learns about missing packages.
pub(crate) fn require_root(task: &str, check: fn() -> Result<()>) -> Result<()> {
    if is_root()? {
        return Ok(());
    }

    if let Err(error) = check() {
        eprintln!("{error:#}");
    }
    bail!(
        "creating containers and networks requires root. Run:\n\n    sudo -E env PATH=\"$PATH\" cargo xtask {task}\n\n\
         Without root, `orlop dev` runs a cluster with simulated nodes: see docs/getting-started/dev.md"
    )
}

/// Whether the process runs as root, which creating containers, networks and cgroups requires.
pub(crate) fn is_root() -> Result<bool> {
    Ok(output(Command::new("id").arg("-u"))?.trim() == "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apt_is_asked_for_kubectl_only_on_debian() {
        assert!(has_kubectl_package(true, "VERSION_ID=\"12\"\nID=debian\n"));
        assert!(!has_kubectl_package(true, "ID=ubuntu\nID_LIKE=debian\n"));
        assert!(has_kubectl_package(false, "ID=fedora\n"));
    }

    #[test]
    fn other_distributions_get_every_program_and_no_debian_package() {
        let missing: Vec<&Need> = TO_RUN.iter().chain(TO_TEST).collect();
        let advice = advice_without_apt(&missing, |packages| format!("dnf install {}", packages.join(" ")));

        assert!(missing.iter().all(|need| advice.contains(need.program)), "{advice}");
        assert!(advice.contains("dnf install gcc runc iptables make "), "{advice}");
        for package in ["busybox-static", "iproute2", "procps", "etcd-server", "python3-venv"] {
            assert!(!advice.contains(package), "{advice}");
        }
    }

    /// Runs the commands that debhelper puts into a `postinst`, with Debian's own helpers in a root of its own.
    #[test]
    fn a_package_enables_and_starts_no_service_even_when_it_is_upgraded() {
        const SCRIPT: &str = r#"
            export DPKG_ROOT=$(mktemp -d) DPKG_MAINTSCRIPT_PACKAGE=test
            trap 'rm -r "$DPKG_ROOT"' EXIT
            cd "$DPKG_ROOT"
            mkdir -p lib/systemd/system etc/init.d
            postinst() {
                printf '[Install]\nWantedBy=multi-user.target\n' >lib/systemd/system/$1.service
                printf '### BEGIN INIT INFO\n# Default-Start: 2\n# Default-Stop: 0\n### END INIT INFO\n' >etc/init.d/$1
                update-rc.d $1 defaults
                action=update-state
                ! deb-systemd-helper --quiet was-enabled $1.service || action=enable
                deb-systemd-helper $action $1.service
            }

            PATH=/usr/sbin:/usr/bin:/sbin:/bin
            postinst old
            (PATH=$0:$PATH; postinst old; postinst new; deb-systemd-invoke start new.service; invoke-rc.d new start)
            postinst new
            find etc -type l ! -name 'K*' | LC_ALL=C sort"#;
        if !has_apt() {
            return;
        }

        let wrappers = root().join(APT_INSTALL).with_file_name("bin");
        let enabled = output(Command::new("sh").args(["-ec", SCRIPT]).arg(wrappers)).unwrap();
        assert_eq!(enabled, "etc/rc2.d/S01old\netc/systemd/system/multi-user.target.wants/old.service\n");
    }

    #[test]
    fn an_executable_with_an_interpreter_is_not_static() {
        let mut elf = b"\x7fELF\x02\x01".to_vec();
        elf.resize(64 + 2 * 56, 0);
        elf[32] = 64;
        elf[56] = 2;
        assert_eq!(is_static(&elf), Some(true));

        elf[64 + 56] = 3;
        assert_eq!(is_static(&elf), Some(false));
        assert_eq!(is_static(&elf[..40]), None);
        assert_eq!(is_static(b"#!/bin/sh\n"), None);
    }
}
