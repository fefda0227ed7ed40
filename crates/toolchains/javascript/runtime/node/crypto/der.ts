/** Reads DER and PEM, the encodings of certificates and keys. */
import { host } from "../../core/host.ts";
import { coded } from "../../core/support.ts";

export interface Element {
  tag: number;
  content: Uint8Array;
  /** With its tag and length. */
  whole: Uint8Array;
}

export const TAG = { boolean: 1, identifier: 6, utf8: 12, utcTime: 23, utf16: 30, sequence: 0x30 };

/** The first element in `bytes`. */
export function readElement(bytes: Uint8Array): Element {
  const start = bytes[1] > 0x80 ? 2 + (bytes[1] & 0x7f) : 2;
  const end = start + (start === 2 ? bytes[1] : bytes.subarray(2, start).reduce((length, byte) => length * 256 + byte, 0));
  if (!(end <= bytes.length)) throw coded("ERR_OSSL_ASN1_HEADER_TOO_LONG", "the data is not valid DER");
  return { tag: bytes[0], content: bytes.subarray(start, end), whole: bytes.subarray(0, end) };
}

export function childrenOf({ content }: Element): Element[] {
  const children: Element[] = [];
  for (let at = 0; at < content.length; at += children[children.length - 1].whole.length) children.push(readElement(content.subarray(at)));
  return children;
}

/** An object identifier, with dots. */
export function identifierOf({ content }: Element): string {
  const arcs = [0];
  for (const byte of content) {
    arcs[arcs.length - 1] = arcs[arcs.length - 1] * 128 + (byte & 0x7f);
    if (byte < 0x80) arcs.push(0);
  }
  const first = Math.min(2, Math.floor(arcs[0] / 40));
  return [first, arcs[0] - 40 * first, ...arcs.slice(1, -1)].join(".");
}

/** The blocks in `text` whose label ends with `label`. */
export function fromPem(text: string, label: string): Uint8Array[] {
  return Array.from(text.matchAll(new RegExp(`${label}-----([^-]+)-----END`, "g")), (block) => host.encode(block[1], "base64"));
}

export function toPem(der: Uint8Array, label: string): string {
  return `-----BEGIN ${label}-----\n${host.decode(der, "base64").replace(/.{1,64}/g, "$&\n")}-----END ${label}-----\n`;
}
