use super::*;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

fn response(status: u16, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

/// A server that sends these responses in turn, then returns the requests.
async fn scripted(responses: Vec<String>) -> (Bucket, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let variable = |name: &str| match name {
        "AWS_ENDPOINT_URL" => Some(endpoint.clone()),
        "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("key".to_owned()),
        _ => None,
    };
    let server = tokio::spawn(async move {
        let mut requests = Vec::new();
        for response in responses {
            let (mut stream, mut request) =
                (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut request).await.unwrap() > 2 {}
            let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut request).await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
            requests.push(request);
        }
        requests
    });
    (Bucket::open("bucket/p", variable).unwrap(), server)
}

#[tokio::test]
async fn listings_of_any_namespace_and_version_are_read() {
    let pages = [
        "<?xml version='1.0'?><ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>\
         <Contents><Key>p%2Fa</Key><Generation>7</Generation><Size>1</Size></Contents>\
         <NextContinuationToken>x&amp;&#43;</NextContinuationToken><IsTruncated>true</IsTruncated>\
         <EncodingType>url</EncodingType></ListBucketResult>",
        "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken/>\
         <Contents><Owner/><Size>2</Size><Key>p/b</Key></Contents></ListBucketResult>",
        "<s:ListBucketResult xmlns:s='x'><s:Contents><s:Key>p/c</s:Key></s:Contents></s:ListBucketResult>",
    ];
    let (bucket, server) = scripted(pages.map(|page| response(200, page)).into()).await;
    assert_eq!(bucket.list().await.unwrap(), [("a".into(), 1), ("b".into(), 2), ("c".into(), 0)]);
    let requests = server.await.unwrap();
    assert!(requests[1].contains("continuation-token=x%26%2B") && requests[2].contains("marker=p%2Fb"));
    for other in ["", "<html></html>", "<ListAllMyBucketsResult/>", "<ListBucketResult><Contents></Contents>"]
    {
        assert!(listing::parse(other).is_none(), "{other}");
    }
}

#[tokio::test]
async fn an_upload_has_a_checksum_and_is_repeated() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "abc").unwrap();
    let timeout = response(400, "<Error><Code>RequestTimeout</Code></Error>");
    let (bucket, server) = scripted(vec![response(503, ""), timeout, response(200, "")]).await;
    bucket.put("name", file.path()).await.unwrap();
    for request in server.await.unwrap() {
        assert!(request.contains("content-md5: kAFQmDzST7DWlj99KOF/cg==") && request.ends_with("\nabc"));
    }
}

#[tokio::test]
async fn a_broken_download_is_repeated_and_a_refusal_is_not() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let whole = response(200, "contents");
    let responses = vec![whole[..whole.len() - 2].to_owned(), whole, response(404, ""), response(403, "")];
    let (bucket, _server) = scripted(responses).await;
    bucket.get("name", file.path()).await.unwrap();
    assert_eq!(std::fs::read(&file).unwrap(), b"contents");
    bucket.remove("already-gone").await.unwrap();
    assert!(bucket.remove("name").await.unwrap_err().to_string().starts_with("403"));
}
