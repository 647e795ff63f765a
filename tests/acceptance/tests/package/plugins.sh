#!/bin/sh
# Takes a rule, a controller and a policy from their files to a second cluster, in an empty directory.
# The host has only Orlop's package and kubectl, and no network.
set -eux

PLUGINS='rule.py notes.ts team.rego'

soon() { timeout 120 sh -c "until $1; do sleep 0.2; done"; }
reaches() { kubectl wait --timeout=120s "plugin/$1" --for="jsonpath={.status.$2}=$3"; }

# Each decision includes the version, which is `first` or `second`.
write_plugins() {
    cat >rule.py <<END
from orlop import Plugin

plugin = Plugin()


@plugin.filter(when=lambda pod: "disk" in pod.labels)
def has_disk(pod, node, ctx):
    if node.labels.get("disk") != pod.labels["disk"]:
        return "$1 rule"
END
    cat >notes.ts <<END
import { kinds, Plugin } from "orlop";

const version: string = "$1";
const plugin = new Plugin();

plugin.reconcile(kinds.Namespace, { owns: [kinds.ConfigMap] }, ({ metadata }) => [
  kinds.ConfigMap.build("note", { metadata: { namespace: metadata.name }, data: { version } }),
]);

export default plugin;
END
    cat >team.rego <<END
# METADATA
# custom:
#   matchers: {kinds: [{apiGroups: [""], kinds: [Secret]}]}
package team

violation contains {"msg": "$1 policy"} if not input.review.object.metadata.labels.team
END
}

test_plugins() {
    mkdir -p tests/rule tests/notes tests/team
    cat >tests/rule/disk.yaml <<END
nodes: [{metadata: {name: slow}}]
pods: [{metadata: {name: db, labels: {disk: ssd}}}]
END
    echo 'requests: [{object: {apiVersion: v1, kind: Namespace, metadata: {name: shop}}}]' >tests/notes/shop.yaml
    cat >tests/team/secret.yaml <<END
requests:
  - {operation: CREATE, resource: secrets, object: {apiVersion: v1, kind: Secret, metadata: {name: a, namespace: shop}}}
END
    for file in $PLUGINS; do
        orlop plugin test "$file" --update
        orlop plugin test "$file"
        grep -r first "tests/${file%.*}"
    done
}

write_objects() {
    mkdir "$1"
    for file in $PLUGINS; do
        orlop plugin apply --grant "$file" --dry-run -o yaml >"$1/${file%.*}.yaml"
        test "$(wc -c <"$1/${file%.*}.yaml")" -lt 10000
    done
}

decisions_are_from() {
    soon "kubectl get configmap note -o 'jsonpath={.data.version}' | grep -x $1"
    soon "kubectl create secret generic a --dry-run=server 2>&1 | grep '$1 policy'"
    soon "kubectl delete pod db --ignore-not-found && kubectl run db --image=db:1 --labels=disk=ssd &&
        kubectl wait pod/db --for=condition=PodScheduled=false && kubectl get pod db -o yaml | grep '$1 rule'"
}

first_cluster() {
    for file in $PLUGINS; do orlop plugin apply --grant "$file"; done
    orlop plugin enable rule

    write_plugins second
    for file in $PLUGINS; do
        orlop plugin apply --grant --shadow "$file"
        reaches "${file%.*}" state Shadow
    done
    decisions_are_from first

    for file in $PLUGINS; do orlop plugin promote "${file%.*}"; done
    decisions_are_from second
    write_objects second
}

# This cluster gets only the objects, so its master must store the interpreters.
second_cluster() {
    kubectl apply -f first
    for file in $PLUGINS; do reaches "${file%.*}" state Active; done
    orlop plugin enable rule
    decisions_are_from first
    test "$(orlop plugin interpreters | grep -c 'binary  *stored')" = 3
    kubectl get pluginchunks -o name >chunks

    kubectl apply -f second
    decisions_are_from second
    kubectl get pluginchunks -o name | cmp chunks -

    for file in $PLUGINS; do orlop plugin rollback "${file%.*}"; done
    decisions_are_from first
}

if [ $# -gt 0 ]; then
    "$1"
    exit
fi

for tool in python3 pip npm node; do
    if command -v $tool; then exit 1; fi
done

write_plugins first
test_plugins
write_objects first
XDG_CACHE_HOME=$PWD/.cache-first orlop dev -- sh "$0" first_cluster
XDG_CACHE_HOME=$PWD/.cache-second orlop dev -- sh "$0" second_cluster
