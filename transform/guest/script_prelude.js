// This function runs before each script. It replaces the built-in functions that lose digits, or whose results differ from those
// of Node.js. parse(text) reads JSON, and withDigits(name, value) is a replacer for JSON.stringify: see script_json.go.
// checkPattern(source, flags) can throw: see script_patterns.go.
(function (parse, withDigits, checkPattern) {
  "use strict";
  const stringify = JSON.stringify;

  function revive(holder, name, reviver) {
    const value = holder[name];
    if (typeof value === "object" && value !== null) {
      for (const key of Object.keys(value)) {
        const revived = revive(value, key, reviver);
        if (revived === undefined) delete value[key];
        else value[key] = revived;
      }
    }
    return reviver.call(holder, name, value);
  }
  JSON.parse = (text, reviver) => (typeof reviver === "function" ? revive({ "": parse(`${text}`) }, "", reviver) : parse(`${text}`));

  // JSON.stringify takes either a function or a list of names. The digits need the function, so it applies the list, too.
  function select(value, names) {
    if (typeof value !== "object" || value === null || JSON.isRawJSON(value) || [Array, Number, String, Boolean].some(c => value instanceof c)) {
      return value;
    }
    return Object.fromEntries(names.map(name => [name, withDigits.call(value, name, value[name])]));
  }
  JSON.stringify = function (whole, replacer, space) {
    const replace = Array.isArray(replacer) ? (_, value) => select(value, replacer) : replacer;
    if (typeof replace !== "function") return stringify(whole, withDigits, space);
    return stringify(whole, function (name, value) { return withDigits.call(this, name, replace.call(this, name, value)); }, space);
  };

  // The engine has no locales, and would ignore them. A call throws if it has at least so many arguments.
  for (const [type, least, ...names] of [
    [Number, 0, "toLocaleString"],
    [BigInt, 0, "toLocaleString"],
    [Date, 0, "toLocaleString", "toLocaleDateString", "toLocaleTimeString"],
    [String, 1, "toLocaleUpperCase", "toLocaleLowerCase"],
    [String, 2, "localeCompare"],
  ]) {
    for (const name of names) {
      const original = type.prototype[name];
      type.prototype[name] = function (...all) {
        if (all.length < least) return original.apply(this, all);
        throw new TypeError(`this call of ${name} needs a locale, and scripts have none; use toFixed, toISOString or no locale`);
      };
    }
  }

  // Outside the form of ISO 8601, the engine takes a zone such as -0530 for a year, and it accepts the month 00.
  function readable(text) {
    if (typeof text !== "string") return text;
    if (text.startsWith("-00", 4)) return "";
    if (text[10] === "T") return text;
    return text.replace(/(:\d\d(?:\.\d+)?) ?([+-]\d\d):?(\d\d)?$/, (_, time, hours, minutes = "00") => `${time} GMT${hours}${minutes}`);
  }
  const parseDate = Date.parse;
  Date.parse = text => parseDate(readable(`${text}`));
  const NativeDate = Date;
  globalThis.Date = function Date(...all) {
    return new.target ? Reflect.construct(NativeDate, all.length === 1 ? [readable(all[0])] : all, new.target) : NativeDate();
  };
  Object.setPrototypeOf(Date, NativeDate);
  Date.prototype = NativeDate.prototype;
  Date.prototype.constructor = Date;

  const NativeRegExp = RegExp;
  globalThis.RegExp = function RegExp(pattern, flags) {
    const made = Reflect.construct(NativeRegExp, [pattern, flags], new.target ?? NativeRegExp);
    checkPattern(made.source, made.flags);
    return made;
  };
  Object.setPrototypeOf(RegExp, NativeRegExp);
  RegExp.prototype = NativeRegExp.prototype;
  RegExp.prototype.constructor = RegExp;
  // With another species, each call of split would compile its pattern again.
  Object.defineProperty(RegExp, Symbol.species, { get() { return this === RegExp ? NativeRegExp : this; } });
  for (const name of ["match", "matchAll", "search"]) {
    const original = String.prototype[name];
    String.prototype[name] = function (pattern) {
      if (typeof pattern === "string") checkPattern(pattern, "");
      return original.call(this, pattern);
    };
  }
});
