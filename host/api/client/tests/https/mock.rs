//! A server that answers as a test says, right or wrong.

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

/// How a request is answered.
pub(crate) enum Reply {
    /// Code, headers and body.
    Whole(u16, &'static [(&'static str, &'static str)], String),
    /// This, and then the stream breaks.
    Broken(String),
    /// This, and then nothing.
    Held(String),
    /// The same again and again.
    Endless(Bytes),
    /// No answer at all.
    Reset,
    /// Never.
    Never,
}

pub(crate) fn ok(body: impl ToString) -> Reply {
    Reply::Whole(200, &[], body.to_string())
}

/// A running server and what it was asked: method, path and query.
pub(crate) struct Mock {
    pub(crate) address: SocketAddr,
    pub(crate) asked: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    /// `answer` gets what is asked, and how many have asked before.
    pub(crate) async fn start(
        pki: &Pki,
        answer: impl Fn(&str, usize) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
        let mock = Self { address: listener.local_addr().unwrap(), asked: Arc::default() };
        let acceptor = TlsAcceptor::from(pki.server_config().unwrap());
        let (asked, answer) = (mock.asked.clone(), Arc::new(answer));
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (acceptor, asked, answer) = (acceptor.clone(), asked.clone(), answer.clone());
                tokio::spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let service = service_fn(move |request: http::Request<Incoming>| {
                        let what =
                            format!("{} {}", request.method(), request.uri().path_and_query().unwrap());
                        let before = asked.lock().len();
                        asked.lock().push(what.clone());
                        respond(answer(&what, before))
                    });
                    let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                    // The client ends as the test likes.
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
            // After the first part is on its way.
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
