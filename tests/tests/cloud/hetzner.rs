//! A cluster on Hetzner Cloud, from its first token to the deletion of its last server.

use crate::cloud::hetzner_api::{Hardware, NETWORK, PRIVATE_IP, Project, TOKEN};
use crate::cloud::{becomes, https, hurry_autoscaler, is_refused, kubectl, none_left, says, words};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, binary, capture, eventually, succeed};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::Arc;

/// The host that simulates the provider's API, router and load balancer. Hosts 1 and 2 are the instances.
const PROVIDER: u8 = 3;

const GROUP: &str = r#"
apiVersion: orlop.dev/v1
kind: NodeGroup
metadata: {name: workers}
spec:
  maxSize: 2
  allocatable: {cpu: 2, memory: 4Gi}
  scaleDownUnneededSeconds: 2
  template:
    cloud: hetzner
    parameters: {serverType: cx22, image: 1234}
    labels: {pool: rented}
    taints: [{key: rented, effect: NoSchedule}]
    userData: |
      #!/bin/sh
      exec $ORLOP agent --server {{server}} --token {{token}} --node-name {{name}} $FLAGS >$LOG 2>&1
"#;

/// Each of its pods needs its own instance.
const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {pool: rented}
      tolerations: [{key: rented, operator: Exists}]
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
      containers:
      - name: web
        image: busybox
        imagePullPolicy: Never
        command: [sh, -c, "mkdir /www; echo rented > /www/index.html; exec httpd -f -p 8080 -h /www"]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 81, targetPort: 8080}]}
"#;

const CLAIM: &str = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: hetzner}
provisioner: hetzner.cloud.orlop.dev
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: hetzner, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

/// Must be dropped before the hosts.
struct Provider(Arc<Mutex<Project>>);

impl Drop for Provider {
    fn drop(&mut self) {
        self.0.lock().close();
    }
}

impl Provider {
    /// Returns the provider, with the address and certificate of its API.
    fn start(machines: &Machines) -> Result<(Self, https::Server)> {
        let (lan, address) = (machines.lan(), machines.address(PROVIDER));
        let [a, b, c, _] = address.octets();
        let router = format!(
            "ip route del default; ip address add {a}.{b}.{c}.254/24 dev eth0; echo 1 >/proc/sys/net/ipv4/ip_forward"
        );
        succeed(lan.command(PROVIDER, "sh").args(["-ec", &router]))?;
        let hardware = |at: u8| {
            machines.import(at)?;
            let (data, address) = (machines.data(at), machines.address(at));
            let (mut shell, mut reset) = (lan.command(at, "sh"), lan.command(at, binary()?));
            let flags = format!(
                "--runtime=runc {} --node-ip {address} --data-dir {}",
                orlop_tests::ANY_DISK,
                data.display()
            );
            shell
                .arg("-c")
                .env("ORLOP", binary()?)
                .env("FLAGS", flags)
                .env("LOG", data.with_file_name("log"));
            reset.args(["reset", "--kill", "--data-dir"]).arg(data);
            anyhow::Ok(Hardware { address, shell, reset })
        };
        let project = Project::new(
            vec![hardware(1)?, hardware(2)?],
            (lan.netns(PROVIDER), address),
            machines.dir().into(),
        );
        let project = Arc::new(Mutex::new(project));
        let (served, balanced) = (project.clone(), project.clone());
        let api = https::serve(machines, PROVIDER, &address.to_string(), move |request| {
            served.lock().handle(request)
        })?;
        let (listener, netns) =
            (https::listen(machines, PROVIDER, 80)?, std::fs::File::open(lan.netns(PROVIDER))?);
        let pass = move |mut client: TcpStream| {
            let backend = balanced.lock().backend(80).context("no backend")?;
            let (mut node, mut request) = (TcpStream::connect(backend)?, [0; 1024]);
            let length = client.read(&mut request)?;
            node.write_all(&request[..length])?;
            anyhow::Ok(std::io::copy(&mut node, &mut client)?)
        };
        std::thread::spawn(move || {
            nix::sched::setns(netns, nix::sched::CloneFlags::CLONE_NEWNET)?;
            listener.incoming().flatten().for_each(|client| drop(pass(client)));
            anyhow::Ok(())
        });
        Ok((Self(project), api))
    }

    /// Waits until a list field of the first resource of a kind has `count` items.
    fn has(&self, kind: &str, field: &str, count: usize) -> Result<()> {
        let first = || self.0.lock().all(kind).pop().unwrap_or_default();
        let probe = || Ok((first()[field].as_array().map_or(0, Vec::len) == count).then_some(()));
        eventually(&format!("{count} {field}"), probe)
            .with_context(|| format!("{} {:?}", first(), self.0.lock().faults))
    }

