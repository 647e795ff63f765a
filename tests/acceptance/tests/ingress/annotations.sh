web() { curl -sSk --globoff --path-as-is --noproxy '*' --max-time 30 --connect-to "::$NODE:" "$@"; }
status() { web -o /dev/null -w '%{http_code}' "$@"; }

# service NAME PORT: a Service whose endpoint is a port of the node.
service() {
  kubectl create -f - >/dev/null <<EOF
{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "$1"}, "spec": {"ports": [{"port": 80}]}}
{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
 "metadata": {"name": "$1", "labels": {"kubernetes.io/service-name": "$1"}},
 "ports": [{"name": "", "port": $2}], "endpoints": [{"addresses": ["$NODE"]}]}
EOF
}

# ingress NAME RULE ANNOTATION...
ingress() {
  local annotations=("${@:3}")
  kubectl create ingress "$1" --class nginx --rule "$2" "${annotations[@]/#/--annotation=nginx.ingress.kubernetes.io/}" >/dev/null
}

# Without extensions, this is a certificate of X.509 version 1.
openssl req -new -newkey rsa:2048 -nodes -subj /CN=backend -keyout backend.key -out backend.csr 2>/dev/null
openssl x509 -req -in backend.csr -signkey backend.key -out backend.crt 2>/dev/null
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=default -keyout default.key -out default.crt 2>/dev/null

