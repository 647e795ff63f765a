//! The plain HTTP endpoints that etcd serves on the same port. Probes and `etcdctl check datascale` call them without a
//! certificate, so they reveal nothing about keys.

use super::VERSION;
use bytes::Bytes;
use http::{Response, StatusCode};
use orlop_grpc::Body;
use orlop_raft::{RaftStore, Role};
use orlop_store::Store;
use orlop_telemetry::metrics::Exposition;

pub(super) async fn answer(store: &RaftStore, path: &str) -> Response<Body> {
    let (status, text) = match path {
        "/version" => (StatusCode::OK, format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.5.0"}}"#)),
        "/health" => match store.read_index().await {
            Ok(_) if !store.lacks_room() && store.failure().is_none() => {
                (StatusCode::OK, r#"{"health":"true"}"#.to_owned())
            }
            _ => (StatusCode::SERVICE_UNAVAILABLE, r#"{"health":"false"}"#.to_owned()),
        },
        "/metrics" => (StatusCode::OK, metrics(store)),
        _ => (StatusCode::NOT_FOUND, "404 page not found\n".to_owned()),
    };
    let mut response = Response::new(Body::new(http_body_util::Full::new(Bytes::from(text))));
    *response.status_mut() = status;
    response
}

fn metrics(store: &RaftStore) -> String {
    let status = store.progress().status;
    let process = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let resident = process
        .lines()
        .find_map(|line| line.strip_prefix("VmRSS:")?.trim_end_matches("kB").trim().parse::<u64>().ok());
    let gauges: [(&str, u64); 4] = [
        ("etcd_server_has_leader", status.leader.is_some().into()),
        ("etcd_server_is_leader", (status.role == Role::Leader).into()),
        ("etcd_mvcc_db_total_size_in_bytes", store.size()),
        ("process_resident_memory_bytes", resident.unwrap_or(0) << 10),
    ];
    let mut exposition = Exposition::default();
    for (name, value) in gauges {
        exposition.gauge(name, "", &[], value);
    }
    exposition.text()
}
