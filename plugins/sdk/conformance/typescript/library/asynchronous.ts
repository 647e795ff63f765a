// Handlers that use promises.

import { type Context, kinds, type Manifest, PluginError } from "orlop";

type Children = AsyncIterable<Manifest> | Promise<Manifest[] | void> | void;

const prefix = Promise.resolve("loaded").then((text) => `${text}-`);

async function fail(): Promise<never> {
  await null;
  throw new RangeError("late");
}

export const asynchronous: Record<string, (ctx: Context) => Children> = {
  async promise(ctx) {
    const services = await ctx.list(kinds.Service);
    return Promise.all(services.map(async ({ metadata }) => kinds.Secret.build((await prefix) + metadata.name)));
  },
  async *generator() {
    for await (const name of [prefix, "plain-"]) yield kinds.Secret.build(`${name}child`);
  },
  async combinators(ctx) {
    const order: string[] = [];
    queueMicrotask(() => order.push("microtask"));
    order.push("handler");

    ctx.memo.result = [
      (await Promise.allSettled([fail(), 1])).map(({ status }) => status),
      await Promise.any([fail(), prefix]),
      await Promise.race([new Promise(() => {}), 2]),
      await fail()
        .finally(() => order.push("finally"))
        .catch(String),
      await Array.fromAsync([prefix], (text) => text.length),
      order,
    ];
  },
  floating(ctx) {
    void prefix.then((text) => (ctx.memo.result = text));
  },
  rejected: fail,
  unhandled: () => void Promise.reject(new PluginError("nobody waits for this")),
  pending: () => new Promise(() => {}),
  sleeping: () => new Promise((resolve) => setTimeout(resolve, 1000)),
};
