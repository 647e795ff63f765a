//! A Debian guest under QEMU's software emulation, its network, and the files that it is given.

use anyhow::{Context, Result, ensure};
use orlop_tests::install::{apt, cached};
use orlop_tests::{NetNs, Running, artifact, binary, repository, succeed, within};
use sha2::{Digest, Sha256};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The longest wait for one step of an emulated CPU.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(10);

/// It includes x86-64-v2, which the precompiled plugins need.
const CPU: &str =
    "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt,+xsave,+xsaveopt,+avx,+avx2,+fma,+bmi1,+bmi2,+abm,+aes,+pclmulqdq";

/// What the guests of one test share: the cached image, and a disk that they mount at `/in`.
pub(crate) struct Files {
    image: PathBuf,
    directory: TempDir,
}

impl Files {
    /// Builds the image if it is not cached, and the Debian package of the binary under test.
    pub(crate) fn new() -> Result<Self> {
        apt(&["qemu-system-x86", "debootstrap", "dnsmasq-base", "e2fsprogs"])?;
        let script = include_str!("image.sh");
        let image = cached(&format!("guest-{:.12}", hex::encode(Sha256::digest(script))), |directory| {
            let mut unshare = Command::new("unshare");
            unshare.args(["--mount", "--pid", "--fork", "--kill-child", "sh", "-c", script]);
            succeed(unshare.current_dir(directory)).map(drop)
        })?;
        let this = Self { image, directory: tempfile::Builder::new().prefix("orlop-test-").tempdir()? };
        let busybox = artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?;
        let xtask = busybox.ancestors().nth(2).context("no target directory")?.join("debug/orlop-xtask");
        let mut package = Command::new(xtask);
        succeed(package.args(["package", "--binary"]).arg(binary()?).arg("--out").arg(this.input()))?;
        fs::copy(busybox, this.input().join("busybox.tar"))?;
        fs::copy(repository().join("tests/acceptance/tests/guest/guest.sh"), this.input().join("guest.sh"))?;
        Ok(this)
    }

    /// What is here when a guest is created appears in its `/in`.
    pub(crate) fn input(&self) -> PathBuf {
        self.directory.path().join("in")
    }
}

/// Creates the bridge 10.214.0.1/24, with a DHCP and DNS server that knows `outside.example`. Guest N gets 10.214.0.1N.
pub(crate) fn lan(netns: &NetNs) -> Result<Running> {
    let bridge = "ip link add lan up type bridge && ip address add 10.214.0.1/24 dev lan";
    succeed(netns.command("sh").args(["-c", bridge]))?;
    let flags = "--keep-in-foreground --conf-file=/dev/null --pid-file= --leasefile-ro --no-resolv --no-hosts --no-ping \
                 --bind-interfaces --listen-address=10.214.0.1 --local=/#/ --host-record=outside.example,192.0.2.80 \
                 --dhcp-range=10.214.0.0,static --dhcp-host=52:54:00:00:00:01,10.214.0.11 \
                 --dhcp-host=52:54:00:00:00:02,10.214.0.12";
    Ok(Running(netns.command("dnsmasq").args(flags.split(' ')).spawn()?))
}

/// The host `vmN`. Its disk survives reboots and power cuts.
pub(crate) struct Guest {
    qemu: Command,
    running: Option<Running>,
    directory: TempDir,
}

