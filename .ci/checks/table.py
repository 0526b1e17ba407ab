"""The steps of the gate and of the release check. They start in this order, as far as their needs and loads allow."""

import dataclasses
from collections.abc import Iterable
from typing import Any

from step import ROOT, SLOTS, Level, Load, Step

RELEASES = sorted(
    (file.parent.name for file in ROOT.glob("tests/released/*/version.json")),
    key=lambda version: [int(number) for number in version.split(".")],
)
DEBUG_BINARY, DIST_BINARY = "target/debug/quorate", "target/dist/stripped/quorate"

PACKAGES, COMPILED, SIMULATION_BUILD = "Debian packages", "compile the tests", "simulation build"
SUITE_PACKAGES, DIST_BUILD, FUZZER_BUILD = "Debian packages for the long suites", "dist build", "fuzzer build"
# The newest release with which a node refuses to share a cluster.
TOO_OLD = "0.6.0"
RELEASE_BUILD, TOO_OLD_BUILD = f"build {RELEASES[-1]}", f"build {TOO_OLD}"
SIMULATION = "cargo test --workspace --locked --test simulation"
OPTIMISED_SIMULATION = "cargo test --profile simulation --locked -p quorate-testkit --test simulation"
DIFFERENTIAL = {"DIFFERENTIAL": "target/debug/examples/differential"}

# The areas of the product. A step lists those that it is most likely to find a bug in.
PRODUCT = ("crates/", "packaging/", "docker/", "Cargo.", ".cargo/")
COMMANDS = ("crates/commands/", "crates/keyspace/", "crates/resp/")
SCRIPTS = ("crates/script/", "crates/lua/", "crates/commands/src/scripting/")
CLIENTS = ("crates/connection/", "crates/engine/src/session/", "crates/engine/src/clients/", "crates/server/src/resp/")
ROLES = (
    "crates/server/src/sentinel/",
    "crates/server/src/cluster",
    "crates/engine/src/session/info/",
    "crates/engine/src/session/roles.rs",
    "crates/engine/src/parts/status",
)
MEMORY = ("crates/engine/src/host/", "crates/engine/src/parts/memory", "crates/engine/src/clients/memory/")
BACKUP = (
    "crates/archive/",
    "crates/recovery/",
    "crates/replay/",
    "crates/server/src/archiver/",
    "crates/cli/src/undo/",
)
MONITORING = ("crates/server/src/doctor/", "crates/server/src/metrics", "packaging/prometheus/", "docs/runbook.md")
ADMIN = ("crates/server/src/admin/", "crates/server/src/inspect/")
HOSTS = ("crates/cli/src/setup/", "packaging/", "docker/")
CHART = ("packaging/helm/", "crates/engine/src/services/")
MIGRATION = ("crates/migrate/", "crates/commands/src/rdb/")
LIBRARY = ("crates/node/", "crates/engine/src/node/", "crates/tls/", "Cargo.")


def group(members: Iterable[Step], *needs: str, **common: Any) -> list[Step]:
    return [dataclasses.replace(step, needs=(*needs, *step.needs), **common) for step in members]


def root_step(name: str, timeout: int, command: str, **more: Any) -> Step:
    return Step(name, timeout, command, needs_root=True, **more)


def start() -> list[Step]:
    packages = "gcc libc6-dev make python3 python3-pip python3-redis redis-server shellcheck"
    first = [
        Step("format", 60, ".ci/lint fmt"),
        Step(PACKAGES, 1200, f"tests/packages {packages}"),
        Step(COMPILED, 3000, "cargo test --workspace --locked --no-run", needs=(PACKAGES,)),
    ]
    return [
        *group(first, load=Load.ALONE, is_fatal=True),
        Step(
            "tests",
            3000,
            "cargo test --workspace --locked --no-fail-fast",
            slots=SLOTS,
            needs=(COMPILED,),
        ),
    ]


