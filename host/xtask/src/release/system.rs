//! The image's shared libraries and CA certificates, which come from the build host's Debian packages.

use crate::architecture::Architecture;
use crate::package::{copy, write};
use crate::shell::output;
use crate::third_party::Component;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) struct System {
    pub(super) components: Vec<Component>,
    arch: Architecture,
    /// The files that the packages own.
    files: BTreeSet<PathBuf>,
    certificates: String,
}

impl System {
    pub(super) fn find(arch: Architecture) -> Result<Self> {
        let library = |name: &str| match arch.cross_target() {
            Some(_) => format!("{name}-{}-cross", arch.debian()),
            None => format!("{name}:{}", arch.debian()),
        };

        let mut components = Vec::new();
        let mut files = BTreeSet::new();
        for (package, license) in [
            (library("libc6"), "LGPL-2.1-or-later"),
            (library("libgcc-s1"), "GPL-3.0-or-later WITH GCC-exception-3.1"),
            ("ca-certificates".to_owned(), "MPL-2.0"),
        ] {
            files.extend(dpkg_query(&["--listfiles", &package])?.lines().map(PathBuf::from));
            components.push(component(&package, license)?);
        }

        // The host's own bundle in /etc can contain private CAs.
        let mut certificates = String::new();
        for file in
            files.iter().filter(|file| file.parent() == Some(Path::new("/usr/share/ca-certificates/mozilla")))
        {
            let pem = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
            certificates += &format!("{}\n", pem.trim());
        }
        ensure!(!certificates.is_empty(), "the package ca-certificates has no certificates; reinstall it");
        Ok(Self { components, arch, files, certificates })
    }

    /// Adds the libraries that `binary` needs, the certificates and their licences to a root file system.
    pub(super) fn install(&self, binary: &Path, rootfs: &Path) -> Result<()> {
        self.install_libraries(binary, rootfs)?;
        write(&rootfs.join("etc/ssl/certs/ca-certificates.crt"), &self.certificates)?;

        // The copyright files refer to the common licences.
        let copyrights = self.components.iter().map(|component| copyright_file(&component.name));
        for path in copyrights.chain(["/usr/share/common-licenses", "/etc/os-release"].map(PathBuf::from)) {
            copy(&path, &rootfs.join(path.strip_prefix("/")?))?;
        }
        Ok(())
    }

    fn install_libraries(&self, object: &Path, rootfs: &Path) -> Result<()> {
        let mut readelf = Command::new("readelf");
        let headers =
            output(readelf.env("LC_ALL", "C").args(["--wide", "--dynamic", "--segments"]).arg(object))?;
        let values = |label| {
            headers.lines().filter_map(move |line| line.split_once::<&str>(label)?.1.strip_suffix(']'))
        };

        let directory = rootfs.join(format!("lib/{}-linux-gnu", self.arch.machine()));
        let libraries = values("Shared library: [").map(|name| directory.join(name));
        let interpreter = values("program interpreter: /").map(|path| rootfs.join(path));
        for destination in libraries.chain(interpreter).filter(|path| !path.exists()) {
            let name = destination.file_name().unwrap_or_default();
            let source = self.files.iter().find(|file| file.ends_with(name)).with_context(|| {
                format!("the binary needs {}; add its package to {}", name.display(), file!())
            })?;
            copy(source, &destination)?;
            self.install_libraries(source, rootfs)?;
        }
        Ok(())
    }
}

fn component(package: &str, license: &str) -> Result<Component> {
    let field = |name: &str| dpkg_query(&["--show", &format!("--showformat=${{{name}}}"), package]);
    let name = field("Package")?;
    let copyright = copyright_file(&name);
    ensure!(
        copyright.is_file(),
        "{} is missing; reinstall {package} with its documentation",
        copyright.display()
    );

    let release = output(Command::new("sh").args(["-c", ". /etc/os-release && echo $ID $VERSION_ID"]))?;
    let vendor = release.split_whitespace().next().context("/etc/os-release has no ID")?;
    let distribution = release.trim().replace(' ', "-");

    let mut component = Component::new(&format!("deb/{vendor}"), &name, Some(&field("Version")?), "image");
    component.purl += &format!(
        "?arch={}&distro={distribution}&upstream={}",
        field("Architecture")?,
        field("source:Package")?
    );
    component.license = license.to_owned();
    Ok(component)
}

fn copyright_file(package: &str) -> PathBuf {
    Path::new("/usr/share/doc").join(package).join("copyright")
}

fn dpkg_query(args: &[&str]) -> Result<String> {
    output(Command::new("dpkg-query").args(args))
        .context("the image needs the build host's Debian packages; build on Debian or a derivative")
}
