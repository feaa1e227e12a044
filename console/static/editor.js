// Gives each textarea with data-language highlighting and line numbers. The library has a textarea of its own, which takes its place in the form.
"use strict";
for (const plain of document.querySelectorAll("textarea[data-language]")) {
  const editor = prismCodeEditor.createEditor(null, { language: plain.dataset.language, value: plain.value, wordWrap: true });
  for (const { name, value } of plain.attributes) if (name !== "class") editor.textarea.setAttribute(name, value);
  plain.replaceWith(editor.container);
  editor.textarea.selectionStart = editor.textarea.value.length;
}
