// Promises whose callbacks run before a handler returns to the host.
//
// The engine runs the callbacks of its own promises only in an asynchronous export, and a plugin has none. So
// all `async` functions are rewritten as generators and calls of the global `Promise`, which this replaces. The
// interpreter's `lowering.js` rewrites the author's, and esbuild those of the SDK and of npm packages.

type Callback = ((value: any) => unknown) | null | undefined;
type Outcome = { isRejected: boolean; value: unknown };

const EnginePromise = Promise;
const jobs: (() => void)[] = [];
/** The reasons of rejected promises without a callback. */
const unhandled = new Map<object, unknown>();

/** It inherits `all`, `catch` and the other methods, which need only the constructor and `then`. */
class QueuedPromise {
  #outcome?: Outcome;
  #waiting: ((outcome: Outcome) => void)[] = [];

  constructor(executor: (resolve: Callback, reject: Callback) => void) {
    if (typeof executor !== "function") throw new TypeError("a promise needs an executor function");
    this.#follow(executor);
  }

  then(onFulfilled?: Callback, onRejected?: Callback): QueuedPromise {
    unhandled.delete(this);
    return new QueuedPromise((resolve, reject) => {
      const react = ({ isRejected, value }: Outcome) =>
        jobs.push(() => {
          const callback = isRejected ? onRejected : onFulfilled;
          try {
            if (typeof callback === "function") resolve!(callback(value));
            else (isRejected ? reject : resolve)!(value);
          } catch (error) {
            reject!(error);
          }
        });

      if (this.#outcome) react(this.#outcome);
      else this.#waiting.push(react);
    });
  }

  /** Only the first call of either of the executor's arguments counts. */
  #follow(executor: (resolve: Callback, reject: Callback) => void): void {
    let isDecided = false;
    const once = (decide: (value: unknown) => void) => (value: unknown) => {
      if (isDecided) return;
      isDecided = true;
      decide(value);
    };

    const resolve = once((value) => this.#resolve(value));
    const reject = once((value) => this.#finish({ isRejected: true, value }));
    try {
      executor(resolve, reject);
    } catch (error) {
      reject(error);
    }
  }

  #resolve(value: any): void {
    try {
      if (value === this) throw new TypeError("a promise cannot wait for itself");
      const then = Object(value) === value && value.then;
      if (typeof then === "function") jobs.push(() => this.#follow(then.bind(value)));
      else this.#finish({ isRejected: false, value });
    } catch (error) {
      this.#finish({ isRejected: true, value: error });
    }
  }

  #finish(outcome: Outcome): void {
    this.#outcome = outcome;
    if (outcome.isRejected && this.#waiting.length === 0) unhandled.set(this, outcome.value);
    for (const react of this.#waiting.splice(0)) react(outcome);
  }
}

/** The engine's own version returns one of its promises. */
async function fromAsync(items: any, map?: (item: unknown, index: number) => unknown, self?: unknown) {
  const all: unknown[] = [];
  for await (const item of Symbol.asyncIterator in Object(items) ? items : Array.from(items)) {
    all.push(map ? await map.call(self, item, all.length) : item);
  }
  return all;
}

export function installPromises(): void {
  Object.setPrototypeOf(QueuedPromise, EnginePromise);
  Object.setPrototypeOf(QueuedPromise.prototype, EnginePromise.prototype);
  Object.assign(Array, { fromAsync });
  Object.assign(globalThis, {
    Promise: QueuedPromise,
    queueMicrotask: (callback: () => void) => void Promise.resolve().then(() => callback()),
  });
}

/** Runs a function and everything that it has started, and returns its value. An unhandled rejection is thrown. */
export function settle<T>(start: () => T | Promise<T>): T {
  let outcome: Outcome | undefined;
  try {
    const value = start();
    if (value instanceof EnginePromise) {
      value.then(
        (value) => (outcome = { isRejected: false, value }),
        (value) => (outcome = { isRejected: true, value }),
      );
    } else if (jobs.length || unhandled.size) {
      outcome = { isRejected: false, value };
    } else {
      return value;
    }
  } catch (error) {
    outcome = { isRejected: true, value: error };
  }

  while (jobs.length) for (const job of jobs.splice(0)) job();
  const reasons = [...unhandled.values()];
  unhandled.clear();

  if (outcome?.isRejected) throw outcome.value;
  if (reasons.length) throw reasons[0];
  if (!outcome) throw new TypeError("the handler awaits a promise that never settles: to wait, use ctx.requeue()");
  return outcome.value as T;
}
