// Turns the ANSI escape sequences of a log into styled pieces of text. Only colours and emphasis are applied.

type Colour = number[];

/** The graphic rendition in effect. It carries over from one line to the next, as in a terminal. */
export interface Pen {
  colour?: Colour;
  background?: Colour;
  bold?: boolean;
  dim?: boolean;
  italic?: boolean;
  underline?: boolean;
  inverse?: boolean;
}

export interface Piece {
  text: string;
  style?: Record<string, string | undefined>;
}

/** The rest of a line with more pieces has no style, so that a page holds a bounded number of elements. */
const MAX_PIECES = 64;
/** The colours of `.console`. */
const [TEXT, CONSOLE] = [rgb("dde5ec"), rgb("0d141b")];
const BASIC =
  "000000 f2686c 4cc983 e5b44a 6ea8fe d78cf0 45c8d4 d0d7de 8b99a7 ff9a9e 7ee2a8 ffd57a 9cc4ff e9b3fb 86e3ec ffffff"
    .split(" ")
    .map(rgb);
/** A control sequence, an operating system command such as a title or a link, another escape, or a control character. */
const ESCAPE =
  /\x1b(?:\[([0-?]*)[ -/]*([@-~]?)|\][^\x07\x1b]*(?:\x07|\x1b\\)?|[ -/]*[0-~]?)|[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/g;
const SWITCHES: Record<number, keyof Pen> = { 1: "bold", 2: "dim", 3: "italic", 4: "underline", 7: "inverse" };

function rgb(hex: string) {
  return hex.match(/../g)!.map((pair) => parseInt(pair, 16));
}

/** One of xterm's 256 colours. */
function indexed(index: number): Colour | undefined {
  if (index < 16) return BASIC[index];
  if (index < 232) return [36, 6, 1].map((step) => Math.floor((index - 16) / step) % 6).map((n) => n && 55 + 40 * n);
  return index < 256 ? Array(3).fill(8 + 10 * (index - 232)) : undefined;
}

/** Takes the arguments of an extended colour from `codes`. */
function extended(codes: number[]) {
  if (codes.shift() === 5) return indexed(codes.shift() ?? 256);
  const colour = codes.splice(0, 3);
  return colour.length === 3 && colour.every((part) => part < 256) ? colour : undefined;
}

function apply(pen: Pen, parameters: string) {
  // The form with colons, `38:2::R:G:B` or `4:3`, keeps the arguments of one code together.
  const flat = parameters
    .replace(/:2:\d*(?=(:\d*){3})/g, ":2")
    .replace(/(^|;)4:(\d)/g, (_, start, n) => start + (+n ? 4 : 24));
  for (const codes = flat.split(/[;:]/).map(Number); codes.length;) {
    const code = codes.shift()!;
    const [tens, unit] = [Math.floor(code / 10), code % 10];
    const layer = tens === 3 || tens === 9 ? "colour" : "background";
    if (code === 0) for (const name in pen) delete pen[name as keyof Pen];
    else if (SWITCHES[code]) Object.assign(pen, { [SWITCHES[code]]: true });
    else if (code === 22) pen.bold = pen.dim = false;
    else if (tens === 2) delete pen[SWITCHES[unit]];
    else if (code === 58) extended(codes);
    else if (tens === 3 || tens === 4) pen[layer] = unit === 8 ? extended(codes) : unit < 8 ? BASIC[unit] : undefined;
    else if ((tens === 9 || tens === 10) && unit < 8) pen[layer] = BASIC[8 + unit];
  }
}

/** WCAG's relative luminance, plus the 0.05 of its contrast ratio. */
function luminance(colour: Colour) {
  const [r, g, b] = colour.map((part) => (part <= 10 ? part / 3294.6 : ((part / 255 + 0.055) / 1.055) ** 2.4));
  return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
}

const mix = (from: Colour, to: Colour, share: number) => from.map((n, at) => Math.round(n + (to[at] - n) * share));

/** Text is lightened or darkened until it is legible, so a log cannot hide any. */
function styleOf(pen: Pen): Piece["style"] {
  if (!Object.values(pen).some(Boolean)) return;
  let [colour, background] = [pen.colour ?? TEXT, pen.background ?? CONSOLE];
  if (pen.inverse) [colour, background] = [background, colour];
  if (pen.dim) colour = mix(colour, background, 0.35);
  const [wanted, behind] = [colour, luminance(background)];
  const isLegible = () => Math.max(luminance(colour) / behind, behind / luminance(colour)) >= 4.55;
  for (let step = 1; step <= 10 && !isLegible(); step++)
    colour = mix(wanted, Array(3).fill(behind > 0.229 ? 0 : 255), step / 10);
  return {
    color: `rgb(${colour})`,
    background: background === CONSOLE ? undefined : `rgb(${background})`,
    fontWeight: pen.bold ? "bold" : undefined,
    fontStyle: pen.italic ? "italic" : undefined,
    textDecoration: pen.underline ? "underline" : undefined,
  };
}

/** Splits a line at its escape sequences, and updates `pen`. */
export function pieces(line: string, pen: Pen) {
  const all: Piece[] = [];
  let from = 0;
  const write = (text: string) => {
    if (all.length > MAX_PIECES) all[MAX_PIECES].text += text;
    else if (text) all.push({ text, style: all.length < MAX_PIECES ? styleOf(pen) : undefined });
  };
  for (const { 0: whole, 1: parameters, 2: command, index } of line.matchAll(ESCAPE)) {
    write(line.slice(from, index));
    from = index + whole.length;
    if (command === "m" && /^[\d;:]*$/.test(parameters)) apply(pen, parameters);
  }
  write(line.slice(from));
  return all;
}
