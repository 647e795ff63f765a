//! A tenant cannot get ahead of the queue with a priority, a node name or a DaemonSet, but an add-on can.

use super::*;

const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/default/daemonsets";
const CRITICAL: &str = "system-node-critical";

/// Sets a field of a pod's spec, or of a workload's pod template.
fn with_field(mut object: Value, field: &str, value: &str) -> Value {
    let places = ["/spec/jobTemplate/spec/template/spec", "/spec/template/spec", "/spec"];
    let place = places.into_iter().find(|place| object.pointer(place).is_some()).unwrap();
    object.pointer_mut(place).unwrap()[field] = value.into();
    object
}

fn daemon_set(name: &str) -> Value {
    let spec = &deployment(name)["spec"];
    json!({"metadata": {"name": name}, "spec": {"selector": spec["selector"], "template": spec["template"]}})
}

fn with_invented_owner(pod: Value) -> Value {
    owned(
        pod,
        &json!({"apiVersion": "x.example/v1", "kind": "DaemonSet", "metadata": {"name": "d", "uid": "u"}}),
    )
}

#[test]
fn a_queue_limits_the_priority_classes_of_its_descendants() {
    run(async {
        let f = cluster().await;
        let submit = async |class: &str| {
            let of_class = |object| with_field(queued(object, "gpu"), "priorityClassName", class);
            let path = format!("{JOBS}?dryRun=All");
            let as_job = f.r#as("ann", "POST", &path, &of_class(job("j", json!({})))).await.code;
            assert_eq!(f.post(PODS, &of_class(unnamed())).await.code, as_job, "{class}");
            as_job
        };
        let configure = async |queue: &str, spec: Value| {
            f.patch(&format!("{QUEUES}/{queue}"), "merge-patch+json", &json!({"spec": spec})).await.ok();
        };
        assert_eq!([submit("high").await, submit(CRITICAL).await], [403, 403]);

        configure("gpu", json!({"parent": "cpu"})).await;
        configure("cpu", json!({"parent": "gpu", "priorityClasses": ["high", CRITICAL]})).await;
        assert_eq!([submit("high").await, submit(CRITICAL).await], [201, 201]);

        configure("gpu", json!({"priorityClasses": []})).await;
        let default = json!({"metadata": {"name": "normal"}, "value": 1, "globalDefault": true});
        f.post("/apis/scheduling.k8s.io/v1/priorityclasses", &default).await.ok();
        assert_eq!([submit("high").await, submit(CRITICAL).await, submit("normal").await], [403, 403, 201]);
    });
}

