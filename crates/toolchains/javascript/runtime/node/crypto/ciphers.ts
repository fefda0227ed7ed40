/** `createCipheriv` and `createDecipheriv`. */
import type { TransformOptions } from "node:stream";
import { StringDecoder } from "node:string_decoder";
import { type Handle, host } from "../../core/host.ts";
import { type Callback, coded, concat, unsupported } from "../../core/support.ts";
import { invalidValue, requireType } from "../arguments.ts";
import { asBuffer, toBytes } from "../buffer.ts";
import { dataOf, LazyTransform } from "./hashes.ts";
import { areEqual, secretOf } from "./keys.ts";

type Options = TransformOptions & { authTagLength?: number };

const BLOCK = 16;
const TAG_LENGTHS = [4, 8, 12, 13, 14, 15, 16];

export const CIPHERS = [128, 192, 256].flatMap((bits) => ["cbc", "ctr", "ecb", "gcm"].map((mode) => `aes-${bits}-${mode}`));

const invalidState = (operation: string): Error => coded("ERR_CRYPTO_INVALID_STATE", `Invalid state for operation ${operation}`);
const invalidTag = (length: number): Error =>
  coded("ERR_CRYPTO_INVALID_AUTH_TAG", `Invalid authentication tag length: ${length}`, TypeError);

/** With the message of OpenSSL, which programs search. */
function providerError(number: string, reason: string): Error {
  const code = `ERR_OSSL_${reason.toUpperCase().replaceAll(" ", "_")}`;
  return Object.assign(coded(code, `error:${number}:Provider routines::${reason}`), { library: "Provider routines", reason });
}

export class Cipher extends LazyTransform {
  #encrypts: boolean;
  #state: Handle<"cipher"> | Handle<"gcm">;
  #isGcm: boolean;
  /** For a mode that takes whole blocks: what waits for the rest of its block. */
  #kept: Uint8Array | undefined;
  #tag: Uint8Array | undefined;
  #tagLength: number | undefined;
  #pads = true;
  #hasEnded = false;
  #decoder: StringDecoder | undefined;
  #encoding: string | undefined;

