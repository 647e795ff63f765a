# Each container reports what the kernel allows it, and exits.
apiVersion: v1
kind: Pod
metadata: {name: confined}
spec:
  restartPolicy: Never
  dnsPolicy: Default
  volumes: [{name: bpf, hostPath: {path: /sys/fs/bpf}}]
  containers:
    - name: unconfined
      image: busybox
      imagePullPolicy: Never
      command: &report
        - sh
        - -c
        - |
          cat /proc/self/attr/current
          mkdir /m && mount -t tmpfs none /m 2>/dev/null && echo mounted
          touch /forbidden 2>/dev/null && echo written
          mkdir /sys/fs/bpf/$RANDOM$RANDOM 2>/dev/null && echo pinned
          grep nameserver /etc/resolv.conf
      securityContext: {appArmorProfile: {type: Unconfined}, capabilities: {add: [SYS_ADMIN]}}
      volumeMounts: &bpf [{name: bpf, mountPath: /sys/fs/bpf}]
    - name: privileged
      image: busybox
      imagePullPolicy: Never
      command: *report
      securityContext: {privileged: true}
      volumeMounts: *bpf
    - name: unset
      image: busybox
      imagePullPolicy: Never
      command: *report
      securityContext: {capabilities: {add: [SYS_ADMIN]}}
      volumeMounts: *bpf
    - name: default
      image: busybox
      imagePullPolicy: Never
      command: *report
      securityContext: {appArmorProfile: {type: RuntimeDefault}, capabilities: {add: [SYS_ADMIN]}}
      volumeMounts: *bpf
    - name: localhost
      image: busybox
      imagePullPolicy: Never
      command: *report
      securityContext: {appArmorProfile: {type: Localhost, localhostProfile: test}}
    # On cgroup v2, the kubelet has the whole container killed, not only its largest process.
    - name: oom
      image: busybox
      imagePullPolicy: Never
      command: [sh, -c, "dd if=/dev/zero of=/dev/null bs=64M count=1; echo survived"]
      resources: {limits: {memory: 32Mi}}
