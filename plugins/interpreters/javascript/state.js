// Decides whether an admission plugin keeps state between calls. The host reuses verdicts only while it does not.
//
// It records everything that the scripts' top-level variables refer to, and compares that after each call. A program
// counts as stateful from the start if it holds a value with hidden contents, such as a closure or an iterator.
//
// It leaves out the built-in objects and those of the SDK, unless the program uses one as a value. A property that a
// program stores on one of their methods is therefore not noticed.

import { Plugin, Resource } from "orlop";
import { Endpoint } from "orlop/https";
import { Schema } from "orlop/schema";
import { iterate } from "./coroutines.js";
import "./encoding.js";
import { Scopes } from "./scopes.js";

/** Each instance parses the scripts once more when it starts. */
const MAX_CODE_LENGTH = 20_000;
/** More would cost more time in each call than tracing can save. */
const MAX_VALUES = 500;

const TOO_MANY = `exceeds the ${MAX_VALUES} values that are checked for changes; use Object.freeze for a long array`;

const CLASSES = [Object, Array, Set, Map, RegExp, Date, Error, TextEncoder, TextDecoder];
/** `contentsOf` returns everything that an object with one of these prototypes contains. */
const TRANSPARENT = new Set([
  null,
  ...[...CLASSES, Plugin, Resource, Endpoint, Schema].map(({ prototype }) => prototype),
  // That of a generator function's `prototype`, not of a generator.
  Object.getPrototypeOf(function* () {}).prototype,
]);

const PLUGIN_FIELDS = ["options", "access", "metrics", "schema", "policy", "kind", "loaded"];

const isObject = (value) => Object(value) === value;
/** The engine gives this name to all evaluated code. */
const isAuthors = (value) => typeof value === "function" && value.fileName === "<input>";

export class State {
  /** Why the program counts as stateful, if it does. */
  reason;
  #scopes = [];
  /** Each has a function that `read`s some values, their `names`, and later the recorded `values`. */
  #variables = [];
  /** For each object, its `contents` and the `name` of a variable that leads to it. */
  #objects = [];
  #ignored;

  /** `modules` has the `module` of each file, by its description. */
  constructor(modules, ignored) {
    this.#ignored = ignored;
    this.#variables.push({ names: Object.keys(modules), read: () => Object.values(modules) });
  }

  giveUp(reason) {
    this.reason ??= reason;
    this.#variables = [];
    this.#objects = [];
  }

  addScripts(scripts) {
    if (scripts.reduce((sum, { code }) => sum + code.length, 0) > MAX_CODE_LENGTH) {
      this.giveUp(`its scripts have more than ${MAX_CODE_LENGTH} characters, too many to check for state`);
    }

    for (const script of scripts) {
      try {
        if (!this.reason) this.#addScript(script);
      } catch (error) {
        this.giveUp(`${script.file} cannot be checked for state: ${error}`);
      }
    }
  }

  record(held) {
    if (this.reason) return;
    this.#variables.push({ names: Object.keys(held()), read: () => Object.values(held()) });

    const pending = [];
    for (const variables of this.#variables) {
      variables.values = variables.read();
      pending.push(...variables.values.map((value, index) => ({ value, name: variables.names[index] })));
    }

    const seen = new Set(this.#ignored);
    let count = 0;
    for (const { value, name } of pending) {
      if (!isObject(value) || seen.has(value)) continue;
      seen.add(value);

      const obstacle = this.#obstacle(value);
      if (obstacle) return this.giveUp(`${name} holds ${obstacle}`);

      const isConstant = Object.isFrozen(value) && !hasEntries(value);
      count += isConstant ? 1 : sizeOf(value);
      if (count > MAX_VALUES) return this.giveUp(`${name} ${TOO_MANY}`);

      const contents = contentsOf(value);
      if (!isConstant) this.#objects.push({ value, name, contents });
      for (const inner of referencesOf(value, contents)) pending.push({ value: inner, name });
    }
  }

