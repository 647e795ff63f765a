//! The pods and nodes of every input format pass the API server's defaulting and validation.

use super::*;
use crate::defaults::complete_node;
use crate::input::Input;
use orlop_admission::schema;
use orlop_apimachinery::UserInfo;
use orlop_registry::Context;

const SCENARIO: &str = "
nodes: [{name: n, resources: {cpu: 8, example.com/fpga: 2}, taints: [{key: k, effect: NoSchedule}]}]
workloads:
  - {name: a, count: 1, requests: {cpu: 1, example.com/fpga: 2, hugepages-2Mi: 4Mi}}
  - {name: b, count: 1, requests: {cpu: 0.5}, gpuFraction: 0.5, spec: {initContainers: [{name: fetch}]}}
  - name: c
    kind: Deployment
    count: 1
    requests: {memory: 1Gi}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: z, whenUnsatisfiable: DoNotSchedule, labelSelector: {}, matchLabelKeys: [app]}
";
const NODE_LIST: &[u8] = b"items: [{metadata: {name: a}, status: {allocatable: {cpu: 64, memory: 1Ti}}}]";

fn assert_accepted(resource: &str, object: &Value) {
    let row = orlop_registry::find("", "v1", resource).unwrap();
    let mut stored = object.clone();
    assert_eq!(schema::normalize(&row.gvk().into(), &mut stored).unwrap(), [""; 0]);
    schema::canonicalize(row, &mut stored);
    assert_eq!(stored["spec"], object["spec"]);
    assert_eq!(stored["status"], object["status"]);

    let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &UserInfo::default(), random: 0 };
    let causes = row.strategy.validate(&cx, &stored);
    assert!(causes.is_empty(), "{causes:?}\n{object}");
}

fn created(template: &str) -> Arc<Object> {
    let mut pod = NewPod::new(template).unwrap();
    pod.metadata.name = Some("p".to_owned());
    pod.set_in_spec("terminationGracePeriodSeconds", 0);
    pod.build().unwrap()
}

#[test]
fn the_api_server_would_accept_the_pods_and_nodes_of_every_format() {
    let inputs: [(&[u8], Option<&[u8]>); 6] = [
        (SCENARIO.as_bytes(), None),
        (include_bytes!("../../../testdata/jobs.swf"), None),
        (include_bytes!("../../../testdata/sacct.txt"), Some(NODE_LIST)),
        (include_bytes!("../../../testdata/pods.csv"), Some(include_bytes!("../../../testdata/nodes.csv"))),
        (include_bytes!("../../../testdata/format-1/history.json"), None),
        (include_bytes!("../../../testdata/format-1/cluster.history"), None),
    ];

    for (file, nodes) in inputs {
        let input = Input::parse(file, nodes, None).unwrap();
        let workload = input.workload(0).unwrap();
        assert!(!workload.templates.is_empty() && !workload.nodes.is_empty());

        for template in &workload.templates {
            let pod = created(&template.pod);
            assert_accepted("pods", &pod.to_value());
            assert_accepted("pods", &running(&pod, "n", "2000-01-01T00:00:00Z").to_value());
            if template.gpu_fraction > 0 {
                assert_accepted("pods", &created(&with_whole_gpu(template).unwrap()).to_value());
            }
        }
        for event in &workload.nodes {
            if let Some(node) = &event.node {
                assert_accepted("nodes", &complete_node(&event.name, node).unwrap());
            }
        }
    }
}

#[test]
fn a_generated_pod_has_an_image_and_limits_for_its_devices() {
    let input = Input::parse(SCENARIO.as_bytes(), None, None).unwrap();
    let pod = created(&input.workload(0).unwrap().templates[0].pod).to_value();
    let container = &pod["spec"]["containers"][0];

    assert_eq!(container["image"], "registry.example/simulated:1");
    assert_eq!(container["resources"]["requests"]["cpu"], "1");
    assert_eq!(
        container["resources"]["limits"],
        json!({ "example.com/fpga": "2", "hugepages-2Mi": "4194304" })
    );
    assert_eq!(pod["status"], json!({ "phase": "Pending", "qosClass": "Burstable" }));
}
