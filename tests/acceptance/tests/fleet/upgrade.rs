//! `orlop upgrade`.

use crate::fleet::hosts::Hosts;
use crate::fleet::load::under_load;
use crate::fleet::tenants;
use crate::fleet::users::{
    Jobs, check_plugins, install_plugins, install_retired_plugin, replace_retired_plugin,
};
use anyhow::{Context, Result, ensure};
use orlop_tests::{capture, eventually, repository, succeed};
use std::process::Command;

const OWN: &str = env!("CARGO_PKG_VERSION");

/// Installs the previous release on the administrator's host as `previous`, and returns its version.
fn previous_release(hosts: &Hosts) -> Result<String> {
    let binary = std::env::var_os("ORLOP_PREVIOUS_BIN").context("run `cargo xtask acceptance fleet`")?;
    succeed(hosts.command("strip").arg(binary).args(["-o", "previous"]))?;

    let output = succeed(hosts.command(hosts.path("previous")).arg("--version"))?;
    let version = output.split_whitespace().nth(1).context("no version")?;
    ensure!(version != OWN, "the version in Cargo.toml was not increased after the release");
    Ok(version.to_owned())
}

/// Creates a binary that claims to be `ahead` releases newer than `base`, to test which upgrades are refused. `more`
/// holds additional sed commands.
fn future_release(hosts: &Hosts, name: &str, base: &str, ahead: u32, more: &str) -> Result<String> {
    let parts: Vec<u32> = base.split('.').map(str::parse).collect::<Result<_, _>>()?;
    let version = format!("{}.{}.{}", parts[0], parts[1] + ahead, parts[2]);
    ensure!(version.len() == OWN.len(), "{version} has no room in the program");
    let script = format!(
        r"LC_ALL=C sed 's/\(+orlop[.-]\){OWN}/\1{version}/g; {more}' orlop >{name} && chmod +x {name}"
    );
    succeed(hosts.command("sh").args(["-c", &script]))?;
    Ok(version)
}

fn versions(hosts: &Hosts) -> Result<String> {
    Ok(hosts.kubectl("get nodes -o jsonpath={..kubeletVersion}")?.replace("v1.36.0+orlop-", ""))
}

/// Returns the masters' log lines about shutdowns and the virtual address.
fn handovers(hosts: &Hosts) -> String {
    let script = "{ cat /var/log/orlop.log || journalctl -o cat; } 2>/dev/null | grep -E 'shutting down|virtual IP|taken over|leaving'";
    let of = |at| hosts.on(at, script).unwrap_or_else(|error| error.to_string());
    (0..3).map(|at| format!("node-{}:\n{}\n", at + 1, of(at))).collect()
}

