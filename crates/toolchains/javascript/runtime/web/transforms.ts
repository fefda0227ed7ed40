/** The transform streams of the web platform. */
import { type TransformStreamDefaultController as Controller, TransformStream } from "web-streams-polyfill";
import { Codec, FLUSH, type Format } from "../core/codec.ts";
import { view } from "../core/support.ts";
import { TextDecoder, TextEncoder } from "./encoding.ts";

/** `convert` gets undefined at the end. */
function transformer<Output extends { length: number }>(convert: (chunk: unknown) => Iterable<Output>): object {
  const transform = (chunk: unknown, controller: Controller<Output>): void => {
    for (const output of convert(chunk)) if (output.length > 0) controller.enqueue(output);
  };
  return { transform, flush: (controller: Controller<Output>) => transform(undefined, controller) };
}

function coding(format: Format, level?: number): object {
  if (!["gzip", "deflate", "deflate-raw"].includes(format)) throw new TypeError(`Shoal has no compression format ${format}`);
  const codec = new Codec(format, level);
  return transformer((chunk) =>
    chunk === undefined
      ? codec.run(new Uint8Array(), FLUSH.finish)
      : codec.run(view(typeof chunk === "string" ? Buffer.from(chunk) : chunk), FLUSH.none),
  );
}

export class TextDecoderStream extends TransformStream {
  readonly encoding: string;

  constructor(...settings: ConstructorParameters<typeof TextDecoder>) {
    const decoder = new TextDecoder(...settings);
    super(transformer((chunk) => [decoder.decode(chunk, { stream: chunk !== undefined })]));
    this.encoding = decoder.encoding;
  }
}

export class TextEncoderStream extends TransformStream {
  readonly encoding = "utf-8";

  constructor() {
    let half = "";
    const convert = (chunk: unknown): Uint8Array[] => {
      const text = `${half}${chunk ?? ""}`;
      half = chunk !== undefined && /[\ud800-\udbff]/.test(text.slice(-1)) ? text.slice(-1) : "";
      return [new TextEncoder().encode(text.slice(0, text.length - half.length))];
    };
    super(transformer(convert));
  }
}

export class CompressionStream extends TransformStream {
  constructor(format: Format) {
    super(coding(format, 6));
  }
}

export class DecompressionStream extends TransformStream {
  constructor(format: Format) {
    super(coding(format));
  }
}
