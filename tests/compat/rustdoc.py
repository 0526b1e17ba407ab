"""Reads rustdoc's JSON output for the library and the crates below it, and renders its types as Rust source."""

import json
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

Json = dict[str, Any]
# An item's identity across crates: the path of its definition.
Key = tuple[str, ...]

# The version of rustdoc's format that this was written for.
FORMAT = 61
LIBRARY = "quorate"
# The crates whose types the library presents as its own.
OWN_CRATES = (LIBRARY, "quorate_engine", "quorate_recovery")

PRELUDE = {
    *("Option", "Result", "String", "Vec", "Box", "Clone", "Copy", "Send", "Sync", "Sized", "Unpin", "Default"),
    *("Fn", "FnMut", "FnOnce", "AsRef", "Into", "From", "Iterator", "IntoIterator", "ExactSizeIterator", "Future"),
    *("PartialEq", "PartialOrd", "Eq", "Ord"),
}
# rustdoc reports where a third-party item is defined. These modules are private, and their parents re-export it.
PRIVATE_MODULES = {
    *("async_read", "async_write", "bytes", "bytes_mut", "cancellation_token", "de", "instant", "ser", "task_tracker")
}


def tagged(value: Json | str) -> tuple[str, Any]:
    """Splits a serialised Rust enum into its variant and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


def third_party_path(key: Key) -> str:
    crate, *modules, name = key
    if crate in ("alloc", "core", "std"):
        path = "::".join(["std", *modules[: 2 if modules[:2] == ["sync", "atomic"] else 1], name])
        return name if name in PRELUDE and modules[0] not in ("io", "fmt") else path
    crate = {"futures_core": "futures_util", "serde_core": "serde"}.get(crate, crate)
    if name != "DeserializeOwned":  # serde does not re-export this one.
        modules = [module for module in modules if module not in PRIVATE_MODULES]
    return "::".join([crate, *modules, name])


@dataclass
class Export:
    """A public path of an item."""

    path: str
    key: Key
    is_hidden: bool


class Crate:
    def __init__(self, file: Path) -> None:
        self.document: Json = json.loads(file.read_text(encoding="utf-8"))
        if self.document["format_version"] != FORMAT:
            print(f"{file}: format {self.document['format_version']}, expected {FORMAT}", file=sys.stderr)
        self.name: str = self.item(self.document["root"])["name"]
        # The other crates whose items it re-exports with `*`.
        self.globs: list[str] = []
        self.exports = list(self.walk(self.document["root"], self.name, False))
        paths = self.document["paths"].items()
        self.ids = {tuple(entry["path"]): number for number, entry in paths if entry["crate_id"] == 0}

    def item(self, number: int | str) -> Json:
        return self.document["index"][str(number)]

    def key(self, number: int) -> Key:
        return tuple(self.document["paths"][str(number)]["path"])

    def walk(self, module: int, prefix: str, in_hidden: bool) -> Iterator[Export]:
        for number in self.item(module)["inner"]["module"]["items"]:
            item = self.item(number)
            if item["visibility"] != "public":
                continue
            name, hidden = item["name"], in_hidden or is_hidden(item)
            if use := item["inner"].get("use"):
                name, number = use["name"], use["id"]
                item = self.document["index"].get(str(number))
            if item and "module" in item["inner"]:
                path = prefix if use and use["is_glob"] else f"{prefix}::{name}"
                yield from self.walk(number, path, hidden or is_hidden(item))
            elif use and use["is_glob"]:
                self.globs.append("::".join(self.key(number)))
            else:
                yield Export(f"{prefix}::{name}", self.key(number), hidden or bool(item and is_hidden(item)))


class Workspace:
    """The JSON files of one directory."""

    def __init__(self, directory: Path) -> None:
        self.crates = {crate.name: crate for crate in map(Crate, sorted(directory.glob("quorate*.json")))}
        self.library = self.crates[LIBRARY]
        # For a crate that another re-exports as a whole, that other crate. Applications depend on it by name.
        self.facades: dict[str, Crate] = {}
        for crate in self.crates.values():
            for name in crate.globs:
                self.facades[name] = crate
                exports = self.crates[name].exports
                crate.exports += [replace(one, path=one.path.replace(name, crate.name, 1)) for one in exports]

    def definition(self, key: Key) -> tuple[Crate, Json]:
        crate = self.crates[key[0]]
        return crate, crate.item(crate.ids[key])

    def path(self, key: Key) -> str:
        """Returns the path by which an application names an item, preferably one of the library."""
        if not key[0].startswith(LIBRARY):
            return third_party_path(key)
        for crate in (self.library, self.facades.get(key[0], self.crates[key[0]])):
            if exports := [export for export in crate.exports if export.key == key]:
                return min(exports, key=lambda one: (one.is_hidden, one.path.count("::"), one.path)).path
        raise LookupError(f"{'::'.join(key)} is in a public signature but has no public path")


class Renderer:
    """Renders the types of one crate, and records the items that they mention."""

    def __init__(self, workspace: Workspace, crate: Crate, self_type: str = "Self") -> None:
        self.workspace, self.crate, self.self_type = workspace, crate, self_type
        self.mentioned: set[Key] = set()
        # Replaces elided lifetimes.
        self.lifetime = ""
        # Appended to the bounds of `impl Trait`.
        self.extra_bounds = ""

    def type(self, value: Json) -> str:
        kind, inner = tagged(value)
        if kind in ("primitive", "generic"):
            return {"never": "!", "Self": self.self_type}.get(inner, inner)
        if kind == "resolved_path":
            return self.path(inner)
        if kind == "borrowed_ref":
            lifetime, target = inner["lifetime"] or self.lifetime, self.type(inner["type"])
            target = f"({target})" if target.startswith(("dyn ", "impl ")) and " + " in target else target
            return f"&{lifetime + ' ' if lifetime else ''}{'mut ' if inner['is_mutable'] else ''}{target}"
        if kind == "tuple":
            return f"({self.types(inner)}{',' if len(inner) == 1 else ''})"
        if kind == "slice":
            return f"[{self.type(inner)}]"
        if kind == "array":
            return f"[{self.type(inner['type'])}; {inner['len']}]"
        if kind == "impl_trait":
            return f"impl {self.bounds(inner)}{self.extra_bounds}"
        if kind == "dyn_trait":
            bounds = [self.path(one["trait"]) for one in inner["traits"]]
            return "dyn " + " + ".join(filter(None, [*bounds, inner["lifetime"]]))
        if kind == "function_pointer":
            return f"fn({self.types([one for _, one in inner['sig']['inputs']])}){self.arrow(inner['sig']['output'])}"
        if kind == "qualified_path":
            return f"<{self.type(inner['self_type'])} as {self.path(inner['trait'])}>::{inner['name']}"
        sys.exit(f"unsupported kind of type: {kind}")

    def types(self, values: list[Json]) -> str:
        return ", ".join(map(self.type, values))

    def arrow(self, output: Json | None) -> str:
        return f" -> {self.type(output)}" if output else ""

    def path(self, path: Json, *extra_arguments: str) -> str:
        key = self.crate.key(path["id"])
        self.mentioned.add(key)
        name = self.workspace.path(key)
        kind, inner = tagged(path["args"] or {"angle_bracketed": {"args": [], "constraints": []}})
        if kind == "parenthesized":
            return f"{name}({self.types(inner['inputs'])}){self.arrow(inner['output'])}"
        arguments = [*map(self.argument, inner["args"]), *map(self.constraint, inner["constraints"]), *extra_arguments]
        return f"{name}<{', '.join(arguments)}>" if arguments else name

    def argument(self, argument: Json) -> str:
        kind, inner = tagged(argument)
        if kind == "lifetime":
            return self.lifetime if inner == "'_" and self.lifetime else inner
        return inner["expr"] if kind == "const" else self.type(inner)

    def constraint(self, constraint: Json) -> str:
        kind, inner = tagged(constraint["binding"])
        return constraint["name"] + (
            f" = {self.type(inner['type'])}" if kind == "equality" else f": {self.bounds(inner)}"
        )

    def bounds(self, bounds: list[Json]) -> str:
        parts = []
        for kind, inner in map(tagged, bounds):
            if kind == "outlives":
                parts.append(inner)
            elif kind == "trait_bound":
                lifetimes = ", ".join(param["name"] for param in inner["generic_params"])
                prefix = (f"for<{lifetimes}> " if lifetimes else "") + ("?" if inner["modifier"] == "maybe" else "")
                parts.append(prefix + self.path(inner["trait"]))
        return " + ".join(parts)

    def generics(self, *several: Json) -> tuple[list[str], str]:
        """Returns the parameters and the `where` clause of an item and its enclosing `impl`."""
        params, predicates = [], []
        for generics in several:
            for param in generics["params"]:
                kind, inner = tagged(param["kind"])
                if kind == "const":
                    params.append(f"const {param['name']}: {self.type(inner['type'])}")
                elif not inner.get("is_synthetic"):
                    bounds = " + ".join(inner["outlives"]) if kind == "lifetime" else self.bounds(inner["bounds"])
                    params.append(f"{param['name']}: {bounds}" if bounds else param["name"])
            for kind, inner in map(tagged, generics["where_predicates"]):
                if kind == "bound_predicate":
                    predicates.append(f"{self.type(inner['type'])}: {self.bounds(inner['bounds'])}")
        return params, f" where {', '.join(predicates)}" if predicates else ""
