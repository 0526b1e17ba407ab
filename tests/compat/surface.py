"""Compares surface.txt with rustdoc's JSON output in DIRECTORY. Both modes fail if a released item is broken, or if
a new one is visible outside the documented API.

surface.py DIRECTORY            also fails if the list is out of date
surface.py DIRECTORY VERSION    rewrites the list, with the unreleased items under VERSION
"""

import collections
import difflib
import re
import sys
from collections.abc import Iterator
from pathlib import Path

from reachable import EXHAUSTIVE, REQUIRED, TRAIT, Api, Fact, Reachable, exported_names

LIST = Path(__file__).with_name("surface.txt")
NEXT, HIDDEN, SEPARATOR = "next", "hidden", " | "
# Applications depend on these directly.
DOCUMENTED_CRATES = ("quorate_tls::",)
HEADER = """\
# Every item that an application can reach from the library `quorate`, with all its features. `tests/compat/renew`
# generates this list from rustdoc, and `tests/compat/check` verifies it. The columns are status, path and facts.
#
# VERSION  guaranteed since that release. The list began with 0.5.0, which stands for the earlier ones too.
# next     guaranteed from the next release on
# hidden   exported, but without a guarantee
#
# An item that is not listed may change freely. Edit a released line only for a change that no application can notice,
# such as a new name for a type `CRATE::_::NAME`, which has no public path.
"""


def read_released(text: str, api: Api) -> dict[Fact, str]:
    """Returns the version of each released fact. A path that is now a re-export stands for the item behind it."""
    exports = api.exports()

    def current(path: re.Match[str]) -> str:
        return api.path(exports[path[0]]) if path[0] in exports else path[0]

    text = re.sub(r'(?<!")\bquorate\w*(?:::[a-z_]+(?=::))*::\w+', current, text)
    rows = (line.split("\t") for line in text.splitlines() if line[:1].isdigit())
    return {(path, fact): version for version, path, facts in rows for fact in facts.split(SEPARATOR)}


def breaks(released: dict[Fact, str], current: set[Fact]) -> Iterator[str]:
    old_paths, paths = {path for path, _ in released}, {path for path, _ in current}
    added = sorted(current - released.keys())
    for (path, fact), version in sorted(released.items()):
        parent = path.rpartition("::")[0]
        if (path, fact) in current or fact == REQUIRED or (parent in old_paths and parent not in paths):
            continue
        if path not in paths:
            yield f"{path}: released in {version}, but now removed, renamed, hidden or unreachable"
        else:
            now = SEPARATOR.join(text for other, text in added if other == path)
            yield f"{path}: has lost `{fact}` of {version}" + (f", and now has `{now}`" if now else "")
    for path, fact in added:
        parent, kind = path.rpartition("::")[0], fact.split()[0]
        if kind in ("field", "variant") and (parent, EXHAUSTIVE) in released:
            if not any(other == path and text.startswith(kind) for other, text in released):
                yield f"{path}: a new {kind} of an exhaustive type"
        elif fact == REQUIRED and (parent, TRAIT) in released:
            yield f"{path}: a new required item of a released trait"


def undocumented(released: dict[Fact, str], current: set[Fact], api: Api) -> list[str]:
    """Returns the new items that an application can reach, although the library documents neither them nor their owner."""
    documented = {api.path(export.key) for export in api.library.exports if not export.is_hidden}

    def is_documented(path: str) -> bool:
        return path in documented or ("::" in path and is_documented(path.rpartition("::")[0]))

    new = {path for path, _ in current} - {path for path, _ in released}
    return sorted(path for path in new if not is_documented(path) and not path.startswith(DOCUMENTED_CRATES))


def render(versions: dict[Fact, str], hidden: set[str]) -> str:
    rows = collections.defaultdict(list)
    for (path, fact), version in sorted(versions.items(), key=lambda row: (row[0][1].startswith("impl"), row)):
        rows[path, version].append(fact)
    lines = {
        (path, version): f"{version}\t{path}\t{SEPARATOR.join(facts)}\n" for (path, version), facts in rows.items()
    }
    lines |= {(path, HIDDEN): f"{HIDDEN}\t{path}\n" for path in hidden}
    return HEADER + "".join(line for _, line in sorted(lines.items()))


def main() -> None:
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    api, version = Api(Path(sys.argv[1])), sys.argv[2] if sys.argv[2:] else None
    current = Reachable(api, "".join(file.read_text() for file in LIST.parent.glob("[0-9]*/library.rs"))).facts
    listed = LIST.read_text()
    released = read_released(listed, api)
    if broken := dict.fromkeys(breaks(released, current)):
        sys.exit("\n".join([*broken, "these changes break applications: see docs/compatibility.md"]))
    if internals := undocumented(released, current, api):
        remedy = "make these items pub(crate) or #[doc(hidden)], or export and document them in the library"
        sys.exit("\n".join([*internals, f"the library's guarantee would grow by accident: {remedy}"]))
    paths = {path for path, _ in current}
    text = render({fact: released.get(fact, version or NEXT) for fact in current}, set(exported_names(api)) - paths)
    if version:
        LIST.write_text(text)
    elif text != listed:
        lines = difflib.unified_diff(listed.splitlines(), text.splitlines(), LIST.name, "now", n=0, lineterm="")
        sys.exit("\n".join([*lines, "make new internals pub(crate) or #[doc(hidden)], and run tests/compat/renew"]))
    print(f"{LIST.name} lists all {len(paths)} reachable items, and no released one is broken")


if __name__ == "__main__":
    main()
