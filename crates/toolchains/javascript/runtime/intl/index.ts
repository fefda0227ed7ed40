/** `Intl` and the `toLocale…` methods. Each part of FormatJS, each locale and each time zone is unpacked at its first use. */
import { unpackedAsset } from "../core/codec.ts";
import { host } from "../core/host.ts";
import { type AnyFunction, define, refusing, unsupported } from "../core/support.ts";
import { Collator } from "./collator.ts";
import { partFor } from "./date-formats.ts";
import { learnFormats } from "./learned-formats.ts";

const DEFAULT_LOCALE = "en-US";
const CACHED_MAX = 100;

/** Those with data for each locale. */
const FORMATTERS = ["DateTimeFormat", "ListFormat", "NumberFormat", "PluralRules", "RelativeTimeFormat"];

/** Those that one calls by itself. */
const NEEDS: Record<string, string[]> = {
  DateTimeFormat: ["NumberFormat"],
  RelativeTimeFormat: ["NumberFormat"],
  NumberFormat: ["PluralRules"],
};

/** FormatJS would give these locales Gregorian years. */
const OWN_CALENDARS: Record<string, string> = { th: "buddhist", fa: "persian", "fa-AF": "persian", ps: "persian" };

type Formatter = (new (...values: unknown[]) => { format(value: unknown): string }) & Record<string, AnyFunction>;

const intl: Record<string, Formatter> = Object.assign(globalThis, { Intl: Object({}) }).Intl;
const loaded = new Set<string>();
const cache = new Map<string, unknown>();
/** Each tag that has data, with the locale of that. */
let existing: Map<string, string> | undefined;

const text = (asset: string): string => host.decode(unpacked(asset), "utf8");

function unpacked(asset: string): Uint8Array {
  const bytes = unpackedAsset(asset);
  if (!bytes) throw unsupported("Intl, which the build has not seen in the sources,", "add --locales to `shoal componentize`");
  return bytes;
}

function evaluateOnce(asset: string): void {
  if (loaded.has(asset)) return;
  loaded.add(asset);
  host.evaluate(unpacked(asset));
}

function known(tag: string): string | undefined {
  existing ??= new Map(JSON.parse(text("intl/locales")));
  return existing.get(tag);
}

function getCanonicalLocales(locales: unknown): unknown {
  const tags = [locales ?? []].flat() as string[];
  if (tags.every(known)) return [...new Set(tags)];
  evaluateOnce("intl/getCanonicalLocales");
  return Intl.getCanonicalLocales(tags);
}

/** The locale with the data for `tag`. The tables for rare cases take long to load. */
function nearest(tag: string): string | undefined {
  if (known(tag)) return known(tag);
  const locale = new Intl.Locale(tag);
  const full = locale.maximize().baseName;
  return [locale.baseName, full, full.replace(/-[^-]+$/, ""), locale.language].map(known).find(Boolean);
}

/** FormatJS knows only those that it has loaded. */
function supportedLocalesOf(locales: unknown): string[] {
  return Intl.getCanonicalLocales(locales as string[]).filter((tag) => host.assets.has(`intl/NumberFormat/${nearest(tag)}`));
}

/** Returns a tag that FormatJS need not search for. A locale that the component lacks is an error, since FormatJS would answer in English. */
function loadLocale(part: string, locales: unknown, options?: unknown): string {
  const wanted = [locales ?? []].flat().map(String).find(nearest) ?? DEFAULT_LOCALE;
  const found = nearest(wanted);
  if (!host.assets.has(`intl/${part}/${found}`))
    throw unsupported(`the locale ${wanted}`, `add --locales ${found} to \`shoal componentize\``);
  for (const other of NEEDS[part] ?? []) loadLocale(other, wanted);
  if (part === "DateTimeFormat") {
    const calendar = Object(options).calendar ?? /-u-(?:.*-)?ca-(\w+)/.exec(wanted)?.[1] ?? OWN_CALENDARS[`${found}`] ?? "gregory";
    if (!/^(gregory|iso8601)$/.test(calendar)) throw unsupported(`the calendar ${calendar}`, 'give the option `calendar: "gregory"`');
    const data = partFor(`${found}`, Object(options), () => JSON.parse(text(`intl/${part}/${found}`)));
    if (data) intl[part].__addLocaleData(data);
  } else {
    evaluateOnce(`intl/${part}/${found}`);
  }
  return wanted.startsWith(`${found}`) ? wanted : `${found}${/-u-.*/.exec(wanted)?.[0] ?? ""}`;
}

