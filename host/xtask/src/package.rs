//! `package`: assembles one file tree, and packs it as a Debian package, an RPM and a tarball. Its static files are in
//! `packaging/`.

use crate::architecture::Architecture;
use crate::artifacts;
use crate::shell::{cargo, output, root, run, step, target, which};
use crate::{pgo, prerequisites};
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(clap::Args)]
pub(crate) struct Args {
    /// CPU architecture of the packages
    #[arg(long, value_enum, default_value_t = Architecture::HOST)]
    arch: Architecture,
    /// Package this binary instead of building one, with faster compression
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Use profile-guided and link-time optimization. Builds twice, needs root, and cannot cross-compile
    #[arg(long, conflicts_with = "binary")]
    pgo: bool,
    /// Output directory [default: target/package]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(crate) fn make(args: Args) -> Result<()> {
    let level = if args.binary.is_some() { 1 } else { 9 };
    let arch = args.arch;
    let optimized = args.pgo.then(|| pgo::build(arch)).transpose()?;
    arch.install_tools()?;
    let binary = match args.binary.or(optimized) {
        Some(binary) => binary,
        None => {
            prerequisites::packages_to_run()?;
            prerequisites::wasm_target()?;
            artifacts::release_for(arch)?
        }
    };
    let out = std::path::absolute(args.out.unwrap_or_else(|| target().join("package")))?;
    let name = format!("orlop-{VERSION}-linux-{}", arch.machine());
    let work = out.join(format!("{name}.work"));
    if work.exists() {
        fs::remove_dir_all(&work)?;
    }
    let tree = work.join(&name);
    step("gathering the files");
    gather(arch, &binary, &tree)?;

    step("packing");
    let tarball = out.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--owner=0", "--group=0", "--sort=name", "-I", &format!("gzip -{level}"), "-cf"]);
    run(tar.arg(&tarball).arg(&name).current_dir(&work))?;
    println!("{}", tarball.display());
    match which("rpmbuild") {
        Some(_) => println!("{}", rpm(arch, &tree, &work.join("rpm"), &out, level)?.display()),
        None => eprintln!("skipping the RPM, because rpmbuild is not installed"),
    }
    match which("dpkg-deb") {
        Some(_) => println!("{}", debian(arch, &tree, &work.join("deb"), &out, level)?.display()),
        None => eprintln!("skipping the Debian package, because dpkg-deb is not installed"),
    }
    Ok(fs::remove_dir_all(work)?)
}

/// Fills `tree` with the files for `/usr` or `/usr/local`.
fn gather(arch: Architecture, binary: &Path, tree: &Path) -> Result<()> {
    let program = tree.join("bin/orlop");
    copy(binary, &program)?;
    run(Command::new(arch.tool("strip")).arg(&program))?;
    for (shell, file) in [
        ("bash", "bash-completion/completions/orlop"),
        ("zsh", "zsh/vendor-completions/_orlop"),
        ("fish", "fish/vendor_completions.d/orlop.fish"),
    ] {
        write(&tree.join("share").join(file), &output(arch.command(&program).args(["completion", shell]))?)?;
    }
    let pages = tree.join("share/man/man1");
    fs::create_dir_all(&pages)?;
    run(arch.command(&program).arg("man").arg(&pages))?;
    run(Command::new("gzip").arg("-rn9").arg(&pages))?;
    for role in ["server", "agent"] {
        let other = if role == "server" { "agent" } else { "server" };
        let unit = template("orlop.service")?.replace("@ROLE@", role).replace("@OTHER@", other);
        let unit =
            unit.replace("@FLAGS@", if role == "server" { " --policies=/etc/orlop/policies" } else { "" });
        write(&tree.join(format!("lib/systemd/system/orlop-{role}.service")), &unit)?;
    }
    for (from, to) in [
        ("packaging/install.sh", "install.sh"),
        ("packaging/orlop-supervisor.service", "lib/systemd/system/orlop-supervisor.service"),
        ("packaging/orlop.env", "share/orlop/orlop.env"),
        ("packaging/remove.sh", "share/orlop/remove.sh"),
        ("LICENSE", "share/doc/orlop/copyright"),
    ] {
        copy(&root().join(from), &tree.join(to))?;
    }
    let docs = tree.join("share/doc/orlop");
    for name in ["README.md", "CHANGELOG.md", "docs", "wit", "policies"] {
        copy(&root().join(name), &docs.join(name))?;
    }
    // These are outside share/doc, because some systems exclude documentation.
    for name in ["authorization.yaml", "plugins.yaml", "scheduler.yaml"] {
        copy(&root().join("policies").join(name), &tree.join("share/orlop/policies").join(name))?;
    }
    run(cargo()
        .args(["doc", "--quiet", "--no-deps", "-p", "orlop-sdk", "-p", "orlop-apimachinery", "--target-dir"])
        .arg(target().join("sdk-doc")))?;
    copy(&target().join("sdk-doc/doc"), &docs.join("sdk"))?;
    run(Command::new("chmod").args(["-R", "u+w,go=rX"]).arg(tree))
}

