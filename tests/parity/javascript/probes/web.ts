// The APIs of the language and of the web.
import { failure } from "./failure.ts";

const { PEER } = process.env;
const when = new Date("2026-03-31T23:30:00Z");

export const money = () =>
  ["de-DE", "en-US", "en-IN", "ja-JP"].map((locale) => (1234567.5).toLocaleString(locale, { style: "currency", currency: "EUR" }));

export const numbers = () => [
  (1234.5678).toLocaleString("en-US"),
  Intl.NumberFormat("fr-FR", { style: "percent" }).format(0.256),
  new Intl.PluralRules("en", { type: "ordinal" }).select(22),
];

export const dates = () => [
  when.toLocaleDateString("de-DE", { timeZone: "Europe/Berlin" }),
  when.toLocaleString("de-DE", { timeZone: "Europe/Berlin", dateStyle: "long", timeStyle: "short" }),
  when.toLocaleString("en-US", { timeZone: "America/New_York" }),
  when.toLocaleString("en-GB", { timeZone: "Asia/Kolkata" }),
  new Intl.RelativeTimeFormat("de", { numeric: "auto" }).format(-1, "day"),
];

export function manyNumbers() {
  const values = Array.from({ length: 120 }, (_, at) => ((at * 7919) % 1000) * (-10) ** ((at % 9) - 4));
  values.push(0, -0, 1.005, 999.9996, -0.0001, 0.5, 1e21, 1e-7, Number.NaN, 2 ** 53);
  const settings: [string, Intl.NumberFormatOptions][] = [
    ["en-US", {}],
    ["en-IN", { maximumFractionDigits: 2, signDisplay: "exceptZero" }],
    ["de-DE", { style: "currency", currency: "EUR" }],
    ["fr-FR", { style: "percent", minimumFractionDigits: 1 }],
    ["en-US", { style: "unit", unit: "meter", unitDisplay: "long" }],
  ];
  return settings.map(([locale, options]) => values.map(new Intl.NumberFormat(locale, options).format).join("|"));
}

export function manyDates() {
  const times = Array.from({ length: 150 }, (_, at) => when.getTime() + (at - 75) * 200_000_017);
  const settings: [string, Intl.DateTimeFormatOptions][] = [
    ["en-US", { timeZone: "America/New_York" }],
    ["de-DE", { timeZone: "Europe/Berlin", dateStyle: "full", timeStyle: "short" }],
    ["en-GB", { timeZone: "Asia/Kolkata" }],
    ["ja-JP", { timeZone: "UTC" }],
  ];
  return settings.map(([locale, options]) => times.map((time) => new Date(time).toLocaleString(locale, options)).join("|"));
}

export const text = () => [
  ["Zoe", "adam", "Ärger"].sort((left, right) => left.localeCompare(right)),
  ["a10", "Ä", "z", "a2"].sort(new Intl.Collator("da", { numeric: true }).compare),
  "é".normalize("NFD").length,
  /^\p{L}+$/u.test("Müller"),
  new TextDecoder("windows-1252").decode(Uint8Array.of(228)),
  [...new TextEncoder().encode("\ud83d!")],
];

export function urls() {
  const url = new URL("../ä b?x=1&y=%20#top", "https://user@BÜCHER.example:443/a/b/c");
  url.searchParams.append("x", "2 &");
  url.port = "8443";
  return [url, url.origin, [...url.searchParams], URL.canParse("nothing")];
}

export function clones() {
  const { map, date, bytes } = structuredClone({ map: new Map([[1, new Set([2])]]), date: when, bytes: Uint8Array.of(3) });
  return [[...(map.get(1) ?? [])], date, bytes];
}

export async function messages() {
  const request = new Request("http://a.example", {
    method: "post",
    body: new URLSearchParams({ a: "1" }),
    headers: [
      ["B", " 1 "],
      ["b", "2"],
    ],
  });
  const copy = request.clone();
  const passedOn = new Response(Response.json({ a: 1 }).body);
  const results = [request.method, [...request.headers], await request.text(), [...(await copy.formData())], await passedOn.json()];
  return [...results, await failure(() => request.text()), await failure(() => new Headers({ a: "1\r\nb: 2" }))];
}

export function headerChecks() {
  const headers = new Headers({ "Set-Cookie": "a=1", "X-Latin": "\xe4\t\xff" });
  const copy = new Headers(headers);
  copy.append("SET-COOKIE", "b=2");
  const many = new Headers(Array.from({ length: 600 }, (_, at): [string, string] => [`X-${at}`, `${at}`]));
  const invalid = [
    ["a b", "1"],
    ["", "1"],
    ["a", "€"],
    ["a", "\ud83d"],
    ["a", "1\0"],
  ];
  const failures = [...invalid, ...invalid].map(([name, value]) => failure(() => copy.set(name, value)));
  return Promise.all([[...headers], [...copy], copy.get("Set-Cookie"), many.get("X-0"), many.get("x-599"), ...failures]);
}

export async function bodyStreams() {
  const body = (text = "text") => new Response(text).body as ReadableStream;
  const read = (stream: ReadableStream) => new Response(stream).text();
  const [moved, cancelled, released, pulled] = [body(), body(), body(), body().getReader()];
  released.getReader().releaseLock();
  await cancelled.cancel();
  return [
    [moved instanceof ReadableStream, moved.locked, await read(moved), moved.locked, await failure(() => read(moved))],
    [await failure(() => read(cancelled)), (await cancelled.getReader().read()).done, await read(released), await read(body(""))],
    [[...(await pulled.read()).value], (await pulled.read()).done, await pulled.closed],
    await Promise.all([...body().tee(), body().pipeThrough(new TransformStream())].map(read)),
  ];
}

