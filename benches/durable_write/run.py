#!/usr/bin/env python3
"""Compares the latency of a single durable write with its physical limit and with etcd, in one interleaved run.

One client on the leader's host writes a 128-byte value at a time to three nodes with default settings. The limit is one
round trip between two nodes, plus one durable write of a block to an allocated file on a node's volume.

    local  this machine's disk, which the nodes share
    slow   a device for each node that takes 1 ms per write (slow_device.c), with ext4 and a journal

Prints the median and the range of the rounds. Needs Debian, root, FUSE, 3 GiB of memory, and 50 ports from --port.
Installs etcd from conda-forge into QUORATE_CACHE or `target`.
"""

import argparse
import collections
import functools
import os
import pathlib
import signal
import statistics
import subprocess
import sys
from collections.abc import Callable
from typing import Any

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from awake import cpus_awake
from conditions import ENVIRONMENTS, Conditions, durable_write_us
from harness import Cluster, Process, Servers, http, until
from harness.volume import Unsupported, journaled_volume
from servers import Testbed, bench, spread, table

ROOT = pathlib.Path(__file__).resolve().parents[2]
ETCD = pathlib.Path(os.getenv("QUORATE_CACHE") or ROOT / "target") / "tools/etcd"
DEVICES = {"local": "this machine's disk", "slow": "1 ms per write"}
SLOW_WRITE_US, SLOW_DEVICE_BYTES = 1000, 2 << 30
NODES = (1, 2, 3)
VALUE_BYTES = 128
# etcd's PutRequest in Protocol Buffers: the key `key`, and a value of 128 bytes.
PUT_REQUEST = b"\x0a\x03key\x12\x80\x01" + b"x" * VALUE_BYTES


def slow_volumes(devices: Servers, servers: Testbed) -> list[pathlib.Path]:
    """A volume for each node. They are unmounted when `servers` have stopped, so `devices` must outlive those."""
    if not os.access("/dev/fuse", os.W_OK) or os.geteuid():
        raise Unsupported("the slow device needs root and /dev/fuse")
    program, source = devices.directory / "slow_device", pathlib.Path(__file__).with_name("slow_device.c")
    subprocess.run(["cc", "-O2", "-Wall", "-Wextra", "-std=gnu2x", "-o", program, source, "-lfuse3"], check=True)

    def mount(node: int) -> pathlib.Path:
        image = devices.directory / f"device-{node}"
        with image.open("wb") as file:
            file.truncate(SLOW_DEVICE_BYTES)
        device = Process(devices, image.name, program, image, SLOW_WRITE_US)
        until("the slow device", lambda: device.check() or image.stat().st_dev != image.parent.stat().st_dev)
        return servers.cleanup.enter_context(journaled_volume(devices.directory / f"volume-{node}", image=image))

    return [mount(node) for node in NODES]


def quorate_us(quorate: str, cluster: Cluster, writes: int) -> float:
    load = f"--mix set --keys 1 --size {VALUE_BYTES} -c 1 -n {writes}"
    total = bench(quorate, cluster.leader().port, *load.split())["total"]
    if total["ok"] != writes:
        sys.exit(f"Quorate acknowledged {total['ok']} writes: expected {writes}")
    return total["delays"]["p50"] * 1e3


def etcd_us(directory: pathlib.Path, port: int, writes: int) -> float:
    """Uses gRPC, as etcd's clients do. Its JSON gateway would add a hop."""

    def status(url: str) -> dict[str, Any]:
        return http(f"{url}/v3/maintenance/status", "POST", {})

    def leads(url: str) -> bool:
        member = status(url)
        return member.get("leader") == member["header"]["member_id"]

    urls = [f"http://127.0.0.1:{port + node - 1}" for node in NODES]
    leader = until("etcd's leader", lambda: next(filter(leads, urls), None), retry=(OSError,))
    request, log = directory / "request", directory / "latencies"
    request.write_bytes(len(PUT_REQUEST).to_bytes(5, "big") + PUT_REQUEST)
    log.unlink(missing_ok=True)
    revision = int(status(leader)["header"]["revision"])
    load = ["-n", str(writes), "-d", request, "-H", "content-type: application/grpc", f"--log-file={log}"]
    subprocess.run(["h2load", *load, f"{leader}/etcdserverpb.KV/Put"], stdout=subprocess.DEVNULL, check=True)
    if (applied := int(status(leader)["header"]["revision"]) - revision) != writes:
        sys.exit(f"etcd applied {applied} writes: expected {writes}")
    return statistics.median(int(line.split()[2]) for line in log.read_text().splitlines())


