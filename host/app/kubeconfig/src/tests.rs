use super::*;
use http::Method;
use orlop_client::ApiError;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

/// Starts a mock API server that responds to `count` requests with their `Authorization` header, and returns its URL.
/// The path `/missing` gets a 404 status, and the token `expired` gets 401.
fn mock_server(count: usize) -> String {
    let _ = orlop_pki::crypto_provider().install_default();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().take(count).map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let authorization = head.iter().find_map(|line| line.strip_prefix("authorization: "));
            let (code, body) = if head[0].contains(" /missing ") {
                (404, json!({"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}))
            } else if authorization == Some("Bearer expired") {
                (401, Value::Null)
            } else {
                (200, json!(authorization))
            };
            write!(stream, "HTTP/1.1 {code} X\r\nconnection: close\r\n\r\n{body}").unwrap();
        }
    });
    url
}

fn write(directory: &Path, name: &str, contents: &Value) -> PathBuf {
    std::fs::write(directory.join(name), contents.to_string()).unwrap();
    directory.join(name)
}

fn kubeconfig(server: &str, user: Option<Value>) -> Value {
    json!({
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": server}}],
        "users": Vec::from_iter(user.map(|user| json!({"name": "test", "user": user}))),
    })
}

fn exec(script: &str) -> Value {
    json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1", "interactiveMode": "Never",
        "command": "sh", "args": ["-c", script],
    }})
}

fn file(path: &Path) -> Kubeconfigs {
    ClusterFlags::file(path.to_owned()).kubeconfigs()
}

/// Checks that all forms of the client send this bearer token.
async fn assert_token(kubeconfigs: &Kubeconfigs, token: &str) {
    let expected = json!(format!("Bearer {token}"));
    for client in [kubeconfigs.https_client().await, kubeconfigs.streaming_client().await] {
        let response = client.unwrap().raw(Method::GET, "/", Bytes::new()).await.unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&response).unwrap(), expected);
    }

    let request = http::Request::get("/").body(Vec::new()).unwrap();
    assert_eq!(kubeconfigs.kube_client().await.unwrap().request::<Value>(request).await.unwrap(), expected);
}

#[tokio::test]
async fn an_exec_plugin_provides_the_token() {
    let directory = tempfile::tempdir().unwrap();
    let credential = json!({
        "apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "from-exec"},
    });
    let config = kubeconfig(&mock_server(3), Some(exec(&format!("echo '{credential}'"))));
    assert_token(&file(&write(directory.path(), "config", &config)), "from-exec").await;
}

#[tokio::test]
async fn a_failing_exec_plugin_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let config =
        write(directory.path(), "config", &kubeconfig(&mock_server(0), Some(exec("echo secret; exit 3"))));
    let error = file(&config).https_client().await.unwrap_err();
    assert!(format!("{error:#}").contains("exec"), "{error:#}");
    assert!(!format!("{error:#}").contains("secret"), "{error:#}");
}

#[tokio::test]
async fn a_rejected_token_is_renewed() {
    let directory = tempfile::tempdir().unwrap();
    let issue = |token: &str| write(directory.path(), "credential", &json!({"status": {"token": token}}));
    let user = exec(&format!("cat {}", issue("expired").display()));
    let config = write(directory.path(), "config", &kubeconfig(&mock_server(2), Some(user)));
    let transport = renewal::RenewingTransport::new(file(&config).load().unwrap()).unwrap();

    issue("new");
    assert_eq!(transport.send(http::Request::default()).await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_server_without_a_scheme_uses_https() {
    let directory = tempfile::tempdir().unwrap();
    let config = write(directory.path(), "config", &kubeconfig("localhost:6443", Some(json!({}))));
    assert_eq!(file(&config).load().unwrap().cluster_url, "https://localhost:6443/");
}

#[tokio::test]
async fn a_context_replaces_the_current_one_and_must_exist() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = kubeconfig("https://localhost:1", Some(json!({})));
    config["current-context"] = "another".into();
    let config = file(&write(directory.path(), "config", &config));
    let with = |context: &str| Kubeconfigs { context: Some(context.to_owned()), ..config.clone() };

    assert_eq!(with("test").config().await.unwrap().cluster_url, "https://localhost:1/");
    let error = with("typo").config().await.unwrap_err();
    assert!(error.to_string().starts_with("there is no context \"typo\""), "{error}");
}

#[tokio::test]
async fn a_proxy_url_is_asked_for_a_tunnel() {
    let _ = orlop_pki::crypto_provider().install_default();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut config = kubeconfig("https://cluster.invalid:6443", Some(json!({})));
    config["clusters"][0]["cluster"]["proxy-url"] = format!("http://{}", proxy.local_addr().unwrap()).into();
    config["clusters"][0]["cluster"]["insecure-skip-tls-verify"] = true.into();
    let request = std::thread::spawn(move || BufReader::new(proxy.accept().unwrap().0).lines().next());

    let directory = tempfile::tempdir().unwrap();
    let client = file(&write(directory.path(), "config", &config)).kube_client().await.unwrap();
    assert!(client.apiserver_version().await.is_err());
    assert_eq!(request.join().unwrap().unwrap().unwrap(), "CONNECT cluster.invalid:6443 HTTP/1.1");
}

#[tokio::test]
async fn a_list_of_files_is_merged_and_token_files_are_read() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("token"), "from-file\n").unwrap();
    let users = json!({"users": [{"name": "test", "user": {"tokenFile": "token"}}]});
    let files = vec![
        directory.path().join("missing"),
        write(directory.path(), "cluster", &kubeconfig(&mock_server(3), None)),
        write(directory.path(), "users", &users),
    ];
    assert_token(&Kubeconfigs { source: Source::Variable, files, context: None }, "from-file").await;
}

#[tokio::test]
async fn an_explicit_file_must_exist() {
    let directory = tempfile::tempdir().unwrap();
    let error = file(&directory.path().join("missing")).config().await.unwrap_err();
    assert!(error.to_string().starts_with("cannot read "), "{error}");
}

#[tokio::test]
async fn error_responses_and_broken_connections_are_told_apart() {
    let directory = tempfile::tempdir().unwrap();
    let server = mock_server(1);
    let config = write(directory.path(), "config", &kubeconfig(&server, Some(json!({"token": "t"}))));
    let client = file(&config).https_client().await.unwrap();
    assert!(client.raw(Method::GET, "/missing", Bytes::new()).await.unwrap_err().is_not_found());
    // The mock has stopped after one request.
    let error = client.raw(Method::GET, "/", Bytes::new()).await.unwrap_err();
    assert!(matches!(&error, ApiError::Transport { message } if message.starts_with(&server)), "{error}");
}
