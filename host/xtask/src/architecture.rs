//! The CPU architectures of packages, and the tools that build for another one than the host's.

use crate::prerequisites;
use crate::shell::{output, root, run, step};
use anyhow::Result;
use std::path::Path;
use std::process::Command;

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Architecture {
    #[value(alias = "x86_64")]
    Amd64,
    #[value(alias = "aarch64")]
    Arm64,
}

impl Architecture {
    pub(crate) const HOST: Self = if cfg!(target_arch = "aarch64") { Self::Arm64 } else { Self::Amd64 };

    /// The name in Debian, Kubernetes and container images.
    pub(crate) const fn debian(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// The name in the kernel, RPM and Rust.
    pub(crate) const fn machine(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// The Rust target.
    pub(crate) fn target(self) -> String {
        format!("{}-unknown-linux-gnu", self.machine())
    }

    /// The Rust target, unless it is the host's.
    pub(crate) fn cross_target(self) -> Option<String> {
        (self != Self::HOST).then(|| self.target())
    }

    /// The name of a GCC or binutils program for this architecture.
    pub(crate) fn tool(self, name: &str) -> String {
        if self == Self::HOST { name.to_owned() } else { format!("{}-linux-gnu-{name}", self.machine()) }
    }

    pub(crate) fn cargo_args(self) -> Vec<String> {
        let args = |target| {
            [format!("--target={target}"), format!("--config=target.{target}.linker='{}'", self.tool("gcc"))]
        };
        self.cross_target().into_iter().flat_map(args).collect()
    }

    fn emulator(self) -> String {
        format!("qemu-{}-static", self.machine())
    }

    fn sysroot(self) -> String {
        format!("/usr/{}-linux-gnu", self.machine())
    }

    /// Returns a command that runs a binary of this architecture.
    pub(crate) fn command(self, binary: &Path) -> Command {
        if self == Self::HOST {
            return Command::new(binary);
        }
        let mut command = Command::new(self.emulator());
        command.arg("-L").arg(self.sysroot()).arg(binary);
        command
    }

    /// Installs the cross compiler, the Rust target and the emulator, if they are needed.
    pub(crate) fn install_tools(self) -> Result<()> {
        let Some(target) = self.cross_target() else { return Ok(()) };
        prerequisites::programs(&[
            (self.tool("gcc"), format!("gcc-{}-linux-gnu", self.machine().replace('_', "-"))),
            (format!("{}/lib/libc.so", self.sysroot()), format!("libc6-dev-{}-cross", self.debian())),
            (self.emulator(), "qemu-user-static".to_owned()),
        ])?;
        let libraries = output(
            Command::new("rustc").args(["--print=target-libdir", "--target", &target]).current_dir(root()),
        )?;
        if Path::new(libraries.trim()).is_dir() {
            return Ok(());
        }
        step(&format!("adding the Rust target {target}"));
        run(Command::new("rustup").args(["target", "add", &target]).current_dir(root()))
    }
}
