// What programs expect of V8 beyond the standard.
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
