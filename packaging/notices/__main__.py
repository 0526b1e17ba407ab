"""Writes the third-party notices and a CycloneDX SBOM for the binary that these sources build.

The input is Cargo's own dependency graph and the licence files of the crates. cargo-cyclonedx is no substitute: it
omits Lua, jemalloc, zstd, BoringSSL and the standard library, adds crates of disabled features, and writes the
checkout's path into the SBOM.

Exits with status 77 if Cargo cannot list the dependencies, or if the sources have another version.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import sys
import time
import uuid
from pathlib import Path

from components import RUST_NOTICES, Component, Incomplete, Unavailable, find, rust_notices

INTRODUCTION = """\
Third-party notices for Quorate {version}

The binary `quorate` is built from the following components. Each entry refers to its licence texts and notices by
number. The texts follow the list.
"""


def notices(components: list[Component]) -> str:
    lines = [INTRODUCTION.format(version=components[0].version)]
    # Most crates have the same texts, apart from white space.
    texts: dict[str, tuple[int, str]] = {}
    for component in components:
        lines += [f"{component.name} {component.version}", f"    Licence: {component.licence}"]
        details = {"Authors": ", ".join(component.authors), "Source": component.source, "Note": component.note}
        lines += [f"    {label}: {value}" for label, value in details.items() if value]
        for file, text in component.texts.items():
            number, _ = texts.setdefault(" ".join(text.split()), (len(texts) + 1, text))
            lines.append(f"    Text {number}: {file}")
        lines.append("")
    for number, text in texts.values():
        lines += [f"======== Text {number} ========", "", text.strip("\n"), ""]
    return "\n".join(lines)


def sbom_entry(component: Component, kind: str) -> dict[str, object]:
    entry = {
        "type": kind,
        "bom-ref": component.purl,
        "name": component.name,
        "version": component.version,
        "author": ", ".join(component.authors),
        "scope": "required" if component.linked else "excluded",
        "licenses": [{"expression": component.licence}],
        "purl": component.purl,
        "cpe": component.cpe,
        "hashes": component.sha256 and [{"alg": "SHA-256", "content": component.sha256}],
        "externalReferences": component.source and [{"type": "website", "url": component.source}],
    }
    return {key: value for key, value in entry.items() if value}


def sbom(components: list[Component]) -> str:
    """The same sources, toolchain and SOURCE_DATE_EPOCH give the same document."""
    created = time.gmtime(int(os.environ.get("SOURCE_DATE_EPOCH") or time.time()))
    content = {
        "version": 1,
        "metadata": {
            "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", created),
            "component": sbom_entry(components[0], "application"),
        },
        "components": [sbom_entry(component, "library") for component in components[1:]],
        "dependencies": [{"ref": each.purl, "dependsOn": sorted(each.dependencies)} for each in components],
    }
    serial = uuid.uuid5(uuid.NAMESPACE_URL, json.dumps(content))
    header = {"bomFormat": "CycloneDX", "specVersion": "1.5", "serialNumber": serial.urn}
    return json.dumps({**header, **content}, indent=1) + "\n"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("version", nargs="?", help="the version of the binary")
    args = parser.parse_args()
    try:
        components = find()
        if args.version not in (None, components[0].version):
            raise Unavailable(f"the binary has version {args.version}, and the sources {components[0].version}")
    except (Unavailable, Incomplete) as error:
        print(f"cannot write the third-party notices: {error}", file=sys.stderr)
        return 77 if isinstance(error, Unavailable) else 1
    args.directory.mkdir(parents=True, exist_ok=True)
    (args.directory / "THIRD-PARTY-NOTICES.txt").write_text(notices(components), encoding="utf-8")
    (args.directory / "sbom.cdx.json").write_text(sbom(components), encoding="utf-8")
    if path := rust_notices():
        shutil.copyfile(path, args.directory / RUST_NOTICES)
    return 0


if __name__ == "__main__":
    sys.exit(main())
