/** Random values. Their bytes come from the host at each call. */
import { host } from "../../core/host.ts";
import { secureBytes } from "../../core/preload.ts";
import { isBinary, view } from "../../core/support.ts";
import { QuotaExceededError } from "../../web/errors.ts";
import { INT32_MAX, invalidType, outOfRange, requireOptionTypes, requireType } from "../arguments.ts";
import { asBuffer } from "../buffer.ts";

const RANGE_MAX = 2 ** 48;
const WEB_BYTES_MAX = 65536;

function within(name: string, value: number, unit: number, most: number): number {
  requireType(name, value, "number");
  if (!(value >= 0 && value * unit <= most)) throw outOfRange(name, `>= 0 && <= ${most}`, value * unit);
  return Math.floor(value * unit);
}

export function randomBytes(size: number): Buffer {
  return asBuffer(secureBytes(within("size", size, 1, INT32_MAX)));
}

export function randomFillSync<Target>(target: Target, offset = 0, size?: number): Target {
  if (!isBinary(target)) throw invalidType("buf", "an instance of ArrayBuffer or ArrayBufferView", target);
  const [bytes, unit] = [view(target), Object(target).BYTES_PER_ELEMENT ?? 1];
  const start = within("offset", offset, unit, bytes.length);
  const length = size === undefined ? bytes.length - start : within("size", size, unit, INT32_MAX);
  if (start + length > bytes.length) throw outOfRange("size + offset", `<= ${bytes.length}`, start + length);
  bytes.set(secureBytes(length), start);
  return target;
}

export function getRandomValues<Target>(target: Target): Target {
  if (!ArrayBuffer.isView(target) || target instanceof DataView || target instanceof Float32Array || target instanceof Float64Array)
    throw new DOMException("The data argument must be an integer-type TypedArray", "TypeMismatchError");
  if (target.byteLength > WEB_BYTES_MAX) throw new QuotaExceededError("The requested length exceeds 65,536 bytes");
  return randomFillSync(target);
}

function uuid(version: 4 | 7, options: object | undefined): string {
  if (options !== undefined) {
    requireType("options", options, "object");
    requireOptionTypes(options, ["disableEntropyCache"], "boolean");
  }
  const bytes = secureBytes(16);
  if (version === 7) asBuffer(bytes).writeUIntBE(Date.now(), 0, 6);
  bytes[6] = (bytes[6] & 0x0f) | (version << 4);
  bytes[8] = (bytes[8] & 0x3f) | 0x80;
  return host.decode(bytes, "hex").replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

export const randomUUID = (options?: object): string => uuid(4, options);
export const randomUUIDv7 = (options?: object): string => uuid(7, options);

export function randomInt(first: number, second?: number): number {
  const [min, max] = second === undefined ? [0, first] : [first, second];
  if (!Number.isSafeInteger(min)) throw invalidType("min", "a safe integer", min);
  if (!Number.isSafeInteger(max)) throw invalidType("max", "a safe integer", max);
  const range = max - min;
  if (range < 1) throw outOfRange("max", `greater than the value of "min" (${min})`, max);
  if (range >= RANGE_MAX) throw outOfRange(second === undefined ? "max" : "max - min", `<= ${RANGE_MAX - 1}`, range);
  for (;;) {
    const drawn = asBuffer(secureBytes(6)).readUIntBE(0, 6);
    if (drawn < RANGE_MAX - (RANGE_MAX % range)) return min + (drawn % range);
  }
}
