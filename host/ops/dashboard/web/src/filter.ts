// The filter and the order of a list.
import type { Json } from "./api";
import { quantity } from "./quantity";

/** Splits a filter into parts of names, a label selector and a field selector. */
export function parseFilter(text: string, areEvents: boolean) {
  const terms = text.replace(/\s*(!=|==?)\s*/g, "$1").match(/[^\s,]+\s+(?:not)?in\s*\([^)]*\)?|[^\s,]+/g) ?? [];
  const isWord = (term: string) => !/[=!(<>/]/.test(term);
  const isField = (term: string) =>
    /^(metadata|spec|status|involvedObject)\.[\w.]+!?=/.test(term) || (areEvents && /^(type|reason)!?=/.test(term));
  const labels = terms.filter((term) => !isWord(term) && !isField(term));
  return {
    words: terms.filter(isWord).map((word) => word.toLowerCase()),
    labels: labels.map((term) => term.replace(/^([^!=]+)=\*$/, "$1")).join(),
    fields: terms.filter(isField).join(),
  };
}

export const hasWords = ({ metadata }: Json, words: string[]) =>
  words.every((word) => metadata.name.toLowerCase().includes(word));

export const isBlank = (value: unknown) => value == null || /^<(none|unknown|unset)>$|^$/.test(String(value));

const SECONDS: Record<string, number> = { s: 1, m: 60, h: 3600, d: 86_400, y: 31_536_000 };

/** Parses kubectl's short durations, such as `5m3s`. */
const duration = (text: string) =>
  /^(\d+[smhdy])+$/.test(text)
    ? text.match(/\d+./g)!.reduce((sum, part) => sum + parseInt(part) * SECONDS[part.at(-1)!], 0)
    : NaN;

const collator = new Intl.Collator("en", { numeric: true });

/**
 * Sorts by a column's values: as durations or quantities if all values are such, and otherwise as text in which numbers
 * count by their size. Blank values come last in both directions, and equal values keep their order.
 */
export function sorted(items: Json[], valueOf: (item: Json) => unknown, isDescending: boolean) {
  const rows = items.map((item) => ({ item, value: valueOf(item) as Json }));
  const filled = rows.filter(({ value }) => !isBlank(value));
  const parse = [Number, duration, quantity].find((parse) => filled.every(({ value }) => !isNaN(parse(`${value}`))));
  for (const row of filled) row.value = parse ? parse(`${row.value}`) : `${row.value}`;
  const sign = isDescending ? -1 : 1;
  filled.sort((a, b) => sign * (parse ? a.value - b.value : collator.compare(a.value, b.value)));
  return [...filled, ...rows.filter(({ value }) => isBlank(value))].map(({ item }) => item);
}