def linters() -> list[Step]:
    return [
        Step("clippy", 3000, ".ci/lint clippy"),
        Step("rustdoc", 2400, ".ci/lint doc"),
        Step("simulation: more seeds", 2400, SIMULATION, variables={"QUORATE_SEEDS": "41..300"}),
        Step("simulation: quick mutations", 1200, f"{SIMULATION} -- mutations quick"),
        Step("the manual's site and links", 1200, "tests/docs/links"),
        Step("script linters", 600, ".ci/lint scripts"),
        Step("cargo-deny", 1800, ".ci/lint deny"),
    ]


def builds() -> list[Step]:
    # The packages ship no line tables, and several suites copy the binary into images or onto a tmpfs.
    strip = f"mkdir -p target/dist/stripped && strip --strip-debug -o {DIST_BINARY} target/pgo/quorate"
    return [
        Step(DIST_BUILD, 9000, f"packaging/portable packaging/build-pgo && {strip}", is_fatal=True),
        Step(RELEASE_BUILD, 5400, "tests/released/build"),
        Step(TOO_OLD_BUILD, 5400, f"tests/released/build {TOO_OLD}"),
    ]


def long_computations() -> list[Step]:
    benches = " ".join(f"--bench={name}" for name in ("apply", "codec", "cow_tree", "keyspace", "log"))
    simulated = (SIMULATION_BUILD,)
    return [
        Step("the fuzz target compiles", 3600, "fuzz/run check"),
        Step("macOS type-check", 3600, "tests/platforms/macos", area=("crates/storage/src/disk/", "Cargo.")),
        Step(
            "the micro-benchmarks run", 3600, f"cargo test --workspace --locked {benches}", area=("benches/benches/",)
        ),
        Step(SIMULATION_BUILD, 7200, f"{OPTIMISED_SIMULATION} --no-run"),
        Step(
            "simulation: all mutations",
            3600,
            f"{OPTIMISED_SIMULATION} -- mutations",
            needs=simulated,
            area=("crates/testkit/", "crates/mutations/", *CLIENTS),
        ),
    ]


def release_computations() -> list[Step]:
    """The release check resumes between steps, so the seeds are many steps."""
    seeds = [
        Step(
            f"simulation: seeds {first} to {first + 1999}",
            3600,
            OPTIMISED_SIMULATION,
            variables={"QUORATE_SEEDS": f"{first}..{first + 2000}"},
            needs=(SIMULATION_BUILD,),
        )
        for first in range(1, 20000, 2000)
    ]
    return [
        *seeds,
        Step(
            "simulation: site runs",
            3600,
            f"{OPTIMISED_SIMULATION} -- sites",
            variables={"QUORATE_SEEDS": "1792"},
            needs=(SIMULATION_BUILD,),
        ),
        Step(FUZZER_BUILD, 7200, "fuzz/run build"),
        Step("guided fuzzing", 5400, "fuzz/run all 3000", needs=(FUZZER_BUILD,), summary_lines=100),
    ]


def quick_suites() -> list[Step]:
    """Each has its own ports or its own network namespace. The longest are first."""
    # One step, because both use the same ports.
    released = (
        f'python3 -B tests/released/check.py "$QUORATE" tests/released/{RELEASES[-1]}/*/ && '
        f'python3 -B tests/released/voter_gone.py "$QUORATE" tests/released/{RELEASES[0]}/killed/'
    )
    differential = [
        Step(
            f"random commands, compared with {server}",
            1200,
            "tests/differential/run",
            variables=DIFFERENTIAL | {"SERVER": server, "REDIS_PORT": str(port)},
        )
        for port, server in enumerate(("redis-7.0", "redis-8.2", "valkey-9"), 16501)
    ]
    return [
        Step("data of the last release, and of the first", 1200, released),
        root_step("memory stress test", 1200, "tests/memory/run"),
        Step("import: expiries", 1200, "tests/migration/expiries"),
        Step("TLS with stock clients", 1200, "tests/tls/run"),
        root_step("stock clients", 1200, "tests/clients/run"),
        *differential,
        Step("times and idle times, compared with Redis", 1200, "tests/differential/properties"),
        root_step("random pipelines, compared with Redis", 1200, "tests/pipelines/run"),
        Step("MIGRATE", 1200, "tests/dump/migrate"),
        Step("DUMP and RESTORE", 1200, "tests/dump/run"),
        Step("leader crashes", 1200, "tests/chaos/deaths"),
        root_step("admin API: access and audit trail", 1200, "tests/admin/run access"),
        Step("command metadata, compared with Redis", 1200, "tests/commands/run"),
        Step("Helm chart: templates and values", 1200, "tests/kubernetes/templates"),
        Step("alert rules and dashboard", 1200, "tests/monitoring/run rules"),
        Step("bug report", 1200, "tests/monitoring/run report"),
        Step("tests of the release check", 600, "python3 -B .ci/checks/tests.py"),
    ]


