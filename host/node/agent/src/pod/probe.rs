//! Liveness, readiness and startup probes: their schedule, execution and thresholds.
//!
//! The schedule is pure and belongs to the worker. Only [`Prober`] does I/O.
//!
//! Source: `pkg/kubelet/prober`.

use super::backoff::signed_delay;
use super::model::{FailedProbe, PodModel, Role};
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::ErrorChain;
use orlop_container::Runtime;
use orlop_types::IntOrString;
use orlop_types::core::v1::{Container, Probe};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod metrics;

/// The kind of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeKind {
    Liveness,
    Readiness,
    Startup,
}

impl ProbeKind {
    const ALL: [Self; 3] = [Self::Startup, Self::Readiness, Self::Liveness];

    /// Returns the name used in events.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
            Self::Startup => "Startup",
        }
    }

    pub(crate) fn of(self, spec: &Container) -> Option<&Probe> {
        match self {
            Self::Liveness => spec.liveness_probe.as_ref(),
            Self::Readiness => spec.readiness_probe.as_ref(),
            Self::Startup => spec.startup_probe.as_ref(),
        }
    }
}

/// One probe of one container instance.
#[derive(Clone, Debug)]
pub(crate) struct ProbeState {
    pub(crate) kind: ProbeKind,
    pub(crate) at: usize,
    pub(crate) container_id: Box<str>,
    pub(crate) next: Timestamp,
    pub(crate) in_flight: bool,
    /// The number of consecutive equal results, and whether they were successes.
    run: (u32, bool),
    /// The number of quick retries that a readiness probe has used.
    early: u32,
}

/// The result of one probe attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    Success,
    /// A success that the user may not have intended.
    Warning(String),
    Failure(String),
    /// The probe could not be run. This counts as neither success nor failure.
    Unknown(String),
}

/// The effect of a result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// The new state, if a threshold was reached.
    pub(crate) result: Option<bool>,
    /// The reason and message of an event to record.
    pub(crate) event: Option<(&'static str, String)>,
}

fn period(probe: &Probe) -> SignedDuration {
    SignedDuration::from_secs(i64::from(probe.period_seconds.unwrap_or(10).max(1)))
}

/// Updates the list of probes to match the model: one entry for each probe of each running instance. Liveness and
/// readiness probes wait for the startup probe. Liveness and startup probes stop when the pod terminates.
pub(crate) fn reconcile(m: &PodModel, probes: &mut Vec<ProbeState>, now: Timestamp) {
    let wanted = |at: usize, kind: ProbeKind| {
        let c = m.containers.get(at)?;
        let spec = m.container_spec(at)?;
        let probe = kind.of(spec)?;
        let instance = c.current.as_ref()?;
        let active = match kind {
            ProbeKind::Startup => !c.health.started,
            ProbeKind::Liveness | ProbeKind::Readiness => c.health.started,
        } && c.is_running()
            && instance.hook_done
            && c.role != Role::Init
            && c.health.failed.is_none()
            && (m.stop.is_none() || kind == ProbeKind::Readiness);
        active.then_some((probe, instance))
    };
    probes.retain(|p| wanted(p.at, p.kind).is_some_and(|(_, instance)| instance.id == p.container_id));
    for at in 0..m.containers.len() {
        for kind in ProbeKind::ALL {
            if probes.iter().any(|p| p.at == at && p.kind == kind) {
                continue;
            }
            let Some((probe, instance)) = wanted(at, kind) else { continue };
            let delay = SignedDuration::from_secs(i64::from(probe.initial_delay_seconds.unwrap_or(0).max(0)));
            let first = instance.started_at.and_then(|s| s.checked_add(delay).ok()).unwrap_or(now);
            probes.push(ProbeState {
                kind,
                at,
                container_id: instance.id.clone(),
                next: first.max(now),
                in_flight: false,
                run: (0, false),
                early: 0,
            });
        }
    }
}

impl ProbeState {
    /// Counts a result and schedules the next attempt.
    pub(crate) fn record(
        &mut self,
        probe: &Probe,
        probe_result: &ProbeResult,
        ready: bool,
        now: Timestamp,
    ) -> Verdict {
        self.in_flight = false;
        let every = period(probe);
        self.next = now.saturating_add(every).unwrap_or(now);
        let kind = self.kind.as_str();
        let (ok, event) = match probe_result {
            ProbeResult::Success => (true, None),
            ProbeResult::Warning(output) => {
                (true, Some(("ProbeWarning", format!("{kind} probe warning: {output}"))))
            }
            ProbeResult::Failure(output) => {
                (false, Some(("Unhealthy", format!("{kind} probe failed: {output}"))))
            }
            ProbeResult::Unknown(why) => {
                let event = format!("{kind} probe errored and resulted in unknown state: {why}");
                return Verdict { result: None, event: Some(("Unhealthy", event)) };
            }
        };
        // Retry soon without counting the failure, because the server may be about to listen. A pod should not stay
        // unready for a whole period because it was probed a moment too early.
        let cheap = probe.exec.is_none();
        if !ok && self.kind == ProbeKind::Readiness && !ready && cheap && self.early < 12 {
            self.early += 1;
            let soon =
                signed_delay(SignedDuration::from_millis(25), SignedDuration::from_secs(1), self.early);
            if soon < every {
                self.next = now.saturating_add(soon).unwrap_or(now);
                if self.early > 1 {
                    return Verdict::default();
                }
            }
        }
        self.run = if self.run.0 > 0 && self.run.1 == ok { (self.run.0 + 1, ok) } else { (1, ok) };
        let threshold =
            if ok { probe.success_threshold.unwrap_or(1) } else { probe.failure_threshold.unwrap_or(3) };
        let reached = self.run.0 >= u32::try_from(threshold.max(1)).unwrap_or(1);
        Verdict { result: reached.then_some(ok), event }
    }

