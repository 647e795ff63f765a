apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: kopf}
rules:
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [list, watch]}
  - {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events, configmaps], verbs: [create, patch]}
  - {apiGroups: [example.com], resources: [greetings, greetings/status], verbs: [list, watch, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: kopf}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kopf}
subjects: [{kind: ServiceAccount, name: default, namespace: kopf}]
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: greetings.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Greeting, plural: greetings}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: operator}
data:
  handlers.py: |
    import kopf
    from kubernetes_asyncio import client, config

    config.load_incluster_config()

    @kopf.on.create("greetings")
    async def created(body, name, namespace, spec, **_):
        child = {"metadata": {"name": name, "labels": {"app": "greeting"}}, "data": {"text": f"hello {spec['name']}"}}
        kopf.adopt(child)
        async with client.ApiClient() as api:
            made = await client.CoreV1Api(api).create_namespaced_config_map(namespace, child)
        kopf.info(body, reason="Greeted", message=made.data["text"])
        return {"child": made.metadata.name}

    @kopf.on.update("greetings", field="spec.name")
    async def updated(name, namespace, new, **_):
        async with client.ApiClient() as api:
            await client.CoreV1Api(api).patch_namespaced_config_map(name, namespace, {"data": {"text": f"hello {new}"}})

    @kopf.on.delete("greetings")
    def deleted(spec, **_):
        print("goodbye", spec["name"])
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: operator}
spec:
  selector: {matchLabels: {app: operator}}
  template:
    metadata: {labels: {app: operator}}
    spec:
      containers:
        - name: kopf
          image: example.test/python:1
          command: [kopf, run, --standalone, --namespace=kopf, /operator/handlers.py]
          volumeMounts: [{name: code, mountPath: /operator}]
      volumes: [{name: code, configMap: {name: operator}}]
