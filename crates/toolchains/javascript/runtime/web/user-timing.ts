/** The marks and measures of `performance`. */
import { performance } from "../node/process.ts";

type Entry = { name: string; entryType: string; startTime: number; duration: number; detail: unknown };
/** A time, or the name of a mark. */
type Point = number | string;
type Span = { start?: Point; end?: Point; duration?: number; detail?: unknown };

let entries: Entry[] = [];

function record(entryType: string, name: unknown, startTime: number, duration: number, detail: unknown): Entry {
  const entry = { name: `${name}`, entryType, startTime, duration, detail: structuredClone(detail ?? null) };
  entries.push(entry);
  return entry;
}

function timeOf(point: Point | undefined): number | undefined {
  if (typeof point !== "string") return point;
  const mark = entries.findLast(({ name, entryType }) => entryType === "mark" && name === point);
  if (!mark) throw new DOMException(`The "${point}" performance mark has not been set`, "SyntaxError");
  return mark.startTime;
}

function measure(name: string, first?: string | Span, endMark?: string): Entry {
  const { start, end = endMark, duration, detail }: Span = typeof first === "string" ? { start: first } : (first ?? {});
  const [from, to] = [timeOf(start), timeOf(end)];
  const endTime = to ?? (from !== undefined && duration !== undefined ? from + duration : performance.now());
  const startTime = from ?? (duration === undefined ? 0 : endTime - duration);
  return record("measure", name, startTime, endTime - startTime, detail);
}

function clear(type: string, wanted: string | undefined): void {
  entries = entries.filter(({ name, entryType }) => entryType !== type || (wanted !== undefined && name !== wanted));
}

const getEntries = (): Entry[] => [...entries].sort((left, right) => left.startTime - right.startTime);

export const userTiming = {
  mark: (name: string, options?: { startTime?: number; detail?: unknown }) =>
    record("mark", name, options?.startTime ?? performance.now(), 0, options?.detail),
  measure,
  clearMarks: (name?: string) => clear("mark", name),
  clearMeasures: (name?: string) => clear("measure", name),
  getEntries,
  getEntriesByType: (type: string) => getEntries().filter(({ entryType }) => entryType === type),
  getEntriesByName: (wanted: string, type?: string) =>
    getEntries().filter(({ name, entryType }) => name === wanted && entryType === (type ?? entryType)),
  /** undici reports each request here. A sandbox keeps no entries of resources. */
  markResourceTiming(): void {},
};
