// Reads one label and the images.

import { containers, kinds, Plugin } from "orlop";

const plugin = new Plugin();

plugin.validate(kinds.Pod, { operations: ["CREATE"] }, (pod, ctx) => {
  const hasLabel = pod.metadata.labels?.["banned-NUMBER"] !== undefined;
  if (hasLabel || containers(pod).some((container) => container.image.startsWith("banned-NUMBER/"))) {
    ctx.deny("banned-NUMBER is not allowed");
  }
});

export default plugin;