# Port 9000 rewrites as ingress-nginx configures it, and is the reference.
cat >nginx.conf <<'EOF'
daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http {
  access_log access.log;
  client_max_body_size 0;
  server {
    listen 9001; listen 9443 ssl; ssl_certificate backend.crt; ssl_certificate_key backend.key;
    location / { return 200 "$scheme $request_uri user=$http_x_auth_request_user"; }
    location /slow { limit_rate 1; return 200 "slow"; }
  }
  server {
    listen 9000;
    location ~* "^/api(/|$)(.*)" { rewrite "(?i)/api(/|$)(.*)" /v1/$2 break; proxy_pass http://127.0.0.1:9001; }
    location ~* "^/u/((?!admin)[^/]+)" { rewrite "(?i)/u/((?!admin)[^/]+)" /user?name=$1 break; proxy_pass http://127.0.0.1:9001; }
    location / { return 404; }
  }
}
EOF
start nginx nginx -p "$PWD" -c nginx.conf -e stderr

printf 'grpc://.:9002 {\n whoami\n}\ngrpc://.:9003 {\n tls default.crt default.key\n whoami\n}\n' >Corefile
start coredns coredns -conf Corefile
cat >dns.proto <<'EOF'
syntax = "proto3";
package coredns.dns;
message DnsPacket { bytes msg = 1; }
service DnsService { rpc Query (DnsPacket) returns (DnsPacket); }
EOF

: >auth
for format in m B s 2 5; do htpasswd "-b$format" auth "user-$format" 'pass:wörd' 2>/dev/null; done
htpasswd -cbB sso ann secret 2>/dev/null
start oauth2-proxy oauth2-proxy --http-address "$NODE:4180" --provider github --client-id unused --client-secret unused \
  --cookie-secret 0123456789abcdef --email-domain '*' --htpasswd-file sso --set-xauthrequest --reverse-proxy \
  --whitelist-domain sso.test --upstream static://202

service web 9001; service web-tls 9443; service grpc 9002; service grpc-tls 9003; service oauth2-proxy 4180
kubectl create -f - <<<'{"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "nginx"}, "spec": {"controller": "orlop.dev/ingress"}}'
kubectl create secret generic users --from-file=auth
kubectl create secret tls default --cert default.crt --key default.key

ingress api 'rewrite.test/api(/|$)(.*)*=web:80' 'rewrite-target=/v1/$2'
ingress users 'rewrite.test/u/((?!admin)[^/]+)*=web:80' 'rewrite-target=/user?name=$1'
ingress basic 'basic.test/*=web:80' auth-type=basic auth-secret=users 'auth-realm=Authentication Required' proxy-body-size=1m
ingress tls 'tls.test/*=web-tls:80,tls' backend-protocol=HTTPS proxy-read-timeout=1
ingress grpc 'grpc.test/*=grpc:80,tls' backend-protocol=GRPC
ingress grpcs 'grpcs.test/*=grpc-tls:80,tls' backend-protocol=GRPCS
ingress sso 'sso.test/*=web:80,tls' 'auth-url=https://$host/oauth2/auth' auth-response-headers=X-Auth-Request-User \
  'auth-signin=https://$host/oauth2/sign_in?rd=$escaped_request_uri'
ingress sso-login 'sso.test/oauth2*=oauth2-proxy:80,tls'
ingress by-service 'service.test/*=web:80' auth-url=http://oauth2-proxy.default.svc.cluster.local/oauth2/auth
ingress by-node 'node.test/*=web:80' "auth-url=http://$NODE:9001/forbidden"
ingress by-loopback 'loopback.test/*=web:80' auth-url=http://127.1:9001/forbidden
ingress loop 'loop.test/*=web:80' "auth-url=http://$NODE/loop"
ingress hostless '/loop*=web:80' "auth-url=http://$NODE/loop" ssl-redirect=false

expect '^http /v1/ ' web rewrite.test/api
for path in /api/ /API/x /apis '//api//a//b?c=%2F' '/api/a%20b%2Fc%3Fd%25' '/api/caf%C3%A9%ff' '/api/a;b=c,d@e:f+g' \
  '/api/[x]|{y}^<z>' '/api/q?a="b"' /u/ann /u/admin '/u/a%26b%20c?d=e'; do
  compare() { diff <(web -f "rewrite.test$1" 2>&1) <(curl -sSfg --path-as-is --noproxy '*' "127.0.0.1:9000$1" 2>&1) && echo same; }
  expect '^same' compare "$path"
done

expect 'HTTP/1.1 401 .*Basic realm="Authentication Required"' web -i basic.test
for format in m B s 2 5; do
  expect '^200' status -u "user-$format:pass:wörd" basic.test
  expect '^401' status -u "user-$format:wrong" basic.test
done
head -c 20000000 /dev/zero >large
expect '^413' status -u 'user-m:pass:wörd' -H Expect: --data-binary @large basic.test
expect '^401' status -H Expect: --data-binary @large basic.test
kubectl delete secret users
expect '^503' status -u 'user-m:pass:wörd' basic.test

expect 'HTTP/1.1 308 .*HTTP/2 200 .*https /x' web -iL tls.test/x
expect '^504' status https://tls.test/slow
expect 'subject: CN ?= ?Orlop' web -v https://tls.test
kubectl annotate ingressclass orlop orlop.dev/default-certificate=default/default
expect 'subject: CN ?= ?default' web -v https://tls.test

# A query for the A record of the root.
for host in grpc.test grpcs.test; do
  expect '"msg": "AAG' grpcurl -insecure -authority "$host" -proto dns.proto -d '{"msg": "AAEBAAABAAAAAAAAAAABAAE="}' \
    "$NODE:443" coredns.dns.DnsService/Query
done

expect 'HTTP/2 302 .*location: https://sso.test/oauth2/sign_in\?rd=%2Fapp%3Fa%3D1' web -i 'https://sso.test/app?a=1'
expect '^http /app user=ann' web -L -c cookies -H 'X-Auth-Request-User: other' -d 'username=ann&password=secret&rd=/app' https://sso.test/oauth2/sign_in
# With a default certificate, no Ingress asks for credentials over HTTP.
expect '^308' status service.test
expect '^401' status https://service.test
expect '^200' status -u ann:secret https://service.test
for host in node.test loopback.test loop.test; do expect '^500' status "https://$host"; done
expect '^0' grep -c forbidden access.log
