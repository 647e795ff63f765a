// Places a pod with the annotation `{{name}}: N` on a node whose label `{{name}}` is at least N. Higher is better.

import { Plugin } from "orlop";

const KEY = "{{name}}";

const plugin = new Plugin();

plugin.filter({ when: (pod) => pod.metadata.annotations?.[KEY] }, (pod, node) => {
  const wanted = pod.metadata.annotations?.[KEY];
  const fits = Number(node.labels[KEY] ?? 0) >= Number(wanted);
  if (!fits) return `node(s) didn't have ${KEY} of ${wanted}`;
});

plugin.score({ when: (pod) => pod.metadata.annotations?.[KEY] }, (pod, node) => Number(node.labels[KEY] ?? 0));

export default plugin;
