// The query box: Ctrl+Enter runs the query, and the address leaves out the current snapshot.
"use strict";
document.addEventListener("keydown", (e) => {
  if (e.key === "Enter" && (e.ctrlKey || e.metaKey)) e.target.closest(".sql")?.requestSubmit();
});
document.addEventListener("formdata", ({ formData }) => {
  if (formData.get("snapshot") === "") formData.delete("snapshot");
});

// A click on a column writes its name at the cursor. Unlike setRangeText, this command can be undone.
document.addEventListener("click", (e) => {
  const name = e.target.closest("[data-insert]")?.dataset.insert;
  if (!name) return;
  document.querySelector(".sql textarea").focus();
  document.execCommand("insertText", false, name);
});
