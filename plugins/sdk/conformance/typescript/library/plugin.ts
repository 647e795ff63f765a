// Runs the check that a ConfigMap's name selects, and returns its result in the memo.

import { kinds, parseQuantity, Plugin, schema } from "orlop";
import { asynchronous } from "./asynchronous";
import { checks } from "./checks";
import { language } from "./language";

const window = schema.object({ length: schema.duration(), day: schema.enum("Sat", "Sun").optional() });
const plugin = new Plugin({ config: { windows: schema.array(window) } });

const uses = { reads: [kinds.Service.only("spec.ports[].port")], owns: [kinds.Secret] };

plugin.reconcile(kinds.ConfigMap, uses, (obj, ctx) => {
  const { name } = obj.metadata;
  if (name in asynchronous) return asynchronous[name](ctx);
  if (name in language) return language[name](ctx);

  const all: typeof checks = {
    ...checks,
    config: () => plugin.config.windows.map(({ length, day }) => [length / 1000, day]),
    quantities: () => ["100m", "1.5Ki", "1E3", "-.5k"].map(parseQuantity),
    "undeclared-write": () => ctx.delete(obj),
    "undeclared-status": () => (ctx.status.ready = true),
    "declared-read": () => ctx.list(kinds.Service).map(({ kind, metadata, spec }) => [kind, metadata.name, spec]),
    "undeclared-read": () => ctx.list(kinds.Service).map(({ metadata }) => metadata.labels?.app),
    "query-within": () => ctx.list(kinds.Service.within("b")),
    "not-json": () => 1n,
    // @ts-expect-error: JavaScript has no such check.
    misspelt: () => ctx.list(kinds.ConfigMap, { label: "a=b" }),
  };
  ctx.memo.result = all[name]();
});

plugin.timer("returning", "1m", () => [kinds.ConfigMap.build("child")]);
plugin.timer("yielding", "1m", async function* () {
  yield kinds.ConfigMap.build("child");
});
plugin.timer("awaiting", "1m", async (ctx) => {
  ctx.memo.result = await Promise.resolve("done");
});
plugin.timer("delaying", "1m", () => 5);

export default plugin;
