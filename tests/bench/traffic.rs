//! Uses wrk to measure requests through a Service, a node port and the ingress, compared with kube-proxy (if it is on
//! the PATH) and nginx. Also measures the disruption when the holder of an address fails.
//!
//! Each of three nodes has one kind of rules. The fourth host is both client and backend.

use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, Running, eventually, succeed};
use serde_json::{Value, json};
use std::process::Stdio;
use std::time::Duration;

const CLIENT: u8 = 3;
const ROUNDS: usize = 3;

fn main() -> Result<()> {
    if !orlop_tests::is_wanted("traffic") {
        return Ok(());
    }
    let mut m = Machines::new(1, 3)?;
    m.bootstrap()?;
    for (at, flag) in [(1, "--proxy-mode=nftables"), (2, "--disable=proxy,load-balancer")] {
        m.spawn(at, "agent", &["--server", &m.url(0), "--token", &m.token(&[])?, flag])?;
        m.wait_ready(at)?;
    }
    let file = m.dir().join("objects.json");
    std::fs::write(&file, objects(&m).to_string())?;
    succeed(m.kubectl_command(0).args(["apply", "-f"]).arg(file))?;
    let _backend = nginx(&m, CLIENT, "server { listen 8080; return 200 ok; }")?;
    let headers = [
        "Connection ''",
        "Host $http_host",
        "X-Forwarded-For $remote_addr",
        "X-Real-IP $remote_addr",
        "X-Forwarded-Host $http_host",
        "X-Forwarded-Proto $scheme",
        "X-Forwarded-Port $server_port",
    ];
    let headers = headers.map(|header| format!("proxy_set_header {header};")).concat();
    let upstream = format!(
        "upstream it {{ server {}:8080; keepalive 64; keepalive_requests 1000000; }}",
        m.address(CLIENT)
    );
    let _peer = nginx(
        &m,
        1,
        &format!(
            "{upstream} server {{ listen 81; proxy_http_version 1.1; {headers} location / {{ proxy_pass http://it; }} }}"
        ),
    )?;
    let mut ways = vec![
        ("ingress".to_owned(), 1, format!("{}:80", m.address(1))),
        ("nginx".to_owned(), 1, format!("{}:81", m.address(1))),
    ];
    let kube_proxy = kube_proxy(&m).inspect_err(|_| println!("kube-proxy is not on the PATH")).ok();
    for (at, name) in (0..2 + u8::from(kube_proxy.is_some())).zip(["iptables", "nftables", "kube-proxy"]) {
        ways.push((format!("Service, {name}"), at, "10.96.0.100:80".to_owned()));
        ways.push((format!("node port, {name}"), at, format!("{}:30080", m.address(at))));
    }
    for connection in ["keep-alive", "close"] {
        let mut rounds = vec![Vec::new(); ways.len()];
        for _ in 0..ROUNDS {
            for ((_, at, to), seen) in ways.iter().zip(&mut rounds) {
                seen.push(load(&m, *at, to, connection)?);
            }
        }
        for ((name, ..), mut seen) in ways.iter().zip(rounds) {
            seen.sort();
            let (rate, p99) = &seen[ROUNDS / 2];
            println!("{connection:10} {name:22} {rate:7}/s, p99 {p99}");
        }
    }
    (0..ROUNDS).try_for_each(|_| failover(&m))
}

fn shell(m: &Machines, at: u8, script: &str) -> Result<String> {
    succeed(m.lan().command(at, "sh").args(["-c", script]))
}

/// The Service under test, among a thousand others.
fn objects(m: &Machines) -> Value {
    let object = |version, kind, name: &str, spec| json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec});
    let backend = json!({"defaultBackend": {"service": {"name": "s500", "port": {"number": 80}}}});
    let mut all = vec![
        object("orlop.dev/v1", "AddressPool", "lan", json!({"addresses": [m.address(100)]})),
        object("networking.k8s.io/v1", "Ingress", "web", backend),
    ];
    for n in 0..1000 {
        let asked = json!({"type": "LoadBalancer", "clusterIP": "10.96.0.100", "ports": [{"port": 80, "nodePort": 30080}]});
        let name = format!("s{n}");
        all.push(object(
            "v1",
            "Service",
            &name,
            if n == 500 { asked } else { json!({"ports": [{"port": 80}]}) },
        ));
        all.push(json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "ports": [{"port": 8080}], "endpoints": [{"addresses": [m.address(CLIENT)]}],
        }));
    }
    json!({"apiVersion": "v1", "kind": "List", "items": all})
}

