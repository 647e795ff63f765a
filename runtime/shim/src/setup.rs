//! Daemonizes the shim and sets up the pod's namespaces.

use std::fs;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

use orlop_shim::protocol::{CREATE_AND_START, NETNS, PID_FILE, SOCKET};
use orlop_shim::sysctl::file_for;

use crate::container::Step;
use crate::error::Error;
use crate::server::Server;
use crate::sys;

/// Parses the arguments and forks. The child creates the namespaces and serves until it is shut down. The parent
/// returns once the child is listening.
pub(crate) fn run() -> Result<(), Error> {
    let mut args = std::env::args().skip(1).peekable();
    let launch = if args.next_if_eq(CREATE_AND_START).is_some() { Step::Create } else { Step::Run };
    let args: Vec<String> = args.collect();
    let [dir, runc, runc_root, namespaces, hostname, sysctls @ ..] = args.as_slice() else {
        return Err(Error::Usage);
    };
    std::env::set_current_dir(dir).map_err(Error::io(format_args!("enter {dir}")))?;
    let (ready, result_pipe) = sys::pipe().map_err(Error::io("create a pipe"))?;
    let child = sys::fork().map_err(Error::io("fork"))?;
    if child != 0 {
        drop(result_pipe);
        let mut response = String::new();
        fs::File::from(ready).read_to_string(&mut response).map_err(Error::io("wait for the shim"))?;
        return match response.strip_prefix("ok") {
            Some(_) => Ok(()),
            None if response.is_empty() => Err(Error::DiedDuringStartup),
            None => Err(Error::Startup(response)),
        };
    }
    drop(ready);
    // Do this before forking any further process: the host waits until every copy of stderr is closed.
    detach_stdio();
    let mut result_pipe = fs::File::from(result_pipe);
    match prepare(namespaces, hostname, sysctls) {
        Ok((signals, socket, pause)) => {
            let _ = result_pipe.write_all(b"ok");
            drop(result_pipe);
            Server::new(runc.clone(), runc_root.clone(), launch, pause, signals, socket).serve();
            sys::exit_now(0)
        }
        Err(error) => {
            let _ = result_pipe.write_all(error.report().as_bytes());
            sys::exit_now(1)
        }
    }
}

type Prepared = (std::os::fd::OwnedFd, std::os::fd::OwnedFd, i32);

fn prepare(namespaces: &str, hostname: &str, sysctls: &[String]) -> Result<Prepared, Error> {
    sys::setsid();
    let signals = sys::signal_fd().map_err(Error::io("set up signals"))?;
    sys::become_subreaper().map_err(Error::io("become a subreaper"))?;
    let own: Vec<&str> = namespaces.split(',').collect();
    let has = |name: &str| own.contains(&name);
    let mut flags = 0;
    for (name, flag) in
        [("net", libc::CLONE_NEWNET), ("ipc", libc::CLONE_NEWIPC), ("uts", libc::CLONE_NEWUTS)]
    {
        if has(name) {
            flags |= flag;
        }
    }
    let pid = if has("pid") { libc::CLONE_NEWPID } else { 0 };
    let pause = match own.iter().find_map(|name| name.strip_prefix("user=")) {
        Some(range) => create_user_namespace(flags | pid, range),
        None => sys::unshare(flags).and_then(|()| if pid == 0 { Ok(0) } else { sys::spawn_pause(pid) }),
    };
    let pause = pause.map_err(Error::io(format_args!("create the namespaces {namespaces}")))?;
    if has("net") {
        sys::loopback_up().map_err(Error::io("bring up lo"))?;
        fs::write(NETNS, b"").map_err(Error::io(format_args!("create {NETNS}")))?;
        sys::bind_mount(Path::new("/proc/self/ns/net"), Path::new(NETNS))
            .map_err(Error::io("pin the network namespace"))?;
    }
    if has("uts") && !hostname.is_empty() {
        sys::sethostname(hostname).map_err(Error::io(format_args!("set the hostname {hostname}")))?;
    }
    for sysctl in sysctls {
        let Some((name, value)) = sysctl.split_once('=') else {
            return Err(Error::SysctlWithoutValue(sysctl.clone()));
        };
        // Regardless of the host's checks, never set a sysctl that affects another pod or the node.
        let path = file_for(name, &own).map_err(Error::Sysctl)?;
        fs::write(Path::new("/proc/sys").join(&path), value)
            .map_err(Error::io(format_args!("set sysctl {name} to {value}")))?;
    }
    let socket =
        sys::listen(SOCKET, libc::SOCK_SEQPACKET).map_err(Error::io(format_args!("listen on {SOCKET}")))?;
    let record = format!("{} {} {pause}\n", std::process::id(), start_time().unwrap_or(0));
    orlop_durable::write_unsynced(PID_FILE, record, orlop_durable::PUBLIC)
        .map_err(Error::io(format_args!("write {PID_FILE}")))?;
    Ok((signals, socket, pause))
}

/// Has the pod's init process create the namespaces, so that its user namespace owns them. The shim then enters the
/// network, IPC and UTS namespaces, but not the user namespace.
fn create_user_namespace(namespaces: libc::c_int, range: &str) -> io::Result<i32> {
    let init = sys::spawn_pause(namespaces | libc::CLONE_NEWUSER)?;
    for map in ["uid_map", "gid_map"] {
        fs::write(format!("/proc/{init}/{map}"), format!("0 {}", range.replace(':', " ")))?;
    }
    ["net", "ipc", "uts"].iter().try_for_each(|name| sys::enter(&format!("/proc/{init}/ns/{name}")))?;
    Ok(init)
}

/// Returns our start time in clock ticks since boot. Together with the PID, it identifies a process uniquely.
fn start_time() -> Option<u64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(19)?.parse().ok()
}

/// Redirects the inherited stdin, stdout and stderr to `/dev/null`.
fn detach_stdio() {
    let null: io::Result<fs::File> = fs::File::options().read(true).write(true).open("/dev/null");
    if let Ok(null) = null {
        for fd in 0..3 {
            sys::replace(null.as_raw_fd(), fd);
        }
    }
}
