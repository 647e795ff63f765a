// Restarts a workload's pods when a ConfigMap or Secret that they use changes.

import { type ApiObject, containers, kinds, Plugin, podSpec, sha256 } from "orlop";

const WORKLOADS = [kinds.Deployment, kinds.StatefulSet, kinds.DaemonSet];
const SOURCES = [kinds.ConfigMap, kinds.Secret];
const DIGESTS = "example.org/config-digests";

const plugin = new Plugin();

plugin.reconcile(WORKLOADS, { labels: "example.org/restart=true", reads: SOURCES, patches: WORKLOADS }, (obj, ctx) => {
  const recorded = obj.metadata.annotations?.[DIGESTS] ?? "{}";
  const before = JSON.parse(recorded);
  const after: Record<string, string | undefined> = {};
  for (const { resource, name } of references(obj)) {
    const key = `${resource.kind}/${name}`;
    const source = ctx.get(resource, name);
    // A deletion is not a change, because new pods might not start.
    after[key] = source ? digest(source) : before[key];
  }

  const digests = JSON.stringify(after);
  if (digests === recorded) return;

  const metadata = { annotations: { [DIGESTS]: digests } };
  const changed = Object.keys(after).filter((key) => before[key] && before[key] !== after[key]);
  if (changed.length === 0) return ctx.patch(obj, { metadata });

  // One patch records the change and starts the rollout, so a failover cannot lose or repeat it.
  ctx.patch(obj, { metadata, spec: { template: { metadata } } });
  ctx.event("Restarted", `${changed.join(", ")} changed`);
});

function* references(workload: ApiObject) {
  const volumes = (podSpec(workload).volumes ?? []).flatMap((volume: any) => volume.projected?.sources ?? volume);
  const variables = containers(workload).flatMap(({ env = [], envFrom = [] }) => [...env, ...envFrom]);
  for (const item of [...volumes, ...variables]) {
    const configMap = item.configMap ?? item.configMapRef ?? item.valueFrom?.configMapKeyRef;
    if (configMap) yield { resource: kinds.ConfigMap, name: configMap.name };

    const secret = item.secret ?? item.secretRef ?? item.valueFrom?.secretKeyRef;
    if (secret) yield { resource: kinds.Secret, name: secret.secretName ?? secret.name };
  }
}

/** The UID is a salt: without it, a reader of the workload could test guesses of a Secret's values. */
function digest({ metadata, data, binaryData }: ApiObject): string {
  const entries = Object.entries({ ...data, ...binaryData }).sort();
  return sha256(JSON.stringify([metadata.uid, entries])).slice(0, 16);
}

export default plugin;