def long_suites() -> list[Step]:
    """The longest are first."""
    libraries, manual, last = "tests/clients/libraries/run", (*HOSTS, "docs/"), (RELEASE_BUILD,)
    return [
        Step("cargo package and cargo install", 3600, "tests/packaging/cargo", area=LIBRARY),
        Step("comparison with the last release", 3000, "tests/released/compare/run", needs=last, area=PRODUCT),
        root_step("power cuts", 3600, "tests/durability/run power-cuts"),
        root_step("monitoring: no false alarms", 1200, "tests/monitoring/run workloads", area=MONITORING),
        root_step("Helm chart: upgrades and rollbacks", 2400, "tests/kubernetes/upgrades", area=CHART),
        root_step("the example service under faults", 3600, "tests/service/run", area=(*LIBRARY, "examples/")),
        Step("model of the level memory", 1200, "tests/model/run"),
        root_step(
            "monitoring: causes in clients, data and hosts", 1800, "tests/monitoring/run causes", area=MONITORING
        ),
        root_step("monitoring: restarts and a slow disk", 1200, "tests/monitoring/run advice", area=MONITORING),
        # It runs several sites at once, which makes the doctor of a suite beside it report a slow network.
        root_step("health checks of HAProxy and Sentinel clients", 3600, "tests/health/run", area=ROLES, slots=SLOTS),
        root_step("point-in-time restore: MinIO", 1200, "tests/backup/run minio", area=BACKUP),
        root_step("point-in-time restore: directory", 1200, "tests/backup/run directory", area=BACKUP),
        root_step("archive: a corrupt newest segment", 600, "tests/backup/run corrupt", area=BACKUP),
        root_step("containers", 1200, "tests/containers/run", area=HOSTS),
        root_step("packages", 1200, "tests/packaging/run", area=(*PRODUCT, "docs/")),
        Step("release artefacts and symbol versions", 1200, "tests/packaging/release", area=HOSTS),
        root_step("applications during failover", 1200, "tests/programs/run", area=(*CLIENTS, *SCRIPTS)),
        root_step("client libraries during failover", 1200, libraries, area=(*CLIENTS, *ROLES)),
        root_step(
            "sites: load balancers, Sentinel clients, power failures", 1200, "tests/sites/run --timed no", area=ROLES
        ),
        root_step("commands in the manual", 1200, "tests/docs/run", area=manual),
        root_step("procedures of the manual in random order", 1800, "tests/docs/run --seed 1 --seed 2", area=manual),
        root_step("two sites", 1200, "tests/docs/run --two-sites", area=(*manual, *PRODUCT)),
        root_step("the systemd unit", 1200, "tests/docs/run --unit", area=HOSTS),
        root_step("system calls of the log", 1200, "tests/durability/run system-calls"),
        root_step("fallbacks for macOS, on Linux", 600, "tests/platforms/fallbacks", area=MEMORY),
        root_step("search in the manual", 1200, "tests/docs/search", area=("docs/",)),
        root_step("host faults", 1200, "tests/chaos/hosts", area=("packaging/quorate-break",)),
        Step(
            "eviction, compared with Redis", 1200, "tests/differential/eviction", variables=DIFFERENTIAL, area=COMMANDS
        ),
        root_step("random pipelines, more seeds", 2400, "tests/pipelines/run --seed 1001 --count 2000", area=CLIENTS),
        Step("consistency under faults", 1200, "tests/chaos/run", area=(*CLIENTS, "crates/chaos/", "crates/history/")),
        Step("import: all source versions", 1200, "tests/migration/sources", area=MIGRATION),
        Step("import: managed servers", 1200, "tests/migration/scan", area=MIGRATION),
        Step("import and export", 1200, "tests/migration/run", area=MIGRATION),
        Step("import of users and settings, export to a server", 1200, "tests/migration/round-trip", area=MIGRATION),
        root_step("web console", 1200, "tests/console/run", area=ADMIN),
        root_step("admin API: OpenAPI and schemathesis", 1200, "tests/admin/run schema", area=ADMIN),
        Step(
            "a benchmark for every command", 1200, 'benches/commands/run.py --quorate "$QUORATE" --check', area=COMMANDS
        ),
        Step("scripts: Lua's assertions and AddressSanitizer", 2400, "tests/lua-checks/run", area=SCRIPTS),
        Step(
            "import: expiries, more seeds",
            1200,
            "tests/migration/expiries",
            variables={"QUORATE_LONG": "1"},
            area=MIGRATION,
        ),
    ]


