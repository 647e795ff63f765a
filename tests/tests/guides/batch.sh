# Two workers that claim to have 8 GPUs each, explanations of pending pods, and the batch queue.

start clusters#add-workers:1
ready m1
orlop image import busybox.tar
token=$(run clusters#add-workers:2)
for n in 1 2; do
    host gpu-$n 192.0.2.2$n
    on gpu-$n orlop image import busybox.tar
    on gpu-$n start clusters#add-workers:3 MASTER=192.0.2.11 TOKEN="$token"
done
ready gpu-1 gpu-2
for node in gpu-1 gpu-2; do
    kubectl patch node $node --subresource=status --type=merge \
        -p '{"status": {"capacity": {"nvidia.com/gpu": "8"}, "allocatable": {"nvidia.com/gpu": "8"}}}'
done
for namespace in team research audio students; do kubectl create namespace $namespace; done

# spec GPUS [FIELDS]: a pod that sleeps.
spec() {
    echo "{restartPolicy: Never, terminationGracePeriodSeconds: 0, containers: [{name: main, image: busybox," \
        "imagePullPolicy: Never, command: [sleep, '9999'], resources: {limits: {${1:+nvidia.com/gpu: $1}}}}], ${2-}}"
}

# pod NAME GPUS [FIELDS]
pod() {
    printf '%s\n' 'apiVersion: v1' 'kind: Pod' "metadata: {name: $1}" "spec: $(spec "${@:2}")" | kubectl -n team create -f -
}

# A pod that does not fit
eventually kubectl -n team get serviceaccount default
kubectl taint node gpu-2 dedicated=x:NoSchedule
pod small 2 'nodeSelector: {kubernetes.io/hostname: gpu-1}'
eventually prints Running kubectl -n team get pod small
pod train 8
eventually shows troubleshooting#a-pod-is-pending-or-does-not-run
kubectl -n team delete pod train small
kubectl taint node gpu-2 dedicated-

# A pod whose device is in use. Allocation needs no driver.
kubectl apply -f - <<END
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: gpu.example.com}
spec: {}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: gpus}
spec:
  driver: gpu.example.com
  allNodes: true
  pool: {name: rack-1, generation: 1, resourceSliceCount: 1}
  devices: [{name: gpu-0}, {name: gpu-1, taints: [{key: overheated, effect: NoSchedule}]}]
END
for name in notebook train; do
    kubectl -n team apply -f - <<END
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: $name}
spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.example.com}}]}}
END
    pod $name '' "nodeSelector: {kubernetes.io/hostname: gpu-1}, resourceClaims: [{name: gpu, resourceClaimName: $name}]"
    eventually prints reserved kubectl -n team get resourceclaim notebook
done
eventually shows troubleshooting#devices

# The cluster of the sample outputs
kubectl apply -f - <<END
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: lab}
spec: {maxTimeLimit: 2d, budgets: [{resource: nvidia.com/gpu, hours: 5000, period: Month}]}
---
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: speech}
spec: {parent: lab, namespaces: [audio], limit: {nvidia.com/gpu: 8}}
---
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: vision}
spec: {parent: lab, namespaces: [research], guaranteed: {nvidia.com/gpu: 12}}
END

# submit USER NAMESPACE QUEUE NAME PODS GPUS TIME_LIMIT STATE: submits a Job, and waits for its phase or reason.
submit() {
    kubectl --as "$1" --as-group system:masters -n "$2" create -f - <<END
apiVersion: batch/v1
kind: Job
metadata: {name: $4, labels: {orlop.dev/queue: $3}, annotations: {orlop.dev/time-limit: $7}}
spec: {parallelism: $5, template: {spec: $(spec "$6")}}
END
    eventually prints "job-$4[[:print:]]* $8" orlop queue list -n "$2"
}
submit ann research vision pretrain 2 6 2h Running
submit eve audio speech transcribe 1 2 1h Running
submit bob research vision finetune 2 8 3h Reserved
submit ann research vision evaluate 1 8 4h Waiting
submit bob research vision huge 1 16 1h Blocked
eventually shows commands#listing-jobs
eventually shows commands#explaining-a-job
eventually shows commands#showing-the-queues
shows commands#extending-a-job

kubectl create -f - <<END
apiVersion: orlop.dev/v1
kind: QueueUsage
metadata: {name: earlier-vision}
usage:
  queue: vision
  user: joe
  days:
  - {date: "2025-11-01", hours: {cpu: 2400, nvidia.com/gpu: 3600, pods: 600}}
  - {date: "2025-12-01", hours: {cpu: 800, nvidia.com/gpu: 1200, pods: 200}}
---
apiVersion: orlop.dev/v1
kind: QueueUsage
metadata: {name: earlier-speech}
usage: {queue: speech, user: joe, days: [{date: "2025-12-01", hours: {cpu: 241, nvidia.com/gpu: 120.5, pods: 60.25}}]}
END
eventually shows commands#reporting-usage
kubectl delete jobs --all --all-namespaces
eventually prints 'job-huge[[:print:]]* Cancelled' orlop queue list -n research
prints 'The job was cancelled' orlop queue explain huge -n research

# Submitting. The queue only has to bind these pods, so their image is in a registry on loopback that does not exist.
run queues#the-batch-queue busybox=localhost/none
eventually prints 'job-hello.* Running' orlop queue list
block queues#the-batch-queue:2,5 main=gpu | kubectl apply -f -
apply submitting#submitting-jobs registry.example.com=localhost
eventually prints ': Running' orlop queue explain train
apply submitting#pod-groups

kubectl label node gpu-1 nvidia.com/gpu.product=NVIDIA-A100-SXM4-80GB
apply queues#gpu-types-and-node-features
submit ann research training first 1 2 1h Running
submit ann research training second 1 2 1h Running
submit ann research training third 1 1 1h UserLimit
prints 'a limit of gpu:a100=2, nvidia.com/gpu=4 for each user' orlop queue explain third -n research
prints gpu-2 kubectl -n research get pods -o wide

kubectl apply -f batch/queues.yaml
apply queues#advance-reservations
run submitting#mandatory-queues
eventually prints 'orlop.dev/queue: course' kubectl -n students run homework --image=busybox --dry-run=server -o yaml
run planner#configuration

# A removed worker cannot return.
kubectl delete jobs,pods --all --all-namespaces
run clusters#delete-or-rename-a-node NAME=gpu-2
on gpu-2 eventually prints '^401' curl -sk -o /dev/null -w '%{http_code}' https://192.0.2.11:6443/api/v1/services \
    --cert /var/lib/orlop/pki/node-client.crt --key /var/lib/orlop/pki/node-client.key
