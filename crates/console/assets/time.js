// Times in the visitor's zone. The console writes and reads them in UTC, which is what stays without this script.
"use strict";

/** A date, with or without a time of day and a zone. Digits alone are a number. */
const TYPED_TIME =
  /^(?!\d+$)(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d)(?:[.,](\d{1,9}))?)?)?(Z|[+-]\d\d:\d\d)?)?$/i;

/**
 * @param {number} number
 * @param {number} digits
 */
function padded(number, digits = 2) {
  return String(number).padStart(digits, "0");
}

/**
 * `2026-01-31 12:00:00.000`
 * @param {Date} date
 */
function localText(date) {
  const day = [padded(date.getFullYear(), 4), padded(date.getMonth() + 1), padded(date.getDate())].join("-");
  const clock = [date.getHours(), date.getMinutes(), date.getSeconds()].map((part) => padded(part)).join(":");
  return `${day} ${clock}.${padded(date.getMilliseconds(), 3)}`;
}

/**
 * `+01:00`, or whatever the zone has at that time of the year.
 * @param {Date} date
 */
function offsetText(date) {
  const minutes = Math.round(Math.abs(date.getTimezoneOffset()));
  return `${date.getTimezoneOffset() > 0 ? "-" : "+"}${padded(Math.floor(minutes / 60))}:${padded(minutes % 60)}`;
}

/**
 * A typed time in ISO 8601, and its zone if it names one; null for an offset, an age and the like.
 * @param {string} text
 */
function parseTyped(text) {
  const parts = TYPED_TIME.exec(text.trim());
  if (!parts) return null;
  const [, year, month, day, hour = "00", minute = "00", second = "00", fraction = "", zone] = parts;
  const time = `${year}-${month}-${day}T${hour}:${minute}:${second}.${fraction.padEnd(3, "0").slice(0, 3)}`;
  // Browsers take February 30 for a day in March.
  const isValid = new Date(`${time}Z`).toJSON()?.startsWith(time);
  return isValid ? { time, zone: zone?.toUpperCase() } : null;
}

/**
 * What the console is sent for a typed text.
 * @param {string} text
 */
function withZone(text) {
  const typed = parseTyped(text);
  if (!typed || typed.zone) return text;
  const date = new Date(typed.time);
  return localText(date).replace(/(:00)?\.000$/, "") + offsetText(date);
}

/**
 * What a field shows for a text that the console was sent.
 * @param {string} text
 */
function withoutZone(text) {
  const typed = parseTyped(text);
  const date = new Date(typed ? typed.time + (typed.zone ?? "Z") : NaN);
  if (Number.isNaN(date.getTime())) return text;
  const local = localText(date).replace(/(:00)?\.000$/, "");
  // When summer time ends, an hour occurs twice.
  return new Date(localText(date).replace(" ", "T")).getTime() === date.getTime() ? local : local + offsetText(date);
}

/**
 * Converts what is not converted yet.
 * @param {Document} page
 */
function localize(page) {
  for (const element of page.querySelectorAll("[data-time]")) {
    const date = new Date(element.getAttribute("datetime") ?? "");
    const form = element.getAttribute("data-time") ?? "";
    const zone = date.getTimezoneOffset() === 0 ? "UTC" : `UTC${offsetText(date)}`;
    const text = form.startsWith("clock") ? localText(date).slice(-12, -4) : localText(date);
    element.textContent = form === "full" || form === "clock-zone" ? `${text} ${zone}` : text;
    element.removeAttribute("data-time");
  }
  for (const element of page.querySelectorAll("[data-zone]")) {
    element.textContent = Intl.DateTimeFormat().resolvedOptions().timeZone ?? "local";
    element.removeAttribute("data-zone");
  }
  for (const input of page.querySelectorAll("[data-typed-time='']")) {
    input.setAttribute("value", withoutZone(input.getAttribute("value") ?? ""));
    input.setAttribute("data-typed-time", "local");
  }
}

document.addEventListener("DOMContentLoaded", () => {
  localize(document);
  new MutationObserver(() => localize(document)).observe(document.body, { childList: true, subtree: true });
});

document.addEventListener(
  "formdata",
  (event) => {
    if (!(event instanceof FormDataEvent && event.target instanceof Element)) return;
    for (const input of event.target.querySelectorAll("[data-typed-time=local]")) {
      if (input instanceof HTMLInputElement) event.formData.set(input.name, withZone(input.value));
    }
  },
  true,
);
