// The values differ from those of Node.js, so the probe checks that they follow what the program does.
import { monitorEventLoopDelay } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { collectDefaultMetrics, Registry } from "prom-client";
import { failure } from "./failure.ts";

export async function defaultMetrics() {
  const register = new Registry();
  collectDefaultMetrics({ register, eventLoopMonitoringPrecision: 60_000 });
  const text = await register.metrics();
  const value = (name: string): number => Number(new RegExp(`^${name} (.*)`, "m").exec(text)?.[1]);
  const [used, total] = [value("nodejs_heap_size_used_bytes"), value("nodejs_heap_size_total_bytes")];
  return [0 < used && used < total, value("process_resident_memory_bytes") > used, value("process_cpu_seconds_total") !== 0];
}

export async function eventLoopDelay() {
  const histogram = monitorEventLoopDelay({ resolution: 1 });
  histogram.enable();
  while (histogram.count === 0) await sleep(1);
  const [start, count] = [performance.now(), histogram.count];
  while (performance.now() < start + 30);
  while (histogram.count === count) await sleep(1);
  return [histogram.disable(), histogram.max > 29e6, histogram.min <= histogram.percentile(50)];
}

export async function marksAndMeasures() {
  performance.mark("second", { startTime: 7, detail: [1] });
  performance.mark("first", { startTime: 2 });
  performance.measure("between", "first", "second");
  performance.measure("before", { end: "second", duration: 1 });
  const entries = [...performance.getEntriesByType("mark"), ...performance.getEntriesByType("measure")];
  performance.clearMarks("first");
  const unknown = await failure(() => performance.measure("late", "first"));
  performance.clearMarks();
  performance.clearMeasures();
  return [entries, unknown, performance.getEntriesByName("between")];
}
