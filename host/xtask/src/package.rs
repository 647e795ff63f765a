//! `package`: assembles one file tree, and packs it as a Debian package, an RPM and a tarball. Its static files are in
//! `host/packaging`. The same binary, commit and tools give the same bytes.

use crate::architecture::Architecture;
use crate::artifacts;
use crate::interpreters::Interpreters;
use crate::shell::{cargo, git, output, root, run, step, target, which};
use crate::{pgo, prerequisites, third_party};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The third-party notices are outside share/doc, because some systems exclude documentation.
pub(crate) const NOTICES: &str = "share/orlop/THIRD-PARTY-NOTICES.txt";
/// The argument of `chmod` that undoes the umask, and the setgid bit that a shared parent directory passes on.
pub(crate) const MODE: &str = "u+w,go=rX,a-s";

#[derive(clap::Args)]
pub(crate) struct Args {
    /// CPU architecture of the packages
    #[arg(long, value_enum, default_value_t = Architecture::HOST)]
    arch: Architecture,
    /// Package this binary instead of building one, with faster compression; no interpreter is added to it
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
    args.arch.install_tools()?;
    let notices = third_party::notices(&third_party::collect(args.arch)?);
    let out = std::path::absolute(args.out.unwrap_or_else(|| target().join("package")))?;
    let packing = Packing::new(args.arch, &out, args.binary.is_some())?;

    let binary = args.binary.map_or_else(|| build(args.arch, args.pgo), Ok)?;
    document_sdk()?;
    packing.gather(&binary, &notices)?;
    for file in packing.pack()? {
        println!("{}", file.display());
    }
    Ok(())
}

/// Builds the binary, and returns its path.
pub(crate) fn build(arch: Architecture, uses_pgo: bool) -> Result<PathBuf> {
    let interpreters = Interpreters::build()?;
    if uses_pgo {
        return pgo::build(arch, &interpreters);
    }
    prerequisites::packages_to_run()?;
    prerequisites::wasm_target()?;
    artifacts::release_for(arch, Some(&interpreters))
}

/// Builds the documentation that [`Packing::gather`] copies.
pub(crate) fn document_sdk() -> Result<()> {
    step("documenting the SDK");
    // rustdoc adds to what it finds, so its output depends on earlier runs and on the order of the crates.
    let directory = target().join("sdk-doc");
    remove_directory(&directory.join("doc"))?;
    for package in crate::publishing::CRATES {
        run(cargo().args(["doc", "--quiet", "--no-deps", "-p", package, "--target-dir"]).arg(&directory))?;
    }
    Ok(())
}

/// The settings and paths for the packages of one architecture.
pub(crate) struct Packing {
    pub(crate) arch: Architecture,
    /// gzip's compression level.
    pub(crate) level: u8,
    /// The modification time of all files, in Unix seconds.
    epoch: u64,
    name: String,
    out: PathBuf,
}

impl Packing {
    pub(crate) fn new(arch: Architecture, out: &Path, is_quick: bool) -> Result<Self> {
        ensure!(
            which("rpmbuild").is_none() || !out.to_string_lossy().contains(char::is_whitespace),
            "rpmbuild cannot work in `{}`; choose a path without spaces with --out",
            out.display()
        );

        Ok(Self {
            arch,
            level: if is_quick { 1 } else { 9 },
            epoch: source_date_epoch()?,
            name: format!("orlop-{VERSION}-linux-{}", arch.machine()),
            out: out.to_owned(),
        })
    }

    /// The path of an output file.
    pub(crate) fn file(&self, extension: &str) -> PathBuf {
        self.out.join(format!("{}.{extension}", self.name))
    }

    /// A directory that exists from [`Self::gather`] to [`Self::pack`].
    pub(crate) fn work(&self) -> PathBuf {
        self.file("work")
    }

    pub(crate) fn tree(&self) -> PathBuf {
        self.work().join(&self.name)
    }

    /// The stripped binary in the tree.
    pub(crate) fn binary(&self) -> PathBuf {
        self.tree().join("bin/orlop")
    }

    pub(crate) fn required_libc(&self) -> Result<String> {
        required_libc(self.arch, &self.binary())
    }

    /// The time of the files in RFC 3339.
    pub(crate) fn timestamp(&self) -> Result<String> {
        Ok(output(Command::new("date").args(["-u", &format!("-d@{}", self.epoch), "+%FT%TZ"]))?
            .trim()
            .to_owned())
    }

