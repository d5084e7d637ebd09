// What the console's pages need beyond links and forms: the theme, keys, filtering, refreshing, and the live tail.
"use strict";

const THEME_KEY = "ottla-theme";
const TYPING_PAUSE_MS = 150;
const TAIL_PAUSE_MS = 250;
// The script waits, and not the server, where a waiting request would take the turn of another.
const QUIET_TAIL_PAUSE_MS = 500;
const RETRY_PAUSE_MS = 3000;
/** A refresh that takes longer is reported. */
const SLOW_REFRESH_MS = 5000;
/** A form can be sent again after this time, which is longer than the console works on a request. */
const SUBMISSION_MAX_MS = 30000;

/** @param {number} ms */
function pause(ms) {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

/** @param {unknown} error */
function textOf(error) {
  return error instanceof Error ? error.message : String(error);
}

/**
 * What a page of the console says has failed. Its right-to-left words stay isolated, by characters instead of elements.
 * @param {Document} page
 */
function failureOf(page) {
  for (const word of page.querySelectorAll(".failure bdi")) word.textContent = `\u2068${word.textContent}\u2069`;
  return page.querySelector(".failure")?.textContent;
}

/**
 * Sends a request to the console. A redirect leads to a login, which may be at another origin, and is not followed.
 * @param {string} address
 * @param {"visitor" | "timer"} cause
 */
async function request(address, cause) {
  const response = await fetch(address, { headers: { "X-Requested-With": cause }, redirect: "manual" }).catch(() => {
    throw new Error("The console is not responding.");
  });
  if (response.type === "opaqueredirect") throw new Error("The session has expired. Reload the page.");
  return response;
}

/**
 * Fetches HTML of the console. It is parsed into an inert document, in which nothing runs or loads.
 * @param {string} address
 * @param {"visitor" | "timer"} cause Only the visitor's requests keep the session alive.
 * @returns {Promise<Document>}
 */
async function load(address, cause = "visitor") {
  const response = await request(address, cause);
  const loaded = new DOMParser().parseFromString(await response.text(), "text/html");
  if (!response.ok) throw new Error(failureOf(loaded) ?? response.statusText);
  // Otherwise whatever has a time would differ from what is shown.
  localize(loaded);
  return loaded;
}

/**
 * Whether replacing the element would take the focus or a selection from the visitor.
 * @param {Element} element
 */
function isInUse(element) {
  const selection = getSelection();
  const isSelected = selection !== null && !selection.isCollapsed && selection.containsNode(element, true);
  return isSelected || element.contains(document.activeElement);
}

/**
 * Replaces the elements with `data-live` by those of a newer page. Returns false if one is in use, and stays outdated.
 * @param {Document} loaded
 */
function update(loaded) {
  let isCurrent = true;
  for (const old of document.querySelectorAll("[data-live][id]")) {
    const current = loaded.getElementById(old.id);
    if (!current || current.isEqualNode(old)) continue;
    // A notice about the page is never withheld.
    if (old.role !== "status" && isInUse(old)) isCurrent = false;
    else old.replaceWith(current);
  }
  return isCurrent;
}

/**
 * Says why the page may not show the present state; an empty text says that it does.
 * @param {string} text
 */
function tellOutdated(text, canResume = false) {
  const status = document.querySelector("[data-refresh-status]");
  const label = status?.querySelector("span");
  if (label && label.textContent !== text) label.textContent = text;
  status?.querySelector("[data-resume]")?.toggleAttribute("hidden", !canResume);
  status?.toggleAttribute("hidden", text === "");
}

function resume() {
  getSelection()?.removeAllRanges();
  if (document.activeElement instanceof HTMLElement) document.activeElement.blur();
  tellOutdated("Updating…");
}

/**
 * Keeps the elements with `data-live` current, or says that they are not.
 * @param {number} seconds
 */
async function refresh(seconds) {
  for (;;) {
    await pause(seconds * 1000);
    if (document.hidden) continue;
    const slow = setTimeout(tellOutdated, SLOW_REFRESH_MS, "This page may be out of date. The cluster is slow to respond.");
    try {
      const address = location.href;
      const loaded = await load(address, "timer");
      // The visitor has changed the search meanwhile.
      if (address !== location.href) continue;
      if (update(loaded)) tellOutdated("");
      else tellOutdated("Updates are paused while text is selected or a link or button has the focus.", true);
    } catch (error) {
      tellOutdated(`This page is out of date. ${textOf(error)}`);
    } finally {
      clearTimeout(slow);
    }
  }
}

/**
 * Puts new records on top of the list. Each answer has a template with rows and the address of the next.
 * @param {HTMLElement} list
 */
async function tail(list) {
  const rowsMax = Number(list.dataset["tailMax"] ?? 200);
  const status = document.querySelector("[data-tail-status]");
  const toggle = document.querySelector("[data-tail-toggle]");
  let address = list.dataset["tail"] ?? "";
  let isPaused = false;
  /** @param {string} text */
  const tell = (text) => {
    if (status && status.textContent !== text) status.textContent = text;
    status?.classList.toggle("live", text === "Live");
  };
  toggle?.addEventListener("click", () => {
    isPaused = !isPaused;
    toggle.textContent = isPaused ? "Resume" : "Pause";
    tell(isPaused ? "Paused" : "Live");
  });
  tell("Live");
  for (; ; await pause(TAIL_PAUSE_MS)) {
    if (isPaused || document.hidden) continue;
    const slow = setTimeout(() => isPaused || tell("Waiting for the cluster"), SLOW_REFRESH_MS);
    try {
      const loaded = await load(address, "timer").finally(() => clearTimeout(slow));
      update(loaded);
      const answer = loaded.querySelector("template");
      // After a pause the same records are fetched again.
      if (isPaused || !answer) continue;
      address = answer.dataset["next"] ?? address;
      const isQuiet = answer.content.childElementCount === 0;
      list.prepend(answer.content);
      // Only another warning replaces a warning about incomplete results.
      const [shown, notes] = [document, loaded].map((page) => page.querySelector("[data-tail-notes]"));
      if (notes && (notes.querySelector(".warn") || !shown?.querySelector(".warn"))) shown?.replaceWith(notes);
      while (list.childElementCount > rowsMax) list.lastElementChild?.remove();
      for (const hint of document.querySelectorAll("[data-tail-empty]")) {
        hint.toggleAttribute("hidden", list.childElementCount > 0);
      }
      tell("Live");
      if (isQuiet) await pause(QUIET_TAIL_PAUSE_MS);
    } catch (error) {
      tell(textOf(error));
      await pause(RETRY_PAUSE_MS);
    }
  }
}

/**
 * Shows what a search form finds while one types, with one request at a time. The server searches, since a page has only part of a list.
 * @param {HTMLFormElement} form
 */
function filterWhileTyping(form) {
  const wanted = () => {
    const address = new URL(form.action);
    for (const [name, value] of new FormData(form)) {
      if (typeof value === "string" && value !== "") address.searchParams.append(name, value);
    }
    return address;
  };
  // The page of a refused form has another path, to which its links are relative.
  if (wanted().pathname !== location.pathname) return;
  const problem = document.createElement("small");
  problem.setAttribute("role", "status");
  form.append(problem);
  let shown = "";
  let isBusy = false;
  const follow = async () => {
    await pause(TYPING_PAUSE_MS);
    while (shown !== wanted().href) {
      const address = wanted().href;
      const loaded = await load(address);
      for (const old of document.querySelectorAll(":is([data-filtered], [data-live])[id]")) {
        const current = loaded.getElementById(old.id);
        if (current && !old.contains(form)) old.replaceWith(current);
      }
      history.replaceState(null, "", address);
      shown = address;
    }
  };
  form.addEventListener("input", () => {
    if (isBusy) return;
    isBusy = true;
    problem.textContent = "";
    void follow()
      .catch((/** @type {unknown} */ error) => (problem.textContent = textOf(error)))
      .finally(() => (isBusy = false));
  });
}

function switchTheme() {
  const { dataset } = document.documentElement;
  const preferred = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const theme = (dataset["theme"] ?? preferred) === "dark" ? "light" : "dark";
  dataset["theme"] = theme;
  // Back at the system's theme, the console follows the system again.
  if (theme === preferred) localStorage.removeItem(THEME_KEY);
  else localStorage.setItem(THEME_KEY, theme);
}

/** @param {Element} button */
async function copy(button) {
  const source = document.getElementById(button.getAttribute("data-copy") ?? "");
  if (!source) return;
  let text = source.textContent ?? "";
  // A line of a dump has a position, the bytes in hex, and the same as text.
  if (source.matches(".dump")) text = text.replace(/^\w+ {2}((?:\w\w )+).*\n/gm, "$1").trim();
  try {
    await navigator.clipboard.writeText(text);
    button.classList.add("copied");
    await pause(1500);
    button.classList.remove("copied");
  } catch {
    // Over plain HTTP only localhost has a clipboard.
    getSelection()?.selectAllChildren(source);
  }
}

document.addEventListener("click", ({ target }) => {
  const button = target instanceof Element ? target.closest("button") : null;
  if (button?.matches("[data-theme-toggle]")) switchTheme();
  if (button?.matches("[data-resume]")) resume();
  if (button?.matches("[data-back]")) history.back();
  if (button?.matches("[data-copy]")) void copy(button);
});

document.addEventListener("change", ({ target }) => {
  if (target instanceof Element && target.matches("[data-submit]")) target.closest("form")?.requestSubmit();
});

// Editing a form removes its preview, because confirming the preview would ignore the edit.
document.addEventListener("input", ({ target }) => {
  const id = target instanceof Element ? target.closest("form")?.getAttribute("data-previews") : null;
  if (id) document.getElementById(id)?.replaceChildren();
});

// A change is sent once. Its button is not disabled, because the form would then lack the button's name and value.
document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement) || form.getAttribute("method") !== "post") return;
  const question = form.getAttribute("data-confirm");
  if (form.hasAttribute("aria-busy") || (question !== null && !confirm(question))) return event.preventDefault();
  form.setAttribute("aria-busy", "true");
  setTimeout(() => form.removeAttribute("aria-busy"), SUBMISSION_MAX_MS);
});