/** Values on both sides of each condition of the engine's fast paths. */
function unusualValues(): unknown[] {
  class Account {
    #secret = 1;
    open = this.#secret;
  }
  const deleted = { a: 1, b: 2, c: 3 };
  Reflect.deleteProperty(deleted, "b");
  return [
    [0, -0, -(2 ** 31), 1.5, 1e21, Number.NaN, Infinity, true, null],
    ["", 'a"', "a\\", "\n\x1f\x7f", "ä", "€😀", "\ud83d", "a".repeat(600) + "b".repeat(600)],
    { "": 1, 'a"': 2, "€": 3, missing: undefined, [Symbol("own")]: 4, [Symbol.for("shared")]: 5 },
    { b: 1, 2: 2, 1: 3 },
    { b: 1, 4294967294: 2 },
    { text: "€", when, method() {} },
    { a: { b: { c: { d: { e: [[], {}] } } } } },
    [undefined, Symbol("item"), Object(1), Object("a"), new Map(), Uint8Array.of(1)],
    Object.assign([1], { length: 3 }),
    Object.assign([1], { toJSON: (key: string) => key }),
    Object.create({ toJSON: () => "inherited" }),
    Object.create(new Proxy({}, { get: () => () => "trapped" })),
    Object.assign(Object.create(null), { a: 1 }),
    Object.defineProperty({ a: 1 }, "hidden", { value: 2 }),
    Object.defineProperty({ a: 1 }, "computed", { get: () => 2, enumerable: true }),
    Object.freeze({ a: 1 }),
    new Proxy({ a: 1 }, { get: () => 2 }),
    new Account(),
    deleted,
  ];
}

export async function json() {
  const cycle: unknown[] = [];
  cycle.push({ cycle });
  const doubled = (_: string, value: unknown) => (typeof value === "number" ? 2 * value : value);
  const texts = unusualValues().map((value) => [
    JSON.stringify(value),
    JSON.stringify({ before: 1, value, after: [value] }),
    JSON.stringify(value, null, 1),
    JSON.stringify(value, ["a"]),
    JSON.stringify(value, doubled),
  ]);
  return [texts, await failure(() => JSON.stringify(cycle)), await failure(() => JSON.stringify({ a: 1n }))];
}

export const spreads = () =>
  unusualValues().map((value) => {
    const [copy, changed] = [{ ...Object(value) }, { ...Object(value), a: "new", added: 1 }];
    const described = Object.getOwnPropertyDescriptors(copy);
    Reflect.deleteProperty(copy, "b");
    return [described, Reflect.ownKeys(copy).map(String), Object.getPrototypeOf(copy) === Object.prototype, changed, value];
  });

export async function streams() {
  const packed = new Blob(["wörter ".repeat(3)]).stream().pipeThrough(new CompressionStream("gzip"));
  let all = "";
  for await (const part of packed.pipeThrough(new DecompressionStream("gzip")).pipeThrough(new TextDecoderStream())) all += part;
  return all;
}

export async function fetches() {
  const followed = await fetch(`${PEER}/redirect`);
  const body = new FormData();
  body.set("file", new Blob([new Uint8Array(200_000)]));
  return [
    [followed.redirected, followed.url, await followed.clone().json(), await followed.text()],
    (await (await fetch(`${PEER}/gzip`)).text()).length,
    await (await fetch(`${PEER}/form`, { method: "POST", body })).json(),
    await failure(() => fetch(`${PEER}/never`, { signal: AbortSignal.timeout(20) })),
    !!(await failure(async () => (await fetch(`${PEER}/broken`)).text())),
  ];
}

export async function unreadResponses() {
  let sum = 0;
  for (let round = 0; round < 300; round++) sum += (await fetch(`${PEER}/settings`)).status;
  return sum;
}

export async function deepRecursion() {
  const depth = (left: number): number => (left === 0 ? 0 : 1 + depth(left - 1));
  const nested = "[".repeat(100_000);
  return [depth(2000), await failure(() => depth(-1)), !!(await failure(() => JSON.parse(nested)))];
}

export function dateTexts() {
  const texts = ["0000-00-00 00:00:00", "2024-00-10", "2024-01-00", "2024-01-05t10:00:00z", "2024-01-05 00:00"];
  class Day extends Date {}
  return [
    texts.map((text) => [new Date(text), Date.parse(text)]),
    `${new Date(0)}`,
    new Day(0) instanceof Day,
    new Date().constructor === Date,
  ];
}

export async function clonesOfRareValues() {
  const ring: unknown[] = [];
  ring.push(ring);
  const copy = structuredClone({ ring, blob: new Blob(["ab"]), view: new DataView(new ArrayBuffer(4), 1) });
  return [copy.ring[0] === copy.ring, copy.blob.size, copy.view.byteOffset, await failure(() => structuredClone(Promise.resolve()))];
}

export async function emptyChunk() {
  const body = new ReadableStream({
    start(controller) {
      for (const length of [1, 0, 1]) controller.enqueue(new Uint8Array(length));
      controller.close();
    },
  });
  const options = { method: "PUT", body, duplex: "half" };
  return (await new Response(new Request(new Request(`${process.env.PEER}`, options)).body?.pipeThrough(new TransformStream())).blob())
    .size;
}

export async function wrongCalls() {
  const peer = `${process.env.PEER}`;
  return [
    await failure(() => fetch(peer, { signal: Object(new AbortController()) })),
    await failure(() => AbortSignal.timeout(Number.NaN)),
  ];
}

export function localeLists() {
  return [Intl.ListFormat.supportedLocalesOf(["de-DE", "xx"]), [1234.5].toLocaleString("de-DE")];
}
