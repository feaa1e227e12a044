"""The settings of Sphinx.

MyST parses CommonMark and resolves GitHub's anchors, so a page means the same in the repository and
on the site. The search runs in the browser, and needs no server.
"""

project = html_title = "Tidewater"
root_doc = "docs/README"
extensions = ["myst_parser", "sphinx_copybutton"]

myst_heading_anchors = 6
myst_enable_extensions = ["html_image"]
smartquotes = False  # it would turn the hyphens of a flag into a dash
highlight_language = "text"
# Examples have placeholders that no lexer accepts, and the results of benchmarks skip heading levels.
suppress_warnings = ["misc.highlighting_failure", "myst.header"]

copybutton_prompt_text = "$ "  # in a block with prompts, the button copies only the commands
copybutton_line_continuation_character = "\\"

html_theme = "furo"
html_static_path = ["site.css", "ranking.js"]
html_js_files = ["ranking.js"]
html_css_files = ["site.css"]
html_copy_source = html_show_copyright = html_use_index = False
