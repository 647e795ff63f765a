//! Checks that a host with an NVIDIA GPU has what pods need to use it. This needs no API, so it also works on a worker.

use crate::{HERE, Report};
use std::fs;
use std::path::{Path, PathBuf};

const NVIDIA_VENDOR: &str = "0x10de";
/// The PCI base class of VGA and 3D controllers.
const DISPLAY_CLASS: &str = "0x03";
/// Where the GPU Operator installs the toolkit, outside the `PATH`.
const OPERATOR_TOOLKIT: &str = "usr/local/nvidia/toolkit";
/// The process names of the device plugin and the DRA driver, which the kernel truncates to 15 bytes.
const DEVICE_PLUGIN: &str = "nvidia-device-p";
const DRA_DRIVER: &str = "gpu-kubelet-plu";

pub(crate) fn examine(report: &mut Report) {
    let has_toolkit =
        ["nvidia-container-runtime", "nvidia-ctk"].iter().any(|it| orlop_preflight::which(it).is_some());
    check(Path::new("/"), has_toolkit, report);
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn starts_with(file: &Path, prefix: &str) -> bool {
    fs::read_to_string(file).is_ok_and(|text| text.starts_with(prefix))
}

fn check(root: &Path, has_toolkit: bool, report: &mut Report) {
    let is_bound =
        |gpu: &Path, driver| fs::read_link(gpu.join("driver")).is_ok_and(|it| it.ends_with(driver));
    let mut gpus: Vec<PathBuf> = entries(&root.join("sys/bus/pci/devices"))
        .filter(|it| {
            starts_with(&it.join("vendor"), NVIDIA_VENDOR) && starts_with(&it.join("class"), DISPLAY_CLASS)
        })
        // Such a GPU is set aside for virtual machines.
        .filter(|gpu| !is_bound(gpu, "vfio-pci"))
        .collect();
    gpus.sort();
    let Some(first) = gpus.first() else { return };
    report.mark_examined("GPUs of the machine");
    let runs = |name| entries(&root.join("proc")).any(|process| starts_with(&process.join("comm"), name));
    let unbound = gpus.iter().find(|gpu| !is_bound(gpu, "nvidia"));
    let (code, problem, remedy) = match (runs(DEVICE_PLUGIN), runs(DRA_DRIVER)) {
        _ if unbound.is_some() => (
            "gpu-driver-missing",
            "the kernel module nvidia does not drive it",
            "install NVIDIA's driver and reboot; `nvidia-smi` must list the GPU",
        ),
        // The DRA driver brings its own CDI hook.
        (_, false) if !has_toolkit && !root.join(OPERATOR_TOOLKIT).is_dir() => (
            "gpu-toolkit-missing",
            "the NVIDIA Container Toolkit is not installed",
            "install NVIDIA's package nvidia-container-toolkit",
        ),
        (false, false) => (
            "gpu-not-advertised",
            "neither NVIDIA's device plugin nor its DRA driver runs here",
            "install one of them; their charts select nodes with the label nvidia.com/gpu.present=true",
        ),
        (true, true) => (
            "gpu-advertised-twice",
            "both NVIDIA's device plugin and its DRA driver run here, so two pods can get the same GPU",
            "remove one of them from this node",
        ),
        _ => return,
    };
    let address = unbound.unwrap_or(first).file_name().unwrap_or_default().display();
    report.warning(code, HERE, &format!("it has an NVIDIA GPU at {address}, but {problem}"), remedy);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_missing_step_is_reported() {
        for (class, driver, has_toolkit, processes, expected) in [
            ("0x040300", "snd_hda_intel", false, &[][..], ""),
            ("0x030200", "vfio-pci", false, &[], ""),
            ("0x030000", "nouveau", false, &[], "gpu-driver-missing"),
            ("0x030200", "nvidia", false, &[DEVICE_PLUGIN], "gpu-toolkit-missing"),
            ("0x030200", "nvidia", true, &["systemd"], "gpu-not-advertised"),
            ("0x030200", "nvidia", true, &[DEVICE_PLUGIN], ""),
            ("0x030200", "nvidia", false, &[DRA_DRIVER], ""),
            ("0x030200", "nvidia", true, &[DEVICE_PLUGIN, DRA_DRIVER], "gpu-advertised-twice"),
        ] {
            let (root, gpu) = (tempfile::tempdir().unwrap(), "sys/bus/pci/devices/0000:01:00.0");
            let write = |directory: &str, name, text: &str| {
                fs::create_dir_all(root.path().join(directory)).unwrap();
                fs::write(root.path().join(directory).join(name), format!("{text}\n")).unwrap();
            };
            write(gpu, "vendor", NVIDIA_VENDOR);
            write(gpu, "class", class);
            std::os::unix::fs::symlink(format!("../drivers/{driver}"), root.path().join(gpu).join("driver"))
                .unwrap();
            processes.iter().enumerate().for_each(|(pid, name)| write(&format!("proc/{pid}"), "comm", name));
            let mut report = Report::default();
            check(root.path(), has_toolkit, &mut report);
            assert_eq!(report.findings.iter().map(|it| &*it.code).collect::<String>(), expected, "{driver}");
        }
    }
}
