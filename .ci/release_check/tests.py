"""Tests of `.ci/release` and `.ci/steps`, with fake steps in a temporary repository, and of the real list of steps."""

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
import unittest

from manifests import linked_crates, manifest, parser_crate
from plan import ROOT, Plan
from record import LIMITED
from results import readme_with_summary
from sources import PAGE, README, RECORD, RULES, compile_patterns, rule, selector, tolerated

HEAD = """#!/usr/bin/env bash
set -euo pipefail
cd "$(dirname "$0")/.."
case "$*" in "") all=false ;; *) all=true ;; esac
if [ "$*" = --list ]; then . .ci/list; else . .ci/steps; fi
"""
# A fake step notes that it ran, and then runs target/NAME.sh if the test has written one.
FAKE = """#!/bin/sh
echo "$1" >>target/ran
echo "output of $1"
[ ! -e "target/$1.sh" ] || . "target/$1.sh"
"""
# `tests/chaos/hour` depends on the binary, and `fake` on everything.
STEPS = """
require format 60 ./fake format
require build 60 ./fake build
needs build
AGAIN=no parallel suite 60 ./fake suite
wait
AGAIN=yes retry suite 60 ./fake retry
check faults 600 tests/chaos/hour faults
"""
ALL = ["format", "build", "suite", "faults"]
TEMPLATE = ".ci/release_check/results.template.md"
MANIFESTS = {
    str(file.relative_to(ROOT)): file.read_text()
    for directory in (".", "benches", "fuzz", "crates/*")
    for file in ROOT.glob(f"{directory}/Cargo.toml")
}


def with_summary(summary: str) -> str:
    return f"before\n<!-- generated: summary -->\n{summary}\n<!-- end: summary -->\nafter\n"


