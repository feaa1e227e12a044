// The pages for messages: continues a search, follows a topic, opens rows, and copies.
// The server keeps no state for these. Each answer names the next request, so Stop just stops asking.
"use strict";
(() => {
  const byID = (id) => document.getElementById(id);
  const results = byID("results");
  const rowsMax = 500;
  const pollMillis = 1000;

  function showError(text) {
    byID("error").textContent = text;
    byID("error").hidden = text === "";
  }

  // load returns a part of a page. The server has escaped everything in it.
  async function load(url, signal) {
    const answer = await fetch(url, { headers: { "HX-Request": "true" }, signal }).catch(() => {
      throw new Error("The broker does not answer. What you see may be out of date.");
    });
    if (answer.headers.has("HX-Redirect")) location.reload(); // the login has ended
    const text = await answer.text();
    if (answer.status !== 200) throw new Error(text);
    return new DOMParser().parseFromString(text, "text/html");
  }

  // merge moves an answer into the page.
  function merge(part, following) {
    const get = (id) => part.getElementById(id);
    const rows = byID("rows");
    if (following) {
      rows.prepend(...get("rows").children);
      while (rows.children.length > rowsMax) rows.lastElementChild.remove();
      if (!part.querySelector("[data-kind=failed]")) results.querySelector("[data-kind=failed]")?.remove();
    } else {
      rows.append(...get("rows").children);
      byID("summary").textContent = get("summary").textContent;
      byID("progress").value = get("progress").value;
      if (!byID("start")) get("start")?.remove();
      if (!get("after").querySelector("a")) get("after").querySelector(".pages")?.remove();
      byID("after").replaceWith(get("after"));
    }
    for (const note of [...get("notes").children]) {
      if (!results.querySelector(`[data-kind=${note.dataset.kind}]`)) byID("notes").append(note);
    }
    if (rows.children.length > 0) {
      byID("table").hidden = false;
      byID("empty")?.remove();
    }
    Object.assign(results.dataset, get("results").dataset);
  }

  // New rows must not move what somebody is reading or selecting.
  function inUse() {
    const selection = getSelection();
    return document.hidden || results.querySelector(".opened, #rows :focus-visible") !== null ||
      (!selection.isCollapsed && results.contains(selection.anchorNode));
  }

  let running = null; // the AbortController of the loop

  function showState() {
    const { poll, continue: rest } = results.dataset;
    byID("stop").hidden = !poll && !rest;
    byID("stop").textContent = running ? "Stop" : "Resume";
    byID("progress").hidden = !rest;
    if (byID("next")) byID("next").hidden = running !== null;
    if (poll) {
      const active = running && !inUse();
      byID("following").textContent = active ? "following" : running ? "paused while you read" : "stopped";
      byID("following").className = active ? "tag ok" : "tag";
    }
  }

  async function run() {
    const mine = (running = new AbortController());
    showError("");
    try {
      while (!mine.signal.aborted && (results.dataset.continue || results.dataset.poll)) {
        const { poll, continue: rest } = results.dataset;
        showState();
        if (poll) await new Promise((resolve) => setTimeout(resolve, pollMillis));
        if (poll && inUse()) continue;
        const part = await load(poll || rest, mine.signal);
        const atLimit = part.querySelector("[data-kind=stopped]") !== null;
        if (!mine.signal.aborted) merge(part, poll !== "");
        if (atLimit) break;
      }
    } catch (e) {
      if (!mine.signal.aborted) showError(e.message);
    }
    if (running === mine) running = null;
    showState();
  }

  async function toggle(row) {
    if (row.nextElementSibling?.className === "opened") return row.nextElementSibling.remove();
    const opened = Object.assign(document.createElement("tr"), { className: "opened" });
    const cell = Object.assign(opened.insertCell(), { colSpan: row.closest("table").rows[0].cells.length, textContent: "Loading…" });
    row.after(opened);
    try {
      cell.replaceChildren((await load(row.querySelector("a").href)).querySelector(".detail"));
    } catch (e) {
      cell.textContent = e.message;
    }
  }

  async function copy(button) {
    const link = button.dataset.copy;
    const text = link ? new URL(link, location).href : button.closest(".detail").querySelector("pre").textContent;
    button.dataset.label ??= button.textContent;
    try {
      await navigator.clipboard.writeText(text);
      button.textContent = "Copied";
    } catch {
      // Without HTTPS, browsers have only the older way.
      document.addEventListener("copy", (e) => { e.clipboardData.setData("text/plain", text); e.preventDefault(); }, { once: true });
      button.textContent = document.execCommand("copy") ? "Copied" : "The browser refused";
    }
    setTimeout(() => { button.textContent = button.dataset.label; }, 1500);
  }

  document.addEventListener("click", (e) => {
    const button = e.target.closest("[data-copy]");
    const row = e.target.closest(".message");
    if (button) copy(button);
    else if (row && !e.target.closest("a") && getSelection().isCollapsed) toggle(row);
  });

  // Leave empty and default fields out of the address.
  document.querySelector(".query")?.addEventListener("formdata", ({ formData }) => {
    const defaults = { from: "newest", key: "auto", value: "auto" };
    for (const [name, value] of [...formData]) if (value === "" || value === defaults[name]) formData.delete(name);
  });

  if (results) {
    byID("stop").addEventListener("click", () => {
      if (!running) return run();
      running.abort();
      running = null;
      showState();
    });
    run();
  }
})();
