"""Builds the images in docker/ with the suite's daemon, without a registry or a network.

As a program, it writes the small image to an archive, for tests/kubernetes/run.
"""

import argparse
import pathlib
import shutil
import tempfile
import time

from daemon import Daemon, ask, docker, run
from resp import Failed, expect

DOCKER = pathlib.Path(__file__).resolve().parents[2] / "docker"
BASE = "quorate-suite-base"
NAME = "quorate-suite"
BUILD_SECONDS_MAX = 60
# C libraries, the shell and the CA certificates.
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


def check_prebuilt(quorate):
    """The Debian-based image runs the binary."""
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
