use crate::wire;
use crate::{Config, Dns};
use hickory_proto::rr::RecordType;
use orlop_apimachinery::Object;
use orlop_client::{Delta, ServiceInformers, ServiceSubscriber};
use orlop_testkit::{MemoryApi, eventually};
use orlop_types::resources::{ENDPOINT_SLICES, SERVICES};
use serde_json::json;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio_util::sync::CancellationToken;

/// Holds the caches once the earlier subscribers have been told that they are synced.
#[derive(Default)]
struct Synced(std::sync::OnceLock<orlop_client::ServiceCaches>);

impl ServiceSubscriber for Synced {
    fn on_service(&self, _: &Delta) {}
    fn on_slice(&self, _: &Delta) {}
    fn on_synced(&self, caches: &orlop_client::ServiceCaches) {
        self.0.get_or_init(|| caches.clone());
    }
}

/// A server with a headless Service of 100 pods.
fn dns(listen: SocketAddrV4) -> Dns {
    let config =
        Config { listen, domain: "Cluster.Local".to_owned(), networks: vec![], resolv_conf: "".into() };
    let dns = Dns::new(config).unwrap();
    let delta = |object| Delta { old: None, new: Some(Arc::new(Object::from_value(&object).unwrap())) };
    dns.on_service(&delta(
        json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": {"clusterIP": "None"}}),
    ));
    let endpoints: Vec<_> = (1..=100).map(|n| json!({"addresses": [format!("10.244.0.{n}")]})).collect();
    let labels = json!({"kubernetes.io/service-name": "db", "service.kubernetes.io/headless": ""});
    dns.on_slice(&delta(json!({
        "metadata": {"name": "db-a", "namespace": "shop", "labels": labels}, "endpoints": endpoints,
    })));
    dns.server.cluster.complete();
    dns
}

fn asked(dnssec: Option<bool>) -> Vec<u8> {
    wire::tests::asked("db.shop.svc.cluster.local", RecordType::A, dnssec)
}

#[tokio::test]
async fn queries_are_answered_over_udp_and_tcp() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let listen = SocketAddrV4::new([127, 0, 0, 1].into(), free);
    let cancel = CancellationToken::new();
    let running = tokio::spawn(dns(listen).run(cancel.clone()));

    let mut stream = loop {
        match TcpStream::connect(listen).await {
            Ok(stream) => break stream,
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    };
    // Pipelined queries are answered in order.
    let question = asked(None);
    let framed = [&(question.len() as u16).to_be_bytes(), &question[..]].concat();
    stream.write_all(&framed.repeat(2)).await.unwrap();
    for _ in 0..2 {
        let mut answer = vec![0; stream.read_u16().await.unwrap().into()];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(wire::response(&answer).unwrap().answers.len(), 100);
    }
    stream.write_all(&[0xff, 0xff]).await.unwrap();
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "a 64 KiB query closes the connection");

    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(listen).await.unwrap();
    let mut buffer = [0; 4096];
    for (question, most) in [(asked(None), 512), (asked(Some(false)), 1232)] {
        socket.send(&question).await.unwrap();
        let length = socket.recv(&mut buffer).await.unwrap();
        let answer = wire::response(&buffer[..length]).unwrap();
        assert!(answer.truncation && length <= most && length > most - 32, "{length}");
    }
    cancel.cancel();
    running.await.unwrap();
}

#[test]
fn any_message_is_handled() {
    let dns = dns(SocketAddrV4::new([127, 0, 0, 1].into(), 1));
    let question = asked(Some(true));
    assert!(dns.answer(&question).is_some());
    for length in 0..question.len() {
        let answer = dns.answer(&question[..length]);
        assert_eq!(answer.map(|bytes| bytes[3] & 15), (length >= 6).then_some(1), "{length}");
    }
}

#[tokio::test]
async fn every_subscriber_of_the_shared_informers_follows_services_without_a_proxy() {
    let api = MemoryApi::new();
    let metadata = json!({"name": "db", "namespace": "shop"});
    api.put(&SERVICES, json!({"metadata": metadata, "spec": {"clusterIP": "None"}})).unwrap();
    let config = Config {
        listen: SocketAddrV4::new([127, 0, 0, 1].into(), 0),
        domain: "cluster.local".to_owned(),
        networks: vec![],
        resolv_conf: "".into(),
    };
    let servers = [config.clone(), config].map(|config| Dns::new(config).unwrap());
    let (mut informers, cancel) = (ServiceInformers::new(api.client()), CancellationToken::new());
    servers.iter().for_each(|dns| informers.subscribe(Arc::new(dns.clone())));
    let synced = Arc::new(Synced::default());
    informers.subscribe(synced.clone());
    let running = tokio::spawn(informers.run(cancel.clone()));
    let are_synced = || synced.0.get().is_some();
    eventually("both servers are synced", are_synced).await.unwrap();

    let labels = json!({"kubernetes.io/service-name": "db"});
    let metadata = json!({"name": "db-a", "namespace": "shop", "labels": labels});
    api.put(&ENDPOINT_SLICES, json!({"metadata": metadata, "endpoints": [{"addresses": ["10.244.0.7"]}]}))
        .unwrap();
    let resolves =
        |dns: &Dns| dns.answer(&asked(None)).is_some_and(|bytes| bytes.ends_with(&[10, 244, 0, 7]));
    eventually("both servers resolve the endpoint", || servers.iter().all(resolves)).await.unwrap();
    let caches = synced.0.get().unwrap();
    assert_eq!((caches.slices_of("shop", "db").len(), caches.slices_of("other", "db").len()), (1, 0));

    cancel.cancel();
    running.await.unwrap();
}
