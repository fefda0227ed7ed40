/** `Intl.Collator`, on ICU4X in the engine. It has every locale. */
import { host } from "../core/host.ts";
import { unsupported } from "../core/support.ts";

export class Collator {
  readonly compare: (left: unknown, right: unknown) => number;
  #resolved: object;

  constructor(locales: unknown = [], options: Intl.CollatorOptions = {}) {
    const {
      usage = "sort",
      sensitivity = "variant",
      ignorePunctuation = false,
      numeric = false,
      caseFirst = "false",
      collation = "default",
    } = options;
    if (usage !== "sort") throw unsupported("a collator for searches");
    const locale = `${[locales].flat()[0] ?? "en-US"}`;
    const keys = `${collation === "default" ? "" : `-co-${collation}`}${caseFirst === "false" ? "" : `-kf-${caseFirst}`}${numeric ? "-kn" : ""}`;
    const collator = host.collator(locale + (keys && !locale.includes("-u-") ? "-u" : "") + keys, sensitivity, !!ignorePunctuation);
    this.compare = (left, right) => host.collate(collator, `${left}`, `${right}`);
    this.#resolved = { locale, usage, sensitivity, ignorePunctuation, collation, numeric, caseFirst };
  }

  resolvedOptions(): object {
    return { ...this.#resolved };
  }
}
