// Saves an export of records, and says whether it is complete. Without this script only the name of the file does.
"use strict";

/** How long the browser gets to save a file from memory. */
const SAVE_MAX_MS = 60000;

/**
 * @param {string} address
 * @param {Element} status
 */
async function exportRecords(address, status) {
  status.className = "notice info";
  status.textContent = "Exporting…";
  status.removeAttribute("hidden");
  try {
    const response = await fetch(address, { headers: { "X-Requested-With": "fetch" } }).catch(() => {
      throw new Error("The console does not answer.");
    });
    if (response.redirected) throw new Error("The session has ended: load the page again.");
    if (!response.ok) {
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      throw new Error(failureOf(page) ?? response.statusText);
    }
    const file = document.createElement("a");
    file.download = /filename="(.*)"/.exec(response.headers.get("Content-Disposition") ?? "")?.[1] ?? "records";
    file.href = URL.createObjectURL(await response.blob());
    file.click();
    setTimeout(() => URL.revokeObjectURL(file.href), SAVE_MAX_MS);

    const cursor = response.headers.get("Ottla-Cursor");
    status.className = /-incomplete\.\w+$/.test(file.download) ? "notice warn" : "notice ok";
    status.textContent = response.headers.get("Ottla-Summary");
    if (cursor) {
      const next = new URL(address);
      next.searchParams.set("cursor", cursor);
      const link = Object.assign(document.createElement("a"), { href: next.href, textContent: "Export the next part" });
      link.toggleAttribute("data-export");
      status.append(link);
    }
  } catch (error) {
    status.className = "notice bad";
    status.textContent = textOf(error);
  }
}

document.addEventListener("click", (event) => {
  const link = event.target instanceof Element ? event.target.closest("a[data-export]") : null;
  const status = document.querySelector("[data-export-status]");
  if (!(link instanceof HTMLAnchorElement && status)) return;
  event.preventDefault();
  void exportRecords(link.href, status);
});
