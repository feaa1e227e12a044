// The query box: Ctrl+Enter runs the query, and the address leaves out the current snapshot.
"use strict";
document.addEventListener("keydown", (e) => {
  if (e.key === "Enter" && (e.ctrlKey || e.metaKey)) e.target.closest(".sql")?.requestSubmit();
});
document.addEventListener("formdata", ({ formData }) => {
  if (formData.get("snapshot") === "") formData.delete("snapshot");
});
