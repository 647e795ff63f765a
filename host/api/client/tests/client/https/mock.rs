//! A mock server whose responses, valid or not, are scripted by the test.

use super::cluster::LOCAL;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use orlop_pki::Pki;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// The response to a request.
pub(crate) enum Reply {
    /// Code, headers and body.
    Whole(u16, &'static [(&'static str, &'static str)], String),
    /// Sends this body, then breaks the stream.
    Broken(String),
    /// Sends this body, then keeps the stream open.
    Held(String),
    /// Repeats this chunk forever.
    Endless(Bytes),
    /// Resets the stream without a response.
    Reset,
    /// Never responds.
    Never,
}

pub(crate) fn ok(body: impl ToString) -> Reply {
    Reply::Whole(200, &[], body.to_string())
}

/// A running server and the requests that it has received: method, path and query.
pub(crate) struct Mock {
    pub(crate) address: SocketAddr,
    pub(crate) asked: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    /// Starts a server. `script` is called with each request and the number of earlier requests.
    pub(crate) async fn start(
        pki: &Pki,
        script: impl Fn(&str, usize) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
        let mock = Self { address: listener.local_addr().unwrap(), asked: Arc::default() };
        let acceptor = TlsAcceptor::from(pki.server_config().unwrap());
        let (asked, script) = (mock.asked.clone(), Arc::new(script));
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (acceptor, asked, script) = (acceptor.clone(), asked.clone(), script.clone());
                tokio::spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let service = service_fn(move |request: http::Request<Incoming>| {
                        let what =
                            format!("{} {}", request.method(), request.uri().path_and_query().unwrap());
                        let before = asked.lock().len();
                        asked.lock().push(what.clone());
                        respond(script(&what, before))
                    });
                    let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                    // The client may disconnect at any time.
                    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        mock
    }

    pub(crate) fn count(&self, begins: &str) -> usize {
        self.asked.lock().iter().filter(|what| what.starts_with(begins)).count()
    }
}

type Body = http_body_util::combinators::UnsyncBoxBody<Bytes, io::Error>;

async fn respond(reply: Reply) -> Result<http::Response<Body>, io::Error> {
    let broken = || io::Error::other("broken on purpose");
    let first = |text: String| stream::iter([Ok(Frame::data(Bytes::from(text)))]);
    let (code, headers, body) = match reply {
        Reply::Reset => return Err(broken()),
        Reply::Never => return std::future::pending().await,
        Reply::Whole(code, headers, text) => (code, headers, StreamBody::new(first(text)).boxed_unsync()),
        Reply::Broken(text) => {
            // Break the stream only after the first part has been sent.
            let end = stream::once(async move {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                Err(broken())
            });
            (200, &[][..], StreamBody::new(first(text).chain(end)).boxed_unsync())
        }
        Reply::Held(text) => {
            (200, &[][..], StreamBody::new(first(text).chain(stream::pending())).boxed_unsync())
        }
        Reply::Endless(part) => (
            200,
            &[][..],
            StreamBody::new(stream::repeat_with(move || Ok(Frame::data(part.clone())))).boxed_unsync(),
        ),
    };
    let mut response = http::Response::new(body);
    *response.status_mut() = http::StatusCode::from_u16(code).unwrap();
    for (name, value) in headers {
        response.headers_mut().insert(*name, http::HeaderValue::from_static(value));
    }
    Ok(response)
}
