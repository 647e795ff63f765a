//! A CNI plugin that leaves the work to the host, whose socket has the name of this program and `.sock`.
//!
//! The host is sent the command, the sandbox, its network namespace and `CNI_ARGS`, a line each, then the configuration. It
//! answers `+` or `-`, then what is to be printed. Under the name `loopback` this is the plugin of that name, which containerd
//! calls for every pod.

use crate::sys;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

const VERSIONS: &str = r#"+{"cniVersion":"0.3.1","supportedVersions":["0.3.1"]}"#;
const LOOPBACK: &str = r#"+{"cniVersion":"0.3.1","interfaces":[{"name":"lo"}]}"#;

pub(crate) fn run(command: &str) -> ExitCode {
    let answer =
        answer(command).unwrap_or_else(|e| format!(r#"-{{"code":11,"msg":"orlop does not answer: {e}"}}"#));
    print!("{}", answer.get(1..).unwrap_or_default());
    if answer.starts_with('+') { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn answer(command: &str) -> io::Result<String> {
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
        // The interface goes with its namespace, and the host frees the address when it starts.
        Err(_) if command == "DEL" => return Ok("+".to_owned()),
        host => host?,
    };
    host.write_all(format!("{command}\n{id}\n{netns}\n{args}\n").as_bytes())?;
    io::copy(&mut io::stdin(), &mut host)?;
    host.shutdown(std::net::Shutdown::Write)?;
    let mut answer = String::new();
    host.read_to_string(&mut answer)?;
    Ok(answer)
}