function addTimeZones(formatter: Formatter): void {
  const { zones, ...shared } = JSON.parse(text("intl/zones"));
  const all = formatter.tzData;
  for (const packed of zones as string[]) {
    const name = packed.slice(0, packed.indexOf("|"));
    const get = (): unknown => {
      formatter.__addTZData({ ...shared, zones: [packed] });
      const value = Reflect.get(formatter.tzData, name);
      formatter.tzData = Object.defineProperty(all, name, { value });
      return value;
    };
    Object.defineProperty(all, name, { get, enumerable: true, configurable: true });
  }
}

/** Also callable without `new`. */
function constructing<Kind extends new (...values: never[]) => object>(kind: Kind, prepare: (values: unknown[]) => unknown[]): Kind {
  const construct = (_: Kind, values: unknown[], target: unknown = kind): object =>
    Reflect.construct(kind, prepare(values), target as Kind);
  return new Proxy(kind, { construct, apply: (_, _self, values) => construct(kind, values) });
}

function loadPart(name: string): Formatter {
  const bytecode = unpacked(`intl/${name}`);
  for (const other of NEEDS[name] ?? []) void intl[other];
  delete intl[name];
  host.evaluate(bytecode);
  if (name === "DateTimeFormat") addTimeZones(intl[name]);
  if (!FORMATTERS.includes(name)) return intl[name];
  installMethods();
  learnFormats(name, intl[name].prototype);
  const prepare = ([locales, options]: unknown[]): unknown[] => [
    loadLocale(name, locales, options),
    { ...Object(options), localeMatcher: "lookup" },
  ];
  return define(intl, { [name]: constructing(define(intl[name], { supportedLocalesOf }), prepare) })[name];
}

/** To make a formatter takes milliseconds. */
function cached<Made>(settings: unknown[], make: () => Made): Made {
  const key = JSON.stringify(settings) + settings[1];
  if (cache.size >= CACHED_MAX) cache.clear();
  const made = cache.get(key) ?? make();
  cache.set(key, made);
  return made as Made;
}

function format(part: string, value: unknown, locales: unknown, options: unknown): string {
  return cached([part, locales, options], () => new intl[part](locales, options)).format(value);
}

const DATE = { usual: { year: "numeric", month: "numeric", day: "numeric" }, others: ["weekday", "dateStyle"] };
const TIME = {
  usual: { hour: "numeric", minute: "numeric", second: "numeric" },
  others: ["dayPeriod", "fractionalSecondDigits", "timeStyle"],
};

function dateMethod(...parts: { usual: object; others: string[] }[]): AnyFunction {
  const names = parts.flatMap(({ usual, others }) => [...Object.keys(usual), ...others]);
  return function (this: Date, locales, options) {
    if (Number.isNaN(this.getTime())) return "Invalid Date";
    const defaults = names.some((name) => Object(options)[name] !== undefined) ? [] : parts.map(({ usual }) => usual);
    return format("DateTimeFormat", this.getTime(), locales, Object.assign({}, options, ...defaults));
  };
}

/** Again after each part of FormatJS, whose own methods load no locale. */
function installMethods(): void {
  define(Date.prototype, {
    toLocaleString: dateMethod(DATE, TIME),
    toLocaleDateString: dateMethod(DATE),
    toLocaleTimeString: dateMethod(TIME),
  });
  for (const { prototype } of [Number, BigInt]) {
    define(prototype, {
      toLocaleString(locales?: unknown, options?: unknown) {
        return format("NumberFormat", this.valueOf(), locales, options);
      },
    });
  }
}

function caseMethod(plain: "toUpperCase" | "toLowerCase"): AnyFunction {
  return function (this: string, locales) {
    if (/^(tr|az|lt|el)\b/.test(`${locales}`)) throw unsupported(`the letter case of ${locales}`);
    return `${this}`[plain]();
  };
}

for (const name of [...FORMATTERS, "Locale", "Segmenter"]) {
  Object.defineProperty(intl, name, { get: () => loadPart(name), set: (value) => define(intl, { [name]: value }), configurable: true });
}
define(intl, {
  ...refusing("Intl", "DisplayNames supportedValuesOf"),
  getCanonicalLocales,
  Collator: constructing(
    define(Collator, { supportedLocalesOf: (tags: string[]) => Intl.getCanonicalLocales(tags).filter(nearest) }),
    (values) => values,
  ),
});
installMethods();

// That of the engine drops its arguments.
define(Array.prototype, {
  toLocaleString(locales?: unknown, options?: unknown) {
    return Array.from(this, (item) => item?.toLocaleString(locales, options)).join();
  },
});

const usualCollator = new Collator();
define(String.prototype, {
  localeCompare(other: unknown, locales?: unknown, options?: Intl.CollatorOptions) {
    return (locales || options ? cached(["Collator", locales, options], () => new Collator(locales, options)) : usualCollator).compare(
      this,
      other,
    );
  },
  toLocaleUpperCase: caseMethod("toUpperCase"),
  toLocaleLowerCase: caseMethod("toLowerCase"),
});
