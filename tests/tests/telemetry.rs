//! Metrics, alerts and traces, as Prometheus and OpenTelemetry's own decoder see them.

mod metrics;
mod traces;

/// A pod of busybox; `more` are further fields of its spec.
fn pod(name: &str, command: &str, more: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{terminationGracePeriodSeconds: 0, {more}
  containers: [{{name: c, image: 'docker.io/library/busybox:latest', imagePullPolicy: Never, command: [sh, -c, '{command}']}}]}}}}\n"
    )
}