    fn rented(&self) -> Vec<Value> {
        self.0.lock().all("servers").into_iter().filter(|server| server["labels"] != json!({})).collect()
    }
}

#[test]
fn pending_pods_create_servers_routes_load_balancers_and_volumes() -> Result<()> {
    let mut machines = Machines::new(1, 3)?;
    machines.bootstrap_args = vec!["--network=none".to_owned()];
    machines.bootstrap()?;
    let (provider, api) = Provider::start(&machines)?;
    adoption(&machines, &provider, &api)?;
    growth(&machines, &provider)?;
    balancing(&machines, &provider)?;
    restrictions(&machines, &provider)?;
    volumes(&machines, &provider)?;
    devices(&machines, &provider)?;
    machines.kill(0)?;
    machines.restart(&[0])?;
    shrinking(&machines, &provider)?;
    let faults = provider.0.lock().faults.clone();
    ensure!(faults.is_empty(), "{faults:#?}");
    let log = std::fs::read_to_string(machines.data(0).with_file_name("log"))?;
    let objects = kubectl(&machines, "get plugins,pluginrevisions,events -A -o json")?;
    ensure!(!log.contains(TOKEN) && !objects.contains(TOKEN), "the token is where it should not be");
    Ok(())
}

/// Existing nodes are matched with their instances.
fn adoption(machines: &Machines, provider: &Provider, api: &https::Server) -> Result<()> {
    let (master, off) = {
        let mut project = provider.0.lock();
        // The master is on the second page.
        (0..55).for_each(|i| {
            _ = project.add_server(&format!("other-{i}"), Ipv4Addr::new(192, 0, 2, i), "running")
        });
        (
            project.add_server("master-1", machines.address(0), "running"),
            project.add_server("off", machines.address(PROVIDER), "off"),
        )
    };
    let node = |name: &str, spec: Value| json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": name }, "spec": spec });
    machines.apply(0, &node("off", json!({})).to_string())?;
    machines.apply(0, &node("elsewhere", json!({ "providerID": "hcloud://9" })).to_string())?;
    machines.wait_ready(0)?;
    let plugins = kubectl(machines, "get plugins -o name")?;
    ensure!(
        !plugins.contains("cloud") && !plugins.contains("cluster-autoscaler"),
        "nobody asked for them: {plugins}"
    );

    let endpoint = json!({ "url": format!("https://{}/v1", api.host), "secretName": "hetzner", "certificateAuthority": api.pem });
    let plugin = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin", "metadata": { "name": "hetzner" }, "spec": {
        "source": { "builtin": "cloud-hetzner" }, "config": { "location": "fsn1", "network": NETWORK }, "endpoints": [endpoint] } });
    machines.apply(0, &plugin.to_string())?;
    says(machines, "describe plugin hetzner", "the Secret kube-system/hetzner: it does not exist")?;
    kubectl(
        machines,
        &format!(
            "-n kube-system create secret generic hetzner --from-literal=token={TOKEN} --from-literal=hosts={} --from-literal=plugins=hetzner",
            api.host
        ),
    )?;
    let facts = r"{.spec.providerID} {.metadata.labels.topology\.kubernetes\.io/zone} {.metadata.labels.orlop\.dev/cloud}";
    becomes(machines, "node/master-1", facts, &format!("hcloud://{master} fsn1 hetzner"))?;
    says(machines, "get node off -o jsonpath={.spec.taints}", "node.cloudprovider.kubernetes.io/shutdown")?;

    // A new node triggers a query of the provider, which saves the test half a minute.
    provider.0.lock().forget_server(off);
    machines.apply(0, &node("new", json!({})).to_string())?;
    none_left(machines, "nodes --field-selector metadata.name=off")?;
    // A node of another project must not be deleted because this project does not know it.
    kubectl(machines, "delete node elsewhere new").map(drop)
}

