// Lists of records: saves an export, expands a row in place, and closes menus.
"use strict";

/** How long the browser gets to save a file from memory. */
const SAVE_MAX_MS = 60000;
const EXPORT_BYTES_MAX = 1 << 30;

/**
 * Fetches the parts of an export, newest first, and saves the file only once it has all of them.
 * @param {string} address
 * @param {Element} status
 */
async function exportRecords(address, status) {
  status.className = "notice info";
  status.textContent = "Exporting…";
  status.setAttribute("aria-busy", "true");
  status.removeAttribute("hidden");
  try {
    const [next, file] = [new URL(address), document.createElement("a")];
    next.searchParams.set("parts", "on");
    /** @type {Blob[]} */
    const parts = [];
    let [count, bytes] = [0, 0];
    do {
      const response = await request(next.href, "visitor");
      if (!response.ok) {
        const page = new DOMParser().parseFromString(await response.text(), "text/html");
        throw new Error(failureOf(page) ?? response.statusText);
      }
      const part = await response.blob();
      parts.unshift(part);
      [count, bytes] = [count + Number(response.headers.get("Ottla-Records")), bytes + part.size];
      if (bytes > EXPORT_BYTES_MAX) throw new Error("Nothing was exported: the file exceeds 1 GiB. Use ottla consume.");
      file.download = /filename="(.*)"/.exec(response.headers.get("Content-Disposition") ?? "")?.[1] ?? "records";
      next.searchParams.set("cursor", response.headers.get("Ottla-Cursor") ?? "");
      status.textContent = `Exporting… ${count.toLocaleString("en")} records so far. Leave the page to cancel.`;
    } while (next.searchParams.get("cursor"));
    file.href = URL.createObjectURL(new Blob(parts));
    file.click();
    setTimeout(() => URL.revokeObjectURL(file.href), SAVE_MAX_MS);
    status.className = "notice ok";
    status.textContent = `Exported ${count.toLocaleString("en")} ${count === 1 ? "record" : "records"}.`;
  } catch (error) {
    status.className = "notice bad";
    status.textContent = textOf(error);
  } finally {
    status.removeAttribute("aria-busy");
  }
}

document.addEventListener("click", (event) => {
  const link = event.target instanceof Element ? event.target.closest("a[data-export]") : null;
  const status = document.querySelector("[data-export-status]");
  if (!(link instanceof HTMLAnchorElement && status)) return;
  event.preventDefault();
  if (!status.hasAttribute("aria-busy")) void exportRecords(link.href, status);
});

/**
 * Shows or hides the key, value and headers of a record below its row. They are taken from the record's own page.
 * @param {HTMLTableRowElement} row
 */
async function toggleRecord(row) {
  const button = row.querySelector("[data-expand]");
  const address = row.querySelector("a")?.href;
  if (!button || !address) return;
  const wasExpanded = button.getAttribute("aria-expanded") === "true";
  button.setAttribute("aria-expanded", String(!wasExpanded));
  if (wasExpanded) return row.nextElementSibling?.remove();

  const details = Object.assign(document.createElement("tr"), { className: "record-details" });
  const cell = Object.assign(details.insertCell(), { colSpan: row.cells.length, textContent: "Loading…" });
  row.after(details);
  try {
    const page = await load(address);
    const content = page.querySelector("[data-record]") ?? page.querySelector("main > .notice");
    if (!content) throw new Error("The record could not be loaded.");
    // Its links are relative to another page, and several records may be expanded.
    for (const link of content.querySelectorAll("a")) link.href = new URL(link.getAttribute("href") ?? "", address).href;
    // A column is added to this list, with its filter and position.
    for (const link of content.querySelectorAll("[data-add-column]")) {
      const list = new URL(location.href);
      list.searchParams.append("column", new URL(link.getAttribute("href") ?? "").searchParams.getAll("column").at(-1) ?? "");
      link.setAttribute("href", list.href);
    }
    for (const name of ["id", "data-copy"]) {
      for (const element of content.querySelectorAll(`[${name}]`)) {
        element.setAttribute(name, `${element.getAttribute(name)}-${button.getAttribute("data-expand")}`);
      }
    }
    cell.replaceChildren(content);
  } catch (error) {
    cell.textContent = textOf(error);
  }
}

document.addEventListener("click", (event) => {
  const { target } = event;
  if (!(target instanceof Element) || event.ctrlKey || event.metaKey || event.shiftKey) return;
  const row = target.closest("tr");
  const isSelecting = getSelection()?.isCollapsed === false && !target.closest("a, button");
  if (!row?.querySelector("[data-expand]") || target.closest(".record-offset a, .schema-tag") || isSelecting) return;
  event.preventDefault();
  void toggleRecord(row);
});

document.addEventListener("click", ({ target }) => {
  const menu = document.querySelector(".menu[open]");
  if (target instanceof Node && !menu?.contains(target)) menu?.removeAttribute("open");
});

document.addEventListener("keydown", ({ key }) => {
  const menu = key === "Escape" ? document.querySelector(".menu[open]") : null;
  menu?.removeAttribute("open");
  menu?.querySelector("summary")?.focus();
});

// The browser cannot point at an invalid field in a closed menu.
document.addEventListener(
  "invalid",
  ({ target }) => {
    if (target instanceof Element) target.closest(".menu")?.setAttribute("open", "");
  },
  true,
);
