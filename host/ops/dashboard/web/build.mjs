// Formats and checks the sources, and writes ../dist. With --check, it fails instead of writing any change.
import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { gunzipSync, gzipSync } from "node:zlib";
import { build } from "esbuild";

const onlyChecks = process.argv.includes("--check");
const run = (program, ...args) => execFileSync(`node_modules/.bin/${program}`, args, { stdio: "inherit" });
run("prettier", onlyChecks ? "--check" : "--write", "--log-level=warn", "src", "!src/responses.ts", "build.mjs");
run("tsc");

const libraries = new Set();
async function bundle(entry, options) {
  const { outputFiles, metafile } = await build({
    entryPoints: [entry],
    bundle: true,
    minify: true,
    write: false,
    metafile: true,
    legalComments: "none",
    target: "es2022",
    ...options,
  });
  for (const input of Object.keys(metafile.inputs)) libraries.add(input.match(/^node_modules\/(@[^/]+\/)?[^/]+/)?.[0]);
  return outputFiles[0].text.trim();
}

/** Lets a page that is loaded on demand use the main bundle's Preact and components. See src/shared.ts. */
const shared = {
  name: "shared",
  setup(build) {
    build.onResolve({ filter: /^(\.\.\/shared|preact\/jsx-runtime)$/ }, () => ({ path: "main", namespace: "shared" }));
    build.onResolve({ filter: /^(\.\.\/|preact)/ }, ({ path }) => ({
      errors: [{ text: `import ${path} through ../shared` }],
    }));
    build.onLoad({ filter: /./, namespace: "shared" }, () => ({ contents: 'module.exports = window["orlop-shared"]' }));
  },
};

// The page is one file, so the first view needs one request. The other scripts are loaded on demand.
const [style, script] = [await bundle("src/style.css"), await bundle("src/main.tsx")];
const files = {
  "index.html": readFileSync("src/index.html", "utf8")
    .replace("<style></style>", () => `<style>${style}</style>`)
    .replace("<script></script>", () => `<script>${script}</script>`),
  "editor.js": await bundle("src/editor/editor.ts"),
  "terminal.js": await bundle("src/terminal.ts"),
  "devices.js": await bundle("src/devices/devices.tsx", { plugins: [shared] }),
  "queues.js": await bundle("src/queues/queues.tsx", {
    plugins: [shared],
    define: { STYLE: JSON.stringify(await bundle("src/queues/style.css")) },
  }),
};
files["licenses.txt"] = [...libraries]
  .filter(Boolean)
  .sort()
  .map((directory) => {
    const { name, version } = JSON.parse(readFileSync(`${directory}/package.json`));
    const file = readdirSync(directory).find((name) => /^licen[sc]e/i.test(name));
    return `${name} ${version}\n\n${readFileSync(`${directory}/${file}`, "utf8").trim()}\n`;
  })
  .join(`\n${"-".repeat(80)}\n\n`);

for (const [name, text] of Object.entries(files)) {
  const path = `../dist/${name}.gz`;
  // Different zlib versions compress differently, so compare the uncompressed content.
  if (gunzipSync(readFileSync(path)).toString() !== text) {
    if (onlyChecks) throw new Error(`dist/${name}.gz is not what its sources make: run \`cargo xtask dashboard\``);
    writeFileSync(path, gzipSync(text, { level: 9 }));
  }
  console.log(`${name.padEnd(14)}${(readFileSync(path).length / 1000).toFixed(1).padStart(6)} kB`);
}
