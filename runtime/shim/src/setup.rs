//! Turns the freshly started process into the pod's supervisor.

use std::fs;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::path::Path;

use orlop_shim::protocol::{NETNS, PID_FILE, SOCKET};
use orlop_shim::sysctl::file_for;

use crate::server::Server;
use crate::sys;

/// Parses the arguments, forks, and in the child makes the namespaces and serves until shut down. The
/// parent returns when the child serves.
pub(crate) fn run() -> Result<(), String> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [dir, runc, runc_root, namespaces, hostname, sysctls @ ..] = args.as_slice() else {
        return Err("usage: orlop-shim DIR RUNC RUNC_ROOT NAMESPACES HOSTNAME [SYSCTL=VALUE...]".to_owned());
    };
    std::env::set_current_dir(dir).map_err(|e| format!("enter {dir}: {e}"))?;
    let (ready, tell) = sys::pipe().map_err(|e| format!("make a pipe: {e}"))?;
    let child = sys::fork().map_err(|e| format!("fork: {e}"))?;
    if child != 0 {
        drop(tell);
        let mut answer = String::new();
        fs::File::from(ready).read_to_string(&mut answer).map_err(|e| format!("wait for the shim: {e}"))?;
        return match answer.strip_prefix("ok") {
            Some(_) => Ok(()),
            None if answer.is_empty() => Err("the shim died while starting".to_owned()),
            None => Err(answer),
        };
    }
    drop(ready);
    // Before anything is forked off: our starter waits until nobody has its stderr any more.
    detach_stdio();
    let mut tell = fs::File::from(tell);
    match prepare(namespaces, hostname, sysctls) {
        Ok((signals, socket, pause)) => {
            let _ = tell.write_all(b"ok");
            drop(tell);
            Server::new(runc.clone(), runc_root.clone(), pause, signals, socket).serve();
            sys::exit_now(0)
        }
        Err(message) => {
            let _ = tell.write_all(message.as_bytes());
            sys::exit_now(1)
        }
    }
}

type Prepared = (std::os::fd::OwnedFd, std::os::fd::OwnedFd, i32);

fn prepare(namespaces: &str, hostname: &str, sysctls: &[String]) -> Result<Prepared, String> {
    sys::setsid();
    let signals = sys::signal_fd().map_err(|e| format!("set up signals: {e}"))?;
    sys::become_subreaper().map_err(|e| format!("become a subreaper: {e}"))?;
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
        Some(range) => with_users(flags | pid, range),
        None => sys::unshare(flags).and_then(|()| if pid == 0 { Ok(0) } else { sys::spawn_pause(pid) }),
    };
    let pause = pause.map_err(|e| format!("make the namespaces {namespaces}: {e}"))?;
    if has("net") {
        sys::loopback_up().map_err(|e| format!("bring up lo: {e}"))?;
        fs::write(NETNS, b"").map_err(|e| format!("create {NETNS}: {e}"))?;
        sys::bind_mount(Path::new("/proc/self/ns/net"), Path::new(NETNS))
            .map_err(|e| format!("pin the network namespace: {e}"))?;
    }
    if has("uts") && !hostname.is_empty() {
        sys::sethostname(hostname).map_err(|e| format!("set the host name {hostname}: {e}"))?;
    }
    for sysctl in sysctls {
        let Some((name, value)) = sysctl.split_once('=') else {
            return Err(format!("sysctl {sysctl} has no value"));
        };
        // Whatever our caller lets through: nothing that another pod or the machine would feel.
        let path = file_for(name, &own)?;
        fs::write(Path::new("/proc/sys").join(&path), value)
            .map_err(|e| format!("set sysctl {name} to {value}: {e}"))?;
    }
    let socket = sys::listen(SOCKET, libc::SOCK_SEQPACKET).map_err(|e| format!("serve {SOCKET}: {e}"))?;
    let record = format!("{} {} {pause}\n", std::process::id(), start_time().unwrap_or(0));
    orlop_durable::write_unsynced(PID_FILE, record, orlop_durable::PUBLIC)
        .map_err(|e| format!("write {PID_FILE}: {e}"))?;
    Ok((signals, socket, pause))
}

/// Lets the pod's init make the namespaces, so that they belong to its user namespace, and follows it into all but that.
fn with_users(namespaces: libc::c_int, range: &str) -> io::Result<i32> {
    let init = sys::spawn_pause(namespaces | libc::CLONE_NEWUSER)?;
    for map in ["uid_map", "gid_map"] {
        fs::write(format!("/proc/{init}/{map}"), format!("0 {}", range.replace(':', " ")))?;
    }
    ["net", "ipc", "uts"].iter().try_for_each(|name| sys::enter(&format!("/proc/{init}/ns/{name}")))?;
    Ok(init)
}

/// Our start time in clock ticks since boot: with the pid it names a process uniquely.
fn start_time() -> Option<u64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(19)?.parse().ok()
}

/// Lets go of whatever our starter gave us as stdin, stdout and stderr.
fn detach_stdio() {
    let null: io::Result<fs::File> = fs::File::options().read(true).write(true).open("/dev/null");
    if let Ok(null) = null {
        for fd in 0..3 {
            sys::replace(null.as_raw_fd(), fd);
        }
    }
}
