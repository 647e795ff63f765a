//! An HTTP server that records its requests.

use anyhow::Result;
use std::cell::RefCell;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

pub(super) const TOKEN: &str = "a-long-and-secret-token";

pub(super) struct Provider {
    address: SocketAddr,
    incoming: Receiver<String>,
    requests: RefCell<Vec<String>>,
}

impl Provider {
    pub(super) fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;
        let (sender, incoming) = channel();

        std::thread::spawn(move || -> Result<()> {
            for (number, stream) in listener.incoming().enumerate() {
                let mut stream = stream?;
                let request = read_request(&stream);
                let (status, body) = respond(&request, number);
                sender.send(request)?;

                let length = body.len();
                write!(
                    stream,
                    "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
                )?;
            }
            Ok(())
        });
        Ok(Self { address, incoming, requests: RefCell::default() })
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Counts the requests that equal `METHOD PATH`.
    pub(super) fn count(&self, request: &str) -> usize {
        let mut requests = self.requests.borrow_mut();
        requests.extend(self.incoming.try_iter());
        requests.iter().filter(|received| *received == request).count()
    }
}

/// Reads a request without a body, and returns `METHOD PATH`.
fn read_request(stream: &TcpStream) -> String {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    head.first().map(|line| line.replace(" HTTP/1.1", "")).unwrap_or_default()
}

fn respond(request: &str, number: usize) -> (u16, String) {
    match request {
        "POST /down" => (503, String::new()),
        "POST /keys" => (201, format!("key-{number}")),
        "GET /token" => (200, format!("the token is {TOKEN}")),
        _ => (200, request.rsplit('/').next().unwrap_or_default().to_owned()),
    }
}
