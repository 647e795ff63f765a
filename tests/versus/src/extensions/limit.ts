// At most two pods of an app on a node.

import { Plugin } from "orlop";

const plugin = new Plugin();

plugin.filter({ placedPodFields: ["metadata.labels.app"] }, (pod, node) => {
  const app = pod.metadata.labels?.app;
  const same = node.pods.filter((other) => other.metadata.labels?.app === app);
  if (same.length >= 2) return "node(s) had enough pods of this app";
});

export default plugin;
