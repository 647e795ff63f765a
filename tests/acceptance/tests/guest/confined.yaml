# Each container reports what the kernel allows it, and exits.
apiVersion: v1
kind: Pod
metadata: {name: confined}
spec:
  restartPolicy: Never
  dnsPolicy: Default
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
          grep nameserver /etc/resolv.conf
      securityContext: {appArmorProfile: {type: Unconfined}, capabilities: {add: [SYS_ADMIN]}}
    - name: default
      image: busybox
      imagePullPolicy: Never
      command: *report
      securityContext: {appArmorProfile: {type: RuntimeDefault}, capabilities: {add: [SYS_ADMIN]}}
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
