// What programs expect of V8 beyond the standard.
import fs from "node:fs";
import path from "node:path";

export function stacks() {
  const [cleared, deleted] = [new Error("a"), new Error("b")];
  cleared.stack = undefined;
  delete deleted.stack;
  const rethrown = () => {
    try {
      throw deleted;
    } catch (error) {
      return typeof (error as Error).stack;
    }
  };
  const own = [new Error("c"), new AggregateError([])].map((error) => Object.hasOwn(error, "stack") && Object.keys(error));
  return [typeof cleared.stack, rethrown(), own, "stack" in Error.prototype];
}

export function lazyStacks() {
  const { prepareStackTrace } = Error;
  let calls = 0;
  Error.prepareStackTrace = (error) => `${++calls} ${error.message} ${new Error("inner").stack?.split("\n")[0]}`;
  const [error, target] = [new Error("first"), { message: "plain", stack: "" }];
  Error.captureStackTrace(target);
  const before = calls;
  error.message = "second";
  const read = [error.stack, error.stack, target.stack];
  Error.prepareStackTrace = prepareStackTrace;
  return [before, read, Object.keys(error)];
}

export function inheritedStacks() {
  const base = new Error("base");
  const derived = (message: string): Error => Object.assign(Object.create(base), { message });
  const { prepareStackTrace } = Error;
  const lines = [derived("alice"), derived("bob")].map((error) => error.stack?.split("\n")[0]);
  Error.prepareStackTrace = (error) => `${error.stack?.split("\n")[0]}!`;
  lines.push(new Error("nested").stack);
  Error.prepareStackTrace = prepareStackTrace;
  return lines;
}

export function operands() {
  const numbers = [0, -0, 1.9, -1.9, 2 ** 31, -(2 ** 31) - 1, 2 ** 53 + 2, 2 ** 63, -(2 ** 63), 1e300, Number.NaN, Infinity];
  const rope = `${"é".repeat(600)}${numbers.join("€")}`.repeat(2) + "x".repeat(9000);
  const own = Object.assign([1], { push: (value: number) => `own ${value}` });
  return [
    numbers.flatMap((left) => numbers.map((right) => [left ^ right, left | right, left & right].join())),
    [0, 599, 601, 1300, -1, rope.length - 1, rope.length, 0].map((at) => `${rope.charCodeAt(at)}`),
    [own.push(2), own.includes(1)],
  ];
}

export function partialText() {
  const into = (room: number) => new TextEncoder().encodeInto("aé€😀\ud800z", new Uint8Array(room));
  const written = (offset: number) => Buffer.alloc(8).write("aé€😀", offset);
  return [Array.from({ length: 16 }, (_, room) => into(room)), [0, 2, 5, 8].map(written)];
}

export function errorAfterDetachedArray() {
  const bytes = new Uint8Array(4);
  structuredClone(bytes, { transfer: [bytes.buffer] });
  const encoded = new TextEncoder().encodeInto("a", bytes);
  try {
    return fs.readFileSync("/tmp/no-such-directory/file");
  } catch (error) {
    return [encoded, (error as { code?: string }).code];
  }
}

export function lastMatch() {
  const parts = () => ["$1", "$2", "$3", "$&", "$+", "$`", "$'", "input"].map((name) => Reflect.get(RegExp, name));
  const after = (work: () => unknown) => [work(), parts()];
  return [
    after(() => /order-(\d+)(x)?/.test("an order-42 of €5")),
    after(() => /never/.test("a failed match changes nothing")),
    after(() => [Buffer.from("YQ==", "base64"), path.join("a//b"), new Headers({ a: "b" }).get("a")]),
    after(() => "a-b-c".replace(/-(\w)/g, "")),
    after(() => "abcdefghijk".match(/(.)(.)(.)(.)(.)(.)(.)(.)(.)(.)(.)/)?.length),
  ];
}

export function looseComparators() {
  const rows = (length: number) => Array.from({ length }, (_, at) => [(at * 37) % 11, at]);
  const comparators = [
    (x: number[], y: number[]) => (x[0] < y[0] ? -1 : 0),
    (x: number[], y: number[]) => (x[0] < y[0] ? -1 : 1),
    (x: number[], y: number[]) => y[0] - x[0],
  ];
  const thrown = rows(200);
  try {
    thrown.sort((x, y) => (x[1] === 150 ? JSON.parse("{") : x[0] - y[0]));
  } catch {}
  return [
    ["a", "b", "pin", "c"].sort((name) => (name === "pin" ? -1 : 0)),
    [0, 1, 2, 9, 63, 64, 300].map((length) => comparators.map((compare) => rows(length).toSorted(compare).join(" "))),
    rows(300).sort().join(" "),
    new Set(thrown).size,
  ];
}
