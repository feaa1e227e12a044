// What all pages do in the browser: keys, the theme, live updates, and errors of htmx.
"use strict";
(() => {
  const byID = (id) => document.getElementById(id);
  const on = (event, handler) => document.addEventListener(event, handler);
  const live = byID("live");
  const pause = byID("pause");
  let paused = false;

  on("keydown", (e) => {
    if (e.key === "/" && !e.ctrlKey && !e.metaKey && byID("find") && !e.target.closest("input, textarea, select")) {
      e.preventDefault();
      byID("find").focus();
    }
  });

  byID("theme")?.addEventListener("click", () => {
    const root = document.documentElement;
    root.dataset.theme = getComputedStyle(root).colorScheme === "dark" ? "light" : "dark";
    document.dispatchEvent(new Event("theme"));
    localStorage.theme = root.dataset.theme;
  });

  if (byID("insecure")) byID("insecure").hidden = window.isSecureContext;

  function showLive(text, tone) {
    pause.textContent = text;
    pause.className = "tag " + tone;
  }

  pause?.addEventListener("click", () => {
    paused = !paused;
    showLive(paused ? "paused" : "live", paused ? "" : "ok");
  });

  // An update must not take away what somebody is reading, selecting or typing.
  function inUse() {
    const selection = getSelection();
    return paused || document.hidden || live.querySelector(":focus-visible, details[open], .chart:hover") !== null ||
      (!selection.isCollapsed && live.contains(selection.anchorNode)) ||
      [...live.querySelectorAll(".scroll")].some((part) => part.scrollLeft > 0);
  }

  for (const event of ["htmx:beforeRequest", "htmx:beforeSwap"]) {
    on(event, (e) => {
      if (live && e.target === live && inUse()) e.preventDefault();
    });
  }

  on("htmx:configRequest", (e) => {
    e.detail.headers["X-Form-Token"] = document.querySelector("meta[name=form-token]").content;
  });

  let failed = false;
  on("htmx:afterRequest", (e) => {
    const { xhr, successful } = e.detail;
    if (live && e.target === live && !paused) showLive(successful ? "live" : "not updating", successful ? "ok" : "bad");
    if (successful && failed) showError("");
    if (xhr.status >= 400) showError(xhr.responseText);
  });
  on("htmx:sendError", () => showError("The broker does not answer. What you see may be out of date."));

  function showError(text) {
    failed = text !== "";
    byID("error").textContent = text;
    byID("error").hidden = !failed;
  }
})();