fn growth(machines: &Machines, provider: &Provider) -> Result<()> {
    let wrong = GROUP
        .replace("maxSize: 2", "minSize: 3\n  maxSize: 2")
        .replace("4Gi", "null")
        .replace("NoSchedule", "Never");
    is_refused(
        machines,
        &wrong,
        &["spec.maxSize", "spec.allocatable[memory]", "spec.template.taints[0].effect"],
    )?;
    let instance = |name: &str| {
        let spec = json!({ "cloud": "hetzner", "parameters": { "serverType": "ccx63", "image": "debian-13" }, "userData": "{{token}}" });
        machines.apply(0, &json!({ "apiVersion": "orlop.dev/v1", "kind": "Instance", "metadata": { "name": name }, "spec": spec }).to_string())
    };
    ["large", "master-1", "other-1"].into_iter().try_for_each(instance)?;
    for why in [
        "this type of server is sold out",
        "a Node with this name already exists",
        "that this cluster did not create",
    ] {
        says(machines, "get instances", why)?;
    }
    kubectl(machines, "delete instances --all --timeout=60s")?;

    provider.0.lock().loses_an_answer = true;
    machines.apply(0, &format!("{GROUP}---{WEB}"))?;
    hurry_autoscaler(machines)?;
    let logs = || format!("{}\n{}", machines.log_tail(1), machines.log_tail(2));
    becomes(machines, "deployment/web", "{.status.readyReplicas}", "2").with_context(logs)?;
    becomes(
        machines,
        "nodegroup/workers",
        "{.status.ready} {.status.message}",
        "2 pods are pending, but maxSize is reached",
    )?;
    says(machines, "get events", "pod triggered scale-up of the NodeGroup workers")?;
    ensure!(provider.rented().len() == 2, "{:?}", provider.rented());
    says(machines, "get nodes -l orlop.dev/node-group=workers -o jsonpath={..taints}", r#""key":"rented""#)?;
    none_left(machines, "secrets -n kube-system -l orlop.dev/instance")
}

fn fetch(machines: &Machines, url: &str) -> Result<()> {
    eventually(url, || {
        let out = capture(machines.lan().command(0, "timeout").args(words("5 busybox wget -qO-")).arg(url))?;
        Ok((out.stdout == "rented\n").then_some(()))
    })
}

fn balancing(machines: &Machines, provider: &Provider) -> Result<()> {
    // Three nodes, and one route that does not belong to the cluster.
    provider.has("networks", "routes", 4)?;
    for pod in kubectl(machines, "get pods -o jsonpath={..podIP}")?.split(' ') {
        fetch(machines, &format!("http://{pod}:8080"))?;
    }
    let address = machines.address(PROVIDER).to_string();
    becomes(machines, "service/web", "{.status.loadBalancer.ingress[*].ip}", &address)?;
    provider.has("load_balancers", "targets", 3)?;
    kubectl(
        machines,
        r#"patch service web --type json -p [{"op":"replace","path":"/spec/ports/0/port","value":80}]"#,
    )?;
    fetch(machines, &format!("http://{address}"))?;
    provider.has("load_balancers", "services", 1)?;

    let closed = "{apiVersion: v1, kind: Service, metadata: {name: closed}, spec: {type: LoadBalancer, ports: [{port: 80}], \
                  loadBalancerSourceRanges: [192.0.2.0/24]}}";
    machines.apply(0, &format!("---\n{closed}"))?;
    says(machines, "describe service closed", "remove loadBalancerSourceRanges")?;
    ensure!(provider.0.lock().all("load_balancers").len() == 1, "it would have been open to all");
    kubectl(machines, "delete service closed --timeout=60s").map(drop)
}

/// A restriction takes effect, or closes the load balancer.
fn restrictions(machines: &Machines, provider: &Provider) -> Result<()> {
    let apply = |annotations: &str, spec: &str| {
        let annotations = annotations.replace("H/", "load-balancer.hetzner.cloud/");
        let service = format!(
            "---\n{{apiVersion: v1, kind: Service, metadata: {{name: admin, annotations: {{{annotations}}}}}, \
             spec: {{type: LoadBalancer, ports: [{{port: 443}}], {spec}}}}}"
        );
        machines.apply(0, &service)
    };
    let has_address =
        |ip: &str| becomes(machines, "service/admin", "{.status.loadBalancer.ingress[*].ip}", ip);
    let newest = || provider.0.lock().all("load_balancers").pop().unwrap_or_default();

    apply("H/disable-public-network: 'True', H/uses-proxyprotocol: 'True', H/name: admin", "")?;
    has_address(PRIVATE_IP)?;
    let created = newest();
    ensure!(
        created["public_net"]["enabled"] == false && created["services"][0]["proxyprotocol"] == true,
        "{created}"
    );

    apply("H/disable-public-network: 'false'", "")?;
    has_address(&machines.address(PROVIDER).to_string())?;
    apply("", "loadBalancerSourceRanges: [192.0.2.0/24]")?;
    says(machines, "describe service admin", "the load balancer accepts no connections")?;
    provider.has("load_balancers", "services", 0)?;

    apply("service.beta.kubernetes.io/aws-load-balancer-internal: 'true'", "")?;
    has_address(PRIVATE_IP)?;
    provider.has("load_balancers", "services", 1)?;
    apply("H/protocol: https", "")?;
    says(machines, "describe service admin", "hetzner.cloud/protocol is not supported")?;
    provider.has("load_balancers", "services", 0)?;

    kubectl(machines, "delete service admin --timeout=60s").map(drop)
}

/// One node reads what the other has written.
fn volumes(machines: &Machines, provider: &Provider) -> Result<()> {
    provider.0.lock().fails_to_attach = true;
    machines.apply(0, CLAIM)?;
    let nodes = kubectl(machines, "get nodes -l pool=rented -o jsonpath={.items[*].metadata.name}")?;
    let mut written = String::new();
    for node in nodes.split(' ') {
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "writer" }, "spec": {
            "restartPolicy": "Never", "nodeSelector": { "kubernetes.io/hostname": node }, "tolerations": [{ "operator": "Exists" }],
            "securityContext": { "runAsUser": 1000, "fsGroup": 2000 },
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }],
            "containers": [{ "name": "c", "image": "busybox", "imagePullPolicy": "Never",
                "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
                "command": ["sh", "-ec", format!("ls -d /data/lost+found >/dev/null; echo {node} >> /data/notes; cat /data/notes")] }] } });
        machines.apply(0, &pod.to_string())?;
        says(machines, "get pod writer", "Completed")
            .with_context(|| kubectl(machines, "get events,volumeattachments").unwrap_or_default())?;
        written += &format!("{node}\n");
        let read = kubectl(machines, "logs writer")?;
        ensure!(read == written, "{read}");
        kubectl(machines, "delete pod writer")?;
    }
    says(machines, "get events", "an action on the volume failed: the storage is busy")?;
    becomes(machines, "pvc/data", "{.status.capacity.storage}", "10Gi")?;
    kubectl(machines, "delete pvc data --timeout=60s")?;
    none_left(machines, "pv")?;
    ensure!(provider.0.lock().all("volumes").is_empty(), "the volume is still paid for");
    Ok(())
}

