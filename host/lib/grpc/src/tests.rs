use crate::*;
use futures::stream;
use prost::Message;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

const LONG: Duration = Duration::from_secs(60);

messages! {
    Word { text: String = 1, counts: Vec<i64> = 3 }
}

fn word() -> Word {
    Word { text: "ab".to_owned(), counts: vec![1, 2] }
}

#[tokio::test]
async fn a_client_reconnects_after_its_server_restarts() {
    assert_eq!(word().encode_to_vec(), [0x0a, 2, b'a', b'b', 0x1a, 2, 1, 2]);
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("deep".repeat(40)).join("s.sock");
    let client = Client::new(&socket);
    let call = async |method, limit| client.call::<Word>(method, &word(), limit).await.map_err(|e| e.code());
    for _ in 0..2 {
        while call("/t.S/Echo", LONG).await != Err(Code::Unavailable) {}
        let server = tokio::spawn(serve(listen(&socket).unwrap(), |call| match call.method.as_str() {
            "Echo" => Ok(Reply::one(&call.request::<Word>()?)),
            "Endless" => Ok(Reply::many(stream::repeat(word()))),
            "Slow" => Ok(Reply::many(stream::pending::<Word>())),
            _ => Err(Status::unimplemented("")),
        }));
        assert_eq!(listen(&socket).unwrap_err().kind(), std::io::ErrorKind::AddrInUse);
        assert_eq!(call("/t.S/Echo", LONG).await, Ok(word()));
        assert_eq!(call("/t.S/Other", LONG).await, Err(Code::Unimplemented));
        assert_eq!(call("/t.S/Slow", Duration::from_millis(20)).await, Err(Code::DeadlineExceeded));
        assert_eq!(call("/t.S/Endless", LONG).await, Err(Code::Internal));
        server.abort();
        server.await.unwrap_err();
    }
}

#[tokio::test]
async fn a_socket_path_is_accepted_as_the_authority() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("s.sock");
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(serve(listen(&socket).unwrap(), move |call| {
        tell.send(call.request::<Word>()?).unwrap();
        Ok(Reply::one(&()))
    }));
    let mut stream = tokio::net::UnixStream::connect(&socket).await.unwrap();
    let frames: [&[u8]; 4] = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
        b"\0\0\x0e\x01\x04\0\0\0\x01\x83\x86\x84\x41\x09/a/s.sock",
        b"\0\0\x0d\0\x01\0\0\0\x01\0\0\0\0\x08",
        &word().encode_to_vec(),
    ];
    stream.write_all(&frames.concat()).await.unwrap();
    assert_eq!(tokio::time::timeout(LONG, told.recv()).await, Ok(Some(word())));
}

proptest::proptest! {
    #[test]
    fn an_authority_is_found_only_within_the_frame(bytes: Vec<u8>, flags: u8) {
        assert!(authority::find(&bytes, flags).is_none_or(|value| bytes.get(value).is_some()));
    }
}