impl Guest {
    /// Starts to boot a new guest on the [`lan`].
    pub(crate) fn new(files: &Files, netns: &NetNs, n: u8) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("orlop-test-").tempdir()?;
        let setup = format!(
            "ip tuntap add tap{n} mode tap && ip link set tap{n} master lan up && ln -s \"$0\" image && \
             cp --sparse=always image/disk disk && mkfs.ext4 -qd \"$1\" input 4G"
        );
        let mut sh = netns.command("sh");
        succeed(sh.args(["-c", &setup]).arg(&files.image).arg(files.input()).current_dir(&directory))?;
        // What the guest has written is in the host's page cache, which outlives QEMU, so no flush is needed.
        let machine = format!(
            "-m 1536 -cpu {CPU} -display none -no-reboot -serial file:console -kernel image/vmlinuz -initrd image/initrd.img \
             -drive file=disk,format=raw,if=virtio,cache=unsafe -drive file=input,format=raw,if=virtio,readonly=on \
             -device virtio-rng-pci -device virtio-serial -chardev socket,id=shell,path=shell,server=on,wait=off \
             -device virtserialport,chardev=shell,name=shell \
             -nic tap,ifname=tap{n},script=no,downscript=no,model=virtio-net-pci,mac=52:54:00:00:00:0{n} -append"
        );
        let kernel = format!(
            "root=/dev/vda rw quiet console=ttyS0 mitigations=off net.ifnames=0 cryptomgr.notests init_on_alloc=0 \
             systemd.default_timeout_start_sec=600 systemd.hostname=vm{n}"
        );
        let mut qemu = netns.command("qemu-system-x86_64");
        qemu.args(machine.split(' ')).arg(kernel).current_dir(&directory).stdin(Stdio::null());
        let mut this = Self { qemu, running: None, directory };
        this.power_on()?;
        Ok(this)
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn power_on(&mut self) -> Result<()> {
        self.running = Some(Running(self.qemu.spawn()?));
        Ok(())
    }

    /// Kills QEMU: whatever the guest has not written to its disk is lost.
    pub(crate) fn cut_power(&mut self) {
        self.running = None;
    }

    /// Runs `systemctl VERB`, waits until the guest is off, and returns the output of its console.
    pub(crate) fn shut_down(&mut self, verb: &str) -> Result<String> {
        // The shell may be stopped before it answers.
        let _ = self.send(&format!("systemctl {verb}"))?.read_until(0, &mut Vec::new());
        let mut qemu = self.running.take().context("the guest is off")?;
        within(TIMEOUT, "the guest to shut down", || Ok(qemu.0.try_wait()?))
            .with_context(|| self.console())?;
        Ok(self.console())
    }

    /// Runs a Bash script as root in `/in`, with the functions of `guest.sh`, once the guest has booted. Returns its output.
    pub(crate) fn run(&self, script: &str) -> Result<String> {
        let mut shell = self.send(script)?;
        let mut field = || {
            let mut bytes = Vec::new();
            shell.read_until(0, &mut bytes)?;
            ensure!(bytes.pop() == Some(0), "the guest is off");
            Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
        };
        let output = field().with_context(|| format!("no answer to `{script}`:\n{}", self.console()))?;
        ensure!(field()? == "0", "`{script}` failed:\n{output}");
        Ok(output)
    }

    /// The end of Orlop's log, for an error message.
    pub(crate) fn log(&self) -> String {
        self.run("journalctl --no-pager --output cat --lines 80 --unit 'orlop-*'")
            .unwrap_or_else(|error| format!("{error:#}"))
    }

    fn send(&self, script: &str) -> Result<BufReader<UnixStream>> {
        let socket = self.directory().join("shell");
        let mut shell = orlop_tests::eventually("QEMU to listen", || Ok(UnixStream::connect(&socket).ok()))?;
        shell.set_read_timeout(Some(TIMEOUT))?;
        shell.write_all(format!(". /in/guest.sh; {script}\0").as_bytes())?;
        Ok(BufReader::new(shell))
    }

    fn console(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.directory().join("console")).unwrap_or_default()).into_owned()
    }
}

/// Waits until `probe` succeeds; fails with its last error.
pub(crate) fn retry<T>(what: &str, mut probe: impl FnMut() -> Result<T>) -> Result<T> {
    let mut last = String::new();
    println!("waiting for {what}");
    within(TIMEOUT, what, || {
        let result = probe().map_err(|error| last = format!("{error:#}")).ok();
        if result.is_none() {
            // Each probe costs the guest's only CPU a TLS handshake.
            std::thread::sleep(Duration::from_secs(2));
        }
        Ok(result)
    })
    .with_context(|| last)
}
