// What the console's pages need beyond links and forms: the theme, keys, filtering, refreshing, and the live tail.
"use strict";

const THEME_KEY = "ottla-theme";
const TYPING_PAUSE_MS = 150;
const TAIL_PAUSE_MS = 250;
// The script waits, and not the server, where a waiting request would take the turn of another.
const QUIET_TAIL_PAUSE_MS = 500;
const RETRY_PAUSE_MS = 3000;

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
 * Keeps the elements with `data-live` current.
 * @param {number} seconds
 */
async function refresh(seconds) {
  const status = document.querySelector("[data-refresh-status]");
  for (;;) {
    await pause(seconds * 1000);
    if (document.hidden) continue;
    let problem = "";
    try {
      const address = location.href;
      const loaded = await load(address, "timer");
      // The visitor has changed the search meanwhile.
      if (address !== location.href) continue;
      for (const old of document.querySelectorAll("[data-live][id]")) {
        const current = loaded.getElementById(old.id);
        if (current && !isInUse(old) && !current.isEqualNode(old)) old.replaceWith(current);
      }
    } catch (error) {
      problem = `This page is out of date. ${textOf(error)}`;
    }
    if (status && status.textContent !== problem) {
      status.textContent = problem;
      status.toggleAttribute("hidden", problem === "");
    }
  }
}

/**
 * Puts new records on top of the list. Each answer is a template with rows and the address of the next.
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
    try {
      const loaded = await load(address, "timer");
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

document.addEventListener("submit", (event) => {
  const question = event.target instanceof Element ? event.target.getAttribute("data-confirm") : null;
  if (question !== null && !confirm(question)) event.preventDefault();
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
