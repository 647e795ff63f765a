//! Checks of one host that need no API.

use crate::notes::Run;
use crate::{HERE, Report, Target};
use jiff::Timestamp;
use std::path::Path;

/// The store refuses ordinary writes below this much free space, and sooner if its tables are large.
const STORE_RESERVE: u64 = 64 << 20;
/// Warn when less than one part in this many of a certificate's lifetime is left. Renewal is due earlier.
const EXPIRY_WARNING_DIVISOR: i64 = 20;

pub(crate) fn examine(target: &Target, run: &Run, report: &mut Report) {
    disk(&target.data, report);
    certificates(&target.data.join("pki"), Timestamp::now(), report);
    for (program, package) in
        run.programs.iter().filter(|(program, _)| orlop_preflight::which(program).is_none())
    {
        report.error(
            "program-missing",
            HERE,
            &format!("{program} is not installed"),
            &orlop_preflight::install(&[package]),
        );
    }
    run.warnings.iter().for_each(|warning| crate::nodes::warn_of_setting(HERE, warning, report));

    if target.runs && run.is_node_deleted {
        let remedy = "restart it to register the Node again, or run `orlop stop` and `orlop reset`";
        report.error("node-deleted", HERE, "its Node was deleted, so it runs no pods", remedy);
    }
    if target.runs {
        kernel(report);
        crate::gpus::examine(report);
    } else {
        ports(run, report);
        crate::exits::explain(run, report);
    }
    report.mark_examined("process, programs, disk and certificates of the machine");
}

fn disk(data: &Path, report: &mut Report) {
    let Ok(disk) = nix::sys::statvfs::statvfs(data) else { return };
    let (free, place) = (disk.blocks_available() * disk.fragment_size(), data.display());
    let room = format!(
        "the disk of {place} has {} MiB of {} free",
        free >> 20,
        (disk.blocks() * disk.fragment_size()) >> 20
    );
    let remedy = format!(
        "free some space: `du -xsh {place}/*` shows what uses it, and `orlop image list` shows the images"
    );
    if disk.flags().contains(nix::sys::statvfs::FsFlags::ST_RDONLY) {
        let remedy = "check `dmesg` for disk errors; repair the disk and remount it read-write";
        report.error("disk-failing", HERE, &format!("the disk of {place} cannot be written"), remedy);
    } else if free < STORE_RESERVE {
        report.error("disk-full", HERE, &room, &remedy);
    } else if disk.files() > 0 && disk.files_available() < disk.files() / 100 {
        let cause = format!("the disk of {place} has {} inodes left", disk.files_available());
        report.error(
            "disk-full",
            HERE,
            &cause,
            &format!("remove small files: `du -xs --inodes {place}/*` shows where they are"),
        );
    } else if disk.blocks_available() < disk.blocks() / 10 {
        report.warning(
            "disk-low",
            HERE,
            &format!("{room}; below 10%, pods that fill it are evicted"),
            &remedy,
        );
    }
}

fn certificates(directory: &Path, now: Timestamp, report: &mut Report) {
    let mut files: Vec<_> =
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|it| it == "crt") && path.is_file());
    files.sort();
    for path in files {
        let subject = format!("certificate {}", path.display());
        match std::fs::read_to_string(&path).ok().as_deref().and_then(orlop_pki::describe) {
            Some(it) => certificate(&subject, &it, now, report),
            None => {
                let remedy = "restart the node, which issues it again; restore a CA from a backup, and run `orlop rejoin` on a worker that has lost its client certificate";
                report.error("certificate-damaged", &subject, "the file contains no certificate", remedy);
            }
        }
    }
}

/// Checks a certificate's validity period.
pub(crate) fn certificate(subject: &str, it: &orlop_pki::Description, now: Timestamp, report: &mut Report) {
    let date = |second| Timestamp::from_second(second).unwrap_or_default();
    let remedy = match it.is_ca {
        true => "create a new CA: `orlop certs rotate KIND`; `orlop certs` lists them",
        false => {
            "check the clock; then run `orlop certs renew`, or restart the node; a worker whose certificate \
             has expired needs a new token"
        }
    };
    let left = it.until.saturating_sub(now.as_second());
    if left < 0 {
        report.error(
            "certificate-expired",
            subject,
            &format!("it expired at {}; the time is now {now:.0}", date(it.until)),
            remedy,
        );
    } else if it.from > now.as_second() {
        let cause = format!("it is not valid before {}, and the time is now {now:.0}", date(it.from));
        report.error("clock-skew", subject, &cause, "set the clock: `timedatectl set-ntp true`");
    } else if left < it.until.saturating_sub(it.from) / EXPIRY_WARNING_DIVISOR {
        report.warning(
            "certificate-expiring",
            subject,
            &format!("it expires at {}, and has not been renewed", date(it.until)),
            remedy,
        );
    }
}

fn kernel(report: &mut Report) {
    for (setting, loss) in [
        ("net.ipv4.ip_forward", "pods cannot reach anything outside their node"),
        ("net.bridge.bridge-nf-call-iptables", "Services do not work between pods of this node"),
    ] {
        let remedy = match std::fs::read_to_string(Path::new("/proc/sys").join(setting.replace('.', "/"))) {
            Ok(value) if value.trim() != "0" => continue,
            Ok(_) => format!(
                "run `sysctl -w {setting}=1`, and remove the setting in /etc/sysctl.d that turns it off"
            ),
            Err(_) => "`modprobe br_netfilter`, and restart the node".to_owned(),
        };
        report.error("kernel-setting", HERE, &format!("{setting} is off: {loss}"), &remedy);
    }
}

/// Checks the ports of a stopped node. Any listener on them is another process.
fn ports(run: &Run, report: &mut Report) {
    let address = run.api.map_or([0, 0, 0, 0].into(), |api| api.ip());
    for (flag, port) in &run.ports {
        if std::net::TcpListener::bind((address, *port))
            .is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse)
        {
            let remedy =
                format!("stop it (`ss -ltnp sport = {port}` shows it), or choose another port with {flag}");
            report.error("port-taken", HERE, &format!("another process listens on port {port}"), &remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_checked_against_the_time() {
        let directory = tempfile::tempdir().unwrap();
        let mut wish = rcgen::CertificateParams::default();
        (wish.not_before, wish.not_after) =
            (rcgen::date_time_ymd(2030, 1, 1), rcgen::date_time_ymd(2031, 1, 1));
        let made = wish.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        std::fs::write(directory.path().join("apiserver.crt"), made.pem()).unwrap();
        for (day, code) in [
            ("2029-12-01", "clock-skew"),
            ("2030-10-01", ""),
            ("2030-12-25", "certificate-expiring"),
            ("2031-01-02", "certificate-expired"),
        ] {
            let mut report = Report::default();
            certificates(directory.path(), format!("{day}T00:00:00Z").parse().unwrap(), &mut report);
            assert_eq!(report.findings.iter().map(|it| &*it.code).collect::<String>(), code, "{day}");
        }
    }
}
