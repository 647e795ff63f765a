// Bundles the plugin, the SDK and their dependencies into target/program.js.
//
// The first line of the result is a JSON array with the author's `file:line` for each following line.

import { mkdirSync, writeFileSync } from "node:fs";
import { SourceMap } from "node:module";
import { build } from "esbuild";
import { licences } from "./interpreter/licences.mjs";

const entry = `
  import { start } from "./orlop/exports";
  globalThis.startProgram = (host, places) => start(() => require(${JSON.stringify(`./${process.argv[2]}`)}), host, places);
`;

const { outputFiles, metafile } = await build({
  stdin: { contents: entry, resolveDir: ".", sourcefile: "orlop/entry.js" },
  alias: { orlop: "./orlop" },
  banner: { js: '"use strict";' },
  bundle: true,
  metafile: true,
  outfile: "program.js",
  preserveSymlinks: true,
  sourcemap: "external",
  sourcesContent: false,
  // See orlop/promises.ts.
  supported: { "async-await": false, "async-generator": false, "for-await": false },
  target: "es2023",
  write: false,
}).catch((error) => {
  // esbuild has printed the errors in the sources.
  if (error.errors?.length) process.exit(1);
  throw error;
});

const output = (suffix) => outputFiles.find((file) => file.path.endsWith(suffix)).text;
const code = output(".js");
const map = new SourceMap(JSON.parse(output(".map")));
const places = code.split("\n").map((line, number) => {
  const { generatedLine, originalSource, originalLine } = map.findEntry(number, Math.max(0, line.search(/\S/)));
  const isAuthors = generatedLine === number && !/^orlop\/|node_modules\//.test(originalSource);
  return isAuthors ? `${originalSource}:${originalLine + 1}` : "";
});

mkdirSync("target", { recursive: true });
writeFileSync("target/program.js", `${JSON.stringify(places)}\n${code}\n${licences(metafile).replace(/^/gm, "// ")}\n`);
