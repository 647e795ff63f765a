// Runs the check that a ConfigMap's name selects, and returns its result in the memo.

import { kinds, parseQuantity, Plugin, schema } from "orlop";
import { checks } from "./checks";

const window = schema.object({ length: schema.duration(), day: schema.enum("Sat", "Sun").optional() });
const plugin = new Plugin({ config: { windows: schema.array(window) } });

plugin.reconcile(kinds.ConfigMap, { reads: [kinds.Service.only("spec.ports[].port")] }, (obj, ctx) => {
  const { name } = obj.metadata;
  if (name === "promise") return Promise.resolve([]) as never;

  const all: typeof checks = {
    ...checks,
    config: () => plugin.config.windows.map(({ length, day }) => [length / 1000, day]),
    quantities: () => ["100m", "1.5Ki", "1E3", "-.5k"].map(parseQuantity),
    "undeclared-write": () => ctx.delete(obj),
    "undeclared-status": () => (ctx.status.ready = true),
    "declared-read": () => ctx.list(kinds.Service).map(({ kind, metadata, spec }) => [kind, metadata.name, spec]),
    "undeclared-read": () => ctx.list(kinds.Service).map(({ metadata }) => metadata.labels?.app),
    "not-json": () => 1n,
    // @ts-expect-error: JavaScript has no such check.
    misspelt: () => ctx.list(kinds.ConfigMap, { label: "a=b" }),
  };
  ctx.memo.result = all[name]();
});

export default plugin;
