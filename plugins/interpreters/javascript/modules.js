// Loads a program in the format `orlop:files/1`: the author's files as text, and perhaps a bundle of npm packages.

import * as sdk from "orlop";
import { reconcileHandlers } from "orlop/controller";
import { addSource, currentPlace, SourceError } from "orlop/errors";
import * as coroutines from "./coroutines.js";
import { checkGenerator } from "./generators.js";
import { RUNTIME } from "./lowering.js";
import { NETWORK_ADVICE, NETWORK_MODULES } from "./network.mjs";
import { State } from "./state.js";
import { transform } from "./transform.js";

const FORMAT = "orlop:files/1";
const NEWLINE = 10;
/** `languages/javascript.rs` tries the same names, to find the files that belong to a plugin. */
const SUFFIXES = ["", ".ts", ".js", ".json", "/index.ts", "/index.js"];

/** Ends each script, which then returns a function that evaluates code among the script's variables. */
const EVALUATOR = `;return (${RUNTIME}) => eval(${RUNTIME})`;
const PACKAGES = "it imports npm packages, which may keep state";

const asModule = (exports) => Object.defineProperty(exports, "__esModule", { value: true });

/** Runs the main file. `plugin` is its default export. */
export function load(bytes) {
  const decode = (start, end) => new TextDecoder().decode(bytes.subarray(start, end));
  const header = bytes.indexOf(NEWLINE);
  if (decode(0, header) !== FORMAT) throw new sdk.PluginError(`the program is not in the format ${FORMAT}`);

  const end = bytes.indexOf(NEWLINE, header + 1);
  const { main, files } = JSON.parse(decode(header + 1, end));
  if (!Object.hasOwn(files, main)) throw new sdk.PluginError(`the main file ${main} is not among the plugin's files`);

  const program = new Program(files, decode(end + 1));
  const plugin = program.run(main).default;
  program.checkImports();
  for (const handler of reconcileHandlers) checkGenerator(handler);
  if (plugin instanceof sdk.Plugin) return { plugin, findState: () => program.findState() };
  throw new sdk.PluginError(`${main} must end with \`export default plugin\``);
}

class Program {
  #modules = new Map();
  #imports = [];
  #sdk = asModule({ ...sdk });
  #packages;
  /** The scripts that have run. */
  #scripts = [];
  #state;

  constructor(files, bundle) {
    this.files = files;
    this.bundle = bundle;
  }

  /** Returns a file's exports. In a cycle of imports, they are incomplete until the file has run. */
  run(file) {
    if (this.#modules.has(file)) return this.#modules.get(file).exports;

    this.#state?.giveUp(`${file} is imported during a call`);
    const text = this.files[file].replace(/^\ufeff/, "");
    const module = { exports: {} };
    this.#modules.set(file, module);

    if (file.endsWith(".json")) {
      module.exports = parseJson(file, text);
    } else if (file.endsWith(".txt")) {
      module.exports = text;
    } else {
      const { code, imports } = transform(file, text);
      this.#imports.push(...imports);
      const require = (specifier) => this.#require(specifier, file);
      const evaluate = compile(file, code, EVALUATOR)(module, module.exports, require, coroutines);
      this.#scripts.push({ file, code, evaluate });
    }
    return module.exports;
  }

  findState() {
    const exports = [...this.#modules].map(([file, module]) => [`an export of ${file}`, module]);
    this.#state = new State(Object.fromEntries(exports), [this.#sdk, sdk.kinds, coroutines]);
    if (this.#packages) this.#state.giveUp(PACKAGES);

    this.#state.addScripts(this.#scripts);
    return this.#state;
  }

  /** Rejects a misspelt import, which would otherwise be undefined until a handler uses it. */
  checkImports() {
    for (const { file, specifier, name, line } of this.#imports) {
      if (name in Object(this.#require(specifier, file))) continue;
      throw new SourceError(`"${specifier}" does not export \`${name}\``, `${file}:${line()}`);
    }
  }

  #require(specifier, importer) {
    if (specifier === "orlop") return this.#sdk;
    if (/^\.{0,2}(\/|$)/.test(specifier)) return this.run(this.#resolve(specifier, importer));

    this.#packages ??= this.#runBundle();
    if (Object.hasOwn(this.#packages, specifier)) return asModule(this.#packages[specifier]);

    throw new SourceError(`cannot import "${specifier}": ${adviceFor(specifier)}`, currentPlace());
  }

  #resolve(specifier, importer) {
    const parts = importer.split("/").slice(0, -1);
    for (const part of specifier.split("/")) {
      if (part === ".." && parts.length && parts.at(-1) !== "..") parts.pop();
      else if (part !== "." && part !== "") parts.push(part);
    }

    // TypeScript imports `a.ts` as `a.js`.
    const path = parts.join("/");
    const names = [...SUFFIXES.map((suffix) => path + suffix), path.replace(/\.(m?)js$/, ".$1ts")];
    const file = names.map((name) => name.replace(/^\//, "")).find((name) => Object.hasOwn(this.files, name));
    if (file && !specifier.startsWith("/")) return file;
    throw new SourceError(`cannot import "${specifier}": the plugin's directory has no such file`, currentPlace());
  }

  #runBundle() {
    this.#state?.giveUp(PACKAGES);
    const module = { exports: { default: {} } };
    compile(undefined, this.bundle)(module, module.exports, () => this.#sdk);
    return module.exports.default;
  }
}

function adviceFor(specifier) {
  if (NETWORK_MODULES.test(specifier)) return NETWORK_ADVICE;
  if (specifier.startsWith("node:")) return "a plugin has no Node.js modules";
  return "install the package and esbuild with `npm install` in the plugin's directory, and build it again";
}

/** Turns a CommonJS module into a function. Errors name no place in a module without a `file`. */
function compile(file, code, ending = "") {
  const start = addSource(file, code);
  try {
    return globalThis.eval(
      `${"\n".repeat(start)}(function (module, exports, require, ${RUNTIME}) {${code}\n${ending}})`,
    );
  } catch (error) {
    throw new SourceError(error, `${file ?? "the npm packages"}:${parserLine(error) - start}`);
  }
}

function parseJson(file, text) {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new SourceError(error, `${file}:${parserLine(error)}`);
  }
}

/** The engine reports where its parser has stopped as the first frame of the stack. */
const parserLine = (error) => Number(/<input>:(\d+)/.exec(error.stack)?.[1]);
