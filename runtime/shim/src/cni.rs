//! A CNI plugin that forwards each call to the host. The host's socket is this binary's path with `.sock` appended.
//!
//! The request has one line each for the command, the sandbox, its network namespace and `CNI_ARGS`, followed by the
//! configuration. The response is `+` or `-`, followed by the text to print. When invoked as `loopback`, the binary
//! acts as that plugin, which containerd calls for every pod.

use crate::sys;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

const VERSIONS: &str = r#"+{"cniVersion":"0.3.1","supportedVersions":["0.3.1"]}"#;
const LOOPBACK: &str = r#"+{"cniVersion":"0.3.1","interfaces":[{"name":"lo"}]}"#;

pub(crate) fn run(command: &str) -> ExitCode {
    let response = forward(command)
        .unwrap_or_else(|e| format!(r#"-{{"code":11,"msg":"orlop is not responding: {e}"}}"#));
    print!("{}", response.get(1..).unwrap_or_default());
    if response.starts_with('+') { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn forward(command: &str) -> io::Result<String> {
    let [id, netns, args] =
        ["CNI_CONTAINERID", "CNI_NETNS", "CNI_ARGS"].map(|name| std::env::var(name).unwrap_or_default());
    let program = std::env::current_exe()?;
    match command {
        "VERSION" => return Ok(VERSIONS.to_owned()),
        "ADD" => sys::enter(&netns).and_then(|()| sys::loopback_up())?,
        _ => {}
    }
    if program.ends_with("loopback") {
        return Ok(LOOPBACK.to_owned());
    }
    let mut host = match UnixStream::connect(std::fs::read_link(program.with_extension("sock"))?) {
        // The interface disappears with its namespace, and the host releases the address at its next start.
        Err(_) if command == "DEL" => return Ok("+".to_owned()),
        host => host?,
    };
    host.write_all(format!("{command}\n{id}\n{netns}\n{args}\n").as_bytes())?;
    io::copy(&mut io::stdin(), &mut host)?;
    host.shutdown(std::net::Shutdown::Write)?;
    let mut response = String::new();
    host.read_to_string(&mut response)?;
    Ok(response)
}
