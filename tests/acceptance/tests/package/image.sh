# Runs the image under runc as its own user, without capabilities or a network, and with a read-only root.
skopeo copy --quiet "oci-archive:$(echo orlop-*.oci.tar)" oci:layout:orlop
umoci unpack --image layout:orlop bundle
cmp orlop-*.notices.txt bundle/rootfs/usr/share/orlop/THIRD-PARTY-NOTICES.txt
test -s bundle/rootfs/usr/share/doc/libc6/copyright
grep -q 'BEGIN CERTIFICATE' bundle/rootfs/etc/ssl/certs/ca-certificates.crt
jq -e '.process.user.uid == 65532' bundle/config.json

mv bundle/config.json image.json
mkdir --mode=1777 volume
install -m 644 node-outage.yaml volume/
name=orlop-image-$$
trap 'runc delete --force $name' EXIT

orlop() {
    jq --arg volume "$PWD/volume" --arg args "$*" '
        .process += {terminal: false, capabilities: {}, noNewPrivileges: true}
        | .process.args += ($args | split(" "))
        | .root.readonly = true
        | .mounts += [{destination: "/tmp", source: $volume, options: ["bind"]}]' image.json >bundle/config.json
    runc run --bundle bundle --pid-file "$PWD/pid" $name
}
client() { nsenter --net --target "$(cat pid)" kubectl --kubeconfig volume/cluster/admin.kubeconfig --cache-dir cache "$@"; }

orlop simulate node-outage.yaml >report
grep Rebalancer report

# The test has listed those of the Debian package.
orlop plugin interpreters | grep -w binary | cmp interpreters -

orlop dev --data-dir /tmp/cluster &
timeout 600 sh -ec "until [ -e volume/cluster/admin.kubeconfig ]; do kill -0 $!; sleep 1; done"
client create deployment web --image=web:1 --replicas=3
client wait deployment/web --for=condition=Available --timeout=120s
runc kill $name TERM
wait $!
