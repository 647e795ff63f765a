use super::*;
use serde_json::json;

fn places(name: &str, new: &Value, old: Option<&Value>) -> String {
    let mut errors = Vec::new();
    check(type_of(name).unwrap(), new, old, &mut errors);
    errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_tables_name_existing_types_and_fields() {
    for (types, fields, _) in TABLES.into_iter().flatten() {
        for name in types.split(' ') {
            let one = schemas().get(type_of(name).expect(name)).unwrap();
            for field in fields.split_whitespace() {
                assert!(one.field(field.trim_end_matches("[]")).is_some(), "{name}.{field}");
            }
        }
    }
}

#[test]
fn errors_have_the_right_paths() {
    for (name, value, expected) in [
        (
            "Container",
            json!({"envFrom": [{}, {"secretRef": {"name": "A"}}]}),
            "envFrom envFrom[1].secretRef.name",
        ),
        (
            "Container",
            json!({"resizePolicy": [{"resourceName": "gpu", "restartPolicy": "NotRequired"}]}),
            "resizePolicy",
        ),
        (
            "Container",
            json!({"resources": {"limits": {"hugepages-2Mi": "3Mi"}, "requests": {"hugepages-2Mi": "4Mi"}}}),
            "resources.limits[hugepages-2Mi]",
        ),
        (
            "PodSpec",
            json!({"containers": [{"resources": {"claims": [{"name": "g"}]}}]}),
            "containers[0].resources.claims[0]",
        ),
        (
            "PodSpec",
            json!({"resourceClaims": [{"name": "g"}, {"name": "g", "resourceClaimName": "c"}]}),
            "resourceClaims[1].name resourceClaims[0]",
        ),
        (
            "PodSpec",
            json!({"containers": [{"securityContext": {"procMount": "Unmasked"}}]}),
            "containers[0].securityContext.procMount",
        ),
        (
            "PodSpec",
            json!({"containers": [{"lifecycle": {"preStop": {"sleep": {"seconds": 1}}}}]}),
            "containers[0].lifecycle.preStop.sleep",
        ),
        ("SeccompProfile", json!({"localhostProfile": "../x"}), "localhostProfile"),
        ("ResourceFieldSelector", json!({"resource": "limits.cpu", "divisor": "1Mi"}), "divisor"),
        ("ResourceFieldSelector", json!({"resource": "limits.memory", "divisor": "1Mi"}), ""),
        ("HTTPGetAction", json!({"httpHeaders": [{"name": "X-A"}, {"name": "a b"}]}), "httpHeaders"),
        ("Volume", json!({"nfs": {"path": "a"}, "fc": {"targetWWNs": ["a"]}}), "fc.lun nfs.path nfs.server"),
        (
            "Volume",
            json!({"projected": {"sources": [{"secret": {"items": [{"path": "a"}, {"path": "a"}]}}]}}),
            "projected",
        ),
        (
            "PersistentVolumeSpec",
            json!({"csi": {"driver": "A.b", "nodePublishSecretRef": {"name": "a"}}}),
            "csi.nodePublishSecretRef.namespace",
        ),
        (
            "ServiceSpec",
            json!({"externalIPs": ["192.0.2.1", "127.0.0.1", "fe80::1"]}),
            "externalIPs[1] externalIPs[2]",
        ),
        (
            "ServiceSpec",
            json!({"type": "NodePort", "loadBalancerClass": "a", "healthCheckNodePort": 1}),
            "loadBalancerClass healthCheckNodePort",
        ),
        (
            "discovery.EndpointSlice",
            json!({"addressType": "IPv6", "endpoints": [{"addresses": ["192.0.2.1"]}]}),
            "endpoints[0].addresses",
        ),
        (
            "apps.DeploymentStatus",
            json!({"replicas": 2, "readyReplicas": 1, "availableReplicas": 2}),
            "availableReplicas",
        ),
        (
            "NodeStatus",
            json!({"capacity": {"a.io/b": "1500m", "cpu": "1500m", "memory": "-1"}}),
            "capacity.a.io/b capacity.memory",
        ),
        (
            "Namespace",
            json!({"spec": {"finalizers": ["x"]}, "status": {"phase": "Terminating"}}),
            "status.Phase spec.finalizers[0]",
        ),
        ("LimitRangeItem", json!({"type": "Pod", "max": {"cpu": "1", "cpus": "1"}}), "max[cpus]"),
        (
            "resource.Device",
            json!({"name": "d", "attributes": {"a": {}, "b": {"int": 1}, "c": {"int": 1, "bool": true}}}),
            "attributes[a] attributes[c]",
        ),
        (
            "resource.ResourceClaimStatus",
            json!({"devices": [{"driver": "d", "pool": "a/b", "device": "x"}]}),
            "devices[0]",
        ),
    ] {
        assert_eq!(places(name, &value, None), expected, "{value}");
    }
}

#[test]
fn objects_stored_under_older_rules_can_be_updated() {
    let pod =
        |os: &str, seconds: i64| json!({"spec": {"os": {"name": os}, "activeDeadlineSeconds": seconds}});
    assert_eq!(places("Pod", &pod("dos", 1), Some(&pod("dos", 2))), "");
    assert_eq!(places("Pod", &pod("cpm", 1), Some(&pod("dos", 1))), "spec.os.name");
}
