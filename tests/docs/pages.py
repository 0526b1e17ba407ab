"""The command blocks of a page of the documentation, and the list of what cannot run.

A block's language says what it is: `sh` and `python` run as they stand, `console` runs and its output is compared, a
`toml` and `haproxy` are settings that the commands need. Others are no commands. A block without a language is an error:
nobody could tell.
"""

import dataclasses
import pathlib
import re
import textwrap
import tomllib

COMMANDS = ("sh", "console", "python", "toml", "haproxy")
OTHERS = ("text", "rust", "yaml", "json")

# Other local users can read a command line, and `ssh` passes it to a shell, which runs what follows a `&`.
SECRET_ARGUMENT = re.compile(
    r"://[^/\s]*:[^/\s]+@|redis-cli.* (-a|--pass) |--(source-)?password[ =]|\$\{?PASSWORD|\$\(cat [^)]*(password|token|secret)"
    r"|requirepass [^\s\"]|SETUSER .*[ '\"][<>]\S|--from-literal"
)
# The shell handles these itself: an assignment, and its own `echo` and `printf`.
NO_PROCESS = re.compile(r'\b[A-Z_]+="\$\([^)]*\)"|\b(echo|printf) [^|]*')


class Wrong(Exception):
    """The documentation, or the list beside it, says something that is not so."""


@dataclasses.dataclass
class Block:
    """One block of a page; `line` is where its text begins."""

    page: str
    section: str
    language: str
    line: int
    text: str

    def __str__(self):
        return f"{self.page}:{self.line}"

    def lines(self) -> list[str]:
        return [line for line in self.text.splitlines() if line.strip() and not line.startswith("#")]


def blocks(page: str, markdown: str) -> list[Block]:
    """All blocks of a page, in their order."""
    found, section, opened = [], "", None
    lines = markdown.splitlines()
    for number, line in enumerate(lines, 1):
        fence = re.match(r"\s*```(.*)$", line)
        if opened is not None:
            if fence:
                begin, language = opened
                text = textwrap.dedent("\n".join(lines[begin : number - 1]))
                found.append(Block(page, section, language, begin + 1, text))
                opened = None
        elif fence:
            opened = (number, fence[1].strip())
            if opened[1] not in COMMANDS + OTHERS:
                raise Wrong(f"{page}:{number}: a block of the language '{opened[1]}'; known are {COMMANDS + OTHERS}")
        elif heading := re.match(r"#+ (.*)$", line):
            section = heading[1]
    if opened is not None:
        raise Wrong(f"{page}:{opened[0]}: a block without an end")
    return found


def check_secrets(block: Block) -> None:
    """Rejects a command that has a password or a token among its arguments."""
    for line in block.lines() if block.language in ("sh", "console") else []:
        if SECRET_ARGUMENT.search(line if line.startswith("ssh ") else NO_PROCESS.sub("", line)):
            raise Wrong(f"{block}: a secret on a command line; pass it in a file or on standard input: {line}")


class LeftOut:
    """The list of what does not run. Each of its lines is in the documentation, or is an error."""

    def __init__(self, file: pathlib.Path):
        self.file = file
        listed = tomllib.loads(file.read_text())
        if unknown := set(listed) - {"blocks", "lines"}:
            raise Wrong(f"{file.name}: unknown: {unknown}")
        self.blocks = {(page, text) for page, texts in listed.get("blocks", {}).items() for text in texts}
        self.lines = {(page, text) for page, texts in listed.get("lines", {}).items() for text in texts}
        self.met: set[tuple[str, str]] = set()

    def apply(self, block: Block) -> bool:
        """Takes lines that do not run out of a block; whether anything is left that does."""
        first = next(iter(block.lines()), "")
        if (block.page, first) in self.blocks:
            self.met.add((block.page, first))
            return False
        kept = []
        for line in block.text.splitlines():
            if (block.page, line) in self.lines:
                self.met.add((block.page, line))
                line = ""
            kept.append(line)
        block.text = "\n".join(kept)
        return bool(block.lines())

    def stale(self) -> list[str]:
        """Lines of the list that no page has."""
        return [f"{page}: {text}" for page, text in sorted((self.blocks | self.lines) - self.met)]
