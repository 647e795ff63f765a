//! Tests of the framing against a third-party WebSocket client.

use super::*;
use orlop_container::RuntimeError;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

type Client = WebSocketStream<tokio::io::DuplexStream>;

/// A session that upper-cases its input until end of file, then exits with `code`.
fn shouting(code: i32) -> ExecSession {
    let (stdin, mut input) = tokio::io::duplex(1024);
    let (mut output, stdout) = tokio::io::duplex(1024);
    let exit = Box::pin(async move {
        let mut block = [0; 64];
        loop {
            match input.read(&mut block).await {
                Ok(0) | Err(_) => break,
                Ok(n) => output
                    .write_all(&block[..n].to_ascii_uppercase())
                    .await
                    .map_err(|e| RuntimeError::io("write", e))?,
            }
        }
        Ok(code)
    });
    ExecSession {
        stdin: Some(Box::new(stdin)),
        stdout: Some(Box::new(stdout)),
        stderr: None,
        resize: None,
        exit,
    }
}

async fn run(
    protocol: &str,
    code: i32,
    run_session: impl AsyncFnOnce(&mut Client) -> Vec<Message>,
) -> Vec<Message> {
    let (ours, theirs) = tokio::io::duplex(64 * 1024);
    let socket = WebSocketStream::from_raw_socket(ours, Role::Server, None).await;
    let mut client = WebSocketStream::from_raw_socket(theirs, Role::Client, None).await;
    let options = StreamOptions {
        stdin: true,
        stdout: true,
        stderr: false,
        tty: false,
        sizes: false,
        detaches: protocol.ends_with("stays"),
        is_exec: !protocol.ends_with("stays"),
    };
    let server = serve(socket, Wire::of(protocol), options, shouting(code));
    let (_, seen) = tokio::join!(server, run_session(&mut client));
    seen
}

async fn rest(client: &mut Client) -> Vec<Message> {
    let mut seen = Vec::new();
    while let Some(Ok(message)) = client.next().await {
        let close = message.is_close();
        seen.push(message);
        if close {
            break;
        }
    }
    seen
}

#[tokio::test]
async fn v5_closes_stdin_and_reports_success() {
    let seen = run("v5.channel.k8s.io", 0, async |client| {
        client.send(Message::binary(vec![0, b'h', b'i'])).await.unwrap();
        client.send(Message::binary(vec![255, 0])).await.unwrap();
        rest(client).await
    })
    .await;
    let frames: Vec<&[u8]> = seen
        .iter()
        .filter_map(|m| if let Message::Binary(b) = m { Some(b.as_ref()) } else { None })
        .collect();
    assert_eq!(frames.first(), Some(&[1_u8].as_ref()), "an empty frame signals that the stream is open");
    assert_eq!(frames.get(1), Some(&b"\x01HI".as_ref()));
    let status: serde_json::Value = serde_json::from_slice(&frames.last().unwrap()[1..]).unwrap();
    assert_eq!((frames.last().unwrap()[0], &status["status"]), (3, &json!("Success")));
    assert!(matches!(seen.last(), Some(Message::Close(Some(f))) if f.code == CloseCode::Normal), "{seen:?}");
}

#[tokio::test]
async fn exit_codes_are_causes() {
    let seen = run("v5.channel.k8s.io", 3, async |client| {
        client.send(Message::binary(vec![255, 0])).await.unwrap();
        rest(client).await
    })
    .await;
    let last =
        seen.iter().rev().find_map(|m| if let Message::Binary(b) = m { Some(b.clone()) } else { None });
    let status: serde_json::Value = serde_json::from_slice(&last.unwrap()[1..]).unwrap();
    assert_eq!(status["reason"], "NonZeroExitCode");
    assert_eq!(status["details"]["causes"][0], json!({"reason": "ExitCode", "message": "3"}));
}

#[tokio::test]
async fn base64_frames_and_a_client_that_disconnects() {
    let seen = run("v4.base64.channel.k8s.io", 0, async |client| {
        client.send(Message::text(format!("0{}", STANDARD.encode("hi")))).await.unwrap();
        let mut seen = Vec::new();
        while seen.len() < 2 {
            seen.push(client.next().await.unwrap().unwrap());
        }
        client.send(Message::Close(None)).await.unwrap();
        seen
    })
    .await;
    assert_eq!(seen[1], Message::text(format!("1{}", STANDARD.encode("HI"))));
}

/// Returns the frames of a session that exits with `code`, without the close frame.
async fn frames(protocol: &str, code: i32) -> Vec<Vec<u8>> {
    let seen = run(protocol, code, async |client| {
        client.send(Message::binary(vec![0, b'h', b'i'])).await.unwrap();
        // Only v5 can close stdin; a session of the others ends with its process.
        client.send(Message::binary(vec![255, 0])).await.unwrap();
        rest(client).await
    })
    .await;
    seen.into_iter().filter(|m| !m.is_close()).map(|m| m.into_data().to_vec()).collect()
}

#[tokio::test]
async fn a_client_detaches_from_a_process_that_keeps_its_stdin() {
    let seen = frames("v5.channel.k8s.io+stays", 3).await;
    let status: serde_json::Value = serde_json::from_slice(&seen.last().unwrap()[1..]).unwrap();
    assert_eq!(status["status"], "Success", "the process has not ended");
}

#[test]
fn before_v4_only_failures_are_reported_as_text() {
    for (protocol, base64) in [("channel.k8s.io", false), ("", false), ("base64.channel.k8s.io", true)] {
        let wire = Wire::of(protocol);
        assert_eq!(wire.end(&exit_status(&Ok(0))), None);
        let words = "command terminated with non-zero exit code: exit status 3";
        let wanted = if base64 {
            Message::text(format!("3{}", STANDARD.encode(words)))
        } else {
            Message::binary([&[3], words.as_bytes()].concat())
        };
        assert_eq!(wire.end(&exit_status(&Ok(3))), Some(wanted));
    }
    assert!(Wire::of("v4.channel.k8s.io").end(&exit_status(&Ok(0))).is_some());
}

#[tokio::test]
async fn a_command_runs_to_its_end_after_its_client_has_disconnected() {
    for (tty, expected) in [(false, "sent"), (true, "sent\x04")] {
        let (stdin, mut input) = tokio::io::duplex(16);
        let (mut output, stdout) = tokio::io::duplex(16);
        let (finished, result) = tokio::sync::oneshot::channel();
        let exit = Box::pin(async move {
            output.write_all(&[0; 4096]).await.unwrap();
            let mut received = String::new();
            input.read_to_string(&mut received).await.unwrap();
            output.write_all(&[0; 4096]).await.unwrap();
            finished.send(received).unwrap();
            Ok(0)
        });
        let session = ExecSession {
            stdin: Some(Box::new(stdin)),
            stdout: Some(Box::new(stdout)),
            stderr: None,
            resize: None,
            exit,
        };

        let (ours, theirs) = tokio::io::duplex(1024);
        let mut client = WebSocketStream::from_raw_socket(theirs, Role::Client, None).await;
        client.send(Message::binary(b"\0sent".as_slice())).await.unwrap();
        drop(client);

        let socket = WebSocketStream::from_raw_socket(ours, Role::Server, None).await;
        let options = StreamOptions {
            stdin: true,
            stdout: true,
            stderr: false,
            tty,
            sizes: false,
            detaches: false,
            is_exec: true,
        };
        // Whether it reports the broken connection depends on whether it reads or writes first.
        let _ = serve(socket, Wire::of("v4.channel.k8s.io"), options, session).await;
        assert_eq!(result.await.unwrap(), expected);
    }
}
