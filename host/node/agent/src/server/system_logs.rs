//! `/logs/`: serves the files below `/var/log`, as the kubelet does.
//!
//! Symlinks are followed, but never out of that directory, so a pod that writes there cannot expose the rest of the
//! host.

use super::routes::{ErrorResponse, HandlerResult};
use crate::volumes::subpath::open_beneath;
use axum::body::Body;
use axum::extract::Path as UrlPath;
use axum::response::{Html, IntoResponse};
use http::StatusCode;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use tokio_util::io::ReaderStream;

const ROOT: &str = "/var/log";

pub(super) async fn root() -> HandlerResult {
    show(Path::new(ROOT), String::new()).await
}

pub(super) async fn below(UrlPath(path): UrlPath<String>) -> HandlerResult {
    show(Path::new(ROOT), path).await
}

enum Found {
    Directory(String),
    File(File),
}

async fn show(root: &'static Path, path: String) -> HandlerResult {
    let opened = tokio::task::spawn_blocking(move || open(root, &path)).await;
    match opened.map_err(io::Error::other).and_then(|found| found) {
        Ok(Found::Directory(list)) => Ok(Html(list).into_response()),
        Ok(Found::File(file)) => {
            let stream = ReaderStream::new(tokio::fs::File::from_std(file));
            Ok(([("content-type", "text/plain; charset=utf-8")], Body::from_stream(stream)).into_response())
        }
        Err(error) => Err(refusal(&error)),
    }
}

fn refusal(error: &io::Error) -> ErrorResponse {
    match error.kind() {
        io::ErrorKind::PermissionDenied => (StatusCode::FORBIDDEN, "403 Forbidden".to_owned()),
        // This includes paths that lead out of the directory.
        _ => (StatusCode::NOT_FOUND, "404 page not found".to_owned()),
    }
}

fn open(root: &Path, path: &str) -> io::Result<Found> {
    let path = path.trim_matches('/');
    let file = open_beneath(root, Path::new(if path.is_empty() { "." } else { path }))?;
    let kind = file.metadata()?.file_type();
    if kind.is_file() {
        return Ok(Found::File(file));
    }
    if !kind.is_dir() {
        return Err(io::ErrorKind::NotFound.into());
    }
    let mut names = Vec::new();
    for entry in std::fs::read_dir(format!("/proc/self/fd/{}", file.as_raw_fd()))? {
        let entry = entry?;
        let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
        names.push(format!("{}{slash}", entry.file_name().to_string_lossy()));
    }
    names.sort_unstable();
    let lines = names.iter().map(|name| format!("<a href=\"{}\">{}</a>\n", link(name), escape_html(name)));
    Ok(Found::Directory(format!("<pre>\n{}</pre>\n", lines.collect::<String>())))
}

/// Encodes a name as a relative URL.
fn link(name: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');
    utf8_percent_encode(name, ESCAPED).to_string()
}

fn escape_html(name: &str) -> String {
    name.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&#34;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn files_are_shown_and_links_stay_within() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("log");
        std::fs::create_dir_all(root.join("pods")).unwrap();
        std::fs::write(root.join("a <b>"), "hello").unwrap();
        std::fs::write(dir.path().join("secret"), "x").unwrap();
        std::os::unix::fs::symlink("../secret", root.join("out")).unwrap();
        std::os::unix::fs::symlink("a <b>", root.join("in")).unwrap();
        let Ok(Found::Directory(list)) = open(&root, "") else { panic!("a list") };
        assert_eq!(
            list,
            "<pre>\n<a href=\"a%20%3Cb%3E\">a &lt;b&gt;</a>\n<a href=\"in\">in</a>\n<a href=\"out\">out</a>\n\
             <a href=\"pods/\">pods/</a>\n</pre>\n"
        );
        let read = |path: &str| match open(&root, path) {
            Ok(Found::File(mut file)) => {
                let mut text = String::new();
                file.read_to_string(&mut text).unwrap();
                Ok(text)
            }
            Ok(Found::Directory(list)) => Ok(list),
            Err(error) => Err(refusal(&error).0.as_u16()),
        };
        assert_eq!(read("in").as_deref(), Ok("hello"));
        assert_eq!(read("pods/").as_deref(), Ok("<pre>\n</pre>\n"));
        for path in ["out", "../secret", "pods/../../secret", "none"] {
            assert_eq!(read(path), Err(404), "{path}");
        }
    }
}
