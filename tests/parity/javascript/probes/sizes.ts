// Operations whose cost must not grow faster than their size.
import { isDeepStrictEqual } from "node:util";

export async function manyTimers() {
  const fired: number[] = [];
  const idle = Array.from({ length: 10_000 }, (_, at) => setTimeout(() => fired.push(-1), 600_000 + ((at * 7919) % 10_000)));
  const due = Array.from({ length: 3_000 }, (_, at) => setTimeout(() => fired.push(at), 5));
  for (const [at, timer] of due.entries()) [() => timer.unref(), () => clearTimeout(timer), () => timer.unref().ref()][at % 3]();
  await new Promise((resolve) => setTimeout(resolve, 5));
  idle.forEach(clearTimeout);
  return fired.join();
}

export function manyParameters() {
  const url = new URL("https://shop.example/?a=1#top");
  for (let at = 0; at < 5_000; at++) url.searchParams.append("id", `${at}`);
  const long = url.href;
  url.searchParams.delete("id");
  const isEqual = isDeepStrictEqual(url, new URL("https://shop.example/?a=1#top"));
  url.searchParams.set("a", "2");
  url.pathname = "/cart";
  const moved = url.href;
  url.searchParams.set("b", "3");
  url.href = "https://other.example/?c=4";
  return [long.length, long.slice(-20), isEqual, moved, url.href, url.searchParams.get("c")];
}
