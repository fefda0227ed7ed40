/** The pending timers, by their time and then by the order in which they were added. */

export interface Timer {
  dueAt: number;
  hasRef(): boolean;
  fire(): void;
}

interface Entry {
  timer: Timer;
  dueAt: number;
  order: number;
  heap: Entry[];
  index: number;
}

/** Two binary heaps, because each turn asks for the next timer that keeps the program alive. */
const referenced: Entry[] = [];
const unreferenced: Entry[] = [];
const entries = new Map<object, Entry>();
let lastOrder = 0;

const precedes = (one: Entry, other: Entry): boolean => one.dueAt < other.dueAt || (one.dueAt === other.dueAt && one.order < other.order);

/** Moves `entry` from the free place `index` to where it belongs. */
function settle(entry: Entry, index: number): void {
  const { heap } = entry;
  while (index > 0 && precedes(entry, heap[(index - 1) >> 1])) {
    const parent = heap[(index - 1) >> 1];
    heap[index] = parent;
    parent.index = index;
    index = (index - 1) >> 1;
  }
  for (let at = 2 * index + 1; at < heap.length; at = 2 * index + 1) {
    if (at + 1 < heap.length && precedes(heap[at + 1], heap[at])) at++;
    if (!precedes(heap[at], entry)) break;
    heap[index] = heap[at];
    heap[index].index = index;
    index = at;
  }
  heap[index] = entry;
  entry.index = index;
}

/** `timer` must not be pending. */
export function addTimer(timer: Timer, order = ++lastOrder): void {
  const entry = { timer, dueAt: timer.dueAt, order, heap: timer.hasRef() ? referenced : unreferenced, index: 0 };
  entries.set(timer, entry);
  settle(entry, entry.heap.length);
}

export function removeTimer(timer: Timer): void {
  const entry = entries.get(timer);
  if (!entry) return;
  entries.delete(timer);
  const last = entry.heap.pop() as Entry;
  if (last !== entry) settle(last, entry.index);
}

/** Call it when the result of `hasRef` has changed. */
export function updateTimer(timer: Timer): void {
  const entry = entries.get(timer);
  if (!entry) return;
  removeTimer(timer);
  addTimer(timer, entry.order);
}

export function isPending(timer: object): boolean {
  return entries.has(timer);
}

export function nextTimer(): Timer | undefined {
  if (referenced.length === 0 || unreferenced.length === 0) return (referenced[0] ?? unreferenced[0])?.timer;
  return (precedes(referenced[0], unreferenced[0]) ? referenced : unreferenced)[0].timer;
}

/** When the next timer with a reference is due. */
export function nextReferencedAt(): number {
  return referenced.length > 0 ? referenced[0].dueAt : Infinity;
}
