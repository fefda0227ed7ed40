/** `node:readline`, for streams that are no terminals. */
import { EventEmitter } from "node:events";
import type { Readable, Writable } from "node:stream";
import { StringDecoder } from "node:string_decoder";
import { coded, refuseOptions, refusing, takeCallback } from "../core/support.ts";
import { callable } from "./arguments.ts";
import { events } from "./events.ts";

type Options = { input: Readable; output?: Writable; prompt?: string; signal?: AbortSignal };
type Answer = (line: string) => void;

const NO_TERMINAL = "a sandbox has no terminal";

/** The input is paused while this many lines wait for the reader of the iterator. */
const LINES_QUEUED_MAX = 1024;

class Interface extends EventEmitter {
  readonly terminal = false;
  readonly input: Readable;
  readonly output: Writable | undefined;
  closed = false;
  #prompt: string;
  #rest = "";
  #endsInReturn = false;
  #answer: Answer | undefined;

  constructor(first: Options | Readable, output?: Writable) {
    super();
    const options = "input" in first ? first : { input: first, output };
    refuseOptions("readline", options, ["terminal"], NO_TERMINAL);
    const [{ input, signal }, decoder] = [options, new StringDecoder()];
    [this.input, this.output, this.#prompt] = [input, options.output, options.prompt ?? "> "];
    const listeners = Object.entries({
      data: (chunk: Buffer | string) => this.write(typeof chunk === "string" ? chunk : decoder.write(chunk)),
      error: (error: Error) => this.emit("error", error),
      end: () => {
        if (this.#rest) this.emit("line", this.#rest);
        this.close();
      },
    });
    for (const [name, listener] of listeners) {
      input.on(name, listener);
      this.once("close", () => input.off(name, listener));
    }
    if (signal) events.addAbortListener(signal, () => this.close());
    input.resume();
  }

  write(text: string): void {
    if (!text) return;
    const lines = text.slice(this.#endsInReturn && text[0] === "\n" ? 1 : 0).split(/\r\n|[\n\r\u2028\u2029]/);
    lines[0] = this.#rest + lines[0];
    [this.#rest, this.#endsInReturn] = [lines.pop() ?? "", text.endsWith("\r")];
    for (const line of lines) {
      const answer = this.#answer;
      this.#answer = undefined;
      answer ? answer(line) : this.emit("line", line);
    }
  }

  /** Without a callback it returns a promise, as in `node:readline/promises`. */
  question(query: string, ...rest: unknown[]): Promise<string> | undefined {
    if (this.closed) throw coded("ERR_USE_AFTER_CLOSE", "readline was closed");
    const done = takeCallback<Answer>(rest);
    refuseOptions("question", Object(rest[0]), ["signal"], "pass the signal to `createInterface`");
    this.output?.write(query);
    const { promise, resolve } = Promise.withResolvers<string>();
    this.#answer = done ?? resolve;
    return done ? undefined : promise;
  }

  prompt(): void {
    this.output?.write(this.#prompt);
  }
  getPrompt(): string {
    return this.#prompt;
  }
  setPrompt(prompt: string): void {
    this.#prompt = prompt;
  }

  pause(): this {
    this.input.pause();
    this.emit("pause");
    return this;
  }

  resume(): this {
    this.input.resume();
    this.emit("resume");
    return this;
  }

  close(): void {
    if (this.closed) return;
    this.pause().closed = true;
    this.emit("close");
  }

  [Symbol.dispose](): void {
    this.close();
  }

  [Symbol.asyncIterator](): AsyncGenerator<unknown> {
    return firstValues(events.on(this, "line", { close: ["close"], highWaterMark: LINES_QUEUED_MAX }));
  }
}

async function* firstValues(emitted: AsyncIterable<unknown[]>): AsyncGenerator<unknown> {
  for await (const [line] of emitted) yield line;
}

export const createInterface = (first: Options | Readable, output?: Writable): Interface => new Interface(first, output);

export const readlinePromises = { Interface: callable(Interface), createInterface };

export const readline = {
  ...readlinePromises,
  ...refusing("readline", "clearLine clearScreenDown cursorTo emitKeypressEvents moveCursor", NO_TERMINAL),
  promises: readlinePromises,
};
