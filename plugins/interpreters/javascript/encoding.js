// TextEncoder and TextDecoder for UTF-8. They chain the engine's native conversions, because a loop over the bytes
// would take most of the time of a call.

const NON_ASCII = /[^\0-\x7f]/;

// A multi-byte sequence or its longest valid beginning, or else one invalid byte.
const SEQUENCE = new RegExp(
  [
    "[\xc2-\xdf][\x80-\xbf]",
    "(?:\xe0[\xa0-\xbf]|\xed[\x80-\x9f]|[\xe1-\xec\xee\xef][\x80-\xbf])[\x80-\xbf]?",
    "(?:\xf0[\x90-\xbf]|\xf4[\x80-\x8f]|[\xf1-\xf3][\x80-\xbf])[\x80-\xbf]{0,2}",
    "[\x80-\xff]",
  ].join("|"),
  "g",
);

/** Decodes a string that has one character for each byte, if it is valid. */
function tryDecode(binary) {
  try {
    return NON_ASCII.test(binary) ? decodeURIComponent(escape(binary)) : binary;
  } catch {
    return undefined;
  }
}

globalThis.TextEncoder = class TextEncoder {
  encoding = "utf-8";

  encode(input = "") {
    const text = String(input);
    return Uint8Array.fromBase64(btoa(NON_ASCII.test(text) ? unescape(encodeURIComponent(text.toWellFormed())) : text));
  }

  encodeInto(input, destination) {
    const bytes = this.encode(input);
    let written = Math.min(bytes.length, destination.length);
    while ((bytes[written] & 0xc0) === 0x80) written--;

    const complete = bytes.subarray(0, written);
    destination.set(complete);
    return { read: tryDecode(atob(complete.toBase64())).length, written };
  }
};

globalThis.TextDecoder = class TextDecoder {
  encoding = "utf-8";

  constructor(label = "utf-8", { fatal = false, ignoreBOM = false } = {}) {
    if (label !== "utf-8" && !/^utf-?8$/i.test(label)) throw new RangeError(`the encoding ${label} is not supported`);
    this.fatal = fatal;
    this.ignoreBOM = ignoreBOM;
  }

  decode(input = new Uint8Array(), { stream = false } = {}) {
    if (stream) throw new TypeError("the option `stream` is not supported");
    const binary = atob(new Uint8Array(input.buffer ?? input, input.byteOffset, input.byteLength).toBase64());

    let text = tryDecode(binary);
    if (text === undefined && this.fatal) throw new TypeError("invalid UTF-8");
    text ??= binary.replace(SEQUENCE, (sequence) => tryDecode(sequence) ?? "\ufffd");
    return text.startsWith("\ufeff") && !this.ignoreBOM ? text.slice(1) : text;
  }
};
