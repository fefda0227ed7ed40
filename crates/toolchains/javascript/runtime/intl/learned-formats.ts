/**
 * Speeds up a formatter that is used often. FormatJS takes about 100 µs for a value, so its answers are remembered in pieces, from
 * which later answers are assembled. Nothing here knows a locale.
 */

/** A formatter that is used less often does not pay for learning. */
const USES_BEFORE_LEARNING = 16;

/** A time zone changes its offset at most once in this time. V8 assumes the same for 19 days. */
const STEADY_MILLIS = 16 * 86_400_000;

/** Limits what is remembered to the years from 1900 to 2200. */
const [TIME_MIN, TIME_MAX] = [Date.UTC(1900, 0), Date.UTC(2200, 0)];

type Format = (value: unknown) => string;

/** Returns nothing for a value that only FormatJS can format. */
type Shortcut = (value: unknown) => string | undefined;

function remembered<Key, Value>(known: Map<Key, Value>, key: Key, find: () => Value): Value {
  if (!known.has(key)) known.set(key, find());
  return known.get(key) as Value;
}

/** Numbers with the same sign and as many digits differ only in those digits. */
function numberShortcut(formatter: Intl.NumberFormat, format: Format): Shortcut | undefined {
  const options = formatter.resolvedOptions();
  const { minimumFractionDigits: least = 0, maximumFractionDigits: most = 0 } = options;
  const hasWords = options.style === "unit" || options.currencyDisplay === "name" || options.notation !== "standard";
  const hasUsualDigits = !options.maximumSignificantDigits && options.minimumIntegerDigits === 1 && options.trailingZeroDisplay === "auto";
  if (hasWords || !hasUsualDigits || options.roundingMode !== "halfExpand" || options.roundingIncrement !== 1) return undefined;
  const kept = most + (options.style === "percent" ? 2 : 0);
  const shapes = new Map<string, string[] | undefined>();
  return (value) => {
    const [, whole, fraction = ""] = (typeof value === "number" && /^(\d+)(?:\.(\d+))?$/.exec(`${Math.abs(value)}`)) || [];
    if (!whole) return undefined;
    const rounded = BigInt(whole + fraction.padEnd(kept, "0").slice(0, kept)) + (fraction[kept] >= "5" ? 1n : 0n);
    const digits = `${rounded}`.padStart(most + 1, "0");
    let count = digits.length;
    while (count > digits.length - most + least && digits[count - 1] === "0") count--;
    const pieces = remembered(shapes, `${1 / (value as number) < 0} ${rounded === 0n} ${digits.length} ${count}`, () => {
      const text = format(value);
      return text.replace(/\D/g, "") === digits.slice(0, count) ? text.split(/\d/) : undefined;
    });
    return pieces?.reduce((text, piece, at) => text + digits[at - 1] + piece);
  };
}

/** The parts of a date whose text depends on one number. */
const FIELDS: Record<string, (local: Date) => number> = {
  literal: () => 0,
  year: (local) => local.getUTCFullYear(),
  month: (local) => local.getUTCMonth(),
  day: (local) => local.getUTCDate(),
  weekday: (local) => local.getUTCDay(),
  hour: (local) => local.getUTCHours(),
  dayPeriod: (local) => local.getUTCHours(),
  minute: (local) => local.getUTCMinutes(),
  second: (local) => local.getUTCSeconds(),
};

/** The offset of `timeZone` in milliseconds, unless it changes around that time. */
function steadyOffsets(timeZone: string): (time: number) => number | undefined {
  if (timeZone === "UTC") return () => 0;
  const clock = new Intl.DateTimeFormat("en-US", { timeZone, dateStyle: "short", timeStyle: "medium", hourCycle: "h23" });
  const offsets = new Map<number, number>();
  const offsetAt = (time: number): number =>
    remembered(offsets, time, () => {
      const { day, hour, minute, second } = Object.fromEntries(clock.formatToParts(time).map(({ type, value }) => [type, Number(value)]));
      // `time` is a midnight in UTC.
      return ((hour * 60 + minute) * 60 + second) * 1000 - (day === new Date(time).getUTCDate() ? 0 : 86_400_000);
    });
  return (time) => {
    const start = Math.floor(time / STEADY_MILLIS) * STEADY_MILLIS;
    return offsetAt(start) === offsetAt(start + STEADY_MILLIS) ? offsetAt(start) : undefined;
  };
}

function dateShortcut(formatter: Intl.DateTimeFormat): Shortcut | undefined {
  const { timeZone, dayPeriod } = formatter.resolvedOptions();
  const parts = formatter.formatToParts(0).map(({ type }) => ({ field: FIELDS[type], texts: [] as string[] }));
  // Words such as "noon" also depend on the minute.
  if (dayPeriod || parts.some(({ field }) => !field)) return undefined;
  const offsetOf = steadyOffsets(timeZone);
  return (value) => {
    const time = value instanceof Date ? Date.prototype.getTime.call(value) : value;
    if (typeof time !== "number" || !Number.isInteger(time) || time < TIME_MIN || time > TIME_MAX) return undefined;
    const offset = offsetOf(time);
    if (offset === undefined) return undefined;
    const local = new Date(time + offset);
    let [text, found]: [string, Intl.DateTimeFormatPart[]?] = [""];
    for (let at = 0; at < parts.length; at++) {
      const { field, texts } = parts[at];
      const number = field(local);
      if (texts[number] === undefined) {
        found ??= formatter.formatToParts(time);
        texts[number] = found[at].value;
      }
      text += texts[number];
    }
    return text;
  };
}

const SHORTCUTS: Record<string, (formatter: never, format: Format) => Shortcut | undefined> = {
  NumberFormat: numberShortcut,
  DateTimeFormat: dateShortcut,
};

/** Replaces `format` in the prototype of the formatter `name`, if it has a shortcut. */
export function learnFormats(name: string, prototype: object): void {
  const [shortcutOf, original] = [SHORTCUTS[name], Object.getOwnPropertyDescriptor(prototype, "format")?.get];
  if (!shortcutOf || !original) return;
  const learning = new WeakMap<Format, Format>();
  Object.defineProperty(prototype, "format", {
    get(this: never): Format {
      const format: Format = original.call(this);
      let [uses, shortcut]: [number, Shortcut?] = [0];
      const fast =
        learning.get(format) ??
        ((value: unknown): string => {
          if (++uses === USES_BEFORE_LEARNING) shortcut = shortcutOf(this, format);
          return shortcut?.(value) ?? format(value);
        });
      learning.set(format, fast);
      return fast;
    },
  });
}