    /// Returns a command that writes a reproducible archive of its further arguments.
    pub(crate) fn tar(&self, archive: &Path) -> Command {
        let mut tar = Command::new("tar");
        tar.args(["--format=gnu", "--owner=0", "--group=0", "--numeric-owner", "--sort=name"]);
        tar.arg(format!("--mtime=@{}", self.epoch)).arg("-cf").arg(archive);
        tar
    }

    /// Starts the tree with the binary and its licences, which is all that the container image needs.
    pub(crate) fn gather_binary(&self, binary: &Path, notices: &str) -> Result<()> {
        remove_directory(&self.work())?;
        copy(binary, &self.binary())?;
        run(Command::new(self.arch.tool("strip")).arg(self.binary()))?;

        copy(&root().join("LICENSE"), &self.tree().join("share/doc/orlop/copyright"))?;
        write(&self.tree().join(NOTICES), notices)
    }

    /// Assembles the tree.
    pub(crate) fn gather(&self, binary: &Path, notices: &str) -> Result<()> {
        step("gathering the files");
        self.gather_binary(binary, notices)?;
        let tree = self.tree();
        gather(self.arch, &tree)?;

        let readme =
            template("README.txt")?.replace("@VERSION@", VERSION).replace("@LIBC@", &self.required_libc()?);
        write(&tree.join("README.txt"), &readme)?;
        run(Command::new("chmod").args(["-R", MODE]).arg(tree))
    }

    /// Packs the tree, and returns the paths of the packages.
    pub(crate) fn pack(self) -> Result<Vec<PathBuf>> {
        step("packing");
        let tarball = self.file("tar.gz");
        run(self
            .tar(&tarball)
            .args(["-I", &format!("gzip -n{}", self.level), &self.name])
            .current_dir(self.work()))?;

        let mut files = vec![tarball];
        match which("rpmbuild") {
            Some(_) => files.push(rpm(&self, &self.tree(), &self.work().join("rpm"))?),
            None => eprintln!("skipping the RPM, because rpmbuild is not installed"),
        }
        match which("dpkg-deb") {
            Some(_) => files.push(debian(&self, &self.tree(), &self.work().join("deb"))?),
            None => eprintln!("skipping the Debian package, because dpkg-deb is not installed"),
        }

        remove_directory(&self.work())?;
        Ok(files)
    }
}

/// `SOURCE_DATE_EPOCH`, or the time of the commit. A source archive has that time on its files.
fn source_date_epoch() -> Result<u64> {
    let seconds = std::env::var("SOURCE_DATE_EPOCH")
        .or_else(|_| {
            output(git().args(["show", "--no-patch", "--no-show-signature", "--format=%ct", "HEAD"]))
        })
        .or_else(|_| output(Command::new("stat").arg("--format=%Y").arg(root().join("Cargo.toml"))))?;
    seconds
        .trim()
        .parse()
        .with_context(|| format!("SOURCE_DATE_EPOCH must be a number of seconds, not `{seconds}`"))
}

/// Fills `tree` with the other files for `/usr` or `/usr/local`.
fn gather(arch: Architecture, tree: &Path) -> Result<()> {
    let program = tree.join("bin/orlop");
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
        ("host/packaging/install.sh", "install.sh"),
        ("host/packaging/orlop-supervisor.service", "lib/systemd/system/orlop-supervisor.service"),
        ("host/packaging/orlop.env", "share/orlop/orlop.env"),
        ("host/packaging/remove.sh", "share/orlop/remove.sh"),
    ] {
        copy(&root().join(from), &tree.join(to))?;
    }
    let docs = tree.join("share/doc/orlop");
    for name in ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "docs", "wit", "policies"] {
        copy(&root().join(name), &docs.join(name))?;
    }
    // These are outside share/doc, because some systems exclude documentation.
    for name in ["authorization.yaml", "plugins.yaml", "scheduler.yaml"] {
        copy(&root().join("policies").join(name), &tree.join("share/orlop/policies").join(name))?;
    }
    copy(&target().join("sdk-doc/doc"), &docs.join("sdk"))
}

