/** `node:zlib`. The streams of Brotli are absent rather than refused, because libraries offer it to their peers if these exist. */
import { Transform } from "node:stream";
import { constants } from "unenv/node/zlib";
import { Codec, FLUSH, type Format } from "../core/codec.ts";
import { withCallback } from "../core/loop.ts";
import { type Callback, coded, concat, refuseOptions, refusing, takeCallback } from "../core/support.ts";
import { asBuffer, toBytes } from "./buffer.ts";

type Options = { level?: number; flush?: number; finishFlush?: number; maxOutputLength?: number };

const KINDS: [name: string, Format, packs: boolean][] = [
  ["Gzip", "gzip", true],
  ["Gunzip", "gzip", false],
  ["Deflate", "deflate", true],
  ["Inflate", "deflate", false],
  ["DeflateRaw", "deflate-raw", true],
  ["InflateRaw", "deflate-raw", false],
  ["Unzip", "any", false],
];

/** A write of this flushes. */
const FLUSH_MARK = Buffer.alloc(0);

class Zlib extends Transform {
  bytesWritten = 0;
  #codec: Codec;
  #options: Options;
  #resume: (() => void) | undefined;

  constructor(codec: Codec, options: Options) {
    super();
    this.#codec = codec;
    this.#options = options;
  }

  flush(...values: unknown[]): void {
    const done = takeCallback(values);
    if (this.writable) this.write(FLUSH_MARK, done);
    else if (done) process.nextTick(done);
  }

  close(done?: Callback): void {
    this.destroy();
    if (done) process.nextTick(done);
  }

  override _transform(chunk: Buffer, _: string, done: Callback): void {
    this.bytesWritten += chunk.length;
    this.#pass(this.#codec.run(chunk, chunk === FLUSH_MARK ? FLUSH.sync : (this.#options.flush ?? FLUSH.none)), done);
  }

  override _flush(done: Callback): void {
    this.#pass(this.#codec.run(FLUSH_MARK, this.#options.finishFlush ?? FLUSH.finish), done);
  }

  override _read(size: number): void {
    const resume = this.#resume;
    this.#resume = undefined;
    resume?.();
    super._read(size);
  }

  /** Makes no more output than the reader takes. */
  #pass(pieces: Iterator<Uint8Array, undefined>, done: Callback): void {
    try {
      for (let piece = pieces.next().value; piece && !this.destroyed; piece = pieces.next().value) {
        if (this.push(asBuffer(piece))) continue;
        this.#resume = () => this.#pass(pieces, done);
        return;
      }
    } catch (error) {
      this.destroy(error as Error);
    }
    done();
  }
}

function convert(codec: Codec, input: unknown, { finishFlush = FLUSH.finish, maxOutputLength = Infinity }: Options): Buffer {
  const pieces: Uint8Array[] = [];
  let length = 0;
  for (const piece of codec.run(toBytes(input), finishFlush)) {
    length += piece.length;
    if (length > maxOutputLength)
      throw coded("ERR_BUFFER_TOO_LARGE", `Cannot create a Buffer larger than ${maxOutputLength} bytes`, RangeError);
    pieces.push(piece);
  }
  return asBuffer(concat(pieces));
}

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let remainder = byte;
  for (let bit = 0; bit < 8; bit++) remainder = (remainder >>> 1) ^ (remainder & 1 ? 0xedb88320 : 0);
  return remainder;
});

function crc32(data: unknown, earlier = 0): number {
  return ~toBytes(data).reduce((sum: number, byte: number) => CRC_TABLE[(sum ^ byte) & 0xff] ^ (sum >>> 8), ~earlier) >>> 0;
}

/** Programs give these functions to `promisify` when they load, long before they need them. */
const brotli = refusing("zlib", "brotliCompress brotliCompressSync brotliDecompress brotliDecompressSync", "use gzip");

export const zlib: Record<string, unknown> = { ...constants, ...brotli, constants, crc32 };

for (const [name, format, packs] of KINDS) {
  const codec = (options: Options): Codec => {
    refuseOptions("zlib", options, ["dictionary", "info"]);
    const { level = -1 } = options;
    return new Codec(format, packs ? (level < 0 ? 6 : level) : undefined);
  };
  const sync = (input: unknown, options?: Options | null): Buffer => convert(codec(options ?? {}), input, options ?? {});
  const Kind = class extends Zlib {
    constructor(options: Options = {}) {
      super(codec(options), options);
    }
  };
  const verb = name[0].toLowerCase() + name.slice(1);
  Object.assign(zlib, {
    [name]: new Proxy(Kind, { apply: (_kind, _self, [options]) => new Kind(options ?? {}) }),
    [`create${name}`]: (options?: Options | null) => new Kind(options ?? {}),
    [verb]: withCallback(sync),
    [`${verb}Sync`]: sync,
  });
}
