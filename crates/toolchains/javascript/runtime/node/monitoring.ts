/** `node:perf_hooks` and the heap statistics of `node:v8`. What a sandbox cannot measure is NaN or absent. */
import { host } from "../core/host.ts";
import { loop } from "../core/loop.ts";
import { coded, warnOnce } from "../core/support.ts";
import { addTimer, removeTimer, type Timer } from "../core/timer-queue.ts";
import { performance } from "./process.ts";

/** As in Node.js, this bounds the number of buckets. */
const SIGNIFICANT_DIGITS = 4;

class Histogram {
  #counts = new Map<number, number>();
  readonly exceeds = 0;

  record(value: number | bigint): void {
    if (!(value >= 1)) throw coded("ERR_OUT_OF_RANGE", 'The value of "val" is out of range', RangeError);
    const bucket = Number(Number(value).toPrecision(SIGNIFICANT_DIGITS));
    this.#counts.set(bucket, (this.#counts.get(bucket) ?? 0) + 1);
  }

  reset(): void {
    this.#counts.clear();
  }

  get count(): number {
    return this.#sum(() => 1);
  }
  get min(): number {
    return this.percentile(0);
  }
  get max(): number {
    return this.percentile(100);
  }
  get mean(): number {
    return this.#sum((value) => value) / this.count;
  }
  get stddev(): number {
    const { mean, count } = this;
    return Math.sqrt(this.#sum((value) => (value - mean) ** 2) / count);
  }
  get percentiles(): Map<number, number> {
    return new Map([0, 50, 75, 87.5, 100].map((percent) => [percent, this.percentile(percent)]));
  }

  percentile(percent: number): number {
    let remaining = (this.count * percent) / 100;
    for (const [value, count] of [...this.#counts].sort(([left], [right]) => left - right)) {
      remaining -= count;
      if (remaining <= 0) return value;
    }
    return Number.NaN;
  }

  #sum(term: (value: number) => number): number {
    return [...this.#counts].reduce((sum, [value, count]) => sum + term(value) * count, 0);
  }
}

/** Records the nanoseconds between the calls of a repeating timer. The time in which the loop rests is no delay. */
class DelayHistogram extends Histogram {
  #resolution: number;
  #timer: Timer | undefined;

  constructor(resolution: number) {
    super();
    this.#resolution = resolution;
  }

  enable(): boolean {
    if (this.#timer) return false;
    this.#schedule(host.now());
    return true;
  }

  disable(): boolean {
    if (!this.#timer) return false;
    removeTimer(this.#timer);
    this.#timer = undefined;
    return true;
  }

  #schedule(start: number): void {
    const dueAt = start + this.#resolution;
    const fire = (): void => {
      const now = host.now();
      this.record(((loop.restedAt > start ? Math.max(loop.restedAt, dueAt) : now) - start) * 1e6);
      this.#schedule(now);
    };
    this.#timer = { dueAt, hasRef: () => false, fire };
    addTimer(this.#timer);
  }
}

class PerformanceObserver {
  static readonly supportedEntryTypes: string[] = [];

  observe({ type, entryTypes = [type] }: { type?: string; entryTypes?: unknown[] } = {}): void {
    warnOnce(`PerformanceObserver gets no entries of the type ${entryTypes.join(", ")}, because a sandbox does not record them`);
  }
  disconnect(): void {}
  takeRecords(): unknown[] {
    return [];
  }
}

export const perfHooks = {
  performance,
  PerformanceObserver,
  constants: {},
  createHistogram: () => new Histogram(),
  monitorEventLoopDelay: (options?: { resolution?: number }) => new DelayHistogram(Math.max(1, options?.resolution ?? 10)),
};

export const heapStatistics = {
  getHeapStatistics: () => ({
    total_heap_size: host.memoryBytes(),
    used_heap_size: host.heapBytes(),
    total_physical_size: Number.NaN,
    total_available_size: Number.NaN,
    heap_size_limit: Number.NaN,
  }),
  /** The heap of QuickJS has no spaces. */
  getHeapSpaceStatistics: (): unknown[] => [],
};