    /// Returns the restart that a failure of this probe causes.
    pub(crate) fn failed(&self) -> Option<FailedProbe> {
        match self.kind {
            ProbeKind::Liveness => Some(FailedProbe::Liveness),
            ProbeKind::Startup => Some(FailedProbe::Startup),
            ProbeKind::Readiness => None,
        }
    }
}

/// The port of a probe or hook is invalid. The pod's author must fix it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PortError {
    #[error("couldn't find port: {name:?} in container {container}")]
    UnknownName { name: String, container: String },
    #[error("invalid port number: {0}")]
    OutOfRange(i32),
}

/// A TCP connection could not be opened. The messages are those of Go's dialer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("dial tcp {address}: i/o timeout")]
    Timeout { address: String },
    #[error("dial tcp {address}: connect: {}", describe_connect_error(.cause))]
    Connect { address: String, cause: std::io::Error },
}

fn describe_connect_error(error: &std::io::Error) -> String {
    match error.kind() {
        std::io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        std::io::ErrorKind::HostUnreachable => "no route to host".to_owned(),
        std::io::ErrorKind::NetworkUnreachable => "network is unreachable".to_owned(),
        std::io::ErrorKind::ConnectionReset => "connection reset by peer".to_owned(),
        _ => error.to_string(),
    }
}

/// Resolves a port that may be given by name.
pub(crate) fn port_number(port: &IntOrString, spec: &Container) -> Result<u16, PortError> {
    let number = match port {
        IntOrString::Int(n) => *n,
        IntOrString::String(name) => {
            match spec.ports.iter().flatten().find(|p| p.name.as_deref() == Some(name)) {
                Some(p) => p.container_port,
                None => name.parse().map_err(|_| PortError::UnknownName {
                    name: name.clone(),
                    container: spec.name.clone(),
                })?,
            }
        }
    };
    u16::try_from(number).ok().filter(|n| *n > 0).ok_or(PortError::OutOfRange(number))
}

/// Runs probes against containers.
pub(crate) struct Prober {
    pub(crate) runtime: Arc<dyn Runtime>,
}

impl Prober {
    /// Runs a probe once.
    pub(crate) async fn probe(
        &self,
        probe: &Probe,
        spec: &Container,
        container_id: &str,
        pod_ip: Option<IpAddr>,
    ) -> ProbeResult {
        let timeout =
            Duration::from_secs(u64::try_from(probe.timeout_seconds.unwrap_or(1).max(1)).unwrap_or(1));
        if let Some(exec) = &probe.exec {
            let command = exec.command.clone().unwrap_or_default();
            let shown = command.join(" ");
            return match self.runtime.exec_probe(container_id, command, timeout).await {
                Ok(r) => {
                    let mut output = r.stdout;
                    output.extend_from_slice(&r.stderr);
                    output.truncate(orlop_container::cri::MAX_PROBE_OUTPUT);
                    let output = String::from_utf8_lossy(&output).into_owned();
                    if r.exit_code == 0 { ProbeResult::Success } else { ProbeResult::Failure(output) }
                }
                Err(orlop_container::RuntimeError::DeadlineExceeded(_)) => ProbeResult::Failure(format!(
                    "command timed out: {shown:?} timed out after {}s",
                    timeout.as_secs()
                )),
                Err(e) => ProbeResult::Unknown(ErrorChain(&e).to_string()),
            };
        }
        if let Some(get) = &probe.http_get {
            return match http::get(get, spec, pod_ip, http::PROBE, timeout).await {
                Ok(probe_result) => match probe_result.code {
                    200..300 => ProbeResult::Success,
                    300..400 => ProbeResult::Warning(format!(
                        "Probe terminated redirects, Response body: {}",
                        probe_result.text()
                    )),
                    code => ProbeResult::Failure(format!("HTTP probe failed with statuscode: {code}")),
                },
                Err(error) => ProbeResult::Failure(ErrorChain(&error).to_string()),
            };
        }
        if let Some(tcp) = &probe.tcp_socket {
            let port = match port_number(&tcp.port, spec) {
                Ok(port) => port,
                Err(error) => return ProbeResult::Unknown(error.to_string()),
            };
            let host = host_of(tcp.host.as_deref(), pod_ip);
            return match connect(&host, port, timeout).await {
                Ok(_) => ProbeResult::Success,
                Err(error) => ProbeResult::Failure(ErrorChain(&error).to_string()),
            };
        }
        if let Some(grpc) = &probe.grpc {
            let Some(port) = u16::try_from(grpc.port).ok().filter(|port| *port > 0) else {
                return ProbeResult::Unknown(PortError::OutOfRange(grpc.port).to_string());
            };
            let service = grpc.service.as_deref().unwrap_or_default();
            return grpc::check(&host_of(None, pod_ip), port, service, timeout).await;
        }
        ProbeResult::Unknown("missing probe handler".to_owned())
    }
}