#[test]
fn the_previous_release_is_upgraded_and_rolled_back_under_load() -> Result<()> {
    let hosts = Hosts::start(&["sshd", "systemd", "sshd", "sshd", "sshd"])?;
    let archive = repository().join("tests/fixtures/data/4e9cf5e.tar.gz");
    succeed(
        Command::new("tar")
            .arg("-C")
            .arg(hosts.lib(0))
            .args(["--transform=s/^data/orlop/S", "-xzf"])
            .arg(archive),
    )?;
    hosts.write(
        "virtualIP: @9\nall: {user: root, flags: [--runtime=runc, '@DISK']}\nallMasters: {flags: ['@CACHE']}\n\
         masters: [{name: node-1, address: @0}, {name: node-2, address: @1}, {name: node-3, address: @2}]\n\
         workers: [{name: worker-1, address: @3}, {name: worker-2, address: @4}]",
    )?;
    let old = previous_release(&hosts)?;
    succeed(hosts.command(hosts.path("previous")).args(["cluster", "apply"]))?;
    hosts.settle(&[1, 2, 3, 4])?;
    let container =
        r#"{"name": "c", "image": "busybox", "imagePullPolicy": "Never", "command": ["sleep", "3600"]}"#;
    let workers = r#"{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["worker-1", "worker-2"]}]}"#;
    let manifest = format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: work}}\nspec:\n  replicas: 2\n  selector: {{matchLabels: {{app: work}}}}\n  \
         template:\n    metadata: {{labels: {{app: work}}}}\n    spec:\n      terminationGracePeriodSeconds: 0\n      containers: [{container}]\n      \
         affinity: {{nodeAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: {{nodeSelectorTerms: [{workers}]}}}}}}\n"
    );
    std::fs::write(hosts.path("work.yaml"), manifest)?;
    hosts.kubectl("apply -f work.yaml")?;
    hosts.kubectl("rollout status deployment/work --timeout=120s")?;
    hosts.kubectl("create poddisruptionbudget work --selector=app=work --min-available=1")?;
    let containers = |which: &str| {
        hosts.kubectl(&format!("get pods {which} -o jsonpath={{..containerStatuses[0].containerID}}"))
    };
    eventually("the old pod to run", || {
        let state = hosts.kubectl("get pod keeper -n kept -o jsonpath={..restartCount}{..ready}")?;
        Ok((state == "1true").then_some(()))
    })?;
    let keeper = containers("-n kept")?;

    tenants::install(&hosts)?;
    install_plugins(&hosts)?;
    check_plugins(&hosts, "before")?;
    let jobs = Jobs::submit(&hosts, "previous")?;

    // An upgrade that cannot work is rejected or rolled back.
    let far = future_release(&hosts, "far", &old, 2, "")?;
    hosts.says("upgrade --to far --only node-3", 1, "go one release at a time")?;
    hosts.says("upgrade --to machines.yaml", 1, "neither a Linux binary")?;
    hosts.says("upgrade --rollback", 1, "no earlier version is kept")?;
    // This binary fails only when it starts. It cannot find the last version, and so does not check the flags before.
    future_release(&hosts, "broken", &old, 1, "s/node-name/node-nome/g; s/version[.]json/version.lost/g")?;
    hosts.says("upgrade --to broken --only worker-1", 1, &format!("it is running {old} again"))?;
    hosts.says("upgrade --to orlop --only node-1 --dry-run", 0, &format!("node-1: {old} -> {OWN}"))?;
    hosts.says("upgrade --to orlop --dry-run", 0, "namespace blog gets the annotation")?;
    check_retired_plugin_blocks_upgrade(&hosts)?;
    ensure!(versions(&hosts)? == [&*old; 5].join(" "));

    let tally = under_load(&hosts, hosts.lan.address(9), || {
        // A worker may be newer than the masters.
        let before = containers("-l app=work")?;
        hosts.orlop("upgrade --to orlop --only worker-2", 0)?;
        hosts.says("doctor --strict", 1, "versions-mixed")?;

        hosts.says("upgrade --to orlop", 0, &format!("4 of 5 machines were brought to {OWN}"))?;
        ensure!(versions(&hosts)? == [OWN; 5].join(" ") && containers("-l app=work")? == before);
        hosts.says("upgrade --to orlop", 0, "already")?;

        tenants::check_upgraded(&hosts)?;
        check_plugins(&hosts, "upgraded")?;
        jobs.finish(&hosts)?;
        let jobs = Jobs::submit(&hosts, "orlop")?;

        // Roll back, but not from a data format that the old version cannot read.
        hosts.on(2, r#"sed -i.kept 's/"dataFormat":[0-9]*/"dataFormat":99/' /var/lib/orlop/version.json"#)?;
        hosts.says("upgrade --rollback", 1, "has written format 99")?;
        hosts.on(2, "cd /var/lib/orlop; mv version.json.kept version.json")?;
        let said =
            hosts.says("upgrade --rollback --drain", 0, &format!("5 of 5 machines were brought to {old}"))?;
        ensure!(said.find("worker-2 (") < said.find("node-1 ("), "workers go back first");
        let now = containers("-l app=work")?;
        ensure!(before.split(' ').all(|id| !now.contains(id)), "the workers were not drained");

        check_plugins(&hosts, "rolled-back")?;
        jobs.finish(&hosts)
    })?;
    println!("{} were written, the slowest in {:?}", tally.written, tally.longest);
    ensure!(tally.lost.is_empty(), "requests were lost: {:#?}\n{}", tally.lost, handovers(&hosts));
    let stored = hosts.kubectl("get configmaps -l load -o name")?.lines().count();
    ensure!(stored == tally.written && stored > 100, "{stored} of {} are there", tally.written);

    ensure!(
        versions(&hosts)? == [&*old; 5].join(" ")
            && hosts.kubectl("get nodes -o jsonpath={..unschedulable}")?.is_empty()
    );
    ensure!(
        containers("-n kept")? == keeper
            && hosts.kubectl("exec -n kept keeper -- cat /secret/word")? == "hush"
    );
    hosts.kubectl("rollout status deployment/work --timeout=120s")?;
    eventually("all masters to be endpoints", || {
        Ok((hosts.kubectl("get endpoints kubernetes -o jsonpath={..ip}")?.split(' ').count() == 3)
            .then_some(()))
    })?;

    // A worker may not be two releases ahead, even if it is started by hand.
    future_release(&hosts, "next", &old, 1, "")?;
    hosts.orlop("upgrade --to next --only worker-2", 0)?;
    hosts.says("upgrade --to far --only worker-2", 1, "at most one release apart")?;
    let stop =
        "kill $(cat /run/orlop-keep.pid); while [ -d /proc/$(cat /run/orlop-node.pid) ]; do sleep 0.1; done";
    let said = hosts.on(
        4,
        &format!("{stop}; ! timeout 60 {} agent --node-name=worker-2 2>&1", hosts.path("far").display()),
    )?;
    ensure!(said.contains(&format!("this host has version {far} and the cluster has {old}")), "{said}");
    hosts.says("cluster apply", 0, "worker-2: start")?;
    Ok(())
}