class Repository(unittest.TestCase):
    def setUp(self) -> None:
        self.root = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "first"
        shutil.copytree(ROOT / ".ci", self.root / ".ci", ignore=shutil.ignore_patterns("record.json", "__pycache__"))
        self.write({"target/ran": "", ".gitignore": "/target\n", "fake": FAKE, "tests/chaos/hour": FAKE})
        self.write({README: with_summary(""), TEMPLATE: with_summary("{{ overview }}")})
        self.write(MANIFESTS)
        self.git("init")
        self.commit({".ci/run": HEAD + STEPS, "crates/engine/src/lib.rs": "", "docs/page.md": ""})

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)
            (self.root / name).chmod(0o755)

    def git(self, *arguments: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
        environment = {"PATH": os.environ["PATH"]}
        return subprocess.check_output(command, cwd=self.root, env=environment, text=True, stderr=subprocess.STDOUT)

    def commit(self, files: dict[str, str]) -> None:
        self.write(files)
        self.git("add", "--all")
        self.git("commit", "--message", "a change")

    def expect(self, status: int, ran: list[str], *command: str) -> str:
        """Runs a command, and checks its exit status and the steps that it has run. Returns its output."""
        self.write({"target/ran": ""})
        environment = os.environ | {"QUORATE_SEED": "17"}
        done = subprocess.run(command, cwd=self.root, env=environment, capture_output=True, text=True, check=False)
        output = done.stdout + done.stderr
        self.assertEqual((done.returncode, (self.root / "target/ran").read_text().split()), (status, ran), output)
        return output

    def release(self, status: int, ran: list[str], *flags: str, minutes: float = 60) -> str:
        return self.expect(status, ran, sys.executable, ".ci/release", "--minutes", str(minutes), *flags)

    def record(self) -> dict[str, dict]:
        return json.loads((self.root / ".ci/record.json").read_text())


class Release(Repository):
    def test_a_fresh_clone_resumes_from_the_committed_record(self) -> None:
        self.write({"target/suite.sh": 'echo "seed ${QUORATE_SEED:-unset}, again $AGAIN"'})
        self.release(75, ["format", "build", "suite"], minutes=4)
        entry = self.record()["suite"]
        self.assertEqual(
            [entry[field] for field in ("result", "commit", "command", "summary")],
            [
                "passed",
                self.git("rev-parse", "HEAD").strip(),
                "AGAIN=no ./fake suite",
                ["output of suite", "seed unset, again no"],
            ],
        )
        self.commit({})
        self.git("clone", ".", "../second")
        self.root = self.root.with_name("second")
        self.expect(75, [], sys.executable, ".ci/release", "--status")
        self.release(0, ["build", "faults"])
        self.release(0, [])

    def test_arguments_that_would_have_no_effect_are_rejected(self) -> None:
        for minutes in (-1, float("nan")):
            self.assertIn("expected 0 or more", self.release(2, [], minutes=minutes))
        for flags in (["--only", "suite"], ["--again"]):
            self.assertIn("need --minutes", self.expect(2, [], sys.executable, ".ci/release", "--status", *flags))

    def test_a_step_can_be_selected_although_another_name_contains_its_own(self) -> None:
        self.commit({".ci/run": HEAD + STEPS + 'check "format of pages" 60 ./fake pages\n'})
        self.release(75, ["format"], "--only", "^format$")
        self.release(75, ["build", "pages"], "--only", "format")
        self.assertIn("no step matches", self.release(2, [], "--only", "^pages"))
        self.assertIn("invalid regular expression", self.release(2, [], "--only", "("))

    def test_a_change_outdates_only_the_steps_that_depend_on_it(self) -> None:
        self.release(0, ALL)
        self.commit({"docs/page.md": "new", "crates/engine/tests/a.rs": "", "tests/chaos/run": ""})
        self.release(0, ["format", "build", "suite"])
        for change in (
            {"packaging/hsts/hsts.conf": "compiled in"},
            {"crates/engine/src/lib.rs": "new"},
            {".ci/run": HEAD + STEPS.replace("./fake build", "./fake build --release")},
        ):
            self.commit(change)
            self.release(75, ["build", "faults"], "--only", "faults")

    def test_a_new_dependency_becomes_a_source(self) -> None:
        file = "crates/resp/Cargo.toml"
        for table, ran in (
            ("dev-dependencies", []),
            ("build-dependencies", ["build", "faults"]),
            ("target.'cfg(unix)'.dependencies", ["build", "faults"]),
        ):
            self.commit({file: f'[{table}]\nnew.path = "../new"\n', "crates/new/Cargo.toml": ""})
            self.release(75, ["build", "faults"], "--only", "faults")
            self.commit({"crates/new/src/lib.rs": table})
            self.release(75, ran, "--only", "faults")
        self.commit({file: '[dependencies]\ngone.path = "../gone"\n'})
        self.assertIn("'crates/gone' has no Cargo.toml", self.release(1, []))

    def test_a_failure_stays_in_the_record(self) -> None:
        self.write({"target/suite.sh": "exit 3", "target/retry.sh": "exit 4"})
        self.release(1, ["format", "build", "suite", "retry", "faults"])
        self.release(1, [])
        self.write({"target/retry.sh": ""})
        self.assertIn("earlier failures on these sources: 3", self.release(1, ["build", "suite", "retry"], "--again"))
        self.assertEqual(self.record()["suite"]["failures"][0]["summary"][-1], "failed with status 3")

    def test_a_repeated_step_passes_only_with_a_cause_or_a_fix(self) -> None:
        self.commit({TEMPLATE: with_summary("{{ exceptions }}"), "target/faults.sh": "exit 1"})
        self.release(1, ALL)
        self.write({"target/faults.sh": ""})
        self.assertRegex(self.release(1, ["build", "faults"], "--again"), r"flaky +faults")
        self.release(1, [], "--again")
        flaky = json.dumps(self.record())
        self.write({RECORD: flaky.replace('"cause": ""', '"cause": "a full disk"')})
        self.release(0, [])
        self.assertIn("“faults”, at attempt 2 (a full disk)", (self.root / PAGE).read_text())
        self.commit({RECORD: flaky, "crates/engine/src/lib.rs": "a fix"})
        self.release(0, ALL)

    def test_a_benchmark_without_a_limit_is_only_measured(self) -> None:
        self.assertLessEqual(LIMITED, Plan().checks.keys())
        self.commit({".ci/run": HEAD + f"check 'benchmark: new' 60 ./fake new\ncheck '{min(LIMITED)}' 60 true"})
        self.assertIn("1 measured, 1 passed", self.release(0, ["new"]))

    def test_no_step_runs_without_its_preparation(self) -> None:
        self.commit({".ci/run": HEAD + STEPS.replace("require build", "check build")})
        self.write({"target/build.sh": "exit 1"})
        self.release(1, ["format", "build"])
        self.assertEqual(list(self.record()), ["format"])

    def test_a_step_that_exceeds_its_timeout_fails(self) -> None:
        self.commit({".ci/run": HEAD + "check slow 1 sleep 600"})
        self.assertIn("timed out", self.release(1, []))

    def test_the_time_limit_stops_a_step_without_a_result(self) -> None:
        self.commit({".ci/run": HEAD + "check slow 600 true"})
        self.release(0, [])
        self.commit({".ci/run": HEAD + "check slow 600 sleep 600"})
        before = self.record()
        self.release(75, [], minutes=0.01)
        self.assertEqual(self.record(), before)

    def test_a_signal_stops_a_step_without_a_result(self) -> None:
        self.write({"target/faults.sh": "trap 'exit 0' TERM; touch target/waiting; while :; do sleep 0.1; done"})
        command = [sys.executable, ".ci/release", "--minutes", "60"]
        with subprocess.Popen(command, cwd=self.root, stdout=subprocess.DEVNULL) as process:
            try:
                while process.poll() is None and not (self.root / "target/waiting").exists():
                    time.sleep(0.02)
                self.assertIn("another release check", self.release(2, []))
            finally:
                process.terminate()
        self.assertEqual((process.returncode, list(self.record())), (75, ["format", "suite"]))

    def test_results_of_edited_sources_are_not_recorded(self) -> None:
        self.write({"target/suite.sh": "echo edited >docs/page.md"})
        self.release(75, ALL)
        self.assertEqual(list(self.record()), ["format", "faults"])
        self.assertIn("docs/page.md", self.release(2, []))
        self.commit({"crates/engine/src/lib.rs": "new"})
        self.write({"target/build.sh": "echo edited >crates/engine/src/lib.rs"})
        self.release(75, ["format", "build"])

    def test_what_cannot_run_fails_a_release_but_not_the_gate(self) -> None:
        # The gate writes a step's log in the background.
        logged = '[ ! -d target/ci ] || until grep -qs "no " "target/ci/$1.log"; do sleep 0.02; done'
        self.write({"target/suite.sh": f"echo 'NOT RUN: a test: no root'; {logged}"})
        self.write({"target/faults.sh": f"echo no tool; {logged}; exit 77"})
        output = self.release(77, ALL)
        self.assertRegex(output, r"incomplete +suite .*\n +not run: a test: no root\n")
        self.assertRegex(output, r"not run +faults .*\n +not run: no tool\n")
        self.assertIn("=== SKIPPED\nfaults: no tool\na test: no root\n", self.expect(0, ALL, ".ci/run"))
        self.expect(77, ALL, ".ci/run", "--all")
        self.write({"target/suite.sh": "", "target/faults.sh": ""})
        self.release(0, ["build", "suite", "faults"], "--again")


class KeptResults(Repository):
    HOUR = "an hour of faults"
    SERVER = "crates/server/src/lib.rs"

    def setUp(self) -> None:
        super().setUp()
        self.commit({".ci/run": HEAD + f"check gate 60 ./fake gate\ncheck '{self.HOUR}' 60 tests/chaos/hour hour"})

    def test_a_fix_in_the_server_keeps_a_result_and_the_page_names_its_commit(self) -> None:
        self.release(0, ["gate", "hour"])
        commit = self.git("rev-parse", "HEAD")[:8]
        for fix in ("first", "second"):
            self.commit({self.SERVER: fix})
            self.assertIn(f"kept from {commit}", self.release(0, ["gate"]))
            self.assertIn(f"`engine`:\n\n- {self.HOUR}, at `{commit}`\n", (self.root / PAGE).read_text())
        self.release(0, [], "--again")
        self.release(0, [], "--only", "hour")
        self.assertNotIn("kept", self.release(0, ["hour"], "--only", "hour", "--again"))
        self.assertNotIn("earlier commit", (self.root / PAGE).read_text())

    def test_the_core_the_step_itself_and_a_new_version_outdate_it(self) -> None:
        self.release(0, ["gate", "hour"])
        version = manifest(".")["workspace"]["package"]["version"]
        for change in (
            {"crates/engine/src/lib.rs": "new"},
            {"tests/chaos/hour": FAKE + "\n"},
            {".ci/run": (self.root / ".ci/run").read_text() + " --flag"},
            {"Cargo.toml": MANIFESTS["Cargo.toml"].replace(f'"{version}"', '"99.0.0"')},
        ):
            self.commit(change)
            self.release(0, ["gate", "hour"])

    def test_only_a_pass_is_kept(self) -> None:
        for script, status in (("exit 1", 1), ("exit 77", 77), ("echo 'NOT RUN: a part'", 77), ("", 0)):
            self.commit({self.SERVER: script, "target/hour.sh": script})
            self.release(status, ["gate", "hour"])

    def test_a_result_without_a_core_hash_is_not_kept(self) -> None:
        self.release(0, ["gate", "hour"])
        record = self.record()
        del record[self.HOUR]["core_hash"]
        self.commit({RECORD: json.dumps(record), self.SERVER: "fix"})
        self.release(0, ["gate", "hour"])


class Pages(Repository):
    def setUp(self) -> None:
        super().setUp()
        self.commit({TEMPLATE: with_summary("{{ faults ~ ^output of (.*) }}")})

    def pages(self) -> list[str]:
        return [(self.root / name).read_text() for name in (PAGE, README)]

    def test_only_current_results_are_cited(self) -> None:
        self.release(0, ALL)
        commit = self.git("rev-parse", "HEAD")[:8]
        cited = with_summary(f"faults\n\nMethod: `tests/chaos/hour faults`, at `{commit}` on machine 1.")
        self.assertEqual(self.pages(), [cited, cited])
        self.commit({"crates/engine/src/lib.rs": "new"})
        withdrawn = with_summary("*No current result: faults.*")
        self.release(75, [], minutes=0)
        self.assertEqual(self.pages(), [withdrawn, withdrawn])
        self.write({"target/faults.sh": "exit 1"})
        self.release(1, ALL)
        self.assertEqual(self.pages(), [withdrawn, withdrawn])

    def test_the_summary_outdates_no_step_but_the_rest_of_the_readme_does(self) -> None:
        self.release(0, ALL)
        self.release(0, [])
        self.commit({})
        self.release(0, [])
        self.write({README: with_summary("") + "more\n"})
        self.assertIn(README, self.release(2, []))
        self.commit({})
        self.release(0, ["format", "build", "suite"])

    def test_each_result_names_its_machine(self) -> None:
        self.commit({TEMPLATE: with_summary("{{ overview }}\n\n{{ format @ }} {{ suite @ }} {{ faults @ }}")})
        self.release(0, ALL)
        record = self.record()
        record["suite"]["machine"] = "another"
        self.write({RECORD: json.dumps(record)})
        self.release(0, [])
        page = self.pages()[0]
        self.assertIn(f"- Machine 1: {record['format']['machine']}\n- Machine 2: another\n", page)
        rows = re.findall(r"(\w+)`, at `\w+` on machine (\d)", page)
        self.assertEqual(rows, [("format", "1"), ("suite", "2"), ("faults", "1")])

    def test_a_sentence_has_the_figures_of_the_last_match(self) -> None:
        self.write({"target/faults.sh": "echo 7 in 0.1 s; echo 12345 in 0.50 s"})
        self.commit({TEMPLATE: with_summary(r"{{ faults ~ ^(\d+) in (\S+) s => It took $2 s for $1 writes. }}")})
        self.release(0, ALL)
        self.assertEqual(self.pages()[0], with_summary("It took 0.50 s for 12,345 writes."))

    def test_only_checks_that_did_not_pass_at_once_are_listed(self) -> None:
        self.write({"target/suite.sh": "exit 1", "target/faults.sh": "exit 1"})
        self.commit({TEMPLATE: with_summary("{{ exceptions }}")})
        self.release(1, ["format", "build", "suite", "retry", "faults"])
        listed = "- **Flaky:** “suite”\n- **Failed:** “faults”"
        self.assertEqual(self.pages()[0], with_summary(listed))

    def test_the_readme_needs_each_marked_part_of_the_page(self) -> None:
        def limit(text: str) -> str:
            return with_summary(text).replace("summary", "limit")

        page = with_summary("a") + limit("b")
        self.assertEqual(readme_with_summary(limit("") + with_summary(""), page), limit("b") + with_summary("a"))
        with self.assertRaisesRegex(SystemExit, "expected .'limit', 'summary'."):
            readme_with_summary(with_summary(""), page)

    def test_a_benchmark_keeps_its_tables(self) -> None:
        first, second = "| a |\n|---|\n" + "\n".join(f"| {row} |" for row in range(50)), "| b |\n| --- |\n| 1 |"
        self.write({"target/table.sh": f"echo '{first}'; echo; echo '{second}'; echo \"in $HOME/file\""})
        template = with_summary(r"{{ benchmark: table ~ ^(?:\||in ).* }}")
        self.commit({".ci/run": HEAD + "check 'benchmark: table' 60 ./fake table", TEMPLATE: template})
        self.release(0, ["table"])
        self.assertIn(f"-->\n{first}\n\n{second}\n\nin $HOME/file\n", self.pages()[0])

    def test_the_path_of_a_dependency_starts_at_its_name(self) -> None:
        self.write({"target/trace.sh": "echo at /opt/cargo/registry/src/example.org-12ab/bytes-1.0.0/src/lib.rs:1"})
        self.commit({".ci/run": HEAD + "check trace 60 ./fake trace", TEMPLATE: with_summary("{{ trace ~ ^at .* }}")})
        self.release(0, ["trace"])
        self.assertIn("at bytes-1.0.0/src/lib.rs:1", self.pages()[0])

    def test_output_that_the_page_cannot_quote_is_an_error(self) -> None:
        self.commit({TEMPLATE: with_summary("{{ faults ~ ^other output }}")})
        self.assertIn("the output of 'faults' does not match", self.release(1, ALL))
        self.assertEqual(list(self.record()), ["format", "suite", "faults"])


class Gate(Repository):
    def test_a_retry_decides_the_result(self) -> None:
        self.assertNotIn("SKIPPED", self.expect(0, ALL, ".ci/run"))
        ran = ["format", "build", "suite", "retry", "faults"]
        self.write({"target/suite.sh": "exit 1"})
        self.expect(0, ran, ".ci/run")
        self.write({"target/retry.sh": "exit 1", "target/faults.sh": "exit 77"})
        self.assertIn("=== FAILED\nsuite: failed tests, alone\n", self.expect(1, ran, ".ci/run", "--all"))


class RealSteps(Repository):
    def test_the_list_is_valid_and_runs_nothing(self) -> None:
        files = (".ci/run", "fuzz/run", "fuzz/fuzz_targets/parser.rs", TEMPLATE, README)
        self.commit({name: (ROOT / name).read_text() for name in files})
        # It also writes the page, which fails if the template names an unknown step.
        output = self.release(75, [], minutes=0)
        self.assertNotIn("{{", (self.root / PAGE).read_text())
        names = re.findall(r"^missing +(.*) \(", output, re.MULTILINE)
        self.assertEqual(names[0], "format")
        self.assertLess(
            names.index("simulation: seeds 18001 to 20000"), names.index("an hour of faults: level disk, light load")
        )
        parsers = (ROOT / "fuzz/fuzz_targets/parser.rs").read_text().count("::fuzzing::")
        self.assertEqual(sum(name.startswith("guided fuzzing: ") for name in names), parsers)


class RealChanges(unittest.TestCase):
    """Which of the real steps an edit outdates, after all have passed."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.checks = Plan().checks

    def outdated(self, path: str) -> set[str]:
        """Leaves out the steps that depend on every file."""
        self.assertTrue((ROOT / path).is_file(), path)
        steps = (step for step in self.checks.values() if rule(step) != ("*",))
        return {step.name for step in steps if selector(rule(step))(path) and not selector(tolerated(step))(path)}

    def named(self, *prefixes: str) -> set[str]:
        for prefix in prefixes:
            self.assertTrue(any(name.startswith(prefix) for name in self.checks), prefix)
        return {name for name in self.checks if name.startswith(prefixes)}

    def test_crates_for_tests_outdate_the_steps_that_link_them(self) -> None:
        self.assertEqual(self.outdated("crates/testkit/src/lib.rs"), self.named("simulation: "))
        self.assertLessEqual(self.named("random commands"), self.outdated("crates/conformance/src/lib.rs"))
        self.assertLessEqual(self.named("guided fuzzing"), self.outdated("crates/fuzzing/src/lib.rs"))

    def test_embedded_pages_outdate_the_steps_that_show_or_ship_them(self) -> None:
        steps = self.named("web console", "monitoring: faults")
        steps |= {name for name, step in self.checks.items() if rule(step) == ("@shipped",)}
        self.assertLessEqual(self.named("packages", "commands in the manual"), steps)
        self.assertEqual(self.outdated("crates/server/src/admin/console/index.html"), steps)
        self.assertEqual(self.outdated("docs/runbook.md"), steps | self.named("alert rules"))

    def test_a_step_depends_on_the_target_of_a_symbolic_link(self) -> None:
        link = "packaging/prometheus/quorate.rules.yml"
        self.assertLessEqual(self.outdated(link), self.outdated(str((ROOT / link).resolve().relative_to(ROOT))))

    def test_a_fuzzer_depends_on_the_crates_of_its_parser(self) -> None:
        fuzzers = self.named("guided fuzzing: ")
        self.assertEqual(self.outdated("crates/server/src/lib.rs") & fuzzers, self.named("guided fuzzing: server-"))
        self.assertEqual(self.outdated("crates/resp/src/fuzzing.rs") & fuzzers, self.named("guided fuzzing: resp-"))
        self.assertLessEqual(self.named("guided fuzzing: script-"), self.outdated("crates/lua/lua-5.1.5.patch"))

    def test_a_fuzzer_depends_on_the_test_that_writes_its_examples(self) -> None:
        for name in self.named("guided fuzzing: "):
            parser, selects = name.split()[-1], selector(rule(self.checks[name]))
            files = ROOT.glob(f"{parser_crate(parser)}/src/**/*.rs")
            tests = [str(file.relative_to(ROOT)) for file in files if f'"{parser}"' in file.read_text()]
            self.assertEqual(set(map(selects, tests)), {True}, parser)

    def test_the_server_outdates_the_suites_and_the_core_also_the_long_runs(self) -> None:
        suites = self.named("comparison with", "Redis' test suite", "admin API", "simulation: ", "a benchmark for")
        compiled = self.named("benchmark: memory per key", "benchmark: runaway scripts")
        hours, benchmarks = self.named("an hour of faults"), self.named("benchmark: ") - compiled
        long_runs = hours | benchmarks | compiled
        self.assertEqual(self.outdated("crates/server/src/lib.rs") & (suites | long_runs), suites)
        for crate in ("raft", "storage", "machine", "engine"):
            self.assertLessEqual(suites | hours | benchmarks, self.outdated(f"crates/{crate}/src/lib.rs"))
        library = self.named("benchmark: the library")
        outdated = {"history": hours, "load": benchmarks - library, "node": library, "keyspace": compiled}
        for crate, expected in outdated.items():
            self.assertEqual(self.outdated(f"crates/{crate}/src/lib.rs") & long_runs, expected)

    def test_every_key_applies_to_a_step(self) -> None:
        lines = [" ".join(step.arguments) for step in self.checks.values()]
        used = {next((key for key in RULES["commands"] if key in line), None) for line in lines}
        self.assertEqual(RULES["commands"].keys() - used, set())
        self.assertEqual([key for key in RULES["kept"] if not self.named(key)], [])


class RealSources(unittest.TestCase):
    def test_the_readme_has_the_figures_of_the_results_page(self) -> None:
        readme, page = ((ROOT / name).read_text() for name in (README, PAGE))
        self.assertEqual(readme, readme_with_summary(readme, page), "run .ci/release --minutes 0")
        for pause in re.findall(r"pause for (\S+) s when the leader crashes", page):
            self.assertIn(f"wait for {pause} s", (ROOT / "docs/failover.svg").read_text())

    def test_every_pattern_matches_a_file(self) -> None:
        patterns = {pattern for table in RULES.values() for patterns in table.values() for pattern in patterns}
        globs = {re.sub("^!|^(test-)?links:", "", pattern).replace("{parser}", "crates/*") for pattern in patterns}
        self.assertEqual([glob for glob in globs if glob[0] != "@" and not any(ROOT.glob(glob))], [])

    def test_the_linked_crates_are_those_that_cargo_resolves(self) -> None:
        locked = tomllib.loads((ROOT / "fuzz/Cargo.lock").read_text())["package"]
        linked = {manifest(crate)["package"]["name"] for crate in linked_crates("fuzz", for_tests=False)}
        self.assertEqual(linked, {package["name"] for package in locked if "source" not in package})

    def test_every_file_that_is_compiled_in_belongs_to_the_binary_or_its_pages(self) -> None:
        is_source = compile_patterns(["@binary", "@pages"])
        included = set()
        for file in ROOT.glob("crates/*/src/**/*.rs"):
            for path in re.findall(r'(?:include(?:_str|_bytes)?!\(\s*|#\[path = )"([^"]+)"', file.read_text()):
                included.add(str((file.parent / path).resolve().relative_to(ROOT)))
        self.assertIn("docs/runbook.md", included)
        # Only tests include kept.rs.
        self.assertEqual({path for path in included if not is_source(path)}, {"tests/released/kept.rs"})

    def test_the_binary_depends_on_every_module_that_is_not_for_tests(self) -> None:
        is_source = compile_patterns(["@binary"])
        crates = linked_crates("crates/cli", for_tests=False)
        files = {str(file.relative_to(ROOT)): file for crate in crates for file in ROOT.glob(f"{crate}/src/**/*.rs")}
        left_out = {path for path in files if not is_source(path)}
        self.assertLessEqual({"crates/archive/src/tests/mod.rs", "crates/keyspace/src/db/journal/tests.rs"}, left_out)
        self.assertEqual([path for path in left_out if not re.search(r"/(tests|fuzzing)(/|\.rs$)", path)], [])
        for path in files.keys() - left_out:
            for attributes in re.findall(r"((?:#\[.*\n)*).*\bmod (?:tests|fuzzing);", files[path].read_text()):
                self.assertRegex(attributes, r"#\[cfg\((test|any\(test, fuzzing\))\)\]", path)


if __name__ == "__main__":
    unittest.main()
