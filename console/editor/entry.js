// The parts of the library that static/editor.js uses. None of them may add a style element or evaluate code.
import "prism-code-editor/layout.css";
import "prism-code-editor/prism/languages/javascript";
import "prism-code-editor/prism/languages/sql";

export { createEditor } from "prism-code-editor";