// The Back button may restore a page as it was left.
addEventListener("pageshow", ({ persisted }) => {
  if (persisted) for (const form of document.querySelectorAll("form[aria-busy]")) form.removeAttribute("aria-busy");
});

document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof Element && event.target.matches("input, textarea, select");
  if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey) return;
  const search = document.querySelector("[data-search]");
  if (search instanceof HTMLInputElement) {
    event.preventDefault();
    search.focus();
    search.select();
  }
});

document.addEventListener("DOMContentLoaded", () => {
  const seconds = document.querySelector("[data-refresh]")?.getAttribute("data-refresh");
  if (seconds) void refresh(Number(seconds));
  // On a phone, the navigation and the tabs scroll sideways.
  for (const current of document.querySelectorAll("nav > [aria-current]")) {
    const bar = current.parentElement;
    if (bar) bar.scrollLeft = current.getBoundingClientRect().right - bar.getBoundingClientRect().right + 48;
  }
  const search = document.querySelector("form.search");
  if (search instanceof HTMLFormElement) filterWhileTyping(search);
  const list = document.querySelector("[data-tail]");
  if (list instanceof HTMLElement) void tail(list);
});

// Last, since it throws where storage is forbidden.
const savedTheme = localStorage.getItem(THEME_KEY);
if (savedTheme) document.documentElement.dataset["theme"] = savedTheme;
