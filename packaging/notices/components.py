"""Finds the components of the binary, with their licence texts: crates, C libraries and the Rust standard library."""

from __future__ import annotations

import json
import os
import re
import subprocess
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote

ROOT = Path(__file__).resolve().parents[2]
RUSTC = os.environ.get("RUSTC", "rustc")
BINARY_CRATE = "quorate-cli"
RUST_NOTICES = "RUST-STANDARD-LIBRARY.html"
LICENCE_FILE = re.compile(r"((un)?licen[cs]e|copying|copyright|notices?|authors)([-._].*)?", re.IGNORECASE)
# The GPL, where a crate offers it as an alternative to a licence that deny.toml allows.
NOT_CHOSEN = {("self_cell", "LICENSE-GPLv2"), ("zstd-sys", "zstd/COPYING")}
# A crate that depends on one of these compiles C code, so `c_libraries` must know it.
C_BUILD_TOOLS = {"cc", "cmake", "autotools"}


class Unavailable(Exception):
    """This machine cannot list the components."""


class Incomplete(Exception):
    """The licence of a component is unknown."""


@dataclass
class Component:
    name: str
    version: str
    licence: str
    """An SPDX expression."""
    source: str = ""
    texts: dict[str, str] = field(default_factory=dict)
    """The licence texts and notices, by file name."""
    note: str = ""
    authors: list[str] = field(default_factory=list)
    purl_type: str = "cargo"
    cpe: str = ""
    sha256: str = ""
    linked: bool = True
    """False for a crate that runs only during the build."""
    dependencies: set[str] = field(default_factory=set)
    """Package URLs."""

    @property
    def purl(self) -> str:
        return f"pkg:{self.purl_type}/{self.name}@{quote(self.version)}"


def run(*command: str) -> str:
    try:
        done = subprocess.run(command, cwd=ROOT, capture_output=True, encoding="utf-8", check=False)
    except FileNotFoundError as error:
        raise Unavailable(f"{command[0]} is missing") from error
    if done.returncode != 0:
        raise Unavailable(f"{' '.join(command)} failed: {done.stderr.strip()}")
    return done.stdout


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace")


def graph(edges: str) -> dict[tuple[str, str], set[tuple[str, str]]]:
    """The dependencies of each crate, by name and version. The binary's crate is first.

    `cargo metadata` would add the features of the tests and of other workspace members, and their dependencies.
    """
    tree = run("cargo", "tree", "--locked", "--color=never", "--prefix=depth", "-p", BINARY_CRATE, "--edges", edges)
    dependencies: dict[tuple[str, str], set[tuple[str, str]]] = {}
    path: list[tuple[str, str]] = []
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        path[int(depth) :] = [(name, version)]
        dependencies.setdefault(path[-1], set())
        if len(path) > 1:
            dependencies[path[-2]].add(path[-1])
    return dependencies


def licence_files(name: str, directory: Path) -> dict[str, str]:
    """Searches subdirectories too, because bundled code has its own licence files."""
    paths = (path for path in directory.rglob("*") if LICENCE_FILE.fullmatch(path.name) and path.is_file())
    files = sorted(str(path.relative_to(directory)) for path in paths if path.suffix != ".rs")
    return {file: read(directory / file) for file in files if (name, file) not in NOT_CHOSEN}


def add_missing_texts(crates: list[Component]) -> None:
    """Some crates are published without their licence file."""
    complete = {(crate.source, crate.licence): crate for crate in crates if crate.texts and crate.source}
    for crate in crates:
        if crate.texts:
            continue
        if sibling := complete.get((crate.source, crate.licence)):
            crate.texts = sibling.texts
            crate.note = f"The crate has no licence file. These are from {sibling.name}, in the same repository."
        elif "Apache-2.0" in crate.licence.split(" OR ") and " AND " not in crate.licence:
            crate.texts = {"Apache-2.0": read(ROOT / "LICENSE-APACHE")}
            crate.note = "The crate has no licence file. It is used under Apache-2.0."
        else:
            raise Incomplete(f"{crate.name} {crate.version} has no licence file for {crate.licence}")


def find_crates(target: str) -> list[Component]:
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", target))
    packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
    locked = re.findall(r'name = "(.*)"\nversion = "(.*)"\nsource = .*\nchecksum = "(.*)"', read(ROOT / "Cargo.lock"))
    checksums = {(name, version): checksum for name, version, checksum in locked}
    dependencies, linked = graph("normal,build"), graph("normal,no-proc-macro")
    own_texts = {path.name: read(path) for path in sorted(ROOT.glob("LICENSE-*"))}
    crates = {}
    for key in dependencies:
        package = packages[key]
        if not package["license"]:
            raise Incomplete(f"{' '.join(key)} declares no licence")
        own = package["id"] in metadata["workspace_members"]
        crates[key] = Component(
            *key,
            # Older crates write `MIT/Apache-2.0`.
            licence=re.sub(r"\s*/\s*", " OR ", package["license"]),
            source=package["repository"] or "",
            texts=own_texts if own else licence_files(package["name"], Path(package["manifest_path"]).parent),
            authors=package["authors"],
            sha256=checksums.get(key, ""),
            linked=key in linked,
        )
    for key, crate in crates.items():
        crate.dependencies = {crates[dependency].purl for dependency in dependencies[key]}
    add_missing_texts(list(crates.values()))
    return list(crates.values())


