// {{name}}: gives every namespace with the label `{{name}}` a ConfigMap `{{name}}` whose entry `value` holds the
// label's value.

import { fromBytes, guarded, toBytes } from "./orlop.js";

// The label on namespaces, and the name of the ConfigMap.
const NAME = "{{name}}";

export const lifecycle = guarded({
  init() {},
  selfTest() {},
});

export const reconciler = guarded({
  reconcile(request) {
    return toBytes({ plans: fromBytes(request).items.map(plan) });
  },
});

// Compares the current state with the desired state, and returns the writes that are needed. It runs again
// whenever either object changes, so it must plan nothing once its own writes have been applied.
function plan({ key, object, inputs }) {
  const wanted = object?.metadata.labels?.[NAME];
  if (wanted === undefined || object.metadata.deletionTimestamp) return {};
  const write = { apiVersion: "v1", resource: "configmaps", namespace: key.name };
  const data = { value: wanted };
  const [notes] = inputs.notes;
  if (!notes) {
    const body = { apiVersion: "v1", kind: "ConfigMap", metadata: { name: NAME }, data };
    return { writes: [{ ...write, op: "create", body, ignore: ["AlreadyExists", "NamespaceTerminating"] }] };
  }
  if (notes.data?.value === wanted) return {};
  return {
    writes: [{ ...write, op: "patch", name: NAME, uid: notes.metadata.uid, body: { data }, ignore: ["NotFound"] }],
  };
}
