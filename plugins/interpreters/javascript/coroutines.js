// Runs the generators that `lowering.js` makes of async functions. esbuild lowers this file's own async functions.

/** What a generator yields instead of `await value`. */
class Awaited {
  constructor(value) {
    this.value = value;
  }
}

/** What a generator yields instead of `yield* value`. */
class Delegated {
  constructor(value) {
    this.value = value;
  }
}

export const wait = (value) => new Awaited(value);
export const delegate = (value) => new Delegated(value);
export const resume = (value) => value;

/** Returns a prototype that forwards to the `super` of the original method. */
export function parent(get, set) {
  return new Proxy({}, { get: (_, key) => get(key), set: (_, key, value) => (set(key, value), true) });
}

/** Calls an async function. */
export function call(body, self, values) {
  return new Promise((resolve, reject) => {
    const generator = body.apply(self, values);
    const advance = (method) => (input) => {
      try {
        const { done, value } = generator[method](input);
        if (done) resolve(value);
        else Promise.resolve(value.value).then(next, fail);
      } catch (error) {
        reject(error);
      }
    };

    const next = advance("next");
    const fail = advance("throw");
    next();
  });
}

/** Calls an async generator function. */
export function iterate(body, self, values) {
  const generator = body.apply(self, values);
  return drive(generator, () => generator.next());
}

async function* drive(generator, advance) {
  for (;;) {
    const { done, value } = advance();
    if (done) return value;

    advance = undefined;
    try {
      let input;
      if (value instanceof Awaited) input = await value.value;
      else if (value instanceof Delegated) input = yield* value.value;
      else input = yield value;
      advance = () => generator.next(input);
    } catch (error) {
      advance = () => generator.throw(error);
    } finally {
      // The consumer has stopped, and the generator's own `finally` blocks may await.
      if (!advance) yield* drive(generator, () => generator.return());
    }
  }
}

/** The state of a `for await` loop. */
export class Loop {
  #iterator;
  #isSync;
  /** Whether leaving the loop must close the iterator. */
  #isOpen = false;

  constructor(iterable) {
    this.#isSync = iterable[Symbol.asyncIterator] == null;
    this.#iterator = iterable[this.#isSync ? Symbol.iterator : Symbol.asyncIterator]();
  }

  *next() {
    this.#isOpen = false;
    const { done, value } = yield wait(this.#iterator.next());
    if (done) return false;

    this.#isOpen = true;
    this.value = this.#isSync ? yield wait(value) : value;
    return true;
  }

  *close() {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    yield wait(this.#iterator.return?.());
  }

  *fail(error) {
    try {
      yield* this.close();
    } catch {
      // The loop's own error takes precedence.
    }
    throw error;
  }
}
