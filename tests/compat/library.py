"""Writes Rust that uses every public item of a library, from what rustdoc says of it in JSON.

Each line is one item, spelled out with its types. It compiles as long as programs that use the item do: whether a changed
signature still takes what the old one took is the compiler's to judge. Called by `renew`.
"""

import json
import re
import sys

# What the format was when this was written. Another one may have other names: compare the list with the one before.
FORMAT = 57

HEAD = """\
//! What programs that embed Quorate use: every public item of the library, one a line, with its types.
//!
//! Written by `tests/compat/renew`, and compiled with the tests of the library. If a line does not compile, programs that
//! use its item would stop working: put the item back. New items join the list when it is renewed.

#![expect(dead_code, reason = "that it compiles is the test")]
#![expect(clippy::multiple_bound_locations, clippy::needless_lifetimes, reason = "signatures as rustdoc tells them")]
#![expect(clippy::implied_bounds_in_impls, reason = "each trait is named")]
"""

# Names that need no import.
PRELUDE = {
    "Option",
    "Result",
    "String",
    "Vec",
    "Box",
    "Clone",
    "Copy",
    "Send",
    "Sync",
    "Sized",
    "Drop",
    "Fn",
    "FnMut",
    "FnOnce",
    "AsRef",
    "AsMut",
    "Into",
    "From",
    "Default",
    "Iterator",
    "Extend",
    "IntoIterator",
    "DoubleEndedIterator",
    "ExactSizeIterator",
    "PartialEq",
    "PartialOrd",
    "Eq",
    "Ord",
    "Future",
    "ToString",
    "ToOwned",
}

# Traits that nobody asks of a type.
UNTOLD = {"Drop", "Freeze", "RefUnwindSafe", "UnwindSafe", "UnsafeUnpin", "Unpin", "StructuralPartialEq"}

# Modules of other crates that are left out where their items are named.
PRIVATE = {"bytes", "cancellation_token", "de", "instant", "ser"}


def home(path):
    """Where an item of another crate is reached: rustdoc tells where it is written, which may be a private module."""
    crate, *modules, name = path
    crate = "futures_util" if crate == "futures_core" else crate
    if crate in ("alloc", "core", "std"):
        modules = modules[:2] if modules[:2] == ["sync", "atomic"] else modules[:1]
        return "::".join(["std", *modules, name])
    if crate.startswith("quorate_"):
        modules = [module for module in modules if module == "settings"]
    modules = [module for module in modules if module not in PRIVATE]
    return "::".join([crate.removesuffix("_core"), *modules, name])


