/** gzip and deflate. */
import { type Bytes, type Handle, host } from "./host.ts";
import { coded, concat } from "./support.ts";

/** The constants of zlib. */
export const FLUSH = { none: 0, sync: 2, finish: 4 };
const GZIP_MAGIC = 0x1f;

/** `any` unpacks what the first byte suggests. */
export type Format = "gzip" | "deflate" | "deflate-raw" | "any";

export class Codec {
  #format: Format;
  #level: number | undefined;
  #handle: Handle<"codec"> | undefined;
  #hasEnded = false;

  /** Without a level it unpacks. */
  constructor(format: Format, level?: number) {
    this.#format = format;
    this.#level = level;
  }

  /** The output for `input`, in pieces that are made on demand. */
  *run(input: Uint8Array, flush: number): Generator<Bytes, undefined> {
    if (this.#format === "any" && input.length > 0) {
      this.#format = input[0] === GZIP_MAGIC ? "gzip" : (input[0] & 0x0f) === 8 ? "deflate" : "deflate-raw";
    }
    // A file of gzip may have several members.
    for (let rest = input; !this.#hasEnded || (this.#format === "gzip" && rest[0] === GZIP_MAGIC);) {
      this.#handle ??= host.codec(this.#format, this.#level);
      const [output, taken, hasEnded] = host.codecStep(this.#handle, rest, flush);
      rest = rest.subarray(taken);
      this.#hasEnded = hasEnded;
      if (hasEnded) this.#handle = undefined;
      if (output.length > 0) yield output;
      else if (taken === 0) break;
    }
    if (flush === FLUSH.finish && !this.#hasEnded) throw coded("Z_BUF_ERROR", "unexpected end of file");
  }
}

/** A compressed asset of the build. */
export function unpackedAsset(name: string): Bytes | undefined {
  const packed = host.assets.get(name);
  return packed && concat([...new Codec("gzip").run(packed, FLUSH.finish)]);
}
