//! Simulated nodes with the real API server, scheduler and controllers.

use anyhow::{Result, ensure};
use orlop_tests::Cluster;

const APPLICATION: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {topology.kubernetes.io/zone: zone-a}
      containers: [{name: db, image: db, envFrom: [{secretRef: {name: db}}]}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {type: LoadBalancer, clusterIP: 10.96.0.50, selector: {app: db}, ports: [{port: 443}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: db}
webhooks:
- name: db.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: db}}
  rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [resourcequotas]}]
";
const READY: &str = "{.status.conditions[?(@.type=='Ready')].status}";

#[test]
fn an_application_survives_a_node_failure_and_a_restart_with_other_nodes() -> Result<()> {
    let mut cluster = Cluster::dev(&[])?;
    let pod = ["pod", "db-0"];

    cluster.apply(APPLICATION)?;
    cluster.wait_for(&pod, "{..waiting.reason}", "CreateContainerConfigError")?;
    cluster.kubectl(&["create", "secret", "generic", "db"])?;
    cluster.wait_for(&["endpoints", "db"], "{.subsets[0].addresses[0].targetRef.name}", "db-0")?;
    let slices = ["endpointslices", "--selector=kubernetes.io/service-name=db"];
    cluster.wait_for(&slices, "{.items[*].endpoints[*].conditions.ready}", "true")?;
    cluster.wait_for(&["service", "db"], "{..ingress[0].ip}", "239.160.0.50")?;
    connections_are_explained(&cluster)?;

    cluster.kubectl(&["annotate", "node", "node-0", "simulation.orlop.dev/ready=false"])?;
    cluster.wait_for(&pod, READY, "False")?;
    cluster.kubectl(&["annotate", "node", "node-0", "simulation.orlop.dev/ready-"])?;
    cluster.wait_for(&pod, READY, "True")?;

    cluster.stop()?;
    cluster.args = vec!["--nodes=2".to_owned(), "--gpus=4".to_owned()];
    cluster.restart()?;
    assert_eq!(cluster.jsonpath(&["nodes"], r"{.items[*].status.allocatable.nvidia\.com/gpu}")?, "4 4");
    assert_eq!(cluster.jsonpath(&["nodes"], "{.items[*].metadata.name}")?, "node-0 node-1");

    cluster.kubectl(&["run", "once", "--image=job", "--restart=OnFailure"])?;
    cluster.wait_for(&["pod", "once"], "{.status.phase}", "Succeeded")?;
    assert!(cluster.kubectl(&["logs", "--follow", "once"])?.contains("is simulated"));
    assert_ne!(cluster.jsonpath(&["pod", "once"], "{..podIP}")?, cluster.jsonpath(&pod, "{..podIP}")?);

    cluster.kubectl(&["delete", "statefulset", "db"])?;
    cluster.wait_for(&["pods,pvc,pv"], "{.items[*].metadata.name}", "once")
}

fn connections_are_explained(cluster: &Cluster) -> Result<()> {
    for command in [
        "exec db-0 -- true",
        "get --raw /api/v1/namespaces/default/services/db:443/proxy/",
        "get --raw /api/v1/nodes/node-0/proxy/healthz",
        "create quota calls-the-webhook",
    ] {
        let output = cluster.try_kubectl(&command.split(' ').collect::<Vec<_>>())?;
        ensure!(!output.success && output.stderr.contains("simulated"), "{command}: {}", output.stderr);
    }

    for restart in ["--restart=Always", "--restart=Never"] {
        let output = cluster.kubectl(&["run", "shell", "-i", "--rm", "--image=busybox", restart])?;
        ensure!(output.contains("is simulated"), "{restart}: {output}");
    }

    ensure!(cluster.kubectl(&["top", "pod", "db-0"])?.contains("0Mi"));
    Ok(())
}
