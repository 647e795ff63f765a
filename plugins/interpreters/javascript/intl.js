// Intl.DateTimeFormat with all IANA time zones, for the locale en-US. Date libraries use it to convert between zones.
//
// Any other locale or option throws. A complete polyfill would need hundreds of megabytes of packages.

import moment from "moment-timezone";

const digits = (short) => ({ numeric: short, "2-digit": short + short });

// Moment's format token for each value of each option.
const TOKENS = {
  weekday: { short: "ddd", long: "dddd" },
  era: { short: "N", long: "NNNN" },
  year: { numeric: "y", "2-digit": "YY" },
  month: { ...digits("M"), short: "MMM", long: "MMMM" },
  day: digits("D"),
  hour: digits("h"),
  minute: digits("m"),
  second: digits("s"),
  timeZoneName: { short: "z", longOffset: "[GMT]Z" },
};
const DATE = { year: "numeric", month: "numeric", day: "numeric" };
const TIME = { hour: "numeric", minute: "numeric", second: "numeric" };
const FIXED = { locale: "en-US", calendar: "gregory", numberingSystem: "latn" };

const isEnglish = (locales) => /^en(-US)?$/i.test([locales].flat()[0] ?? "en");

function check(locales, options) {
  if (!isEnglish(locales)) throw new RangeError(`the locale ${locales} is not supported: use en-US`);

  for (const [name, value] of Object.entries(options)) {
    const isKnown = ["timeZone", "hour12"].includes(name) || (name === "hourCycle" && ["h12", "h23"].includes(value));
    if (value !== undefined && !isKnown && !TOKENS[name]?.[value] && FIXED[name] !== value) {
      throw new RangeError(`Intl.DateTimeFormat does not support ${name}: ${value}`);
    }
  }
}

function withDefaults(options, defaults, unless = ["weekday", ...Object.keys({ ...DATE, ...TIME })]) {
  return unless.some((name) => options?.[name]) ? options : { ...options, ...defaults };
}

/** Joins the lists of parts that are not empty. */
function join(value, ...lists) {
  return lists.filter((list) => list.length).flatMap((list, i) => (i ? [{ type: "literal", value }, ...list] : list));
}

function toParts(options, when = Date.now()) {
  const local = moment.tz(Number(when), options.timeZone);
  if (!local.isValid()) throw new RangeError("Invalid time value");
  const token = (type, format) => [{ type, value: local.format(format) }];
  const part = (type, format) => (options[type] ? token(type, format || TOKENS[type][options[type]]) : []);

  const hasMonthName = ["short", "long"].includes(options.month);
  const day = hasMonthName
    ? join(options.day ? ", " : " ", join(" ", part("month"), part("day")), part("year"))
    : join("/", part("month"), part("day"), part("year"));
  const date = join(", ", part("weekday"), join(" ", day, part("era")));

  const is12 = options.hour12 ?? options.hourCycle !== "h23";
  const minute = part("minute", options.hour || options.second ? "mm" : "m");
  const clock = join(":", part("hour", !is12 && "HH"), minute, part("second", options.minute ? "ss" : "s"));
  const time = join(" ", clock, options.hour && is12 ? token("dayPeriod", "A") : [], part("timeZoneName"));

  if (options.month === "long") return join(" at ", date, time);
  return join(!day.length && (options.minute || (options.hour && is12)) ? " " : ", ", date, time);
}

// It is a function, because the standard allows a call without `new`.
function DateTimeFormat(locales, given = {}) {
  check(locales, given);
  const zone = moment.tz.zone(given.timeZone ?? "UTC");
  if (!zone) throw new RangeError(`Invalid time zone specified: ${given.timeZone}`);

  const options = { ...withDefaults(given, DATE), ...FIXED, timeZone: zone.name };
  return Object.assign(Object.create(DateTimeFormat.prototype), {
    resolvedOptions: () => ({ ...options }),
    formatToParts: (when) => toParts(options, when),
    format: (when) => toParts(options, when).reduce((text, part) => text + part.value, ""),
  });
}

globalThis.Intl = { DateTimeFormat };

// The engine's own methods ignore `timeZone`.
const localize = (defaults, unless) =>
  function (locales, options) {
    return DateTimeFormat(locales, withDefaults(options, defaults, unless)).format(this);
  };
Date.prototype.toLocaleString = localize({ ...DATE, ...TIME });
Date.prototype.toLocaleDateString = localize(DATE, ["weekday", ...Object.keys(DATE)]);
Date.prototype.toLocaleTimeString = localize(TIME, Object.keys(TIME));

// The engine's own methods ignore their locales and options.
function refuseArguments(prototype, name, isHonoured) {
  const method = prototype[name];
  prototype[name] = function (...values) {
    if (!isHonoured(...values)) throw new RangeError(`${name} does not support this locale or these options`);
    return method.apply(this, values);
  };
}
for (const { prototype } of [Number, BigInt]) {
  refuseArguments(prototype, "toLocaleString", (locales, options) => !locales && !options);
}
refuseArguments(String.prototype, "localeCompare", (_, locales, options) => isEnglish(locales) && !options);
