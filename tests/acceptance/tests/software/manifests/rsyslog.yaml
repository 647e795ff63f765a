apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: rsyslog}
rules:
  - {apiGroups: [""], resources: [namespaces, pods], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: rsyslog}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: rsyslog}
subjects: [{kind: ServiceAccount, name: default, namespace: rsyslog}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data:
  rsyslog.conf: |
    global(workDirectory="/tmp")
    module(load="imfile")
    module(load="mmkubernetes"
      kubernetesurl="https://kubernetes.default.svc"
      tls.cacert="/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
      tokenfile="/var/run/secrets/kubernetes.io/serviceaccount/token")
    input(type="imfile" file="/var/log/containers/talker_*.log" tag="kubernetes" addmetadata="on")
    action(type="mmkubernetes")
    # Without the timestamp of the CRI log format.
    set $.line = re_extract($msg, "^[0-9T:.Z+-]+ (.*)", 0, 1, "not in the CRI log format");
    template(name="line" type="string" string="%$!kubernetes!namespace_name%/%$!kubernetes!pod_name%/%$!kubernetes!container_name% team=%$!kubernetes!labels!team% node=%$!kubernetes!host% %$.line%\n")
    action(type="omfile" file="/dev/stdout" template="line")
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: shipper}
spec:
  selector: {matchLabels: {app: shipper}}
  template:
    metadata: {labels: {app: shipper}}
    spec:
      containers:
        - name: rsyslog
          image: example.test/debian:1
          command: [rsyslogd, -n, -f, /config/rsyslog.conf]
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: logs, mountPath: /var/log, readOnly: true}
            # The symlinks are absolute, and this node's logs are not in /var/log.
            - {name: logs, mountPath: LOG_ROOT, readOnly: true}
      volumes: [{name: config, configMap: {name: config}}, {name: logs, hostPath: {path: LOG_ROOT}}]
---
apiVersion: v1
kind: Pod
metadata: {name: talker, labels: {team: blue}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: app
      image: busybox
      imagePullPolicy: Never
      command:
        - sh
        - -c
        - |
          echo >> /state/runs
          run=$(wc -l < /state/runs)
          echo started $run
          echo failed $run >&2
          until [ $run = 1 -a -e /state/exit ]; do sleep 1; done
      volumeMounts: [{name: state, mountPath: /state}]
  volumes: [{name: state, emptyDir: {}}]
