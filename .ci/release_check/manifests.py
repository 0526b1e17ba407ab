"""The crates that a program links, read from the Cargo manifests. A crate is named by its directory."""

import functools
import os
import re
import tomllib
from collections.abc import Iterator
from typing import Any

from plan import ROOT

FUZZ_TARGET = "fuzz/fuzz_targets/parser.rs"


def linked_crates(crate: str, *, for_tests: bool) -> set[str]:
    """A crate and its dependencies in this repository, direct or not, under any features and for any target."""
    pending = [crate, *(dependencies(crate, "dev-dependencies") if for_tests else [])]
    linked: set[str] = set()
    while pending:
        if (found := pending.pop()) not in linked:
            linked.add(found)
            pending += [*dependencies(found, "dependencies"), *dependencies(found, "build-dependencies")]
    return linked


@functools.cache
def parser_crate(parser: str) -> str:
    """The crate with the entry point that `fuzz/run PARSER` fuzzes."""
    entry = re.search(rf'"{re.escape(parser)}",\s*(\w+)::', (ROOT / FUZZ_TARGET).read_text())
    if not entry:
        raise SystemExit(f"unknown parser '{parser}': expected a name in {FUZZ_TARGET}")
    return os.path.normpath("fuzz/" + manifest("fuzz")["dependencies"][entry[1].replace("_", "-")]["path"])


def dependencies(crate: str, kind: str) -> Iterator[str]:
    for table in (manifest(crate), *manifest(crate).get("target", {}).values()):
        for name, declared in table.get(kind, {}).items():
            is_inherited = isinstance(declared, dict) and declared.get("workspace")
            base, entry = (".", manifest(".")["workspace"]["dependencies"][name]) if is_inherited else (crate, declared)
            if isinstance(entry, dict) and "path" in entry:
                yield os.path.normpath(f"{base}/{entry['path']}")


@functools.cache
def manifest(crate: str) -> dict[str, Any]:
    file = ROOT / crate / "Cargo.toml"
    if not file.exists():
        raise SystemExit(f"'{crate}' has no Cargo.toml: correct .ci/sources.toml or the manifest that names it")
    return tomllib.loads(file.read_text())
