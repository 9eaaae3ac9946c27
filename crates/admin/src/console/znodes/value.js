// Values and names as applications store them: text, JSON, gzip, binary, and percent-encoded names.

import { bytes } from "../dom.js";

/** 1 MiB of gzip can unpack to 1 GiB. */
const UNPACKED_BYTES_MAX = 16 << 20;

/** @param {string | null | undefined} base64 */
export function fromBase64(base64) {
  if (typeof base64 !== "string") return null;
  const chars = atob(base64);
  return new Uint8Array(chars.length).map((_, at) => chars.charCodeAt(at));
}

/** @param {Bytes | null} one @param {Bytes | null} other */
export function isSame(one, other) {
  if (!one || !other) return one === other;
  return one.length === other.length && one.every((byte, at) => byte === other[at]);
}

/** @param {Bytes} all */
const streamOf = (all) => /** @type {ReadableStream<Bytes>} */ (new Response(all).body);

/**
 * Returns null beyond the limit, and throws if the data is damaged.
 * @param {Bytes} packed
 */
async function gunzip(packed) {
  let at = 0;
  // A browser unpacks each piece at once, so the pieces must be small.
  const pieces = new ReadableStream({
    pull: (out) => (at < packed.length ? out.enqueue(packed.slice(at, at += 4096)) : out.close()),
  });
  const reader = pieces.pipeThrough(new DecompressionStream("gzip")).getReader();
  const chunks = [];
  for (let length = 0; length <= UNPACKED_BYTES_MAX;) {
    const { value } = await reader.read();
    if (!value) return new Uint8Array(await new Blob(chunks).arrayBuffer());
    chunks.push(value);
    length += value.length;
  }
  await reader.cancel();
  return null;
}

/**
 * @param {Bytes | null} stored
 * @returns {Promise<DecodedValue>}
 */
export async function decode(stored) {
  let plain = stored ?? new Uint8Array();
  let note = "";
  if (plain[0] === 0x1f && plain[1] === 0x8b) {
    try {
      const unpacked = await gunzip(plain);
      note = unpacked
        ? `gzip: ${bytes(plain.length)} stored, ${bytes(unpacked.length)} unpacked`
        : `gzip that unpacks to more than ${bytes(UNPACKED_BYTES_MAX)}. Download it to read it.`;
      plain = unpacked ?? plain;
    } catch {
      note = "The value begins like gzip, but cannot be unpacked.";
    }
  }
  let text;
  try {
    text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(plain);
  } catch {
    text = null;
  }
  return { stored, plain, text, isGzip: stored !== null && plain !== stored, note };
}

/**
 * The value as a text field holds it. Null for binary data and mixed line ends, which it would not preserve.
 * @param {DecodedValue} value
 */
export function editableText({ text }) {
  if (text === null || !text.includes("\r")) return text;
  return /[\r\n]/.test(text.replaceAll("\r\n", "")) ? null : text.replaceAll("\r\n", "\n");
}

/**
 * The bytes for `typed`, with the line ends and the compression of `original`.
 * @param {string} typed
 * @param {DecodedValue} original
 */
export async function encode(typed, original) {
  if (typed === (editableText(original) ?? typed)) return original.stored;
  const text = original.text?.includes("\r") ? typed.replaceAll("\n", "\r\n") : typed;
  const plain = new TextEncoder().encode(text);
  if (!original.isGzip) return plain;
  const packed = streamOf(plain).pipeThrough(new CompressionStream("gzip"));
  return new Uint8Array(await new Response(packed).arrayBuffer());
}

/**
 * The reason why `edited` is not JSON, if `original` is a JSON object or array. Otherwise it is empty.
 * @param {DecodedValue} original
 * @param {DecodedValue} edited
 */
export function brokenJson(original, edited) {
  const [before, after] = [original, edited].map(({ text }) => {
    try {
      JSON.parse(text?.replace(/^\uFEFF/, "") ?? "");
      return "";
    } catch (error) {
      return /** @type {Error} */ (error).message;
    }
  });
  return !before && /^\s*[{[]/.test(original.text ?? "") ? after : "";
}

/**
 * A name without its percent-encoding, as Dubbo's URLs have it. Invisible characters stay encoded.
 * @param {string} name
 */
export function readable(name) {
  // No encoder escapes letters, digits or dots. Decoded, such a name would look like another one.
  if (/%(2e|3\d|[46][1-9a-f]|[57][\da])/i.test(name)) return name;
  try {
    return decodeURIComponent(name).replace(/[\p{Cc}\p{Cf}]/gu, encodeURIComponent);
  } catch {
    return name;
  }
}

/** @param {Bytes} all */
export function hex(all) {
  const lines = [];
  for (let at = 0; at < all.length; at += 16) {
    const row = [...all.subarray(at, at + 16)];
    const digits = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${digits.padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}

/** Deeper levels of JSON are not indented further, which bounds the size of the output. */
const INDENT_LEVELS_MAX = 40;

/**
 * Changes only the white space: printing the parsed value would round large numbers, and drop or
 * reorder keys. Throws if the text is not JSON.
 * @param {string} text
 */
export function indentJson(text) {
  JSON.parse(text);
  let depth = 0;
  /** @param {number} levels */
  const newLine = (levels) => `\n${"  ".repeat(Math.min(levels, INDENT_LEVELS_MAX))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + newLine(++depth);
    if (token === "}" || token === "]") return newLine(--depth) + token;
    if (token === ",") return token + newLine(depth);
    if (token === ":") return ": ";
    return token.startsWith('"') ? token : token.replace(/\s/g, "");
  });
}
