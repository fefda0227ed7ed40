/** The frames of RFC 6455, as a client without extensions writes and reads them. */
import { concat } from "../core/support.ts";
import { randomBytes } from "../node/crypto/random.ts";

export const OPCODES = { continuation: 0, text: 1, binary: 2, close: 8, ping: 9, pong: 10 };

/** The default of `ws`. The memory of a sandbox is usually the lower limit. */
const MESSAGE_BYTES_MAX = 100 << 20;

const CONTROL_BYTES_MAX = 125;

export interface Message {
  opcode: number;
  payload: Uint8Array<ArrayBuffer>;
}

/** A fault of the server, with the code that closes the connection. */
export class ProtocolError extends Error {
  readonly closeCode: number;

  constructor(message: string, closeCode = 1002) {
    super(message);
    this.closeCode = closeCode;
  }
}

export function frameOf(opcode: number, payload: Uint8Array): Buffer {
  const { length } = payload;
  const lengthBytes = length > 0xffff ? 8 : length > 125 ? 2 : 0;
  const [start, mask] = [6 + lengthBytes, randomBytes(4)];
  const frame = Buffer.alloc(start + length);
  frame.set([0x80 | opcode, 0x80 | (lengthBytes === 8 ? 127 : lengthBytes === 2 ? 126 : length)]);
  if (lengthBytes === 2) frame.writeUInt16BE(length, 2);
  if (lengthBytes === 8) frame.writeUInt32BE(length, 6);
  frame.set(mask, start - 4);
  for (let at = 0; at < length; at++) frame[start + at] = payload[at] ^ mask[at & 3];
  return frame;
}

export class MessageReader {
  /** Joined only when they complete a frame, so that a long frame is copied once. */
  #chunks: Uint8Array[] = [];
  #missingBytes = 2;
  #partial: { opcode: number; parts: Uint8Array[]; length: number } | undefined;

  /** The messages and control frames that `chunk` completes. */
  *read(chunk: Uint8Array): Generator<Message> {
    this.#chunks.push(chunk);
    this.#missingBytes -= chunk.length;
    if (this.#missingBytes > 0) return;
    let bytes = concat(this.#chunks);
    for (;;) {
      const [start, end] = this.#payloadRange(bytes);
      if (bytes.length < end) {
        [this.#chunks, this.#missingBytes] = [[bytes], end - bytes.length];
        return;
      }
      const message = this.#assemble(bytes[0] & 0x0f, bytes[0] >= 0x80, bytes.subarray(start, end));
      if (message) yield message;
      bytes = bytes.subarray(end);
    }
  }

  /** While the head is incomplete, the range is empty and lies at the end of the head. */
  #payloadRange(bytes: Uint8Array): [start: number, end: number] {
    if (bytes.length < 2) return [2, 2];
    if (bytes[0] & 0x70 || bytes[1] & 0x80) throw new ProtocolError("Received a frame with a mask or a reserved bit.");
    const start = bytes[1] === 127 ? 10 : bytes[1] === 126 ? 4 : 2;
    if (bytes.length < start) return [start, start];
    const length = start === 2 ? bytes[1] : bytes.subarray(2, start).reduce((sum, byte) => sum * 256 + byte, 0);
    if (length + (this.#partial?.length ?? 0) > MESSAGE_BYTES_MAX) throw new ProtocolError("Received a message that is too long.", 1009);
    return [start, start + length];
  }

  #assemble(opcode: number, isLast: boolean, payload: Uint8Array): Message | undefined {
    if (!Object.values(OPCODES).includes(opcode)) throw new ProtocolError("Received an unknown opcode.");
    if (opcode >= OPCODES.close) {
      if (!isLast || payload.length > CONTROL_BYTES_MAX)
        throw new ProtocolError("Received a control frame that is fragmented or too long.");
      return { opcode, payload: payload.slice() };
    }
    if ((opcode === OPCODES.continuation) !== !!this.#partial) throw new ProtocolError("Received fragments in the wrong order.");
    const message = this.#partial ?? { opcode, parts: [], length: 0 };
    if (payload.length > 0) message.parts.push(payload);
    message.length += payload.length;
    this.#partial = isLast ? undefined : message;
    return isLast ? { opcode: message.opcode, payload: concat(message.parts) } : undefined;
  }
}
