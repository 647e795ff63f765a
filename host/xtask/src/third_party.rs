//! The third-party code and data in the binary, and their licence notices.

mod bundled;
mod crates;
mod interpreters;
mod toolchain;

use crate::architecture::Architecture;
use anyhow::{Context, Result};
use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::path::Path;
use toolchain::Toolchain;

/// The package URL of Orlop itself.
pub(crate) const ORLOP: &str = concat!("pkg:generic/orlop@", env!("CARGO_PKG_VERSION"));

const PREAMBLE: &str = "\
Third-party notices for Orlop

Orlop is licensed under Apache-2.0. The orlop binary, with its built-in plugins,
interpreters, shim and dashboard, contains the software and data below. Where a
component offers a choice of licences, Orlop uses it under a permissive one.

The fonts and scripts of the SDK's documentation have their licences in
share/doc/orlop/sdk/static.files. The container image has the licences of its
system libraries and CA certificates in /usr/share/doc.
";

/// A library or data set that ships with Orlop.
#[derive(Default)]
pub(crate) struct Component {
    pub(crate) name: String,
    pub(crate) version: Option<String>,
    /// The package URL, which identifies the component.
    pub(crate) purl: String,
    pub(crate) is_data: bool,
    /// An SPDX expression.
    pub(crate) license: String,
    /// The parts of the release that contain it.
    pub(crate) parts: BTreeSet<&'static str>,
    /// The package URLs of the components that depend on it directly.
    pub(crate) dependents: BTreeSet<String>,
    pub(crate) texts: Vec<Text>,
}

impl Component {
    /// A direct dependency of Orlop. `ecosystem` is the type of its package URL.
    pub(crate) fn new(ecosystem: &str, name: &str, version: Option<&str>, part: &'static str) -> Self {
        Self {
            name: name.to_owned(),
            version: version.map(str::to_owned),
            purl: purl(ecosystem, name, version),
            parts: [part].into(),
            dependents: [ORLOP.to_owned()].into(),
            ..Self::default()
        }
    }
}

/// A licence or a notice.
#[derive(Debug)]
pub(crate) struct Text {
    title: String,
    content: String,
}

impl Text {
    fn new(title: &str, content: &str) -> Self {
        let content = content.replace("\r\n", "\n").trim_start_matches('\n').trim_end().to_owned();
        Self { title: title.to_owned(), content }
    }
}

/// Lists the components of a package for `arch`. Fails if one has no licence text. Needs access to PyPI and npm.
pub(crate) fn collect(arch: Architecture) -> Result<Vec<Component>> {
    crate::interpreters::install_tools()?;
    let mut components = of_every_binary(arch)?;
    components.extend(interpreters::collect(&Toolchain::find()?)?);
    Ok(components)
}

fn of_every_binary(arch: Architecture) -> Result<Vec<Component>> {
    let toolchain = Toolchain::find()?;
    let mut components = crates::collect(arch, &toolchain)?;
    components.extend(bundled::dashboard()?);
    components.extend(bundled::data(&toolchain)?);
    components.push(toolchain.standard_library()?);
    Ok(components)
}

/// Renders the notices. A text that several components share is printed once.
pub(crate) fn notices(components: &[Component]) -> String {
    let mut notices = PREAMBLE.to_owned();
    let mut printed = HashMap::new();
    for component in components {
        let label = match &component.version {
            Some(version) => format!("{} {version}", component.name),
            None => component.name.clone(),
        };
        notices += &format!("\n{}\n{label}\nLicence: {}\n", "=".repeat(80), component.license);

        for Text { title, content } in &component.texts {
            if let Some(first) = printed.get(content) {
                notices += &format!("\n--- {title}: identical to {first}, above\n");
            } else {
                notices += &format!("\n--- {title}\n\n{content}\n");
                printed.insert(content, format!("{title} of {label}"));
            }
        }
    }
    notices
}

fn purl(ecosystem: &str, name: &str, version: Option<&str>) -> String {
    let version = version.map(|version| format!("@{}", version.replace('+', "%2B"))).unwrap_or_default();
    format!("pkg:{ecosystem}/{}{version}", name.replace('@', "%40"))
}

fn read(file: &Path) -> Result<String> {
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This also finds a new dependency without a licence text long before a release.
    #[test]
    fn the_notices_cover_what_ships_and_nothing_else() {
        let components = of_every_binary(Architecture::HOST).unwrap();
        let find = |name: &str| components.iter().find(|component| component.name == name);

        for (name, part) in [
            ("wasmtime", "binary"),
            ("jemalloc", "binary"),
            ("tzdata", "binary"),
            ("wit-bindgen", "plugins"),
            ("regorus", "plugins"),
            ("libc", "shim"),
            ("@xterm/xterm", "dashboard"),
        ] {
            assert!(find(name).is_some_and(|component| component.parts.contains(part)), "{name}");
        }
        for name in ["proptest", "serde_derive", "cc", "windows-sys", "esbuild", "orlop-sdk"] {
            assert!(find(name).is_none(), "{name}");
        }

        let notices = notices(&components);
        for holder in ["Jason Evans", "Meta Platforms", "Brian Smith", "The Rust Project Developers"] {
            assert!(notices.contains(holder), "{holder}");
        }
        assert!(!notices.contains("<copyright holders>"));
    }
}
