# A pod whose data outlives it: each start adds a line to a file.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: notes
spec:
  selector:
    matchLabels: {app: notes}
  template:
    metadata:
      labels: {app: notes}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 1000, fsGroup: 2000}
      containers:
        - name: notes
          image: busybox
          imagePullPolicy: IfNotPresent
          command: [sh, -c, "date >> /data/starts; cat /data/starts; sleep 86400"]
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
