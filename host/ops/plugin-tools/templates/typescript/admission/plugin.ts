// Adds the label `{{name}}` to pods that lack it, and denies pods whose label is empty.

import { kinds, Plugin, schema } from "orlop";

const LABEL = "{{name}}";

const plugin = new Plugin({ config: { default: schema.string().default("nobody") } });

plugin.mutate(kinds.Pod, (pod) => {
  pod.metadata.labels ??= {};
  pod.metadata.labels[LABEL] ??= plugin.config.default;
});

plugin.validate(kinds.Pod, (pod, ctx) => {
  if (pod.metadata.labels?.[LABEL] === "") ctx.deny(`the label ${LABEL} must not be empty`);
});

export default plugin;