def c_libraries(crates: list[Component]) -> list[Component]:
    """The C libraries that build scripts compile. Each becomes a dependency of the crate that compiles it."""
    by_name = {crate.name: crate for crate in crates}

    def library(name: str, version: str, licence: str, source: str, crate: str, *files: str) -> Component:
        missing = [file for file in files if file not in by_name[crate].texts]
        if missing:
            raise Incomplete(f"{crate} has no {missing[0]}: expected the licence of {name}")
        texts = {file: by_name[crate].texts[file] for file in files}
        return Component(name, version, licence, source, texts, f"C code from the crate {crate}.", purl_type="generic")

    def bundled_version(crate: str) -> str:
        match = re.search(r"\+\D*(\d+(\.\d+)+)", by_name[crate].version)
        if not match:
            raise Incomplete(f"{crate} {by_name[crate].version}: expected its library's version after a `+`")
        return match[1]

    # crates/lua selects this version from the several in lua-src.
    lua_version = next(ROOT.glob("crates/lua/lua-*.patch")).stem[len("lua-") :]
    lua = library("lua", lua_version, "MIT", "https://www.lua.org/", "lua-src", "LICENSE")
    lua.note += " Quorate modifies it."
    lua.cpe = f"cpe:2.3:a:lua:lua:{lua.version}:*:*:*:*:*:*:*"
    zstd = library(
        "zstd", bundled_version("zstd-sys"), "BSD-3-Clause", "https://www.zstd.net/", "zstd-sys", "zstd/LICENSE"
    )
    zstd.cpe = f"cpe:2.3:a:facebook:zstandard:{zstd.version}:*:*:*:*:*:*:*"
    crate = "tikv-jemalloc-sys"
    jemalloc = library(
        "jemalloc", bundled_version(crate), "BSD-2-Clause", "https://jemalloc.net/", crate, "jemalloc/COPYING"
    )
    # ring has parts of BoringSSL, and of no particular version.
    boringssl = library(
        "boringssl",
        f"ring-{by_name['ring'].version}",
        "Apache-2.0 AND ISC",
        "https://boringssl.googlesource.com/boringssl",
        "ring",
        "LICENSE-BoringSSL",
        "LICENSE-other-bits",
        "third_party/fiat/LICENSE",
    )
    compiled = {"zstd-sys": zstd, "tikv-jemalloc-sys": jemalloc, "ring": boringssl}
    # Only the first compiles Lua in this build.
    compiled.update(dict.fromkeys(("quorate-lua", "lua-src", "mlua-sys"), lua))
    tools = {crate.purl for crate in crates if crate.name in C_BUILD_TOOLS}
    for user in crates:
        if user.name in compiled:
            user.dependencies.add(compiled[user.name].purl)
        elif user.dependencies & tools:
            raise Incomplete(f"{user.name} compiles C code: add its library to `c_libraries` in {__file__}")
    return [boringssl, jemalloc, lua, zstd]


def rust_notices() -> Path | None:
    """The Rust project's notices for its standard library. The toolchains of some distributions lack them."""
    path = Path(run(RUSTC, "--print=sysroot").strip(), "share/doc/rust/COPYRIGHT-library.html")
    return path if path.is_file() else None


def standard_library(version: str) -> Component:
    texts = {"Apache-2.0": read(ROOT / "LICENSE-APACHE")}
    note = "The Rust standard library and the crates in it, used under Apache-2.0 where they offer it."
    if notices := rust_notices():
        note += f" See also {RUST_NOTICES}."
        # The notices only name these: for the Unicode tables, and for the compiler's built-in functions.
        for name in ("Unicode-3.0", "LLVM-exception"):
            texts.update((name, read(path)) for path in notices.parent.glob(f"licenses/{name}.txt"))
    source, authors = "https://github.com/rust-lang/rust", ["The Rust Project Developers"]
    return Component("rust-std", version, "Apache-2.0 OR MIT", source, texts, note, authors, purl_type="generic")


def find() -> list[Component]:
    """All components, for Cargo's target. The binary's crate is first."""
    rustc = dict(re.findall(r"^(\w+): (.*)", run(RUSTC, "-vV"), re.MULTILINE))
    binary, *crates = find_crates(os.environ.get("CARGO_BUILD_TARGET", rustc["host"]))
    std = standard_library(rustc["release"])
    binary.dependencies.add(std.purl)
    return [binary, std, *c_libraries([binary, *crates]), *sorted(crates, key=lambda crate: crate.purl)]
