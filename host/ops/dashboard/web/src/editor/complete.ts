// Suggests fields and values. It uses indentation, because incomplete YAML does not parse.
import { startCompletion, type Completion, type CompletionContext } from "@codemirror/autocomplete";
import type { EditorView } from "@codemirror/view";
import { Schema, type Types } from "./schema";

const LINE = /^( *(?:- +)*)([\w./-]*)(: *)?(.*)$/;

/** The parent and sibling keys of a line with this indentation. */
function surroundings(lines: string[], at: number, indent: number) {
  const [parents, siblings]: string[][] = [[], []];
  for (const step of [-1, 1]) {
    let [depth, isBeside] = [indent, step > 0 || !lines[at].slice(0, indent).includes("-")];
    for (let i = at + step; i in lines; i += step) {
      const [, lead, key, colon] = lines[i].match(LINE) ?? [];
      if (!colon) continue;
      const beginsItem = lead.length === indent && lead.includes("-");
      if (step > 0 && (lead.length < indent || beginsItem)) break;
      if (lead.length < depth) [depth, isBeside, parents[parents.length]] = [lead.length, false, key];
      if (isBeside && lead.length === indent) siblings.push(key);
      if (beginsItem) isBeside = false;
    }
  }
  return { parents: parents.reverse(), siblings };
}

export const completion = (types: Types) => async (context: CompletionContext) => {
  const { doc } = context.state;
  const line = doc.lineAt(context.pos);
  const [, lead, key, colon, value] = line.text.slice(0, context.pos - line.from).match(LINE)!;
  if (colon ? colon === ":" || /\s/.test(value) : value || (!key && !context.explicit)) return null;
  const all = doc.toJSON();
  const first = all.slice(0, line.number).findLastIndex((text) => text.startsWith("---")) + 1;
  const length = all.slice(first).findIndex((text) => text.startsWith("---"));
  const lines = all.slice(first, length < 0 ? undefined : first + length);
  if (line.number <= first) return null;
  const top = (name: string) =>
    lines.find((text) => text.startsWith(`${name}:`))?.match(/: *["']?([\w./-]+)/)?.[1] ?? "";
  const result = (options: Completion[]) => ({
    from: context.pos - (colon ? value : key).length,
    options,
    validFor: /^[\w./-]*$/,
  });
  const words = (labels: unknown[]) => result([...new Set(labels)].map((label) => ({ label: String(label) })));

  if (colon && !lead && (key === "kind" || key === "apiVersion")) {
    const other = key === "kind" ? "apiVersion" : "kind";
    return words(
      (await types.all()).filter((type) => !top(other) || type[other] === top(other)).map((type) => type[key]),
    );
  }
  const { parents, siblings } = surroundings(lines, line.number - 1 - first, lead.length);
  const root = await Schema.of(types, top("apiVersion"), top("kind"));
  if (!root)
    return colon || lead ? null : result(["apiVersion", "kind"].map((label) => ({ label, apply: `${label}: ` })));
  const here = parents.reduce<Schema | undefined>((schema, name) => schema?.field(name)?.item, root);
  if (!here) return null;
  if (colon) return words(here.field(key)?.node.enum ?? (here.field(key)?.types[0] === "boolean" ? [true, false] : []));
  const option = (label: string): Completion => {
    const field = here.field(label)!;
    const below = `\n${" ".repeat(lead.length + 2)}`;
    const isWritten = line.text.slice(context.pos - line.from).includes(":");
    const insert = label + (isWritten ? "" : ({ object: `:${below}`, array: `:${below}- ` }[field.types[0]] ?? ": "));
    const apply = (view: EditorView, _: Completion, from: number, to: number) => {
      view.dispatch({ changes: { from, to, insert }, selection: { anchor: from + insert.length } });
      if (!isWritten) startCompletion(view);
    };
    const isRequired = here.node.required?.includes(label);
    const detail = field.types.join(" or ") + (isRequired ? ", required" : "");
    return { label, detail, apply, boost: isRequired ? 1 : 0, info: field.node.description };
  };
  return result(here.fields.filter((name) => !siblings.includes(name)).map(option));
};