fn rpm(packing: &Packing, tree: &Path, work: &Path) -> Result<PathBuf> {
    let Packing { arch, level, epoch, out, .. } = packing;
    let spec = work.join("orlop.spec");
    let libc = packing.required_libc()?;
    write(
        &spec,
        &template("orlop.spec")?.replace("@VERSION@", &package_version(VERSION)).replace("@LIBC@", &libc),
    )?;
    run(Command::new("chmod").arg(MODE).arg(work))?;

    let name = format!("orlop-{VERSION}-1.{}.rpm", arch.machine());
    let mut rpmbuild = Command::new("rpmbuild");
    rpmbuild.env("SOURCE_DATE_EPOCH", epoch.to_string());
    for definition in [
        format!("tree {}", tree.display()),
        format!("_topdir {}", work.display()),
        format!("_dbpath {}", work.join("database").display()),
        format!("_rpmdir {}", out.display()),
        format!("_rpmfilename {name}"),
        format!("_binary_payload w{level}.gzdio"),
        "_buildhost localhost".to_owned(),
        "use_source_date_epoch_as_buildtime 1".to_owned(),
        "clamp_mtime_to_source_date_epoch 1".to_owned(),
    ] {
        rpmbuild.arg("--define").arg(definition);
    }
    output(rpmbuild.args(["--quiet", "-bb", "--target", arch.machine()]).arg(spec))?;
    Ok(out.join(name))
}

/// Moves `tree` into the package.
fn debian(packing: &Packing, tree: &Path, deb: &Path) -> Result<PathBuf> {
    let Packing { arch, level, epoch, out, .. } = packing;
    let libc = packing.required_libc()?;

    copy(&root().join("host/packaging/debian"), &deb.join("DEBIAN"))?;
    copy(&tree.join("share/orlop/orlop.env"), &deb.join("etc/orlop/orlop.env"))?;
    fs::create_dir(deb.join("etc/orlop/policies"))?;
    fs::remove_file(tree.join("install.sh"))?;
    fs::remove_file(tree.join("README.txt"))?;
    fs::rename(tree, deb.join("usr"))?;
    let architecture = arch.debian();
    let control = template("debian/control")?
        .replace("@VERSION@", &package_version(VERSION))
        .replace("@ARCHITECTURE@", architecture)
        .replace("@LIBC@", &libc)
        .replace("@SIZE@", &installed_size(deb)?.to_string());
    write(&deb.join("DEBIAN/control"), &control)?;
    // The scripts must contain their functions, because they also run after the package's files are removed.
    for script in ["postinst", "prerm", "postrm"] {
        write(
            &deb.join("DEBIAN").join(script),
            &template(&format!("debian/{script}"))?.replace("#REMOVE#", &template("remove.sh")?),
        )?;
    }
    run(Command::new("chmod").args(["-R", MODE]).arg(deb))?;
    run(Command::new("chmod").arg("600").arg(deb.join("etc/orlop/orlop.env")))?;
    let file = out.join(format!("orlop_{VERSION}_{architecture}.deb"));
    output(
        Command::new("dpkg-deb")
            .env("SOURCE_DATE_EPOCH", epoch.to_string())
            .args(["--root-owner-group", "-Zgzip", &format!("-z{level}"), "--build"])
            .arg(deb)
            .arg(&file),
    )?;
    Ok(file)
}

/// dpkg and RPM mark a pre-release with a tilde. File names keep the hyphen, because GitHub renames other assets.
fn package_version(version: &str) -> String {
    version.replace('-', "~")
}

/// The size in KiB. The result of `du` depends on the file system.
fn installed_size(directory: &Path) -> Result<u64> {
    let sizes = output(Command::new("find").arg(directory).args(["-type", "f", "-printf", "%s\n"]))?;
    sizes.lines().map(|size| Ok(size.parse::<u64>()?.div_ceil(1024))).sum()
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
    fs::read_to_string(root().join("host/packaging").join(name))
        .with_context(|| format!("cannot read host/packaging/{name}"))
}

pub(crate) fn write(file: &Path, text: &str) -> Result<()> {
    fs::create_dir_all(file.parent().unwrap_or(file))?;
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

pub(crate) fn remove_directory(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("cannot remove {}", directory.display()))?;
    }
    Ok(())
}

pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    run(Command::new("cp").arg("-RLT").arg(from).arg(to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pre_release_has_a_tilde() {
        assert_eq!(package_version("1.0.0-rc.1"), "1.0.0~rc.1");
        assert_eq!(package_version("1.0.0"), "1.0.0");
    }

    #[test]
    fn libc_versions_are_compared_as_numbers() {
        let text = "Name: GLIBC_2.9 Flags: none\nName: GLIBC_2.34\n2 (GLIBC_2.2.5)\nName: GCC_4.2.0";
        assert_eq!(newest_libc(text).as_deref(), Some("2.34"));
        assert_eq!(newest_libc("Name: GCC_4.2.0"), None);
    }
}
