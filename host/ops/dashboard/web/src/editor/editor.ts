// The YAML editor, which is loaded on demand.
import { acceptCompletion, autocompletion } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap, indentWithTab } from "@codemirror/commands";
import { yamlLanguage } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { linter, type Diagnostic } from "@codemirror/lint";
import { EditorView, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { diffLines } from "diff";
import { isMap, parseAllDocuments, stringify as write, type Node, type Tags } from "yaml";
import type { Json } from "../api";
import { completion } from "./complete";
import { Schema, type Types } from "./schema";

/** Parses like kubectl: YAML 1.1, with timestamps as strings. */
const customTags = (all: Tags) =>
  all.filter((tag) => typeof tag === "string" || !(tag.tag.endsWith(":timestamp") || tag.format === "TIME"));
const read = (text: string) => parseAllDocuments(text, { version: "1.1", customTags });

function parse(text: string): Json[] {
  const objects = read(text).map((document) => {
    if (document.errors.length) throw new Error(document.errors[0].message.split(":\n")[0]);
    return document.toJS();
  });
  return objects
    .filter((object) => object !== null)
    .flatMap((object) => (object.kind === "List" ? object.items : object));
}

const stringify = (object: Json) => write(object, { version: "1.1", lineWidth: 0, aliasDuplicateObjects: false });

export type DiffLine = [sign: string, text: string];

/** The lines that differ, with three lines of context. */
function diff(from: Json, to: Json): DiffLine[] {
  const all = diffLines(from ? stringify(from) : "", stringify(to)).flatMap(({ added, removed, value }) =>
    value
      .replace(/\n$/, "")
      .split("\n")
      .map((text): DiffLine => [added ? "+" : removed ? "-" : " ", text]),
  );
  const isNear = (at: number) => all.slice(Math.max(0, at - 3), at + 4).some(([sign]) => sign !== " ");
  return all.flatMap((line, at): DiffLine[] => (isNear(at) ? [line] : at && isNear(at - 1) ? [[" ", "⋯"]] : []));
}

async function faults(text: string, types: Types) {
  const found: Diagnostic[] = [];
  const add = ([from, to]: number[], message: string, severity: Diagnostic["severity"] = "error") => {
    const end = text.indexOf("\n", from + 1);
    found.push({ from: Math.min(from, text.length), to: Math.min(to, end < 0 ? text.length : end), message, severity });
  };
  for (const { errors, contents } of read(text)) {
    errors.slice(0, 1).forEach((error) => add(error.pos, error.message.split(" at line ")[0]));
    if (errors.length || !isMap(contents)) continue;
    const [apiVersion, kind] = [(contents as Json).get("apiVersion"), (contents as Json).get("kind")];
    if (kind === "List") continue;
    try {
      const schema = apiVersion && kind && (await Schema.of(types, apiVersion, kind));
      if (schema)
        for (const { at, message, severity } of schema.faults(contents, contents as Node))
          add(at.range!, message, severity);
      else
        add(
          contents.range,
          apiVersion && kind ? `the cluster has no ${kind} in ${apiVersion}` : "apiVersion and kind are needed",
        );
    } catch (error) {
      add(contents.range, `not checked: ${(error as Error).message}`, "warning");
    }
  }
  return found;
}

const COLORS = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--accent)" },
  { tag: tags.string, color: "var(--info)" },
  { tag: [tags.comment, tags.meta, tags.punctuation], color: "var(--muted)" },
]);

interface Options {
  text: string;
  types: Types;
  onText: (text: string) => void;
  onErrors: (faults: string[]) => void;
  onSubmit: () => void;
}

/** Returns a function that removes the editor. */
function mount(parent: HTMLElement, { text, types, onText, onErrors, onSubmit }: Options) {
  const check = async ({ state: { doc } }: EditorView) => {
    const found = await faults(doc.toString(), types);
    if (doc === view.state.doc)
      onErrors(found.map(({ from, message }) => `Line ${doc.lineAt(from).number}: ${message}`));
    return found;
  };
  const keys = [
    { key: "Mod-Enter", run: () => (onSubmit(), true) },
    { key: "Tab", run: acceptCompletion },
    indentWithTab,
  ];
  const view: EditorView = new EditorView({
    parent,
    doc: text,
    extensions: [
      lineNumbers(),
      history(),
      yamlLanguage,
      syntaxHighlighting(COLORS),
      autocompletion({ override: [completion(types)], icons: false }),
      linter(check, { delay: 400 }),
      keymap.of([...keys, ...defaultKeymap, ...historyKeymap]),
      EditorView.contentAttributes.of({ "aria-label": "YAML", tabindex: "0" }),
      EditorView.updateListener.of((update) => update.docChanged && onText(update.state.doc.toString())),
    ],
  });
  return () => view.destroy();
}

const editor = { mount, parse, stringify, diff };
export type Editor = typeof editor;
Object.assign(window, { "orlop-editor": editor });
