/** FormatJS parses all 1,500 date formats of a locale at once, which takes a second and 8 MB. It gets only those that the options can select. */

/** The letters of skeletons, and the options that call for them. */
const GROUPS: [letters: string, options: string[]][] = [
  ["G", ["era"]],
  ["Ec", ["weekday"]],
  ["hHKkmsa", ["hour", "minute", "second", "fractionalSecondDigits", "dayPeriod", "timeZoneName"]],
  ["B", ["dayPeriod"]],
  ["vz", ["timeZoneName"]],
];

type Templates = Record<"dates" | "times", [skeleton: string][]>;
type Calendar = { intervalFormatTemplates?: Templates };
export type LocaleData = { locale: string; data: Calendar & { formats: Record<string, Record<string, string>> } };

/** The letters that each locale has so far. */
const given = new Map<string, string>();

/** Undefined if FormatJS has all that `options` need. */
export function partFor(locale: string, options: object, read: () => LocaleData): LocaleData | undefined {
  const earlier = given.get(locale);
  const wanted = GROUPS.filter(
    ([letters, names]) => earlier?.includes(letters) || names.some((name) => Reflect.get(options, name) !== undefined),
  );
  const letters = `yMLd${wanted.map(([letters]) => letters).join("")}`;
  if (letters === earlier) return undefined;
  given.set(locale, letters);
  const other = new RegExp(`(?![${letters}])[A-Za-z]`);
  const fits = ([skeleton]: [string, ...unknown[]]): boolean => !other.test(skeleton.replace(/'[^']*'/g, ""));
  const all = read();
  const { formats, intervalFormatTemplates: templates } = all.data;
  // The few formats without a date are all that `timeStyle` needs.
  formats.gregory = Object.fromEntries(Object.entries(formats.gregory).filter((entry) => fits(entry) || !/[GyYMLdEcQw]/.test(entry[0])));
  if (templates) Object.assign(templates, { dates: templates.dates.filter(fits), times: templates.times.filter(fits) });
  return all;
}
