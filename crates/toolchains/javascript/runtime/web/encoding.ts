/** `TextEncoder` and `TextDecoder`. */
import { type Bytes, type Handle, host } from "../core/host.ts";
import { coded, view } from "../core/support.ts";

export class TextEncoder {
  get encoding(): string {
    return "utf-8";
  }

  encode(text: unknown = ""): Bytes {
    return host.encode(`${text}`, "utf8");
  }

  encodeInto(text: string, target: Uint8Array): { read: number; written: number } {
    const counts = host.encodeInto(text.length > target.length ? text.slice(0, target.length + 1) : text, target);
    return { read: counts[0], written: counts[1] };
  }
}

export class TextDecoder {
  readonly encoding: string;
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  #running: Handle<"decoder"> | undefined;

  constructor(label = "utf-8", options?: { fatal?: boolean; ignoreBOM?: boolean }) {
    this.fatal = !!options?.fatal;
    this.ignoreBOM = !!options?.ignoreBOM;
    [this.encoding, this.#running] = this.#open(`${label}`);
  }

  decode(bytes?: unknown, options?: { stream?: boolean }): string {
    const decoder = this.#running ?? this.#open(this.encoding)[1];
    const text = host.decodePart(decoder, bytes === undefined ? "" : view(bytes), !options?.stream, this.fatal);
    this.#running = options?.stream ? decoder : undefined;
    if (text !== undefined) return text;
    throw coded("ERR_ENCODING_INVALID_ENCODED_DATA", `The encoded data was not valid for encoding ${this.encoding}`, TypeError);
  }

  #open(label: string): [string, Handle<"decoder">] {
    const found = host.decoder(label, this.ignoreBOM);
    if (!found) throw coded("ERR_ENCODING_NOT_SUPPORTED", `The "${label}" encoding is not supported`, RangeError);
    return found;
  }
}