  compare() {
    for (const { names, values, read } of this.#variables) {
      const index = difference(values, read());
      if (index >= 0) return this.giveUp(`a call has changed ${names[index] ?? "the handlers"}`);
    }
    for (const { value, name, contents } of this.#objects) {
      if (difference(contents, contentsOf(value)) >= 0) return this.giveUp(`a call has changed ${name}`);
    }
  }

  #addScript({ file, code, evaluate }) {
    const scopes = new Scopes(code);
    if (scopes.unchecked) return this.giveUp(`${file} uses \`${scopes.unchecked}\`, which can hide state`);

    const variables = [...scopes.variables];
    const names = variables.map((variable) => `\`${variable}\` in ${file}`);
    this.#variables.push({ names, read: evaluate(`() => [${variables}]`) });
    this.#scopes.push(scopes);
  }

  /** Describes an object that can change without a change of its `contentsOf`. */
  #obstacle(value) {
    if (isAuthors(value)) {
      const source = Function.prototype.toString.call(value);
      if (!this.#scopes.some((scopes) => scopes.isClosure(source))) return undefined;
      return "a function that was created in another function or a block, and may keep state there; define it at the top level";
    }
    if (typeof value === "function") {
      const name = Object.getOwnPropertyDescriptor(value, "name")?.value;
      if (String(name).startsWith("bound ")) return "a bound function, which may keep state";
      return resumesCoroutine(value) ? "a function that resumes a promise or an async generator" : undefined;
    }

    const prototype = Object.getPrototypeOf(value);
    if (TRANSPARENT.has(prototype) || isAuthorsPrototype(prototype)) return undefined;
    return `an object of the type ${Object.prototype.toString.call(value).slice(8, -1)}, which may keep state`;
  }
}

/** These are the only closures of the SDK that have state, and that a program can obtain while it loads. */
function resumesCoroutine(value) {
  const samples = [Promise.withResolvers().resolve, iterate(function* () {}).next];
  return samples.map(String).includes(Function.prototype.toString.call(value));
}

function isAuthorsPrototype(prototype) {
  return isObject(prototype) && isAuthors(Object.getOwnPropertyDescriptor(prototype, "constructor")?.value);
}

const hasEntries = (object) => object instanceof Set || object instanceof Map || object instanceof Date;

function sizeOf(object) {
  if (Array.isArray(object)) return object.length + 1;
  return Reflect.ownKeys(object).length + (object instanceof Set || object instanceof Map ? object.size : 0);
}

/** Returns the keys and values of an object in one array, without running any code of the program. */
function contentsOf(object) {
  const contents = [Object.getPrototypeOf(object), Object.isExtensible(object)];
  const keys = Reflect.ownKeys(object);
  for (let index = 0; index < keys.length; index++) {
    const property = Reflect.getOwnPropertyDescriptor(object, keys[index]);
    contents.push(keys[index], property.get ?? property.value, property.set);
  }

  if (object instanceof Set) Set.prototype.forEach.call(object, (value) => contents.push(value));
  else if (object instanceof Map) Map.prototype.forEach.call(object, (value, key) => contents.push(key, value));
  else if (object instanceof Date) contents.push(Date.prototype.getTime.call(object));
  return contents;
}

/** Returns the objects that must be recorded together with this one. */
function referencesOf(object, [prototype, ...contents]) {
  // The SDK keeps caches in its own fields. `Plugin.heldValues` has the program's part of them.
  if (object instanceof Plugin) {
    return Object.entries(object).flatMap(([key, value]) => (PLUGIN_FIELDS.includes(key) ? [] : [value]));
  }

  const isOwnClass = isAuthors(prototype) || isAuthorsPrototype(prototype);
  return (isOwnClass ? [prototype, ...contents] : contents).filter(isObject);
}

/** Returns the first index at which two arrays differ, or -1. */
function difference(before, after) {
  for (let index = 0; index < before.length; index++) {
    // `===` is faster, but takes 0 for -0, and NaN for another value.
    const value = before[index];
    if ((value !== after[index] || value === 0) && !Object.is(value, after[index])) return index;
  }
  return before.length === after.length ? -1 : before.length;
}
