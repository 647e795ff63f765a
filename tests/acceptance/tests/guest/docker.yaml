# Docker in a pod, with the guest's binaries. `host` starts it as the image docker:dind does, in the node's cgroup
# namespace. `own` first makes its cgroup the root of a namespace.
apiVersion: v1
kind: Pod
metadata: {name: docker}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - &docker
      name: own
      image: busybox
      imagePullPolicy: Never
      command: [sh, -ec]
      args:
        - |
          ln -s usr/lib usr/lib64 /
          exec /usr/bin/unshare --cgroup sh -ec 'umount /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup; eval "$START"'
      env:
        - {name: PATH, value: "/bin:/usr/sbin:/usr/bin"}
        - name: START
          value: |
            cd /sys/fs/cgroup
            mkdir -p init
            until echo +cpuset +cpu +io +memory +pids >cgroup.subtree_control; do
              for pid in `cat cgroup.procs`; do echo $pid >init/cgroup.procs || true; done
            done
            # dockerd gives its containerd only 15 seconds to start.
            containerd &
            until test -S /run/containerd/containerd.sock; do sleep 2; done
            until dockerd --bridge none --iptables=false --ip-masq=false; do sleep 5; done &
            until test -S /var/run/docker.sock && docker version >/dev/null; do sleep 5; done
            tar -c /bin | docker import - nested
            docker run --detach --name nested --memory 64m nested /bin/sh -c 'dd if=/dev/zero bs=40M count=1 | sleep 3600'
            touch /started
            wait
      readinessProbe: {exec: {command: [test, -e, /started]}, periodSeconds: 20, timeoutSeconds: 60}
      resources: {requests: {memory: 32Mi}, limits: {memory: 400Mi}}
      securityContext: {privileged: true}
      volumeMounts:
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: data, mountPath: /var/lib/docker, subPath: own}
    - <<: *docker
      name: host
      args: ['ln -s usr/lib usr/lib64 /; eval "$START"']
      volumeMounts:
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: data, mountPath: /var/lib/docker, subPath: host}
  volumes: [{name: usr, hostPath: {path: /usr}}, {name: data, emptyDir: {}}]
