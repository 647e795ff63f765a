//! The program in the pods of `orlop doctor --probe`. It is part of the shim because every node has that small binary.
//!
//! `--probe` alone runs a server. `--probe CHECK=ARGUMENT…` runs checks concurrently, and prints `ok RESULT` or
//! `error MESSAGE` for each, in order. The doctor may be of another release, so checks and results must not change.
//!
//! | Check | Argument | Result |
//! |---|---|---|
//! | `resolve` | a host name | its addresses |
//! | `connect` | a TCP address and port | |
//! | `packets` | the address and port of a server | the size of the largest IP packet that returned, and the pod's MTU |
//! | `write` | a directory | |

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

/// The server's TCP and UDP port.
const PORT: u16 = 8080;
/// How long a check is retried, because a new pod or Service is not reachable immediately.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a packet must be lost before its size is taken for the cause.
const MAX_LOSSES: usize = 8;
const MAX_PACKET: usize = 65_535;
/// The sizes of the IP and UDP headers together.
const IPV4_HEADERS: usize = 28;
const IPV6_HEADERS: usize = 48;

pub(crate) fn run(checks: &[String]) -> ExitCode {
    if checks.is_empty() {
        let Err(error) = serve();
        eprintln!("cannot serve on port {PORT}: {error}");
        return ExitCode::FAILURE;
    }

    thread::scope(|scope| {
        let threads: Vec<_> = checks.iter().map(|text| scope.spawn(|| check(text))).collect();
        for thread in threads {
            match thread.join() {
                Ok(Ok(result)) => println!("ok {result}"),
                Ok(Err(error)) => println!("error {error}"),
                Err(_) => println!("error the check panicked"),
            }
        }
    });
    ExitCode::SUCCESS
}

/// Accepts TCP connections, and echoes UDP datagrams.
fn serve() -> io::Result<std::convert::Infallible> {
    // The first address serves both families. The second is for a kernel without IPv6.
    let addresses: [SocketAddr; 2] =
        [(Ipv6Addr::UNSPECIFIED, PORT).into(), (Ipv4Addr::UNSPECIFIED, PORT).into()];
    let listener = TcpListener::bind(&addresses[..])?;
    let socket = UdpSocket::bind(&addresses[..])?;
    println!("listening");

    thread::spawn(move || listener.incoming().for_each(drop));
    let mut buffer = vec![0; MAX_PACKET];
    loop {
        let (length, client) = socket.recv_from(&mut buffer)?;
        // The client reports a missing response.
        let _ = socket.send_to(&buffer[..length], client);
    }
}

fn check(text: &str) -> io::Result<String> {
    let (name, argument) = text.split_once('=').unwrap_or((text, ""));
    let address = || argument.parse::<SocketAddr>().map_err(io::Error::other);

    match name {
        "resolve" => {
            let addresses = retry(|| (argument, 0).to_socket_addrs())?;
            Ok(addresses.map(|address| address.ip().to_string()).collect::<Vec<_>>().join(" "))
        }
        "connect" => {
            let server = address()?;
            retry(|| TcpStream::connect_timeout(&server, RESPONSE_TIMEOUT)).map(|_| String::new())
        }
        "packets" => {
            let mtu = fs::read_to_string("/sys/class/net/eth0/mtu")?;
            let mtu = mtu.trim().parse::<usize>().map_err(io::Error::other)?.min(MAX_PACKET);
            Ok(format!("{} {mtu}", largest_packet(address()?, mtu)?))
        }
        "write" => write(Path::new(argument)).map(|()| String::new()),
        _ => Err(io::Error::other(format!("unknown check `{name}`"))),
    }
}

fn retry<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => thread::sleep(RETRY_INTERVAL),
            result => return result,
        }
    }
}

fn write(directory: &Path) -> io::Result<()> {
    let path = directory.join("probe");
    let content = b"probe\n".repeat(10_000);

    let mut file = File::create(&path)?;
    file.write_all(&content)?;
    file.sync_all()?;

    if fs::read(&path)? != content {
        return Err(io::Error::other("a file does not contain what was written"));
    }
    Ok(())
}

/// Returns the size of the largest IP packet, up to `mtu`, that reaches the server and returns.
fn largest_packet(server: SocketAddr, mtu: usize) -> io::Result<usize> {
    let headers = if server.is_ipv4() { IPV4_HEADERS } else { IPV6_HEADERS };
    let mut largest_returned = headers + 1;
    let mut smallest_lost = mtu + 1;

    let mut size = mtu;
    while size > largest_returned {
        if is_echoed(server, size - headers)? {
            largest_returned = size;
        } else {
            smallest_lost = size;
        }
        size = largest_returned.midpoint(smallest_lost);
    }
    Ok(largest_returned)
}

/// Sends a datagram and then a single byte. If the byte returns first, the datagram was lost, however slow the path is.
fn is_echoed(server: SocketAddr, length: usize) -> io::Result<bool> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;

    let mut buffer = vec![0; length];
    for _ in 0..MAX_LOSSES {
        let received = retry(|| {
            socket.send_to(&buffer, server)?;
            socket.send_to(&[0], server)?;
            socket.recv(&mut buffer)
        });

        match received {
            Ok(received) if received == length => return Ok(true),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(ErrorKind::TimedOut.into()),
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_a_path_is_found_despite_other_losses() {
        for limit in [576, 1379, 1449, 1450, 9000] {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            let server = socket.local_addr().unwrap();
            thread::spawn(move || {
                let mut buffer = [0; 2000];
                for count in 0.. {
                    let (length, client) = socket.recv_from(&mut buffer).unwrap();
                    if length == 1 || count % 3 != 0 && length + IPV4_HEADERS <= limit {
                        socket.send_to(&buffer[..length], client).unwrap();
                    }
                }
            });

            assert_eq!(largest_packet(server, 1450).unwrap(), limit.min(1450));
        }
    }
}
