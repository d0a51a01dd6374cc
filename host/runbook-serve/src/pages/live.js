// Replaces each region of the page when the server sends a new version of it. All else works without a script.
"use strict";
const address = document.currentScript?.dataset.live ?? "";
const regions = document.querySelectorAll(".region");
const offline = /** @type {HTMLElement} */ (document.getElementById("offline"));
const shown = Array.from(regions, (region) => region.innerHTML);
/** @type {EventSource | undefined} */
let events;

/**
 * @param {Element} region
 * @param {number} index
 * @param {string} html
 */
function replace(region, index, html) {
  const next = document.createElement("template");
  next.innerHTML = html;
  if (next.innerHTML === shown[index]) return;
  shown[index] = next.innerHTML;
  const focused = region.contains(document.activeElement) ? document.activeElement?.outerHTML : null;
  const open = Array.from(region.querySelectorAll("details"), (details) => details.open);
  region.replaceChildren(next.content);
  region.querySelectorAll("details").forEach((details, at) => (details.open = open[at] ?? details.open));
  // The keyboard stays on a link. It never lands on a button, which may belong to a new question.
  const link = Array.from(region.querySelectorAll("a")).find((link) => link.outerHTML === focused);
  const field = Array.from(region.querySelectorAll("input")).find((input) => input.autofocus);
  (link ?? field)?.focus();
}

// Browsers allow few connections to one server, so only a visible page holds one.
function follow() {
  events?.close();
  if (document.hidden) return;
  events = new EventSource(address);
  events.onerror = () => (offline.hidden = false);
  events.onmessage = (event) => {
    offline.hidden = true;
    JSON.parse(event.data).forEach((html, index) => replace(regions[index], index, html));
  };
}
document.addEventListener("visibilitychange", follow);
follow();