fn check_retired_plugin_blocks_upgrade(hosts: &Hosts) -> Result<()> {
    install_retired_plugin(hosts)?;
    let parts = ["plugin node-name", "built for orlop:scheduler@1", "orlop plugin upgrade"];

    for program in ["orlop", "previous"] {
        let output = capture(hosts.command(hosts.path(program)).args(["upgrade", "--to", "orlop"]))?;
        let has_steps = parts.iter().all(|part| output.stderr.contains(part));
        ensure!(!output.success && has_steps, "{program}: {}", output.stderr);
    }
    hosts.says("doctor", 1, "upgrade-refused")?;

    replace_retired_plugin(hosts)?;
    hosts.says("upgrade --to orlop --dry-run", 0, "cannot be activated again").map(drop)
}

/// Packages the binary `$1` as version `$2`, with the scripts and the unit from `$0`, the `host/packaging` directory.
const PACK: &str = r#"
mkdir -p $1.d/DEBIAN $1.d/usr/bin $1.d/usr/lib/systemd/system $1.d/etc/orlop/policies && cd $1.d
ln ../$1 usr/bin/orlop && cp "$0"/debian/* DEBIAN/ && cp "$0/orlop.env" etc/orlop/
sed -i "/^#REMOVE#/r $0/remove.sh" DEBIAN/postinst DEBIAN/prerm DEBIAN/postrm && chmod 755 DEBIAN DEBIAN/p*
sed -i "/^Depends/d; s/@VERSION@/$2/; s/@ARCHITECTURE@/all/; s/@SIZE@/1/" DEBIAN/control
for role in server:agent agent:server; do
    sed "s/@ROLE@/${role%:*}/; s/@OTHER@/${role#*:}/; s/@FLAGS@//" "$0/orlop.service" >usr/lib/systemd/system/orlop-${role%:*}.service
done
cp "$0/orlop-supervisor.service" usr/lib/systemd/system/
dpkg-deb -Znone --build . ../$1.deb
"#;

#[test]
fn the_package_runs_a_supervisor_as_the_manual_says() -> Result<()> {
    let hosts = Hosts::start(&["sshd", "systemd"])?;
    hosts.write(
        "masters: [{name: only, address: @0, user: root, flags: [--runtime=runc, '@DISK', '@CACHE']}]",
    )?;
    hosts.orlop("cluster apply", 0)?;
    succeed(
        hosts.command("sh").args(["-ec", PACK]).arg(repository().join("host/packaging")).args(["orlop", OWN]),
    )?;
    let token = hosts.on(0, "orlop token create --master")?;
    let token = token.trim();
    let (package, master, own) = (hosts.path("orlop.deb"), hosts.lan.address(0), hosts.lan.address(1));
    let flags = format!("--server https://{master}:6443 --token {token} --host {own}");
    hosts.on(
        1,
        &format!("dpkg -i {}; echo 'ORLOP_FLAGS=\"{flags}\"' >>/etc/orlop/orlop.env", package.display()),
    )?;
    // The second start has a token that it no longer needs.
    for start in ["enable --now", "restart"] {
        hosts.on(1, &format!("systemctl {start} orlop-supervisor"))?;
        let page = || Ok(hosts.on(1, &format!("curl -ksf https://{own}:8443/")).ok());
        let log = || hosts.on(1, "journalctl -o cat -u orlop-supervisor").unwrap_or_default();
        eventually("the supervisor's page", page).with_context(log)?;
    }
    hosts.on(1, "echo 'a password that is long' | orlop supervisor user add ada; orlop supervisor user list | grep ada")?;
    hosts.on(1, "dpkg -r orlop; ! systemctl is-active orlop-supervisor").map(drop)
}

#[test]
fn a_machine_with_the_package_gets_packages() -> Result<()> {
    let hosts = Hosts::start(&["systemd"])?;
    let old = previous_release(&hosts)?;
    for (name, version) in [("orlop", OWN), ("previous", &old)] {
        succeed(
            hosts
                .command("sh")
                .args(["-ec", PACK])
                .arg(repository().join("host/packaging"))
                .args([name, version]),
        )?;
    }
    hosts.write("program: previous.deb\nmasters: [{name: only, address: @0, user: root, flags: [--runtime=runc, '@DISK', '@CACHE']}]")?;
    hosts.orlop("cluster apply", 0)?;
    hosts.settle(&[])?;
    let has = |version: &str| {
        let installed = hosts.on(0, "dpkg-query -Wf '${Version}' orlop")?;
        eventually(version, || {
            Ok(versions(&hosts).ok().filter(|runs| runs == version && installed == version))
        })
        .map(drop)
    };
    hosts.says("upgrade --to orlop", 1, "belongs to the package manager")?;
    hosts.says("upgrade --to orlop.deb", 0, "the API is unavailable")?;
    has(OWN)?;
    hosts.orlop("upgrade --rollback", 0)?;
    has(&old)?;

    // The package is unpacked, but the previous release keeps running until it no longer needs the retired module.
    install_retired_plugin(&hosts)?;
    let output = hosts.on(0, &format!("! dpkg -i {} 2>&1", hosts.path("orlop.deb").display()))?;
    ensure!(output.contains("plugin node-name") && versions(&hosts)? == old, "{output}");
    replace_retired_plugin(&hosts)?;
    hosts.on(0, "dpkg --configure orlop")?;
    has(OWN)?;

    hosts.orlop("cluster down --yes", 0)?;
    hosts
        .on(
            0,
            "test ! -e /usr/bin/orlop -a ! -e /etc/orlop -a ! -e /var/lib/orlop -a ! -e /usr/local/lib/orlop",
        )
        .map(drop)
}
