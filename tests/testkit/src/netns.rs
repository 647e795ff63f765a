//! Simulates hosts and pods as threads, each in its own network namespace, so that a test never touches the real host's
//! network. A namespace and its contents are destroyed when its last thread exits.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

use nix::sched::{CloneFlags, unshare};
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// How long a test waits for the kernel to reach a state.
pub const TIMEOUT: Duration = Duration::from_secs(20);

type Task = Box<dyn FnOnce() + Send>;

/// A thread in its own network namespace.
pub struct Netns {
    tasks: Option<mpsc::Sender<Task>>,
    tid: i32,
}

impl Netns {
    /// Creates a namespace with only a loopback interface.
    #[must_use]
    #[expect(clippy::new_without_default, reason = "it creates a kernel resource")]
    pub fn new() -> Self {
        let (tasks, work) = mpsc::channel::<Task>();
        let (ready, tid) = mpsc::channel();
        std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET)
                .expect("this test creates network namespaces and must run as root");
            ready.send(nix::unistd::gettid().as_raw()).unwrap();
            while let Ok(task) = work.recv() {
                task();
            }
        });
        let netns = Self { tasks: Some(tasks), tid: tid.recv().unwrap() };
        netns.ip("link set lo up");
        netns
    }

    /// The namespace's file.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/task/{}/ns/net", std::process::id(), self.tid))
    }

    /// Runs `task` in the namespace. Threads that it starts, and their children, inherit the namespace.
    pub fn run<T: Send + 'static>(&self, task: impl FnOnce() -> T + Send + 'static) -> T {
        let (reply, answer) = mpsc::channel();
        let task = Box::new(move || {
            let _ = reply.send(task());
        });
        self.tasks.as_ref().unwrap().send(task).unwrap();
        answer.recv().expect("the task panicked")
    }

    /// Runs a command in the namespace and asserts that it succeeds.
    pub fn command(&self, line: &str) -> String {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let line = line.to_owned();
        self.run(move || {
            let output = Command::new(&words[0]).args(&words[1..]).output().unwrap();
            let (out, err) =
                (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
            assert!(output.status.success(), "{line}: {err}");
            out.into_owned()
        })
    }

    /// Runs `ip` in the namespace.
    pub fn ip(&self, line: &str) -> String {
        self.command(&format!("ip {line}"))
    }

    /// Connects this namespace to another with a veth pair that has an address at each end.
    pub fn connect(&self, name: &str, address: &str, other: &Self, other_address: &str) {
        self.cable(name, other, "eth0");
        self.ip(&format!("addr add {address} dev {name}"));
        other.ip(&format!("addr add {other_address} dev eth0"));
    }

    /// Connects this namespace to another with a veth pair without addresses.
    pub fn cable(&self, name: &str, other: &Self, other_name: &str) {
        self.ip(&format!("link add {name} type veth peer name {other_name} netns {}", other.tid));
        self.ip(&format!("link set {name} up"));
        other.ip(&format!("link set {other_name} up"));
    }

    /// Creates a namespace at `NETWORK.2` whose default route goes through this one.
    #[must_use]
    pub fn routed(&self, name: &str, network: &str) -> Self {
        let guest = Self::new();
        self.run(|| std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap());
        self.connect(name, &format!("{network}.1/24"), &guest, &format!("{network}.2/24"));
        guest.ip(&format!("route add default via {network}.1"));
        guest
    }

    /// A switch that joins other namespaces: each gets an interface `eth0` with its address.
    #[must_use]
    pub fn switch(ports: &[(&Self, &str)]) -> Self {
        let switch = Self::new();
        switch.ip("link add switch type bridge");
        switch.ip("link set switch up");
        for (n, (other, address)) in ports.iter().enumerate() {
            switch.cable(&format!("port{n}"), other, "eth0");
            switch.ip(&format!("link set port{n} master switch"));
            other.ip(&format!("addr add {address} dev eth0"));
        }
        switch
    }

    /// Serves TCP and UDP on `port` of every address. Responds with `name` and the peer's address, then echoes each
    /// line.
    pub fn serve(&self, name: &str, port: u16) {
        let (name, udp_name) = (name.to_owned(), name.to_owned());
        self.run(move || {
            let listener = TcpListener::bind(("0.0.0.0", port)).unwrap();
            std::thread::spawn(move || {
                for stream in listener.incoming() {
                    let Ok(mut stream) = stream else { return };
                    let name = name.clone();
                    std::thread::spawn(move || {
                        let peer = stream.peer_addr().unwrap().ip();
                        let _ = stream.write_all(format!("{name} {peer}\n").as_bytes());
                        let mut buf = [0; 256];
                        while let Ok(n) = stream.read(&mut buf) {
                            if n == 0 || stream.write_all(&buf[..n]).is_err() {
                                return;
                            }
                        }
                    });
                }
            });
            let socket = UdpSocket::bind(("0.0.0.0", port)).unwrap();
            std::thread::spawn(move || {
                let mut buf = [0; 256];
                while let Ok((_, peer)) = socket.recv_from(&mut buf) {
                    let _ = socket.send_to(format!("{udp_name} {}\n", peer.ip()).as_bytes(), peer);
                }
            });
        });
    }

    /// Connects and reads the greeting: the server's name and the client address that it sees.
    ///
    /// # Errors
    /// If no server responds.
    pub fn dial(&self, to: SocketAddr) -> Result<Connection, std::io::Error> {
        let stream = self.open(to, Duration::from_secs(3))?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let mut connection = Connection { stream, server: String::new(), seen: String::new() };
        let greeting = connection.read_line()?;
        let (server, seen) = greeting.split_once(' ').unwrap_or_default();
        connection.server = server.to_owned();
        connection.seen = seen.to_owned();
        Ok(connection)
    }

    /// Returns whether a connection is established within the given time.
    #[must_use]
    pub fn reaches(&self, to: SocketAddr, patience: Duration) -> bool {
        self.open(to, patience).is_ok()
    }

    fn open(&self, to: SocketAddr, patience: Duration) -> Result<TcpStream, std::io::Error> {
        loop {
            match self.run(move || TcpStream::connect_timeout(&to, patience)) {
                // A child of this process has exited.
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
                other => return other,
            }
        }
    }

    /// Sends a UDP request until a response arrives, at most `tries` times.
    pub fn ask_udp(&self, from_port: u16, to: SocketAddr, tries: usize) -> Option<String> {
        self.run(move || {
            let started = Instant::now();
            let socket = loop {
                match UdpSocket::bind(("0.0.0.0", from_port)) {
                    Ok(socket) => break socket,
                    // A child between fork and exec still holds the previous socket.
                    Err(e) => assert!(started.elapsed() < TIMEOUT, "{e}"),
                }
            };
            socket.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
            for _ in 0..tries {
                let mut buf = [0; 256];
                if socket.send_to(b"?", to).is_err() {
                    continue;
                }
                if let Ok((n, _)) = socket.recv_from(&mut buf) {
                    let answer = String::from_utf8_lossy(&buf[..n]);
                    return Some(answer.split(' ').next().unwrap_or_default().to_owned());
                }
            }
            None
        })
    }
}

