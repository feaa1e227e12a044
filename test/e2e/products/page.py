"""Reads the blocks and the claims of a page."""
import re

from cluster import CATALOG, OWN_KEY, REPOSITORY, S3, WORK

# What a reader replaces, too.
PLACEHOLDERS = {r"b1\.example:8181": CATALOG, r"s3\.example": S3, "/etc/tidewater": WORK, r"\bKEY\b": OWN_KEY[0], r"(?<=['=])SECRET\b": OWN_KEY[1]}


class Page:
    def __init__(self, path):
        self.path = path
        with open(f"{REPOSITORY}/{path}") as file:
            self.text = file.read()
        self.blocks = re.findall(r"^```\w+\n(.*?)^```$", self.text, re.M | re.S)
        self.unused = set(self.blocks)

    def block(self, part):
        """Returns the only block that contains part, with this run's addresses and paths."""
        found = [block for block in self.blocks if part in block]
        assert len(found) == 1, f"{self.path} has {len(found)} blocks with {part!r}"
        self.unused.discard(found[0])
        text = found[0]
        for placeholder, value in PLACEHOLDERS.items():
            text = re.sub(placeholder, value, text)
        return text

    def statements(self, part):
        return [statement.strip() for statement in self.block(part).split(";\n") if statement.strip()]

    def settings(self, part):
        """Returns the lines NAME=VALUE of a block."""
        return dict(line.split("=", 1) for line in self.block(part).splitlines())

    def claims(self):
        """Returns the rows of the table of what works: None for "yes", and for "no" the engine's message."""
        rows = re.findall(r"^\| (.+?) \| (?:yes\b.*|no: `(.+?)`.*) \|$", self.text, re.M)
        return {what: message or None for what, message in rows}
