/** `createCipheriv` and `createDecipheriv`. */
import { StringDecoder } from "node:string_decoder";
import { type Handle, host } from "../../core/host.ts";
import { type Callback, coded, concat, unsupported } from "../../core/support.ts";
import { asBuffer, toBytes } from "../buffer.ts";
import { LazyTransform, timingSafeEqual } from "./hashes.ts";
import { secretOf } from "./keys.ts";

const BLOCK = 16;
const TAG_LENGTHS = [4, 8, 12, 13, 14, 15, 16];

export const CIPHERS = [128, 192, 256].flatMap((bits) => ["cbc", "ctr", "gcm"].map((mode) => `aes-${bits}-${mode}`));

/** The first counter of GCM: its key stream starts with the encryption of that. With it `update` has output before the tag is known. */
function firstCounter(key: Uint8Array, nonce: Uint8Array): Uint8Array {
  const zeros = new Uint8Array(BLOCK);
  return host.cipherUpdate(host.cipher("cbc", false, key, zeros), host.gcm(true, key, nonce, "", zeros).subarray(0, BLOCK));
}

export class Cipher extends LazyTransform {
  #encrypts: boolean;
  #mode: string;
  #key: Uint8Array;
  #vector: Uint8Array;
  #state: Handle<"cipher"> | undefined;
  /** For GCM all plain text, for CBC what waits for a whole block. */
  #kept: Uint8Array[] = [];
  #associated: Uint8Array[] = [];
  #tag: Uint8Array | undefined;
  #tagLength: number | undefined;
  #pads = true;
  #decoder: StringDecoder | undefined;

  constructor(encrypts: boolean, given: string, key: unknown, vector: unknown, options?: { authTagLength?: number; encoding?: string }) {
    super();
    const name = given.toLowerCase().replace(/^aes(\d+)$/, "aes-$1-cbc");
    if (!CIPHERS.includes(name)) throw unsupported(`the cipher ${given}`, "it has AES with GCM, CBC and CTR");
    this.#encrypts = encrypts;
    this.#mode = name.slice(-3);
    this.#key = new Uint8Array(secretOf(key, options?.encoding));
    this.#vector = new Uint8Array(toBytes(vector));
    this.#tagLength = options?.authTagLength;
    if (!name.includes(`-${this.#key.length * 8}-`)) throw coded("ERR_CRYPTO_INVALID_KEYLEN", "Invalid key length", RangeError);
    const isGcm = this.#mode === "gcm";
    if (isGcm && !TAG_LENGTHS.includes(this.#tagLength ?? BLOCK))
      throw coded("ERR_CRYPTO_INVALID_AUTH_TAG", `Invalid authentication tag length: ${this.#tagLength}`, TypeError);
    this.#state = host.cipher(
      isGcm ? "ctr32" : this.#mode,
      encrypts,
      this.#key,
      isGcm ? firstCounter(this.#key, this.#vector) : this.#vector,
    );
  }

  update(data: unknown, inputEncoding?: string, outputEncoding?: string): Buffer | string {
    let input = toBytes(data, inputEncoding);
    if (this.#mode === "cbc") {
      const all = concat([...this.#kept, input]);
      const end = Math.max(0, all.length - (all.length % BLOCK || (this.#pads && !this.#encrypts ? BLOCK : 0)));
      [input, this.#kept] = [all.subarray(0, end), [all.subarray(end)]];
    }
    const output = this.#apply(input);
    if (this.#mode === "gcm") this.#kept.push(new Uint8Array(this.#encrypts ? input : output));
    return this.#decoderFor(outputEncoding)?.write(output) ?? output;
  }

  final(outputEncoding?: string): Buffer | string {
    const output = this.#mode === "cbc" ? this.#lastBlock(concat(this.#kept)) : this.#apply(new Uint8Array());
    this.#state = undefined;
    if (this.#mode === "gcm") this.#authenticate();
    return this.#decoderFor(outputEncoding)?.end(output) ?? output;
  }

  setAutoPadding(pads = true): this {
    this.#pads = pads;
    return this;
  }
  setAAD(data: unknown, options?: { encoding?: string }): this {
    this.#associated.push(new Uint8Array(toBytes(data, options?.encoding)));
    return this;
  }

  setAuthTag(given: unknown, encoding?: string): this {
    const tag = toBytes(given, encoding);
    if (this.#mode !== "gcm" || !TAG_LENGTHS.includes(tag.length) || tag.length !== (this.#tagLength ?? tag.length)) {
      throw coded("ERR_CRYPTO_INVALID_AUTH_TAG", `Invalid authentication tag length: ${tag.length}`, TypeError);
    }
    this.#tag = new Uint8Array(tag);
    return this;
  }

  getAuthTag(): Buffer {
    if (!this.#tag || !this.#encrypts) throw coded("ERR_CRYPTO_INVALID_STATE", "Invalid state for operation getAuthTag");
    return Buffer.from(this.#tag);
  }

  override _transform(chunk: Buffer, _: string, done: Callback<unknown>): void {
    done(null, this.update(chunk));
  }
  override _flush(done: Callback<unknown>): void {
    done(null, this.final());
  }

  #apply(input: Uint8Array): Buffer {
    if (!this.#state) throw coded("ERR_CRYPTO_INVALID_STATE", "Unsupported state");
    return asBuffer(host.cipherUpdate(this.#state, input));
  }

  #decoderFor(encoding?: string): StringDecoder | undefined {
    if (!encoding || encoding === "buffer") return undefined;
    this.#decoder ??= new StringDecoder(encoding as BufferEncoding);
    return this.#decoder;
  }

  #lastBlock(rest: Uint8Array): Buffer {
    if (this.#pads && this.#encrypts) return this.#apply(concat([rest, new Uint8Array(BLOCK - rest.length).fill(BLOCK - rest.length)]));
    if (this.#pads ? rest.length !== BLOCK : rest.length % BLOCK)
      throw coded("ERR_OSSL_WRONG_FINAL_BLOCK_LENGTH", "wrong final block length");
    const block = this.#apply(rest);
    if (!this.#pads) return block;
    const added = block[BLOCK - 1];
    if (added < 1 || added > BLOCK || block.subarray(-added).some((byte) => byte !== added))
      throw coded("ERR_OSSL_BAD_DECRYPT", "bad decrypt");
    return block.subarray(0, -added);
  }

  #authenticate(): void {
    const tag = host.gcm(true, this.#key, this.#vector, concat(this.#associated), concat(this.#kept)).slice(-BLOCK);
    if (this.#encrypts) this.#tag = tag.subarray(0, this.#tagLength);
    else if (!this.#tag || !timingSafeEqual(this.#tag, tag.subarray(0, this.#tag.length)))
      throw new Error("Unsupported state or unable to authenticate data");
  }
}