fn host_of(host: Option<&str>, pod_ip: Option<IpAddr>) -> String {
    match host.filter(|h| !h.is_empty()) {
        Some(host) => host.to_owned(),
        None => pod_ip.map_or_else(|| "127.0.0.1".to_owned(), |ip| ip.to_string()),
    }
}

fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

async fn connect(host: &str, port: u16, timeout: Duration) -> Result<TcpStream, DialError> {
    let address = authority(host, port);
    match tokio::time::timeout(timeout, TcpStream::connect(&address)).await {
        Ok(connected) => connected.map_err(|cause| DialError::Connect { address, cause }),
        Err(_) => Err(DialError::Timeout { address }),
    }
}

/// Polls a connection while a response is awaited. The connection is dropped with this future, so no task is left
/// behind.
async fn drive_connection<T, E: std::fmt::Display>(
    probe_result: impl Future<Output = T>,
    connection: impl Future<Output = Result<(), E>>,
) -> T {
    tokio::pin!(probe_result, connection);
    let mut open = true;
    loop {
        tokio::select! {
            biased;
            probe_result = &mut probe_result => return probe_result,
            ended = &mut connection, if open => {
                open = false;
                if let Err(error) = ended {
                    tracing::trace!(%error, "a probe's connection ended");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn probe(value: serde_json::Value) -> Probe {
        serde_json::from_value(value).unwrap()
    }

    fn state(kind: ProbeKind) -> ProbeState {
        ProbeState {
            kind,
            at: 0,
            container_id: "c".into(),
            next: Timestamp::UNIX_EPOCH,
            in_flight: true,
            run: (0, false),
            early: 0,
        }
    }

    #[test]
    fn thresholds() {
        let p = probe(json!({"exec": {"command": ["x"]}, "failureThreshold": 2, "successThreshold": 1}));
        let mut s = state(ProbeKind::Liveness);
        let now = Timestamp::UNIX_EPOCH;
        let fail = ProbeResult::Failure("no".into());
        let first = s.record(&p, &fail, true, now);
        let event = Some(("Unhealthy", "Liveness probe failed: no".to_owned()));
        assert_eq!(first, Verdict { result: None, event });
        assert_eq!(s.record(&p, &ProbeResult::Success, true, now).result, Some(true));
        assert_eq!(s.record(&p, &fail, true, now).result, None, "a success starts the count again");
        assert_eq!(s.record(&p, &ProbeResult::Unknown("?".into()), true, now).result, None);
        assert_eq!(s.record(&p, &fail, true, now).result, Some(false));
        let warned = s.record(&p, &ProbeResult::Warning("moved".into()), true, now);
        let event = Some(("ProbeWarning", "Liveness probe warning: moved".to_owned()));
        assert_eq!(warned, Verdict { result: Some(true), event }, "a warning is a success");
        assert_eq!(s.next, now + SignedDuration::from_secs(10));
    }

    #[test]
    fn an_unready_server_is_probed_again_soon() {
        let p = probe(json!({"tcpSocket": {"port": 80}, "periodSeconds": 10}));
        let mut s = state(ProbeKind::Readiness);
        let now = Timestamp::UNIX_EPOCH;
        let fail = ProbeResult::Failure("no".into());
        s.record(&p, &fail, false, now);
        assert!(s.next < now + SignedDuration::from_secs(1));
        for _ in 0..20 {
            assert!(s.record(&p, &fail, false, now).result.is_none() || s.early >= 12);
        }
        assert_eq!(s.next, now + SignedDuration::from_secs(10), "but not for ever");
    }

    #[test]
    fn ports_by_name() {
        let spec: Container =
            serde_json::from_value(json!({"name": "c", "ports": [{"name": "http", "containerPort": 80}]}))
                .unwrap();
        assert_eq!(port_number(&IntOrString::String("http".into()), &spec), Ok(80));
        assert_eq!(port_number(&IntOrString::String("81".into()), &spec), Ok(81));
        assert!(port_number(&IntOrString::String("none".into()), &spec).is_err());
        assert!(port_number(&IntOrString::Int(0), &spec).is_err());
    }
}
