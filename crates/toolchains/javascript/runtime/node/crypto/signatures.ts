/** Signatures and RSA encryption in `node:crypto`. */
import { Writable } from "node:stream";
import { type Handle, host } from "../../core/host.ts";
import { type Callback, concat, refuseOptions, unsupported } from "../../core/support.ts";
import { asBuffer, encoded, toBytes } from "../buffer.ts";
import { digest, hashName } from "./hashes.ts";
import { handleOf, KeyObject } from "./keys.ts";

export const constants = {
  RSA_PKCS1_PADDING: 1,
  RSA_NO_PADDING: 3,
  RSA_PKCS1_OAEP_PADDING: 4,
  RSA_PKCS1_PSS_PADDING: 6,
  RSA_PSS_SALTLEN_DIGEST: -1,
  RSA_PSS_SALTLEN_MAX_SIGN: -2,
  RSA_PSS_SALTLEN_AUTO: -2,
};

function scheme(algorithm: string | null | undefined, key: unknown, signs: boolean): [Handle<"key">, string, number | undefined, boolean] {
  const [handle, hash] = [handleOf(key), hashName(algorithm ?? "sha256")];
  const { padding, saltLength = constants.RSA_PSS_SALTLEN_AUTO, dsaEncoding } = Object(key);
  if (padding !== constants.RSA_PKCS1_PSS_PADDING) return [handle, hash, undefined, dsaEncoding !== "ieee-p1363"];
  const hashLength = digest(hash, "").length;
  const longest = Math.ceil((Number(new KeyObject(handle).asymmetricKeyDetails.modulusLength) - 1) / 8) - hashLength - 2;
  return [
    handle,
    hash,
    saltLength === constants.RSA_PSS_SALTLEN_DIGEST ? hashLength : saltLength < 0 && signs ? longest : saltLength,
    true,
  ];
}

export function sign(algorithm: string | null, message: unknown, key: unknown): Buffer {
  return asBuffer(host.sign(...scheme(algorithm, key, true), toBytes(message)));
}

export function verify(algorithm: string | null, message: unknown, key: unknown, signature: unknown): boolean {
  return host.verify(...scheme(algorithm, key, false), toBytes(message), toBytes(signature));
}

/** `Sign` and `Verify`. */
export class Signature extends Writable {
  #algorithm: string;
  #parts: Uint8Array[] = [];

  constructor(algorithm: string) {
    super();
    this.#algorithm = algorithm;
  }

  update(data: unknown, encoding?: string): this {
    this.#parts.push(new Uint8Array(toBytes(data, encoding)));
    return this;
  }

  sign(key: unknown, encoding?: string): Buffer | string {
    return encoded(sign(this.#algorithm, concat(this.#parts), key), encoding);
  }
  verify(key: unknown, signature: unknown, encoding?: string): boolean {
    return verify(this.#algorithm, concat(this.#parts), key, toBytes(signature, encoding));
  }

  override _write(chunk: Buffer, _: string, done: Callback): void {
    this.update(chunk);
    done();
  }
}

export function oaep(encrypts: boolean, key: unknown, data: unknown): Buffer {
  const { padding = constants.RSA_PKCS1_OAEP_PADDING, oaepHash = "sha1" } = Object(key);
  refuseOptions("RSA", Object(key), ["oaepLabel"]);
  if (padding !== constants.RSA_PKCS1_OAEP_PADDING) throw unsupported("RSA encryption without OAEP");
  return asBuffer(host.oaep(encrypts, handleOf(key), hashName(oaepHash), toBytes(data)));
}