/// An open connection to a server that [`Netns::serve`] started.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    /// Name of the server that responded.
    pub server: String,
    /// The client's address as the server sees it.
    pub seen: String,
}

impl Connection {
    fn read_line(&mut self) -> Result<String, std::io::Error> {
        let mut line = Vec::new();
        let mut byte = [0];
        loop {
            match self.stream.read(&mut byte) {
                Ok(0) => return Err(std::io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
                // A child of this process has exited.
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(e),
            }
            if byte[0] == b'\n' {
                return Ok(String::from_utf8_lossy(&line).into_owned());
            }
            line.push(byte[0]);
        }
    }

    /// Returns whether the server still responds.
    ///
    /// # Errors
    /// If the connection is broken.
    pub fn echo(&mut self, text: &str) -> Result<bool, std::io::Error> {
        self.stream.write_all(format!("{text}\n").as_bytes())?;
        Ok(self.read_line()? == text)
    }
}

/// An address and a port.
#[must_use]
pub fn at(ip: &str, port: u16) -> SocketAddr {
    SocketAddr::new(ip.parse::<IpAddr>().unwrap(), port)
}

/// Waits until `done` returns true.
pub fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !done() {
        assert!(started.elapsed() < TIMEOUT, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A host in its own namespace, with a runtime whose threads are in it.
pub struct Host {
    /// Its namespace.
    pub netns: Netns,
    runtime: tokio::runtime::Handle,
    _stop: mpsc::Sender<()>,
}

impl Host {
    /// Creates a host with only a loopback interface.
    #[must_use]
    #[expect(clippy::new_without_default, reason = "it creates a kernel resource")]
    pub fn new() -> Self {
        let netns = Netns::new();
        let (handle, runtime) = mpsc::channel();
        let (stop, stopped) = mpsc::channel::<()>();
        netns.run(move || {
            std::thread::spawn(move || {
                let runtime = tokio::runtime::Builder::new_multi_thread()
                    .worker_threads(2)
                    .enable_all()
                    .build()
                    .unwrap();
                handle.send(runtime.handle().clone()).unwrap();
                let _ = stopped.recv();
            });
        });
        Self { netns, runtime: runtime.recv().unwrap(), _stop: stop }
    }

    /// Runs a future to completion on the host's threads.
    pub fn block<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let (reply, answer) = mpsc::channel();
        self.runtime.spawn(async move {
            let _ = reply.send(work.await);
        });
        answer.recv().expect("the task panicked")
    }

    /// Starts a future on the host's threads.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(work);
    }
}