  constructor(encrypts: boolean, given: string, key: unknown, vector: unknown, options?: Options) {
    super(options);
    requireType("cipher", given, "string");
    const [secret, start] = [secretOf(key, options?.encoding), toBytes(vector === null ? "" : vector)];
    const name = given.toLowerCase().replace(/^(?:id-)?aes(\d+)(-gcm)?$/, (_, bits, mode = "-cbc") => `aes-${bits}${mode}`);
    if (!CIPHERS.includes(name)) throw unsupported(`the cipher ${given}`, "use AES with GCM, CBC, CTR or ECB");
    if (!name.includes(`-${secret.length * 8}-`)) throw coded("ERR_CRYPTO_INVALID_KEYLEN", "Invalid key length", RangeError);
    const [mode, tagLength] = [name.slice(-3), options?.authTagLength ?? undefined];
    if (tagLength !== undefined && tagLength >>> 0 !== tagLength) throw invalidValue("options.authTagLength", tagLength);
    this.#encrypts = encrypts;
    this.#isGcm = mode === "gcm";
    this.#tagLength = tagLength;
    if (this.#isGcm && !TAG_LENGTHS.includes(tagLength ?? BLOCK)) throw invalidTag(Number(tagLength));
    if (this.#isGcm ? start.length === 0 : start.length !== (mode === "ecb" ? 0 : BLOCK))
      throw coded("ERR_CRYPTO_INVALID_IV", "Invalid initialization vector", TypeError);
    this.#state = this.#isGcm ? host.gcm(encrypts, secret, start) : host.cipher(mode, encrypts, secret, start);
    if (mode === "cbc" || mode === "ecb") this.#kept = new Uint8Array();
  }

  update(data: unknown, inputEncoding?: string, outputEncoding?: string): Buffer | string {
    let input = dataOf(data, inputEncoding);
    if (this.#hasEnded) throw coded("ERR_CRYPTO_INVALID_STATE", "Trying to add data in unsupported state");
    if (this.#kept) {
      const all = concat([this.#kept, input]);
      const end = Math.max(0, all.length - (all.length % BLOCK || (this.#pads && !this.#encrypts ? BLOCK : 0)));
      [input, this.#kept] = [all.subarray(0, end), all.slice(end)];
    }
    const output = this.#apply(input);
    return this.#encoded("write", output, outputEncoding);
  }

  final(outputEncoding?: string): Buffer | string {
    if (this.#hasEnded) throw coded("ERR_CRYPTO_INVALID_STATE", "Unsupported state");
    this.#hasEnded = true;
    const output = this.#kept ? this.#lastBlock(this.#kept) : Buffer.alloc(0);
    if (this.#isGcm) this.#authenticate();
    return this.#encoded("end", output, outputEncoding);
  }

  setAutoPadding(pads?: boolean): this {
    if (this.#hasEnded) throw invalidState("setAutoPadding");
    // Node.js also takes a missing argument for false, although it documents true.
    this.#pads = !!pads;
    return this;
  }

  setAAD(data: unknown, options?: { encoding?: string }): this {
    const bytes = toBytes(data, options?.encoding);
    if (!this.#isGcm || this.#hasEnded) throw invalidState("setAAD");
    host.gcmAssociate(this.#state as Handle<"gcm">, bytes);
    return this;
  }

  setAuthTag(given: unknown, encoding?: string): this {
    const tag = toBytes(given, encoding);
    if (!this.#isGcm || this.#encrypts || this.#hasEnded || this.#tag) throw invalidState("setAuthTag");
    if (!TAG_LENGTHS.includes(tag.length) || tag.length !== (this.#tagLength ?? tag.length)) throw invalidTag(tag.length);
    this.#tag = new Uint8Array(tag);
    return this;
  }

  getAuthTag(): Buffer {
    if (!this.#tag || !this.#encrypts) throw invalidState("getAuthTag");
    return Buffer.from(this.#tag);
  }

  override _transform(chunk: Buffer, encoding: string, done: Callback<unknown>): void {
    done(null, this.update(chunk, encoding));
  }

  override _flush(done: Callback<unknown>): void {
    try {
      this.push(this.final());
    } catch (error) {
      done(error as Error);
      return;
    }
    done();
  }

  #apply(input: Uint8Array | string): Buffer {
    const state = this.#state;
    return asBuffer(this.#isGcm ? host.gcmUpdate(state as Handle<"gcm">, input) : host.cipherUpdate(state as Handle<"cipher">, input));
  }

  #encoded(step: "write" | "end", output: Buffer, encoding?: string): Buffer | string {
    if (!encoding || encoding === "buffer") return output;
    if (encoding !== "base64url") return this.#decoderFor(encoding)[step](output);
    // `StringDecoder` lacks it.
    return host.decode(host.encode(this.#decoderFor("base64")[step](output), "base64"), encoding);
  }

  #decoderFor(encoding: string): StringDecoder {
    if (!Buffer.isEncoding(encoding)) throw coded("ERR_UNKNOWN_ENCODING", `Unknown encoding: ${encoding}`, TypeError);
    if (encoding !== this.#encoding) {
      const decoder = new StringDecoder(encoding);
      if (this.#decoder && Object(this.#decoder).encoding !== Object(decoder).encoding)
        throw coded("ERR_INTERNAL_ASSERTION", "Cannot change encoding");
      this.#decoder ??= decoder;
      this.#encoding = encoding;
    }
    return this.#decoder as StringDecoder;
  }

  #lastBlock(rest: Uint8Array): Buffer {
    if (this.#pads && this.#encrypts) return this.#apply(concat([rest, new Uint8Array(BLOCK - rest.length).fill(BLOCK - rest.length)]));
    if (this.#pads ? rest.length !== BLOCK : rest.length % BLOCK) throw providerError("1C80006B", "wrong final block length");
    const block = this.#apply(rest);
    if (!this.#pads) return block;
    const added = block[BLOCK - 1];
    if (added < 1 || added > BLOCK || block.subarray(-added).some((byte) => byte !== added)) throw providerError("1C800064", "bad decrypt");
    return block.subarray(0, -added);
  }

  #authenticate(): void {
    const tag = host.gcmTag(this.#state as Handle<"gcm">);
    if (this.#encrypts) this.#tag = tag.subarray(0, this.#tagLength);
    else if (!this.#tag || !areEqual(this.#tag, tag.subarray(0, this.#tag.length)))
      throw new Error("Unsupported state or unable to authenticate data");
  }
}

export class Cipheriv extends Cipher {
  constructor(name: string, key: unknown, vector: unknown, options?: Options) {
    super(true, name, key, vector, options);
  }
}

export class Decipheriv extends Cipher {
  constructor(name: string, key: unknown, vector: unknown, options?: Options) {
    super(false, name, key, vector, options);
  }
}
