# Starts PowerDNS, Pebble and docker-registry on loopback. nginx serves them on $HOST with TLS, and injects faults.

ZONE=apps.example.org
POWERDNS=https://$HOST:8443/api/v1/servers/localhost
REGISTRY=$HOST:5443
API_KEY=$(openssl rand -hex 16)
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=servers \
  -addext "subjectAltName=IP:$HOST,IP:127.0.0.1" -keyout server.key -out ca.pem 2>/dev/null

sqlite3 zones.db </usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql
start powerdns pdns_server --no-config --socket-dir=. --launch=gsqlite3 --gsqlite3-database=zones.db \
  --local-address=127.0.0.1 --api --api-key="$API_KEY" --security-poll-suffix=
# powerdns METHOD PATH [BODY]
powerdns() {
  curl -sS -w '%{http_code}' -X "$1" -H "X-API-Key: $API_KEY" ${3:+-d "$3"} "http://127.0.0.1:8081/api/v1/servers/localhost$2"
}
expect '201$' powerdns POST /zones '{"name": "'$ZONE'.", "kind": "Native", "nameservers": ["ns.example.org."]}'

# start_pebble LIFETIME_SECONDS [DNS_PORT]
start_pebble() {
  cat >pebble.json <<END
{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
  "certificate": "ca.pem", "privateKey": "server.key", "certificateValidityPeriod": $1}}
END
  PEBBLE_VA_NOSLEEP=1 start pebble pebble -config pebble.json -strict -dnsserver "127.0.0.1:${2-53}"
  pebble=$!
  expect '^$' curl -fsS --cacert ca.pem -o root.pem https://127.0.0.1:15000/roots/0
}
start_pebble 86400

echo "{version: 0.1, storage: {inmemory: {}}, http: {addr: '127.0.0.1:5000'}}" >registry.yml
start registry docker-registry serve registry.yml
for repository in signed unsigned; do
  expect '^$' skopeo copy --quiet --dest-tls-verify=false --digestfile digest \
    "oci-archive:$ARCHIVE" "docker://127.0.0.1:5000/$repository:1"
done
DIGEST=$(cat digest)
export COSIGN_PASSWORD=
cosign generate-key-pair
cosign sign --yes --use-signing-config=false --tlog-upload=false --key cosign.key "127.0.0.1:5000/signed@$DIGEST"

stop() { kill "$1" && wait "$1"; }

# start_proxy [DIRECTIVE]
start_proxy() {
  cat >nginx.conf <<END
daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log access.log; ssl_certificate ca.pem; ssl_certificate_key server.key;
  proxy_set_header Host \$http_host;
  server { listen $HOST:8443 ssl; location / { ${1-} proxy_pass http://127.0.0.1:8081; } }
  server { listen $HOST:443 ssl; location / { ${1-} proxy_pass https://127.0.0.1:14000; } }
  server { listen $HOST:5443 ssl; location / { ${1-} proxy_pass http://127.0.0.1:5000; } }
}
END
  start nginx nginx -p "$PWD" -c nginx.conf -e stderr
  proxy=$!
}
start_proxy