/// A disk with existing data is not formatted, and a disk can be used as a block device.
fn devices(machines: &Machines, provider: &Provider) -> Result<()> {
    let class = json!({ "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": { "name": "at-once" },
        "provisioner": "hetzner.cloud.orlop.dev" });
    machines.apply(0, &class.to_string())?;
    let claims = [
        ("used", "Filesystem", json!({ "volumeMounts": [{ "name": "disk", "mountPath": "/disk" }] })),
        ("raw", "Block", json!({ "volumeDevices": [{ "name": "disk", "devicePath": "/disk" }] })),
    ];
    for (name, mode, _) in &claims {
        let spec = json!({ "storageClassName": "at-once", "volumeMode": mode, "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": "1Gi" } } });
        let claim = json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "name": name }, "spec": spec });
        machines.apply(0, &claim.to_string())?;
    }
    becomes(machines, "pvc", "{.items[*].status.phase}", "Bound Bound")?;
    for volume in provider.0.lock().all("volumes") {
        succeed(Command::new("mkswap").arg(volume["linux_device"].as_str().context("it has no device")?))?;
    }
    for (name, _, mut container) in claims {
        container["name"] = "c".into();
        container["image"] = "busybox".into();
        container["imagePullPolicy"] = "Never".into();
        container["command"] = json!(["sh", "-c", "head -c 65536 /disk | grep -q SWAPSPACE2"]);
        let spec = json!({ "restartPolicy": "Never", "nodeSelector": { "pool": "rented" }, "containers": [container],
            "tolerations": [{ "operator": "Exists" }], "volumes": [{ "name": "disk", "persistentVolumeClaim": { "claimName": name } }] });
        machines.apply(
            0,
            &json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name }, "spec": spec })
                .to_string(),
        )?;
    }
    becomes(machines, "pod/raw", "{.status.phase}", "Succeeded")?;
    says(machines, "describe pod used", r#"contains "swap", not ext4; it is left unchanged"#)?;
    kubectl(machines, "delete pod,pvc used raw --timeout=60s")?;
    none_left(machines, "pv")
}

fn shrinking(machines: &Machines, provider: &Provider) -> Result<()> {
    kubectl(machines, "scale deployment web --replicas 1")?;
    eventually("one server to go", || Ok((provider.rented().len() == 1).then_some(())))
        .with_context(|| machines.log_tail(0))?;
    provider.has("networks", "routes", 3)?;
    provider.has("load_balancers", "targets", 2)?;
    fetch(machines, &format!("http://{}", machines.address(PROVIDER)))?;

    // Deleting a group deletes its instances, but respects PodDisruptionBudgets.
    kubectl(machines, "create poddisruptionbudget web --selector app=web --min-available 1")?;
    kubectl(machines, "delete nodegroup workers")?;
    says(machines, "get instances", "disruption budget")?;
    provider.has("load_balancers", "targets", 1)?;
    ensure!(provider.rented().len() == 1, "it went with its pod");
    kubectl(machines, "delete poddisruptionbudget web")?;
    kubectl(machines, "delete service web --timeout=60s")?;
    none_left(machines, "instances")?;
    none_left(machines, "nodes -l pool=rented")?;
    provider.has("networks", "routes", 2)?;
    ensure!(
        provider.rented().is_empty() && provider.0.lock().all("load_balancers").is_empty(),
        "something is still paid for"
    );
    Ok(())
}
