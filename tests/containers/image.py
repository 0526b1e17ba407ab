"""Builds the images in docker/ with the suite's daemon, without a registry or a network.

As a program, it writes the small image to an archive, for tests/kubernetes/run.
"""

import argparse
import pathlib
import re
import shutil
import tempfile
import time

from daemon import Daemon, ask, docker, run
from resp import Failed, expect

ROOT = pathlib.Path(__file__).resolve().parents[2]
DOCKER = ROOT / "docker"
BASE = "quorate-suite-base"
NAME = "quorate-suite"
BUILD_SECONDS_MAX = 60
# C libraries, the shell, the CA certificates and the licences.
OVERHEAD_BYTES_MAX = 6 << 20


def build_with(files, *arguments):
    with tempfile.TemporaryDirectory() as context:
        for name, source in files.items():
            shutil.copy(source, pathlib.Path(context) / name)
        docker("build", "--network=none", *arguments, context, seconds=300)


def import_base(archive):
    """The base gets this machine's CA certificates, which the Dockerfiles would otherwise download."""
    docker("import", archive, f"{BASE}-plain", seconds=300)
    with tempfile.NamedTemporaryFile("w") as dockerfile:
        dockerfile.write(f"FROM {BASE}-plain\nCOPY ca-certificates.crt /etc/ssl/certs/\n")
        dockerfile.flush()
        files = {"Dockerfile": dockerfile.name, "ca-certificates.crt": "/etc/ssl/certs/ca-certificates.crt"}
        build_with(files, f"--tag={BASE}")


def extract(name: str, source: str, directory: str) -> pathlib.Path:
    """Copies a directory out of an image."""
    container = docker("create", "--network=none", name, "unused")
    docker("cp", f"{container}:{source}", directory)
    docker("rm", "--volumes", container)
    return pathlib.Path(directory, pathlib.Path(source).name)


def check_notices(name: str, quorate: pathlib.Path) -> None:
    with tempfile.TemporaryDirectory() as directory:
        run(ROOT / "tests/packaging/notices", quorate, extract(name, "/usr/share/licenses/quorate", directory))


def check_system_licences(name: str) -> None:
    """The small image names the packages that it has files of, and has their licences."""
    files = ["/usr/share/common-licenses/LGPL-2.1", "/etc/os-release"]
    for package in ("libc6", "libgcc-s1", "dash"):
        files += [f"/usr/share/doc/{package}/copyright", f"/var/lib/dpkg/status.d/{package}"]
    script = 'for file; do [ -s "$file" ] || echo "$file"; done'
    missing = docker("run", "--rm", "--network=none", "--entrypoint=/bin/sh", name, "-c", script, "sh", *files)
    expect("the missing files", "", missing)


def check_context(quorate: pathlib.Path) -> None:
    """The build from source needs a registry. Its context must have the embedded files, and give the notices."""
    name = f"{NAME}-context"
    with tempfile.TemporaryDirectory() as directory:
        dockerfile = pathlib.Path(directory, "Dockerfile")
        dockerfile.write_text("FROM scratch\nCOPY . /src\n")
        docker("build", "--network=none", f"--file={dockerfile}", f"--tag={name}", ROOT, seconds=300)
        context = extract(name, "/src", directory)
        for source in context.glob("crates/*/src/**/*.rs"):
            for file in re.findall(r'include_(?:str|bytes)!\("(.*?)"\)', source.read_text()):
                if not (source.parent / file).exists():
                    raise Failed(f"{source.relative_to(context)} includes {file}, which .dockerignore excludes")
        run("python3", "-B", context / "packaging/notices", context / "licenses", seconds=300)
        run("install", "-m", "644", *context.glob("LICENSE-*"), context / "licenses")
        run(ROOT / "tests/packaging/notices", quorate, context / "licenses")


def check_prebuilt(quorate):
    """The Debian-based image runs the binary, and has the notices if they are next to the binary."""
    runtime, name = f"{NAME}-runtime", f"{NAME}-prebuilt"
    build_with(
        {"Dockerfile": DOCKER / "Dockerfile"},
        "--target=runtime",
        f"--build-arg=RUNTIME_BASE={BASE}",
        f"--tag={runtime}",
    )
    files = {"Dockerfile": DOCKER / "prebuilt.Dockerfile", "quorate": quorate}
    build_with(files, f"--build-arg=RUNTIME={runtime}", f"--tag={name}")
    expect("the binary's name", "quorate", docker("run", "--rm", "--network=none", name, "--version").split()[0])
    with tempfile.TemporaryDirectory() as directory:
        run(ROOT / "packaging/install-notices", directory, seconds=300)
        files.update((path.name, path) for path in pathlib.Path(directory).iterdir())
        build_with(files, f"--build-arg=RUNTIME={runtime}", f"--tag={name}")
    check_notices(name, quorate)


def build(package, name):
    """Builds the small image, and checks its size. Returns the duration in seconds."""
    start = time.monotonic()
    files = {"Dockerfile": DOCKER / "package.Dockerfile", package.name: package}
    build_with(files, f"--build-arg=BASE={BASE}", f"--tag={name}")
    seconds = time.monotonic() - start
    size = ask(f"/images/{name}/json")["Size"]
    listing = run("dpkg-deb", "--contents", package).splitlines()
    binary = next(int(line.split()[2]) for line in listing if line.endswith("./usr/bin/quorate"))
    print(
        f"image: built in {seconds:.0f} s; {size / 1e6:.1f} MB, of which the binary is {binary / 1e6:.1f} MB",
        flush=True,
    )
    if size - binary > OVERHEAD_BYTES_MAX:
        raise Failed(f"the image has {size - binary} bytes besides the binary: expected at most {OVERHEAD_BYTES_MAX}")
    return seconds


def main():
    parser = argparse.ArgumentParser()
    for name in ("--package", "--base", "--work", "--output"):
        parser.add_argument(name, type=pathlib.Path, required=True)
    parser.add_argument("--name", required=True)
    parser.add_argument("--timed", choices=("yes", "no"), required=True)
    args = parser.parse_args()
    with Daemon(args.work):
        import_base(args.base)
        seconds = build(args.package, args.name)
        if args.timed == "yes" and seconds > BUILD_SECONDS_MAX:
            raise Failed(f"the image took {seconds:.0f} s to build: expected at most {BUILD_SECONDS_MAX} s")
        docker("save", "--output", args.output, args.name, seconds=300)


if __name__ == "__main__":
    main()
