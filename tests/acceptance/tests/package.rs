//! The files of a release, used on a clean Debian without a clone of the repository.

mod root;

use anyhow::{Result, ensure};
use orlop_acceptance::DEV_AS_USER;
use orlop_tests::install::apt;
use orlop_tests::{ANY_DISK, NetNs, repository, succeed};
use root::Root;
use std::process::Command;

const JOB: &str = include_str!("package/job.sh");

#[test]
fn the_tarball_the_package_and_the_image_have_notices_and_run_without_root() -> Result<()> {
    apt(&["jq", "skopeo", "umoci"])?;
    let root = Root::new()?;
    let host = NetNs::new()?;
    let run = |script: &str| root.run(host.command("unshare"), &format!("{DEV_AS_USER}\n{script}"));

    run("sha256sum --check --strict SHA256SUMS
        tar -tf orlop-*.tgz orlop/Chart.yaml
        for name in wasmtime cpython quickjs-ng core-js; do grep -qw ^$name orlop-*.notices.txt; done
        as_user tar -xf /in/orlop-*.tar.gz
        cmp orlop-*.notices.txt $home/orlop-*/share/orlop/THIRD-PARTY-NOTICES.txt
        deploy_with $home/orlop-*/bin/orlop")?;

    root.install("apt-get update; apt-get install -y --no-install-recommends ./orlop_*.deb")?;
    run("cmp orlop-*.notices.txt /usr/share/orlop/THIRD-PARTY-NOTICES.txt; deploy_with orlop")?;

    std::fs::write(root.path("plugins.sh"), include_str!("package/plugins.sh"))?;
    run("as_user sh /plugins.sh
        as_user orlop plugin interpreters | grep -w binary >interpreters")?;

    let rpm = succeed(Command::new("sh").args(["-c", "rpm -qlp orlop-*.rpm"]).current_dir(root.path("in")))?;
    ensure!(rpm.contains("/usr/share/orlop/THIRD-PARTY-NOTICES.txt"), "{rpm}");

    succeed(
        Command::new("bash").args(["-euxc", include_str!("package/image.sh")]).current_dir(root.path("in")),
    )?;
    Ok(())
}

#[test]
fn both_packages_run_a_cluster_and_ask_before_they_delete_it() -> Result<()> {
    let (root, host) = (Root::new()?, NetNs::new()?);
    let run = |script: &str| root.run(host.command("unshare"), &format!("any_disk='{ANY_DISK}'\n{script}"));
    let said = run(
        "tar -xf orlop-*.tar.gz; orlop-*/install.sh; orlop check && exit 1; /usr/local/share/orlop/install.sh --remove",
    )?;
    ensure!(said.contains("MISSING  runc: apt-get install runc"), "{said}");
    root.install("apt-get update; apt-get install -y --no-install-recommends ./orlop_*.deb")?;

    // With the SDK of the package, and the compiler of this machine.
    for line in ["new first --kind scheduler", "build first", "test first"] {
        let mut orlop = Command::new(root.path("usr/bin/orlop"));
        orlop
            .env("CARGO_TARGET_DIR", repository().join("target/author"))
            .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1");
        succeed(
            orlop
                .arg("plugin")
                .args(line.split(' '))
                .env("CARGO_NET_OFFLINE", "true")
                .current_dir(root.path("in")),
        )?;
    }
    ensure!(root.path("in/first/sdk/src/lib.rs").is_file());

    let purge = "DEBIAN_FRONTEND=teletype dpkg --purge orlop";
    let said = run(&format!(
        "prefix=/usr; orlop image import busybox.tar\n{JOB}\ndpkg --purge orlop 2>&1; ! traces"
    ))?;
    ensure!(said.contains("data is kept in /var/lib/orlop") && !root.path("etc/orlop").exists(), "{said}");

    // Objects and images were kept for the other package.
    let remove = "/usr/local/share/orlop/install.sh --remove";
    let said = run(&format!("prefix=/usr/local; orlop-*/install.sh\n{JOB}\necho n | {remove}; ! traces"))?;
    ensure!(said.contains("web unchanged") && said.contains("data is kept"), "{said}");
    ensure!(run("find /usr/local -type f")?.is_empty());

    for (install, remove) in [("orlop-*/install.sh", remove), ("dpkg -i orlop_*.deb", purge)] {
        let said = run(&format!(
            "mkdir -p /var/lib/orlop/pki; {install}; echo yes | script -qec '{remove}' /dev/null"
        ))?;
        ensure!(said.contains("Delete ") && !root.path("var/lib/orlop").exists(), "{said}");
    }
    Ok(())
}