def long_runs() -> list[Step]:
    def hours(load: str, slots: int) -> list[Step]:
        name, command = f"an hour of faults: level {{}}, {load} load", f"tests/chaos/hour {{}} {load}"
        return [root_step(name.format(level), 4200, command.format(level), slots=slots) for level in ("disk", "memory")]

    return [
        Step("a thousand leader crashes", 5400, "tests/chaos/deaths 1000"),
        *hours("light", 1),
        *hours("full", SLOTS // 2),
    ]


def timed_suites() -> list[Step]:
    libraries = "tests/clients/libraries/run"
    stress_tests = [
        root_step(
            f"memory stress test: {limit} MiB",
            600 + 3 * limit,
            f"tests/memory/run --long --limit {limit} --seed {seed}",
            area=MEMORY,
        )
        for seed, limit in enumerate((256, 512, 1024, 2048), 2)
    ]
    return [
        Step("Redis' test suite", 3600, "tests/redis-suite/run", area=(*COMMANDS, *SCRIPTS, *CLIENTS)),
        root_step("monitoring: faults and a healthy cluster", 1800, "tests/monitoring/run faults", area=MONITORING),
        root_step("sites: failover time", 1200, "tests/sites/run --timed yes", area=ROLES),
        root_step("undo of a million keys", 1200, "tests/backup/run undo", area=BACKUP),
        root_step("Kubernetes", 3000, "tests/kubernetes/run", area=CHART),
        root_step(
            "scripts of libraries on large data",
            2400,
            "tests/programs/run large",
            variables={"PROGRAM_MAX": "600"},
            area=SCRIPTS,
        ),
        root_step("cluster clients during failover", 1200, f"{libraries} --way cluster", area=ROLES),
        root_step("subscribers and transactions during outages", 1200, f"{libraries} --outages", area=CLIENTS),
        Step("arm64, emulated", 7200, "tests/platforms/arm64", area=SCRIPTS),
        Step(
            "data and nodes of released versions",
            3600,
            "tests/released/run",
            needs=(RELEASE_BUILD, TOO_OLD_BUILD),
            area=(*COMMANDS, "crates/engine/src/parts/"),
        ),
        *stress_tests,
    ]


def benchmarks() -> list[Step]:
    """The results page quotes their output."""

    def of_binary(name: str, timeout: int, script: str, flags: str = "", limited: tuple[str, ...] = ()) -> Step:
        command = f'benches/{script} --quorate "$QUORATE" {flags}'.strip()
        return Step(name, timeout, command, needs=(DIST_BUILD,), only_measures=not limited, area=limited)

    # These compile the crates that they measure.
    runaway = "cargo run --quiet --release --locked -p quorate-commands --example runaway"
    own_builds = [
        Step("memory per key", 2400, "benches/memory/run"),
        Step("the library", 5400, "benches/embedded/run.py"),
        Step("runaway scripts", 1800, runaway),
    ]
    listed = [
        of_binary("HA Redis, local", 1800, "environments/run.py", "--environments local"),
        of_binary("HA Redis, three zones", 900, "environments/run.py", "--environments three-zones --rounds 3"),
        of_binary("other Redis setups", 600, "compare/compare.py", "--rounds 3 --only '^.ET, 50 connections$'"),
        of_binary("single durable write", 600, "durable_write/run.py"),
        of_binary("busiest thread", 600, "cost/busiest_thread.py"),
        of_binary("CPU profile", 600, "cost/cost.py", "--acknowledge memory --client leader --rounds 3"),
        of_binary("instructions per read", 900, "cost/reads.py", limited=(*CLIENTS, *COMMANDS)),
        of_binary("each command", 1800, "commands/run.py", limited=COMMANDS),
        of_binary("Lua idioms", 1200, "scripts/idioms.py", limited=SCRIPTS),
        of_binary("killed leader", 300, "failover/failover.py", "--runs 5 --svg docs/failover.svg"),
        of_binary("silent leader", 300, "failover/failover.py", "--runs 5 --silent"),
        of_binary("take-over", 1800, "failover/take_over.py"),
        of_binary("snapshots and restarts", 1800, "snapshots/snapshots.py", "--restarts 1"),
        of_binary("resident memory", 1800, "memory/resident.py", "--megabytes 600 2000"),
        root_step(
            "HSTS during a snapshot",
            1200,
            "tests/sites/run delays_beside_a_snapshot",
            variables={"SITES_LARGE": "2000"},
            needs=(DIST_BUILD,),
        ),
        *group(own_builds, only_measures=True),
    ]
    return [dataclasses.replace(step, name=f"benchmark: {step.name}", summary_lines=400) for step in listed]


def steps(level: Level) -> list[Step]:
    """In the gate, the suites test the debug build. From `Level.ALL` on, they test the binary of the packages."""
    # One run of the package manager is faster than one for each suite.
    packages = (
        "docker-compose docker.io fish haproxy iptables libfaketime libhiredis-dev lintian mmdebstrap php-cli php-redis "
        "rpm ruby-redis ruby-sidekiq zsh"
    )
    binary = (COMPILED,) if level == Level.GATE else (COMPILED, DIST_BUILD, SUITE_PACKAGES)
    table = [
        *start(),
        Step(SUITE_PACKAGES, 1200, f"tests/packages {packages}", Level.ALL, is_fatal=True),
        *group(builds(), PACKAGES, level=Level.ALL, load=Load.BACKGROUND),
        *group(linters(), COMPILED, load=Load.BACKGROUND),
        *group(long_computations(), COMPILED, level=Level.ALL, load=Load.BACKGROUND),
        *group(release_computations(), COMPILED, level=Level.RELEASE, load=Load.BACKGROUND),
        *group(quick_suites(), *binary),
        *group(long_suites(), *binary, level=Level.ALL),
        *group(long_runs(), *binary, level=Level.RELEASE),
        *group(timed_suites(), *binary, level=Level.ALL, load=Load.ALONE),
        *group(benchmarks(), PACKAGES, level=Level.RELEASE, load=Load.ALONE),
    ]
    return [step for step in table if step.level <= level]


def variables(level: Level) -> dict[str, str]:
    """The environment variables of all steps."""
    common = {"CARGO_TERM_COLOR": "never", "CARGO_INCREMENTAL": "0"}
    if level == Level.GATE:
        return common | {"QUORATE": str(ROOT / DEBUG_BINARY)}
    return common | {"QUORATE": str(ROOT / DIST_BINARY), "QUORATE_FUZZ": "3"}
