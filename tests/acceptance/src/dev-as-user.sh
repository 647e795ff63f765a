home=$(mktemp -d)
trap 'rm -rf "$home"' EXIT
install -D "$(command -v kubectl)" "$home/bin/kubectl"
chown -R nobody: "$home"

as_user() {
    setpriv --reuid=nobody --regid=nogroup --clear-groups env -i --chdir="$home" HOME="$home" PATH="$home/bin:/usr/bin:/bin" "$@"
}

deploy_with() {
    as_user "$1" dev -- sh -ec '
        kubectl create deployment web --image=web:1 --replicas=3
        kubectl wait deployment/web --for=condition=Available --timeout=120s'
}
