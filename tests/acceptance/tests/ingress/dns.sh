ask() { dig +tries=1 +time=5 @10.96.0.10 "$@"; }
count() { ask +short "$@" | wc -l; }

ip link add dns0 type veth peer name dns1
ip link set dns0 up
ip link set dns1 up
ip address add fe80::53/64 dev dns0 nodad

for n in $(seq 200); do echo "192.0.2.$n many.dnsmasq.test"; done >hosts
start dnsmasq dnsmasq --keep-in-foreground --conf-file=/dev/null --pid-file= --user=root --port=5301 --no-resolv --no-hosts \
  --addn-hosts="$PWD/hosts" --edns-packet-max=512 --address=/one.{dnsmasq,zoned,refused,dead}.test/192.0.2.1 \
  --naptr-record=sip.dnsmasq.test,1,2,S,SIP+D2U,,target.dnsmasq.test --dns-rr=odd.dnsmasq.test,65280,c00c

cat >unbound.conf <<'EOF'
server:
  interface: ::1@5302
  username: ""
  chroot: ""
  directory: ""
  pidfile: ""
  use-syslog: no
  module-config: iterator
  local-zone: refused.test refuse
  local-zone: unbound.test static
  local-data: "unbound.test SOA ns.unbound.test admin.unbound.test 1 2 3 4 5"
  local-data: "unbound.test MX 10 mail.unbound.test"
  local-data: "unbound.test HTTPS 1 web.unbound.test alpn=h2"
EOF
start unbound unbound -d -c unbound.conf

# The plugin erratic misbehaves on every query, or on every second one.
cat >Corefile <<'EOF'
slow.test:5303 {
  erratic {
    delay 1 1900ms
  }
}
lossy.test:5303 {
  erratic {
    drop 2
  }
}
truncated.test:5303 {
  erratic {
    truncate 2
  }
}
dead.test:5303 {
  erratic {
    drop 1
  }
}
EOF
start coredns coredns -conf Corefile

kubectl -n kube-system create configmap kube-dns --from-literal=stubDomains='{
  "dnsmasq.test": ["127.0.0.1:5301"], "zoned.test": ["[fe80::53%dns0]:5301"], "unbound.test": ["[::1]:5302"],
  "slow.test": ["127.0.0.1:5303"], "lossy.test": ["127.0.0.1:5303"], "truncated.test": ["127.0.0.1:5303"],
  "refused.test": ["[::1]:5302", "127.0.0.1:5301"], "dead.test": ["127.0.0.1:5303", "127.0.0.1:5301"]}'

for zone in dnsmasq zoned refused dead; do expect '^192.0.2.1 $' ask +short "One.$zone.test"; done
for zone in slow lossy truncated; do expect '^192.0.2.53 $' ask +short "a.$zone.test"; done
expect '^200 ' count many.dnsmasq.test
expect '^200 ' count +noedns many.dnsmasq.test
expect '"SIP\+D2U" "" target.dnsmasq.test.' ask +short sip.dnsmasq.test NAPTR
expect '# 2 C00C' ask +short odd.dnsmasq.test TYPE65280
expect '^10 mail.unbound.test.' ask +short unbound.test MX
expect '^1 web.unbound.test. alpn="h2"' ask +short unbound.test HTTPS
expect 'NXDOMAIN.*SOA' ask +dnssec missing.unbound.test
expect 'REFUSED' ask other.refused.test
