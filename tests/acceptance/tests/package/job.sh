# Starts the server as its unit does, runs pods through a custom plugin, and stops the server. The pods keep running.
soon() { timeout 600 bash -c "until $1; do sleep 1; done" >/dev/null 2>&1 || { tail -n 40 log; false; }; }
orlop check
test -f $prefix/share/man/man1/orlop-plugin-enable.1.gz
test -f $prefix/share/doc/orlop/sdk/orlop_sdk/index.html
(. $prefix/share/bash-completion/completions/orlop && complete -p orlop)
ORLOP_FLAGS="--node-name=fresh $any_disk"
eval "exec $(sed -n 's/^ExecStart=//p' $prefix/lib/systemd/system/orlop-server.service)" 2>log &
soon 'orlop kubeconfig && kubectl get serviceaccount default'
orlop plugin apply first/target/orlop/first.wasm
soon 'orlop plugin enable first'
kubectl apply -f web.yaml
address=$(kubectl get service web -o 'jsonpath={.spec.clusterIP}')
soon "timeout 5 bash -c 'exec 3<>/dev/tcp/$address/80; printf \"GET / HTTP/1.0\r\n\r\n\" >&3; grep Hello <&3'"
kill $!
wait $!
traces() { iptables-save | grep -e KUBE- -e ORLOP || grep orlop/ /proc/mounts || grep -sx httpd /proc/*/comm; }
traces >/dev/null