fn nginx(m: &Machines, at: u8, http: &str) -> Result<Running> {
    let file = m.dir().join(format!("nginx{at}"));
    let workers = if at == CLIENT { "1" } else { "auto" };
    let config = format!(
        "daemon off; worker_processes {workers}; pid {}.pid; events {{ worker_connections 4096; }} http {{ access_log off; keepalive_requests 1000000; {http} }}",
        file.display()
    );
    std::fs::write(&file, config)?;
    // Makes its workers exit with it.
    Ok(Running(
        m.lan()
            .command(at, "unshare")
            .args(["--pid", "--kill-child", "nginx", "-e", "stderr", "-c"])
            .arg(file)
            .spawn()?,
    ))
}

fn kube_proxy(m: &Machines) -> Result<Running> {
    print!("{}", shell(m, 2, "kube-proxy --version")?);
    let mut command = m.lan().command(2, "kube-proxy");
    command.args([
        "--cluster-cidr=10.244.0.0/16",
        "--conntrack-max-per-core=0",
        "--hostname-override",
        m.name(2),
    ]);
    Ok(Running(
        command.arg("--kubeconfig").arg(m.data(0).join("admin.kubeconfig")).stderr(Stdio::null()).spawn()?,
    ))
}

/// Requests per second, and their p99.
fn load(m: &Machines, node: u8, to: &str, connection: &str) -> Result<(u32, String)> {
    // Otherwise the client would be redirected to itself, and would collide with the remains of earlier connections.
    shell(
        m,
        node,
        "sysctl -q net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0; conntrack -F",
    )?;
    shell(
        m,
        CLIENT,
        &format!(
            "sysctl -q net.ipv4.tcp_max_tw_buckets=0; ip route replace 10.96.0.100 via {}",
            m.address(node)
        ),
    )?;
    eventually(to, || Ok(shell(m, CLIENT, &format!("curl -f -m 1 {to}")).ok()))?;
    let said =
        shell(m, CLIENT, &format!("wrk -t1 -c32 -d1s --latency -H 'Connection: {connection}' http://{to}"))?;
    ensure!(!said.contains("Non-2xx"), "{said}");
    let after = |word| {
        said.split_whitespace().skip_while(|it| *it != word).nth(1).context("unexpected output from wrk")
    };
    Ok((after("Requests/sec:")?.split('.').next().unwrap_or_default().parse()?, after("99%")?.to_owned()))
}

/// Unplugs the holder under 50 new connections a second.
fn failover(m: &Machines) -> Result<()> {
    let address = m.address(100);
    let neighbour = eventually("the address", || {
        Ok(shell(m, CLIENT, &format!("curl -f -m 1 {address} && ip neighbour show {address}")).ok())
    })?;
    let holder = u8::from(
        shell(m, 1, "ip link show eth0")?
            .split_whitespace()
            .any(|word| word.len() == 17 && neighbour.contains(word)),
    );
    let load = format!(
        "curl -s --rate 50/s -m 0.02 -H 'Connection: close' -w ' %{{http_code}} %{{time_total}}\\n' '{address}/[1-250]' || true"
    );
    let said = std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(Duration::from_secs(1));
            m.lan().plug(holder, false)
        });
        shell(m, CLIENT, &load)
    })?;
    let lost: Vec<f64> = said.lines().filter_map(|line| line.strip_prefix(" 000 ")?.parse().ok()).collect();
    println!(
        "{} was unplugged: {} of 250 requests failed, for {:.2} s",
        m.name(holder),
        lost.len(),
        lost.iter().sum::<f64>()
    );
    m.lan().plug(holder, true)?;
    // Wait until one of the two holders has released the address.
    std::thread::sleep(Duration::from_secs(2));
    Ok(())
}
