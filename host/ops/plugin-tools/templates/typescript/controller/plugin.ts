// Gives every namespace with the label `{{name}}` a ConfigMap that holds the label's value.

import { kinds, Plugin } from "orlop";

const NAME = "{{name}}";

const plugin = new Plugin();

plugin.reconcile(kinds.Namespace, { owns: [kinds.ConfigMap] }, ({ metadata }, ctx) => {
  // Return the children that should exist. The host creates, updates and deletes them.
  const value = metadata.labels?.[NAME];
  if (value === undefined) return [];
  return [kinds.ConfigMap.build(NAME, { metadata: { namespace: metadata.name }, data: { value } })];
});

export default plugin;
