"""Collects the sources of the site in the folder that its argument names. Run it in the repository's root.

The site has the pages of navigation.yaml and everything that they link to, at the same paths as in
the repository. A linked source file or folder becomes a page, so the site needs no public address
of the repository. This script also checks the links, because Sphinx accepts anchors that GitHub lacks.
"""

import os
import re
import shutil
import sys
from collections import Counter
from itertools import pairwise
from pathlib import Path
from urllib.parse import unquote, urlsplit

import yaml
from markdown_it import MarkdownIt
from pygments.lexers import find_lexer_class_for_filename

DOCS = Path("docs")
START = DOCS / "README.md"
NAVIGATION = Path("deploy/site/navigation.yaml")
PARSER = MarkdownIt("commonmark").enable("table")
# Pages outside the navigation are source files and results. They would crowd the search.
UNLISTED = "---\norphan: true\nnosearch: true\n---\n"


def links(tokens):
    """Yields the addresses of all links and images."""
    for token in tokens:
        if token.type in ("link_open", "image"):
            yield token.attrs.get("href", token.attrs.get("src"))
        elif token.type in ("html_block", "html_inline"):
            yield from re.findall(r'<img [^>]*src="([^"]+)"', token.content)
        yield from links(token.children or [])


def anchors(tokens):
    """Yields the anchors that GitHub makes for the headings."""
    seen = Counter()
    for token, title in pairwise(tokens):
        if token.type == "heading_open":
            text = "".join(part.content for part in title.children if part.type in ("text", "code_inline"))
            slug = re.sub(r"[^\w -]", "", text.lower()).replace(" ", "-")
            yield f"{slug}-{seen[slug]}" if seen[slug] else slug
            seen[slug] += 1


def is_text(file):
    return file.suffix != ".svg" and b"\0" not in file.read_bytes()


def page_of(path):
    """Returns the file that stands for a path on the site."""
    if path.is_dir():
        return path / "README.md"
    return path.with_name(path.name + ".md") if path.suffix != ".md" and is_text(path) else path


def markdown_of(path):
    """Returns a page as it is, a folder as a list, and a source file as a code block."""
    if path.is_dir():
        return f"# `{path}`\n\n" + "".join(f"- [`{p.name}`]({p.name})\n" for p in sorted(path.glob("[!.]*")))
    text = path.read_text(encoding="utf-8")
    if path.suffix == ".md":
        return text if re.search(r"(?m)^# ", text) else f"# `{path}`\n\n{text}"
    lexer = find_lexer_class_for_filename(path.name)
    fence = "```" + max(re.findall("`+", text), default="")
    return f"# `{path}`\n\n{fence}{lexer.aliases[0] if lexer else 'text'}\n{text}\n{fence}\n"


class Site:
    def __init__(self, folder):
        self.folder = folder
        self.menus = {}  # for each page of the navigation, the menu of the pages below it
        self.anchors = {}  # of each file that was added
        self.faults = []

    def place(self, path):
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        return self.folder / path

    def menu(self, entries, options):
        """Registers entries of the navigation, and returns their menu for Sphinx."""
        pages = []
        for entry in entries:
            [(name, below)] = entry.items() if isinstance(entry, dict) else [(entry, [])]
            if not name.endswith(".md"):
                pages.append(Path("contents", re.sub(r"\W+", "-", name.lower()) + ".md"))
                self.place(pages[-1]).write_text(f"# {name}" + self.menu(below, ":maxdepth: 1"), encoding="utf-8")
                continue
            found = [Path(os.path.normpath(p)) for p in sorted(DOCS.glob(name))]
            if not found:
                self.faults.append(f"{NAVIGATION}: there is no page {name}")
            for page in found:
                if page not in self.menus:
                    pages.append(page)
                    self.menus[page] = ""  # first, so that a pattern below the page does not match it
                    self.menus[page] = self.menu(below, ":hidden:")
        return "\n\n```{toctree}\n" + options + "\n\n" + "".join(f"/{p}\n" for p in pages) + "```\n" if pages else ""

    def add(self, path):
        """Adds a file or a folder, and all that it links to."""
        page = page_of(path)
        if page in self.anchors:
            return
        self.anchors[page] = set()
        if page.suffix != ".md":
            shutil.copy(path, self.place(page))
            return
        text = markdown_of(page if page.exists() else path)
        tokens = PARSER.parse(text)
        self.anchors[page].update(anchors(tokens))
        for link in sorted(set(links(tokens))):
            url = urlsplit(link)
            if url.scheme:
                continue
            target = Path(os.path.normpath(page.parent / unquote(url.path or page.name)))
            if not target.exists() or not target.resolve().is_relative_to(Path.cwd()):
                self.faults.append(f"{path}: the link {link} leads to no file of the repository")
                continue
            self.add(target)
            if url.fragment and unquote(url.fragment) not in self.anchors[page_of(target)]:
                self.faults.append(f"{path}: the link {link} leads to no heading")
            address = url._replace(path=os.path.relpath(page_of(target), page.parent)).geturl()
            text = text.replace(f"]({link})", f"]({address})")
        self.place(page).write_text(text + self.menus[page] if page in self.menus else UNLISTED + text, encoding="utf-8")


def main():
    site = Site(Path(sys.argv[1]))
    parts = yaml.safe_load(NAVIGATION.read_text(encoding="utf-8"))
    site.menus[START] = "".join(site.menu(entries, f":hidden:\n:caption: {title}") for title, entries in parts.items())
    site.faults += [f"{page}: add this page to {NAVIGATION}" for page in sorted(DOCS.rglob("*.md")) if page not in site.menus]
    for page in site.menus:
        site.add(page)
    if site.faults:
        sys.exit("\n".join(site.faults))


if __name__ == "__main__":
    main()