fn rpm(arch: Architecture, tree: &Path, work: &Path, out: &Path, level: u8) -> Result<PathBuf> {
    let (spec, libc) = (work.join("orlop.spec"), required_libc(arch, &tree.join("bin/orlop"))?);
    write(&spec, &template("orlop.spec")?.replace("@VERSION@", VERSION).replace("@LIBC@", &libc))?;
    let name = format!("orlop-{VERSION}-1.{}.rpm", arch.machine());
    let mut rpmbuild = Command::new("rpmbuild");
    for definition in [
        format!("tree {}", tree.display()),
        format!("_topdir {}", work.display()),
        format!("_dbpath {}", work.join("database").display()),
        format!("_rpmdir {}", out.display()),
        format!("_rpmfilename {name}"),
        format!("_binary_payload w{level}.gzdio"),
        "_buildhost localhost".to_owned(),
    ] {
        rpmbuild.arg("--define").arg(definition);
    }
    output(rpmbuild.args(["--quiet", "-bb", "--target", arch.machine()]).arg(spec))?;
    Ok(out.join(name))
}

/// Moves `tree` into the package.
fn debian(arch: Architecture, tree: &Path, deb: &Path, out: &Path, level: u8) -> Result<PathBuf> {
    copy(&root().join("packaging/debian"), &deb.join("DEBIAN"))?;
    copy(&tree.join("share/orlop/orlop.env"), &deb.join("etc/orlop/orlop.env"))?;
    fs::create_dir(deb.join("etc/orlop/policies"))?;
    fs::remove_file(tree.join("install.sh"))?;
    fs::rename(tree, deb.join("usr"))?;
    let size = output(Command::new("du").arg("-sk").arg(deb))?;
    let architecture = arch.debian();
    let libc = required_libc(arch, &deb.join("usr/bin/orlop"))?;
    let control = template("debian/control")?
        .replace("@VERSION@", VERSION)
        .replace("@ARCHITECTURE@", architecture)
        .replace("@LIBC@", &libc)
        .replace("@SIZE@", size.split_whitespace().next().unwrap_or_default());
    write(&deb.join("DEBIAN/control"), &control)?;
    // The scripts must contain their functions, because they also run after the package's files are removed.
    for script in ["prerm", "postrm"] {
        write(
            &deb.join("DEBIAN").join(script),
            &template(&format!("debian/{script}"))?.replace("#REMOVE#", &template("remove.sh")?),
        )?;
    }
    run(Command::new("chmod").args(["-R", "go=rX"]).arg(deb))?;
    run(Command::new("chmod").arg("600").arg(deb.join("etc/orlop/orlop.env")))?;
    let file = out.join(format!("orlop_{VERSION}_{architecture}.deb"));
    output(
        Command::new("dpkg-deb")
            .args(["--root-owner-group", "-Zgzip", &format!("-z{level}"), "--build"])
            .arg(deb)
            .arg(&file),
    )?;
    Ok(file)
}

/// Returns the oldest glibc on which the binary and the shim that it embeds run, which can be older than this host's.
fn required_libc(arch: Architecture, binary: &Path) -> Result<String> {
    let mut readelf = Command::new("readelf");
    readelf.args(["--version-info", "--wide"]).arg(binary);
    let shim = artifacts::shim_file(arch);
    let versions = output(readelf.args(shim.is_file().then_some(shim)))?;
    newest_libc(&versions).with_context(|| format!("{} needs no version of glibc", binary.display()))
}

/// Returns the highest version among the `GLIBC_2.N` in a text.
fn newest_libc(text: &str) -> Option<String> {
    let minors = text
        .split("GLIBC_2.")
        .skip(1)
        .filter_map(|rest| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u32>().ok());
    minors.max().map(|minor| format!("2.{minor}"))
}

fn template(name: &str) -> Result<String> {
    fs::read_to_string(root().join("packaging").join(name))
        .with_context(|| format!("cannot read packaging/{name}"))
}

fn write(file: &Path, text: &str) -> Result<()> {
    fs::create_dir_all(file.parent().unwrap_or(file))?;
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    run(Command::new("cp").arg("-RLT").arg(from).arg(to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libc_versions_are_compared_as_numbers() {
        let text = "Name: GLIBC_2.9 Flags: none\nName: GLIBC_2.34\n2 (GLIBC_2.2.5)\nName: GCC_4.2.0";
        assert_eq!(newest_libc(text).as_deref(), Some("2.34"));
        assert_eq!(newest_libc("Name: GCC_4.2.0"), None);
    }
}
