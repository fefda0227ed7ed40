/** `node:async_hooks`, on the scopes of the engine. */
import { host, type Scope } from "../core/host.ts";
import { within } from "../core/loop.ts";
import { type AnyFunction, refusing } from "../core/support.ts";

class AsyncResource {
  #scope = host.scope();

  static bind(work: AnyFunction, _type?: string, self?: unknown): AnyFunction {
    return new AsyncResource().bind(work, self);
  }

  runInAsyncScope(work: AnyFunction, self?: unknown, ...values: unknown[]): unknown {
    return within(this.#scope, () => work.apply(self, values));
  }

  bind(work: AnyFunction, self?: unknown): AnyFunction {
    const scope = this.#scope;
    function bound(this: unknown, ...values: unknown[]): unknown {
      return within(scope, () => work.apply(self ?? this, values));
    }
    return Object.defineProperty(bound, "length", { value: work.length });
  }

  emitDestroy(): this {
    return this;
  }
}

class AsyncLocalStorage {
  readonly name: string;
  #key = {};
  #defaultValue: unknown;

  constructor(options?: { name?: string; defaultValue?: unknown }) {
    this.name = `${options?.name ?? ""}`;
    this.#defaultValue = options?.defaultValue;
  }

  static bind(work: AnyFunction): AnyFunction {
    return AsyncResource.bind(work);
  }
  static snapshot(): AnyFunction {
    return AsyncResource.bind((work, ...values) => (work as AnyFunction)(...values));
  }

  getStore(): unknown {
    const stores = host.scope()?.stores;
    return stores?.has(this.#key) ? stores.get(this.#key) : this.#defaultValue;
  }
  run(store: unknown, work: AnyFunction, ...values: unknown[]): unknown {
    return within(this.#with(store), () => work(...values));
  }
  exit(work: AnyFunction, ...values: unknown[]): unknown {
    return this.run(undefined, work, ...values);
  }
  enterWith(store: unknown): void {
    host.swapScope(this.#with(store));
  }
  withScope(store: unknown): Disposable & { dispose(): void } {
    const previous = this.getStore();
    let isDisposed = false;
    const dispose = (): void => {
      if (!isDisposed) this.enterWith(previous);
      isDisposed = true;
    };
    this.enterWith(store);
    return { dispose, [Symbol.dispose]: dispose };
  }
  disable(): void {
    this.#key = {};
  }

  #with(store: unknown): Scope {
    const scope = host.scope();
    return { ...scope, stores: new Map(scope?.stores).set(this.#key, store) };
  }
}

export const asyncHooks = {
  AsyncLocalStorage,
  AsyncResource,
  ...refusing("async_hooks", "createHook executionAsyncId executionAsyncResource triggerAsyncId", "use AsyncLocalStorage"),
};
