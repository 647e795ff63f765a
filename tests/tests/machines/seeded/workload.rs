//! What the cluster runs: a database, a Deployment behind a Service, and a mandatory policy.

use super::tightening;
use anyhow::Result;
use orlop_plugin_fixtures::admission;
use orlop_tests::{Machines, binary, succeed};
use std::net::Ipv4Addr;

pub(super) const WEB_REPLICAS: usize = 4;

/// The database responds to `/cgi-bin/insert?ROW` once the row is on disk, and serves all rows at `/rows`.
const MANIFEST: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: DATABASE_NODE}
      terminationGracePeriodSeconds: 1
      volumes: [{name: www, emptyDir: {medium: Memory}}]
      containers:
      - name: db
        image: busybox
        imagePullPolicy: Never
        volumeMounts: [{name: data, mountPath: /data}, {name: www, mountPath: /www}]
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}
        command:
        - sh
        - -ec
        - |
          cd /www; mkdir -p cgi-bin; echo db >index.html; touch /data/rows; ln -sf /data/rows rows
          cat >cgi-bin/insert <<'END'
          #!/bin/sh -e
          printf '\n%s;\n' "$QUERY_STRING" | dd of=/data/rows oflag=append conv=notrunc,fsync 2>/dev/null
          printf '\ninserted'
          END
          chmod +x cgi-bin/insert; exec httpd -f
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 4
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}
      containers:
      - name: web
        image: busybox
        imagePullPolicy: Never
        command: [sh, -c, 'mkdir -p /www && echo web >/www/index.html && exec httpd -f -h /www']
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
"#;

/// Returns the address of the database's Service.
pub(super) fn install(machines: &Machines, database: u8) -> Result<Ipv4Addr> {
    machines.wait_for(0, &["serviceaccount", "default"], "{.metadata.name}", "default")?;
    apply_policy(machines, 0, 0)?;
    let selector = r#"--patch={"spec": {"objectSelector": {"matchLabels": {"forbidden": "true"}}}}"#;
    machines.kubectl(0, &["patch", "plugin/door", "--type=merge", selector])?;
    machines.apply(0, &MANIFEST.replace("DATABASE_NODE", machines.name(database)))?;
    machines.kubectl(0, &["create", "namespace", tightening::NAMESPACE])?;

    machines.wait_for(0, &["plugin", "door"], "{.status.masters[*].state}", "Active Active Active")?;
    machines.wait_for(0, &["deployment", "web"], "{.status.readyReplicas}", &WEB_REPLICAS.to_string())?;
    machines.wait_for(0, &["statefulset", "db"], "{.status.readyReplicas}", "1")?;
    service_address(machines, "db")
}

pub(super) fn service_address(machines: &Machines, name: &str) -> Result<Ipv4Addr> {
    Ok(machines.kubectl(0, &["get", "service", name, "-o", "jsonpath={.spec.clusterIP}"])?.parse()?)
}

/// Applies a revision of the plugin that denies all pods that its selector matches.
pub(super) fn apply_policy(machines: &Machines, master: u8, revision: usize) -> Result<()> {
    let mut manifest: serde_json::Value = serde_json::from_str(&admission::manifest("Door"))?;
    manifest["version"] = format!("1.0.{revision}").into();
    manifest["limits"]["deadlineMilliseconds"] = 5000.into();

    let file = machines.dir().join("door.wasm");
    std::fs::write(&file, admission::build(&manifest.to_string(), "", "(i32.const 32)", admission::DENY))?;

    let mut apply = machines.lan().command(master, binary()?);
    apply.env("KUBECONFIG", machines.data(master).join("admin.kubeconfig"));
    succeed(apply.args(["plugin", "apply", "--name=door", "--timeout=5m"]).arg(file)).map(drop)
}