#[test]
fn a_tenant_cannot_bypass_reservations() {
    run(async {
        let f = cluster().await;
        let pools = f.define("x.example", "Pool").await;
        f.grant("default", "ann", "create", "pools").await;

        let pool = json!({"apiVersion": "x.example/v1", "kind": "Pool", "metadata": {"name": "p"}, "spec": pod("")["spec"]});
        let mut attempts = vec![
            (DAEMON_SETS, daemon_set("d")),
            (DAEMON_SETS, queued(daemon_set("d"), "gpu")),
            (PODS, with_invented_owner(pod("p"))),
        ];
        for (field, value) in [("nodeName", "n1"), ("priorityClassName", CRITICAL)] {
            let objects = [
                (PODS, pod("p")),
                (DEPLOYMENTS, deployment("d")),
                (CRON_JOBS, cron_job("c")),
                (&pools, pool.clone()),
            ];
            attempts.extend(objects.map(|(path, object)| (path, with_field(object, field, value))));
        }

        for (path, object) in attempts {
            says(&f.r#as("ann", "POST", path, &object).await.refused(403), "pods/binding");
            f.post(&format!("{path}?dryRun=All"), &object).await.ok();
        }
    });
}

#[test]
fn an_update_cannot_add_or_reuse_a_bypass() {
    run(async {
        let f = cluster().await;
        f.r#as("ann", "POST", PODS, &pod("p")).await.ok();
        f.merge_as("ann", &format!("{PODS}/p"), &with_invented_owner(json!({}))).await.refused(403);

        let allow = json!({"spec": {"priorityClasses": [CRITICAL]}});
        f.patch(&format!("{QUEUES}/gpu"), "merge-patch+json", &allow).await.ok();
        let critical = with_field(queued(deployment("d"), "gpu"), "priorityClassName", CRITICAL);
        f.r#as("ann", "POST", DEPLOYMENTS, &critical).await.ok();
        let unlabel = json!({"metadata": {"labels": {QUEUE_LABEL: null}}});
        f.merge_as("ann", &format!("{DEPLOYMENTS}/d"), &unlabel).await.refused(403);

        let path = format!("{DEPLOYMENTS}/web");
        f.post(DEPLOYMENTS, &with_field(deployment("web"), "nodeName", "n1")).await.ok();
        f.merge_as("ann", &format!("{path}/scale"), &json!({"spec": {"replicas": 9}})).await.refused(403);
        f.merge_as("ann", &path, &json!({"spec": {"replicas": 0, "minReadySeconds": 7}})).await.refused(403);
        f.merge_as("ann", &format!("{path}/scale"), &json!({"spec": {"replicas": 0}})).await.ok();
        f.merge_as("ann", &path, &with(json!({}), "labels", "team", "a")).await.ok();
        f.merge_as("ann", &path, &json!({"spec": {"template": {"spec": {"nodeName": null}}}})).await.ok();
    });
}

#[test]
fn add_ons_and_users_with_a_grant_can_bypass_reservations() {
    run(async {
        let f = cluster().await;
        let critical = |name| with_field(daemon_set(name), "priorityClassName", CRITICAL);

        let operator = "system:serviceaccount:default:operator";
        f.grant("default", operator, "create", "daemonsets").await;
        f.r#as(operator, "POST", DAEMON_SETS, &critical("driver")).await.refused(403);
        f.grant("", operator, "patch", "nodes").await;
        let driver = f.r#as(operator, "POST", DAEMON_SETS, &critical("driver")).await.ok();

        let daemon = owned(unnamed(), &driver);
        f.r#as("ann", "POST", PODS, &daemon).await.refused(403);
        f.r#as("system:serviceaccount:kube-system:daemon-set-controller", "POST", PODS, &daemon).await.ok();

        f.grant("default", "ann", "create", "pods/binding").await;
        f.r#as("ann", "POST", DAEMON_SETS, &critical("agent")).await.ok();
    });
}

#[test]
fn only_queues_and_reservations_restrict_a_namespace() {
    run(async {
        let f = start().await;
        f.bind("default", "edit", "ann").await;
        let codes = async || {
            f.settled().await;
            let pinned = f.r#as("ann", "POST", PODS, &with_field(unnamed(), "nodeName", "n1")).await;
            let critical =
                f.r#as("ann", "POST", PODS, &with_field(unnamed(), "priorityClassName", CRITICAL)).await;
            [pinned.code, critical.code]
        };
        let reserve = async |end: &str, namespace: &str| {
            let reservation = json!({"metadata": {"generateName": "r-"}, "spec": {"nodeSelector": {},
                "namespaces": [namespace], "windows": [{"start": "2001-01-01T00:00:00Z", "end": end}]}});
            f.post("/apis/orlop.dev/v1/advancereservations", &reservation).await.ok();
        };
        assert_eq!(codes().await, [201, 201]);

        reserve("2002-01-01T00:00:00Z", "other").await;
        reserve("2200-01-01T00:00:00Z", "default").await;
        assert_eq!(codes().await, [201, 201]);

        f.post(QUEUES, &json!({"metadata": {"name": "q"}, "spec": {"namespaces": ["other"]}})).await.ok();
        assert_eq!(codes().await, [201, 403]);

        reserve("2200-01-01T00:00:00Z", "other").await;
        assert_eq!(codes().await, [403, 403]);
    });
}