def start(servers: Testbed, volumes: list[pathlib.Path], options: argparse.Namespace) -> dict[str, Callable[[], float]]:
    """Starts the clusters. Returns a function for each row, which measures a median latency in µs."""
    for node, volume in zip(NODES, volumes, strict=True):
        for name in ("Quorate", "before", "etcd"):
            (volume / name).mkdir(0o700, parents=True)
            (servers.directory / f"{name}-{node}").symlink_to(volume / name)
    network, probe = Conditions(servers, ENVIRONMENTS["local"], options.port), volumes[0] / "probe"
    rows = {"limit": lambda: network.round_trip_us() + durable_write_us(probe, options.writes)}
    for name, binary, port in (
        ("Quorate", options.quorate, options.port),
        ("before", options.before, options.port + 10),
    ):
        if binary:
            cluster = network.cluster(binary, port, name=name)
            rows[name] = functools.partial(quorate_us, options.quorate, cluster, options.writes)
    servers.etcd(options.port + 20, ETCD / "bin/etcd")
    return rows | {"etcd": functools.partial(etcd_us, servers.directory, options.port + 20, options.writes)}


def measure(device: str, options: argparse.Namespace) -> dict[str, list[float]]:
    latencies = collections.defaultdict(list)
    with Servers(stop_signal=signal.SIGTERM) as devices, Testbed() as servers:
        local = [servers.directory / f"volume-{node}" for node in NODES]
        rows = list(start(servers, slow_volumes(devices, servers) if device == "slow" else local, options).items())
        # The warm-up, during which the nodes finish allocating their logs.
        for _, latency in rows:
            latency()
        with cpus_awake():
            for number in range(options.rounds):
                # The order rotates, so that no row always runs first.
                first = number % len(rows)
                for name, latency in rows[first:] + rows[:first]:
                    latencies[name].append(latency())
    if device == "slow" and (fastest := min(map(min, latencies.values()))) < SLOW_WRITE_US:
        sys.exit(f"a durable write took {fastest:.0f} µs on the slow device: expected at least {SLOW_WRITE_US} µs")
    return latencies


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate", metavar="BINARY")
    parser.add_argument("--before", metavar="BINARY", help="an older binary to compare with")
    parser.add_argument("--devices", nargs="+", choices=DEVICES, default=list(DEVICES))
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--writes", type=int, default=500, help="per round")
    parser.add_argument("--port", type=int, default=29501)
    options = parser.parse_args()
    if options.rounds < 1 or options.writes < 1:
        parser.error("expected at least 1 round, of at least 1 write")
    subprocess.run([ROOT / "tests/packages", "e2fsprogs", "gcc", "libfuse3-dev", "nghttp2-client"], check=True)
    subprocess.run([ROOT / "packaging/conda-packages", ETCD, "etcd"], check=True)
    rows = []
    for device in options.devices:
        try:
            latencies = measure(device, options)
        except Unsupported as reason:
            print(f"NOT RUN: {DEVICES[device]}: {reason}")
            continue
        for name, values in latencies.items():
            ratios = [value / limit for value, limit in zip(values, latencies["limit"], strict=True)]
            ratio = f"{statistics.median(ratios):.2f}× ({min(ratios):.2f}–{max(ratios):.2f})"
            rows.append([DEVICES[device], name, spread(values), "" if name == "limit" else ratio])
    print(table(["device", "write", "p50 latency, µs", "ratio to the limit"], rows))
    version = subprocess.check_output([ETCD / "bin/etcd", "--version"], text=True).split()[2]
    print(f"Measured in {options.rounds} rounds of {options.writes} writes, with etcd {version}.")


main()
