// Pins the images of pods to their digests, and optionally requires signatures.

import { type AdmissionContext, type ApiObject, containers, kinds, Plugin, schema } from "orlop";

const PODS = [kinds.Pod, kinds.Pod.sub("ephemeralcontainers")];

const plugin = new Plugin({ config: { publicKeys: schema.array(schema.string()).default([]) } });

plugin.mutate(PODS, { images: true }, (pod, ctx) => {
  for (const container of changedContainers(pod, ctx)) {
    if (!container.image.includes("@")) container.image += `@${ctx.image(container.image).digest}`;
  }
});

// Validation runs after all mutations, so it also sees the containers that other plugins add.
plugin.validate(PODS, { images: true }, (pod, ctx) => {
  const { publicKeys } = plugin.config;
  for (const { image } of changedContainers(pod, ctx)) {
    if (!image.includes("@")) {
      ctx.deny(`the image ${image} has no digest`);
    } else if (publicKeys.length > 0 && !ctx.image(image, { publicKeys }).verified) {
      ctx.deny(`the image ${image} is not signed by a trusted key`);
    }
  }
});

/** Skips existing containers, which pinning would restart, and those without an image, which the API rejects. */
function changedContainers(pod: ApiObject, ctx: AdmissionContext) {
  const before = new Map(containers(ctx.old ?? {}).map(({ name, image }) => [name, image]));
  return containers(pod).filter(({ name, image }) => image && image !== before.get(name));
}

export default plugin;