class Library:
    def __init__(self, document):
        self.index = document["index"]
        self.paths = document["paths"]
        self.name = self.index[str(document["root"])]["name"]
        self.public = {}
        self.homes = {}
        self.lines = []
        self.elided = ""
        self.sent = ""
        self.owner = ""
        self.find(document["root"], self.name)

    def item(self, number):
        return self.index.get(str(number))

    def find(self, number, path):
        """Notes under which path each item of a module is reached, the shortest of several."""
        for child in self.item(number)["inner"]["module"]["items"]:
            item = self.item(child)
            kind, inner = next(iter(item["inner"].items()))
            if kind == "use":
                target = self.item(inner["id"]) if inner["id"] is not None else None
                if inner["is_glob"]:
                    sys.exit(f"{path}: a glob is not understood here")
                if target is None or "module" not in target["inner"]:
                    self.note(inner["id"], f"{path}::{inner['name']}")
                else:
                    self.find(inner["id"], f"{path}::{inner['name']}")
            elif kind == "module":
                self.find(child, f"{path}::{item['name']}")
            else:
                self.note(child, f"{path}::{item['name']}")

    def note(self, number, path):
        known = self.public.get(number)
        if known is None or path.count("::") < known.count("::"):
            self.public[number] = path

    def say(self, path, what):
        name = re.sub(r"\W+", "_", path.removeprefix(f"{self.name}::"))
        name = re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", name).lower()
        self.lines.append(what.replace("NAME", name, 1))

    # Types and bounds as text.

    def type(self, value):
        kind, inner = next(iter(value.items())) if isinstance(value, dict) else (value, None)
        if kind in ("primitive", "generic"):
            if inner == "never":
                return "!"
            return self.owner if inner == "Self" and self.owner else inner
        if kind == "resolved_path":
            return self.path(inner)
        if kind == "borrowed_ref":
            lifetime = inner["lifetime"] or self.elided
            mutable = "mut " if inner["is_mutable"] else ""
            of = self.type(inner["type"])
            of = f"({of})" if of.startswith("dyn ") and " + " in of else of
            return f"&{lifetime + ' ' if lifetime else ''}{mutable}{of}"
        if kind == "tuple":
            parts = ", ".join(self.type(part) for part in inner)
            return f"({parts},)" if len(inner) == 1 else f"({parts})"
        if kind == "slice":
            return f"[{self.type(inner)}]"
        if kind == "array":
            return f"[{self.type(inner['type'])}; {inner['len']}]"
        if kind == "impl_trait":
            return "impl " + self.bounds(inner) + self.sent
        if kind == "dyn_trait":
            bounds = [self.path(one["trait"]) for one in inner["traits"]]
            text = " + ".join(bounds + ([inner["lifetime"]] if inner["lifetime"] else []))
            return f"dyn {text}"
        if kind == "function_pointer":
            inputs = ", ".join(self.type(part) for _, part in inner["sig"]["inputs"])
            output = inner["sig"]["output"]
            return f"fn({inputs})" + (f" -> {self.type(output)}" if output else "")
        if kind == "qualified_path":
            of = self.type(inner["self_type"])
            return (
                f"<{of} as {self.path(inner['trait'])}>::{inner['name']}"
                if inner["trait"]
                else f"{of}::{inner['name']}"
            )
        sys.exit(f"a type that is not understood here: {kind}")

    def path(self, path):
        return self.named(path["id"], path["path"]) + self.arguments(path["args"])

    def named(self, number, written):
        """An item by the name under which everybody reaches it."""
        if number in self.public:
            return self.public[number]
        known = self.paths.get(str(number))
        if known is None:
            return written
        if known["crate_id"] == 0:
            sys.exit(f"{written} is in a public signature and cannot be named")
        name, path = known["path"][-1], home(known["path"])
        if name in PRELUDE:
            return path if path in ("std::io::Result", "std::fmt::Result") else name
        self.homes.setdefault(name, set()).add(path)
        # Of two with one name, neither is named by it alone.
        if len(self.homes[name]) > 1:
            return path
        return name

    def arguments(self, args):
        if args is None:
            return ""
        if "parenthesized" in args:
            inputs = ", ".join(self.type(part) for part in args["parenthesized"]["inputs"])
            output = args["parenthesized"]["output"]
            return f"({inputs})" + (f" -> {self.type(output)}" if output else "")
        parts = []
        for arg in args["angle_bracketed"]["args"]:
            kind, inner = next(iter(arg.items())) if isinstance(arg, dict) else (arg, None)
            lifetime = self.elided if inner == "'_" and self.elided else inner
            parts.append(lifetime if kind == "lifetime" else inner["expr"] if kind == "const" else self.type(inner))
        for constraint in args["angle_bracketed"]["constraints"]:
            binding = constraint["binding"]
            if "equality" in binding:
                parts.append(f"{constraint['name']} = {self.type(binding['equality']['type'])}")
            else:
                parts.append(f"{constraint['name']}: {self.bounds(binding['constraint'])}")
        return f"<{', '.join(parts)}>" if parts else ""

    def bounds(self, bounds):
        parts = []
        for bound in bounds:
            if "outlives" in bound:
                parts.append(bound["outlives"])
            elif "use" not in bound:
                one = bound["trait_bound"]
                higher = ", ".join(param["name"] for param in one["generic_params"])
                maybe = "?" if one["modifier"] == "maybe" else ""
                parts.append((f"for<{higher}> " if higher else "") + maybe + self.path(one["trait"]))
        return " + ".join(parts)

    def generics(self, *several):
        """Parameters and conditions of an item, and of what it stands in."""
        params, conditions = [], []
        for generics in several:
            for param in generics["params"]:
                kind, inner = next(iter(param["kind"].items()))
                if kind == "lifetime":
                    params.append(": ".join([param["name"], *inner["outlives"]]))
                elif not inner.get("is_synthetic"):
                    bounds = self.bounds(inner["bounds"])
                    params.append(f"{param['name']}: {bounds}" if bounds else param["name"])
            for predicate in generics["where_predicates"]:
                if one := predicate.get("bound_predicate"):
                    conditions.append(f"{self.type(one['type'])}: {self.bounds(one['bounds'])}")
        params.sort(key=lambda param: not param.startswith("'"))
        return params, f" where {', '.join(conditions)}" if conditions else ""

    # Items, a line each.

    def function(self, path, item, owner=None):
        function = item["inner"]["function"]
        signature = function["sig"]
        params, where = self.generics(*([owner["generics"]] if owner else []), function["generics"])
        inputs, names = [], []
        borrows = False
        is_async = function["header"]["is_async"]
        # The future can be sent to another thread if what it is made of can.
        self.sent = " + Send + Sync" if is_async else ""
        for name, kind in signature["inputs"]:
            if name == "self":
                name = "this"
                if isinstance(kind, dict) and "borrowed_ref" in kind and not kind["borrowed_ref"]["lifetime"]:
                    borrows = True
            name = re.sub(r"\W", "_", name) if name != "_" else "value"
            text = self.type(kind)
            inputs.append((name, text))
            names.append(name)
        self.sent = ""
        output = ""
        if signature["output"]:
            # What is not named in the output is borrowed from `self`.
            self.elided = "'own" if borrows else ""
            output = self.type(signature["output"])
            self.elided = ""
            if "'own" in output:
                params.insert(0, "'own")
                inputs[0] = ("this", "&'own " + inputs[0][1].removeprefix("&"))
        if is_async:
            output = f"impl Future<Output = {output or '()'}> + Send"
            bound = [
                param if param[0] == "'" else f"{param}{' +' if ':' in param else ':'} Send + Sync" for param in params
            ]
            params = bound
        arguments = ", ".join(f"{name}: {text}" for name, text in inputs)
        generics = f"<{', '.join(params)}>" if params else ""
        arrow = f" -> {output}" if output else ""
        _, _, last = path.rpartition("::")
        called = f"{self.turbofish(self.owner)}::{last}" if owner else path
        self.say(path, f"fn call_NAME{generics}({arguments}){arrow}{where} {{ {called}({', '.join(names)}) }}")

    @staticmethod
    def turbofish(text):
        return f"<{text}>" if "<" in text else text

    def field(self, path, owner, generics, field):
        item = self.item(field)
        if item is None or item["visibility"] != "public":
            return
        params, where = self.generics(generics)
        kind = self.type(item["inner"]["struct_field"])
        # Beside a lifetime of the type's own, that of the reference needs a name.
        lends = any(param.startswith("'") for param in params)
        params, mut = (["'this", *params], "&'this mut") if lends else (params, "&mut")
        params = f"<{', '.join(params)}>" if params else ""
        self.say(
            f"{path}::{item['name']}",
            f"fn field_NAME{params}(this: {mut} {owner}) -> {mut} {kind}{where} {{ &mut this.{item['name']} }}",
        )

    def variant(self, path, owner, generics, item):
        params, where = self.generics(generics)
        params = f"<{', '.join(params)}>" if params else ""
        kind = item["inner"]["variant"]["kind"]
        name = f"{path}::{item['name']}"
        inputs, built = "", name
        if "tuple" in kind:
            fields = [self.type(self.item(field)["inner"]["struct_field"]) for field in kind["tuple"]]
            inputs = ", ".join(f"v{place}: {field}" for place, field in enumerate(fields))
            built = f"{name}({', '.join(f'v{place}' for place in range(len(fields)))})"
        elif "struct" in kind:
            fields = [self.item(field) for field in kind["struct"]["fields"]]
            inputs = ", ".join(f"{field['name']}: {self.type(field['inner']['struct_field'])}" for field in fields)
            built = f"{name} {{ {', '.join(field['name'] for field in fields)} }}"
        self.say(name, f"fn build_NAME{params}({inputs}) -> {owner}{where} {{ {built} }}")

    def data(self, path, kind, inner):
        """A struct or an enum, its traits, its fields or variants, its methods."""
        names = [param["name"] for param in inner["generics"]["params"]]
        owner = path + (f"<{', '.join(names)}>" if names else "")
        self.traits(path, owner, inner)
        if kind == "struct" and isinstance(inner["kind"], dict):
            fields = inner["kind"].get("tuple") or inner["kind"].get("plain", {}).get("fields", [])
            for field in fields:
                self.field(path, owner, inner["generics"], field)
        for variant in inner.get("variants", []):
            self.variant(path, owner, inner["generics"], self.item(variant))
        for number in inner["impls"]:
            block = self.item(number)["inner"]["impl"]
            if block["trait"] is None:
                self.owner = self.type(block["for"])
                for member in block["items"]:
                    item = self.item(member)
                    if item["visibility"] != "public":
                        continue
                    if "function" in item["inner"]:
                        self.function(f"{path}::{item['name']}", item, block)
                    else:
                        self.constant(f"{path}::{item['name']}", item["inner"]["assoc_const"]["type"])
                self.owner = ""

    def traits(self, path, owner, inner):
        found = []
        generics = inner["generics"]
        for number in inner["impls"]:
            item = self.item(number)
            block = item["inner"]["impl"] if item else None
            if block is None or block["trait"] is None or block["blanket_impl"] or block["is_negative"]:
                continue
            name = block["trait"]["path"].rpartition("::")[2]
            # Whether a generic type may be sent depends on its parameters.
            if name in UNTOLD or (inner["generics"]["params"] and name in ("Send", "Sync")):
                continue
            # `Debug` may ask more of the parameters than the type does.
            if len(block["generics"]["params"]) == len(generics["params"]) > 0:
                generics = block["generics"]
            self.owner = owner
            higher = [param["name"] for param in block["generics"]["params"] if "lifetime" in param["kind"]]
            written = self.path(block["trait"])
            self.owner = ""
            found.append(f"for<{', '.join(higher)}> {written}" if any(name in written for name in higher) else written)
        bounds = " + ".join(sorted(set(found)))
        if inner["generics"]["params"]:
            params, where = self.generics(generics)
            self.say(
                path, f"fn type_NAME<{', '.join(params)}>(this: {owner}) -> impl {bounds or 'Sized'}{where} {{ this }}"
            )
        else:
            self.say(path, f"fn type_NAME() where {owner}: {bounds or 'Sized'} {{}}")

    def constant(self, path, kind):
        # More may come into an array.
        if "array" in kind:
            text, value = f"&[{self.type(kind['array']['type'])}]", f"&{path}"
        else:
            text, value = self.type(kind), path
        text = re.sub(r"&(?!')", "&'static ", text)
        self.say(path, f"fn read_NAME() -> {text} {{ {value} }}")

    def trait(self, path, inner):
        """A program that implements it has every method, and needs no other."""
        members = []
        for number in inner["items"]:
            item = self.item(number)
            function = item["inner"]["function"]
            self.owner = "Self"
            params, where = self.generics(function["generics"])
            inputs = []
            for place, (name, kind) in enumerate(function["sig"]["inputs"]):
                text = self.type(kind)
                inputs.append(text.replace("Self", "self") if name == "self" else f"_v{place}: {text}")
            output = function["sig"]["output"]
            text = self.type(output) if output else ""
            self.owner = ""
            body = "std::future::pending()" if text.startswith("impl ") and "Future<" in text else "unreachable!()"
            generics = f"<{', '.join(params)}>" if params else ""
            arrow = f" -> {text}" if text else ""
            members.append(f"fn {item['name']}{generics}({', '.join(inputs)}){arrow}{where} {{ {body} }}")
        needed = [bound["trait_bound"]["trait"]["path"] for bound in inner["bounds"] if "trait_bound" in bound]
        own = "#[derive(Debug)] struct Own" if any(name.endswith("Debug") for name in needed) else "struct Own"
        self.say(path, f"fn implement_NAME() {{ {own}; impl {path} for Own {{ {' '.join(members)} }} }}")

    def write(self):
        """The whole text. The first of two rounds finds the names that are taken twice."""
        self.items()
        self.lines = []
        self.items()
        uses = sorted(path for paths in self.homes.values() for path in paths if len(paths) == 1)
        return "\n".join([HEAD, *(f"use {path};" for path in uses), "", *self.lines, ""])

    def items(self):
        for number, path in sorted(self.public.items(), key=lambda pair: pair[1]):
            item = self.item(number)
            if item is None:
                self.say(path, f"fn type_NAME(this: {path}) -> impl Sized {{ this }}")
                continue
            kind, inner = next(iter(item["inner"].items()))
            if kind in ("struct", "enum"):
                self.data(path, kind, inner)
            elif kind == "function":
                self.function(path, item)
            elif kind == "trait":
                self.trait(path, inner)
            elif kind in ("constant", "static"):
                self.constant(path, inner["type"])
            elif kind == "type_alias":
                self.say(path, f"fn type_NAME(this: {path}) -> {self.type(inner['type'])} {{ this }}")
            else:
                sys.exit(f"{path}: a {kind} is not understood here")


def main():
    with open(sys.argv[1], encoding="utf-8") as file:
        document = json.load(file)
    if document["format_version"] != FORMAT:
        print(f"rustdoc's format is {document['format_version']}, not {FORMAT}", file=sys.stderr)
    sys.stdout.write(Library(document).write())


if __name__ == "__main__":
    main()
