"""Tests of `.ci/run` and `.ci/release`, with fake steps in a temporary repository, and of the real table of steps."""

import itertools
import json
import os
import pathlib
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
import time
import unittest

import table
from history import PAGE, README, RECORD, SUITES
from record import FOUNDATIONS, Record
from results import TEMPLATE, Results, readme_with_summary
from step import ROOT, Level, checks_of

TABLE, FAKE_TEMPLATE = ".ci/checks/table.py", ".ci/checks/results.template.md"
TABLE_HEAD = """from step import Level, Load, Step
PRODUCT = ("crates/",)
def variables(level): return {}
def steps(level): return [step for step in STEPS if step.level <= level]
"""
# A fake step notes that it ran, and then runs target/NAME.sh if the test has written one.
FAKE = """#!/bin/sh
echo "$1" >>target/ran
echo "output of $1"
[ ! -e "target/$1.sh" ] || . "target/$1.sh"
"""
STEPS = [
    'Step("format", 60, "./fake format", load=Load.ALONE, is_fatal=True)',
    'Step("build", 60, "./fake build", load=Load.ALONE)',
    'Step("suite", 60, "./fake suite", needs=("build",), slots=4, variables={"SERVER": "redis"})',
    'Step("comparison", 60, "./fake comparison", Level.ALL, slots=4, needs=("build",), area=PRODUCT)',
    'Step("faults", 600, "tests/chaos/hour faults", Level.ALL, Load.ALONE, needs=("build",), area=("crates/chaos/",))',
]
GATE = ["format", "build", "suite"]
ALL = [*GATE, "comparison", "faults"]
SERVER, STORAGE = "crates/server/src/lib.rs", "crates/storage/src/lib.rs"


def with_summary(summary: str) -> str:
    return f"before\n<!-- generated: summary -->\n{summary}\n<!-- end: summary -->\nafter\n"


def table_of(*steps: str) -> dict[str, str]:
    return {TABLE: f"{TABLE_HEAD}STEPS = [{', '.join(steps)}]\n"}


def version(number: str) -> dict[str, str]:
    return {"Cargo.toml": f'[workspace.package]\nversion = "{number}"\n'}


class Repository(unittest.TestCase):
    def setUp(self) -> None:
        self.root = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "first"
        shutil.copytree(ROOT / ".ci", self.root / ".ci", ignore=shutil.ignore_patterns("record.json", "__pycache__"))
        self.write({"target/ran": "", ".gitignore": "/target\n", "fake": FAKE, "tests/chaos/hour": FAKE})
        self.write(
            {README: with_summary(""), PAGE: "", SUITES: "", "tests/packages": "#!/bin/sh\n", **version("1.0.0")}
        )
        self.git("init")
        self.candidate = self.commit({FAKE_TEMPLATE: with_summary("{{ exceptions }}"), **table_of(*STEPS)})

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)
            (self.root / name).chmod(0o755)

    def read(self, name: str) -> str:
        return (self.root / name).read_text()

    def git(self, *arguments: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments]
        environment = {"PATH": os.environ["PATH"]}
        return subprocess.check_output(command, cwd=self.root, env=environment, text=True, stderr=subprocess.STDOUT)

    def commit(self, files: dict[str, str], subject: str = "a change") -> str:
        self.write(files)
        self.git("add", "--all")
        self.git("commit", "--message", subject)
        return self.git("rev-parse", "HEAD").strip()

    def call(self, status: int, *command: str) -> tuple[list[str], str]:
        """Runs a command, and checks its exit status. Returns what the steps have noted, and its output."""
        self.write({"target/ran": ""})
        environment = os.environ | {"QUORATE_SEED": "17"}
        done = subprocess.run(command, cwd=self.root, env=environment, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, status, done.stdout + done.stderr)
        return self.read("target/ran").split(), done.stdout + done.stderr

    def expect(self, status: int, ran: list[str], *command: str) -> str:
        noted, output = self.call(status, *command)
        self.assertEqual(noted, ran, output)
        return output

    def release(self, status: int, ran: list[str], *flags: str, minutes: float = 60) -> str:
        return self.expect(status, ran, sys.executable, ".ci/release", "--minutes", str(minutes), *flags)

    def record(self) -> dict:
        return json.loads(self.read(RECORD))

    def name_cause(self, cause: str) -> None:
        self.write({RECORD: self.read(RECORD).replace('"cause": ""', f'"cause": "{cause}"', 1)})


class OnePass(Repository):
    def test_a_fresh_clone_resumes_the_pass(self) -> None:
        self.write({"target/suite.sh": 'echo "seed ${QUORATE_SEED:-unset}, server $SERVER"'})
        self.release(75, [*GATE, "comparison"], minutes=4)
        entry = self.record()["entries"]["suite"]
        self.assertEqual(
            [entry[field] for field in ("result", "commit", "command", "summary")],
            ["passed", self.candidate, "SERVER=redis ./fake suite", ["output of suite", "seed unset, server redis"]],
        )
        self.commit({})
        self.git("clone", ".", "../second")
        self.root = self.root.with_name("second")
        self.expect(75, [], sys.executable, ".ci/release", "--status")
        self.release(0, ["build", "faults"])
        self.release(0, [])
        self.assertEqual(self.record()["candidate"], self.candidate)

    def test_a_fix_repeats_the_gate_the_comparison_and_the_suites_of_its_area(self) -> None:
        self.commit({FAKE_TEMPLATE: with_summary("{{ candidate }} {{ faults @ }}")})
        self.release(0, ALL)
        candidate = self.record()["candidate"][:8]
        self.commit({"docs/page.md": "new", "crates/storage/src/log/tests.rs": ""}, "no product")
        self.release(0, GATE)
        fix = self.commit({SERVER: "fixed"}, "server: a fix")
        self.release(0, [*GATE, "comparison"])
        self.assertEqual(
            self.read(PAGE),
            with_summary(
                f"The candidate of version 1.0.0 is `{candidate}`. These commits have changed the product since:\n\n"
                f"- `{fix[:8]}` server: a fix Method: `tests/chaos/hour faults`, at `{candidate}` on machine 1."
            ),
        )
        self.commit({"crates/chaos/src/lib.rs": "fixed"})
        self.release(0, ALL)
        self.commit({"tests/chaos/hour": FAKE + "\n"})
        self.release(0, [*GATE, "faults"])

    def test_a_fix_to_storage_and_a_new_version_make_a_new_candidate(self) -> None:
        self.release(0, ALL)
        for change, flags in (({STORAGE: "fixed"}, []), (version("1.1.0"), []), ({"a": ""}, ["--new-candidate"])):
            commit = self.commit(change)
            self.assertIn("is a new candidate", self.release(0, ALL, *flags))
            self.assertEqual(self.record()["candidate"], commit)

    def test_results_are_no_fix_but_the_rest_of_the_readme_is(self) -> None:
        self.commit({SUITES: "| `chaos/` | faults | `tests/chaos/hour` | root | – |\n"})
        self.release(0, ALL)
        self.assertEqual(self.read(SUITES), "| `chaos/` | faults | `tests/chaos/hour` | root | < 1 |\n")
        self.release(0, [])
        self.commit({})
        self.release(0, [])
        self.write({README: with_summary("") + "more\n"})
        self.assertIn(README, self.release(2, []))
        self.commit({})
        self.release(0, GATE)

    def test_an_edit_during_a_step_ends_the_call_without_its_result(self) -> None:
        self.write({"target/suite.sh": "echo edited >>fake.txt"})
        self.commit({"fake.txt": ""})
        self.assertIn("fake.txt", self.release(75, GATE))
        self.assertEqual(list(self.record()["entries"]), ["format", "build"])

    def test_steps_can_be_selected_and_repeated(self) -> None:
        self.release(75, ["format"], "--only", "^format$")
        self.release(75, [], "--only", "^format$")
        self.release(75, ["format", "build", "faults"], "--only", "^f", "--again")
        self.assertIn("no step matches", self.release(2, [], "--only", "^pages"))
        self.assertIn("invalid regular expression", self.release(2, [], "--only", "("))

    def test_arguments_that_would_have_no_effect_are_rejected(self) -> None:
        for minutes in (-1, float("nan")):
            self.assertIn("expected 0 or more", self.release(2, [], minutes=minutes))
        for flags in (["--only", "suite"], ["--again"], ["--new-candidate"]):
            self.assertIn("need --minutes", self.expect(2, [], sys.executable, ".ci/release", "--status", *flags))

    def test_a_benchmark_without_a_limit_is_only_measured(self) -> None:
        self.commit(table_of('Step("new", 60, "./fake new", only_measures=True)', 'Step("limited", 60, "true")'))
        self.assertIn("1 measured, 1 passed", self.release(0, ["new"]))

    def test_the_time_limit_stops_a_step_without_a_result(self) -> None:
        self.commit(table_of('Step("slow", 600, "true")'))
        self.release(0, [])
        self.commit(table_of('Step("slow", 600, "sleep 600")'))
        before = self.record()["entries"]
        self.release(75, [], minutes=0.01)
        self.assertEqual((self.record()["entries"], self.record()["failures"]), (before, []))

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
        self.assertEqual((process.returncode, list(self.record()["entries"])), (75, ALL[:-1]))


class Failures(Repository):
    def setUp(self) -> None:
        super().setUp()
        self.write({"target/faults.sh": "exit 3"})
        self.release(1, ALL)
        self.write({"target/faults.sh": ""})

    def test_a_failure_blocks_the_release_until_it_has_a_cause(self) -> None:
        self.release(1, [])
        self.assertRegex(self.release(1, ["build", "faults"], "--again"), r"no cause +faults")
        self.assertIn(f"“faults” failed at `{self.candidate[:8]}`: the cause is unknown.", self.read(PAGE))
        self.name_cause("The disk was full.")
        self.release(0, [])
        self.assertIn(f"“faults” failed at `{self.candidate[:8]}`: The disk was full.", self.read(PAGE))
        self.assertEqual(self.record()["failures"][0]["summary"], ["output of faults", "failed with status 3"])

    def test_no_change_erases_it(self) -> None:
        self.commit({"docs/page.md": "unrelated"})
        self.release(1, [*GATE, "faults"])
        for change in ({STORAGE: "a new candidate"}, version("1.1.0")):
            self.commit(change)
            self.assertIn("NOT PASSED", self.release(1, ALL))
        self.commit(table_of(*STEPS[:-1]))
        self.assertRegex(self.release(1, GATE), r"no cause +faults")

    def test_a_cause_does_not_replace_a_pass_and_stays_until_the_next_version(self) -> None:
        self.name_cause("A bug.")
        self.assertIn("FAILED", self.release(1, []))
        self.commit({STORAGE: "fixed"})
        self.release(0, ALL)
        self.assertIn("A bug.", self.read(PAGE))
        self.commit(version("1.1.0"))
        self.release(0, ALL)
        self.assertIn("Every check passed at its first attempt.", self.read(PAGE))

    def test_a_failed_preparation_is_a_failure_and_its_steps_do_not_run(self) -> None:
        self.write({"target/build.sh": "exit 1"})
        self.assertRegex(self.release(1, ["build"], "--again"), r"no cause +build")


class Scheduling(Repository):
    def test_only_steps_whose_loads_fit_run_together(self) -> None:
        """The first steps wait for each other, so they would never end in turn."""
        first = ["a", "b", "c", "d", "lint"]
        loads = dict.fromkeys([*first, "e"], "") | {"lint": "load=Load.BACKGROUND", "doc": "load=Load.BACKGROUND"}
        loads |= {"tests": "slots=4", "timed": "load=Load.ALONE"}
        meet = 'until [ "$(wc -l <target/ran)" -ge 5 ]; do sleep 0.02; done\n'
        self.write({f"target/{name}.sh": f"{meet}echo /{name} >>target/ran" for name in loads})
        self.write(table_of(*(f'Step("{name}", 60, "./fake {name}", {load})' for name, load in loads.items())))
        running: set[str] = set()
        for event in self.call(0, ".ci/run")[0]:
            running ^= {event.removeprefix("/")}
            foreground = running - {"lint", "doc"}
            self.assertLessEqual(len(foreground), 1 if "tests" in running else 4, running)
            self.assertFalse({"lint", "doc"} <= running or ("timed" in running and len(running) > 1), running)

    def test_a_background_step_has_the_lowest_priority(self) -> None:
        self.write(table_of('Step("lint", 60, "nice", load=Load.BACKGROUND)'))
        self.assertIn("=== lint\n19\n", self.expect(0, [], ".ci/run"))

    def test_a_step_that_exceeds_its_timeout_fails(self) -> None:
        self.write(table_of('Step("slow", 1, "sleep 600")'))
        self.assertIn("=== FAILED: slow\ntimed out\n", self.expect(1, [], ".ci/run"))

    def test_only_a_fatal_failure_ends_the_gate(self) -> None:
        self.expect(0, GATE, ".ci/run")
        self.write({"target/suite.sh": "echo test a has been running for over 60 seconds; exit 1"})
        output = self.expect(1, ALL, ".ci/run", "--all")
        self.assertIn("=== FAILED: suite\nnever finished: a\n", output)
        self.assertIn("=== FAILED\nsuite\n", output)
        self.write({"target/format.sh": "exit 1"})
        self.expect(1, ["format"], ".ci/run")

    def test_the_gate_fails_if_a_preparation_cannot_run(self) -> None:
        self.write({"target/build.sh": "exit 77"})
        self.assertIn("1 of 2 checks have no result", self.expect(1, ["format", "build"], ".ci/run"))

    def test_what_cannot_run_fails_a_release_but_not_the_gate(self) -> None:
        self.write({"target/suite.sh": "echo 'NOT RUN: a test: no root'", "target/faults.sh": "echo no tool; exit 77"})
        output = self.release(77, ALL)
        self.assertRegex(output, r"incomplete +suite .*\n +not run: a test: no root\n")
        self.assertRegex(output, r"not run +faults .*\n +not run: no tool\n")
        self.assertIn("=== SKIPPED\nsuite: a test: no root\n", self.expect(0, GATE, ".ci/run"))
        self.assertIn("faults: no tool\n", self.expect(77, ALL, ".ci/run", "--all"))
        self.write({"target/suite.sh": "", "target/faults.sh": ""})
        self.release(0, ["build", "suite", "faults"], "--again")


class Pages(Repository):
    def pages(self) -> list[str]:
        return [self.read(PAGE), self.read(README)]

    def test_only_passed_results_of_the_pass_are_cited(self) -> None:
        commit = self.commit({FAKE_TEMPLATE: with_summary("{{ faults ~ ^output of (.*) }}")})
        self.release(0, ALL)
        cited = with_summary(f"faults\n\nMethod: `tests/chaos/hour faults`, at `{commit[:8]}` on machine 1.")
        self.assertEqual(self.pages(), [cited, cited])
        self.commit({STORAGE: "new"})
        self.release(0, [], minutes=0)
        self.assertEqual(self.pages(), [cited, cited], "rewriting the pages starts no pass")
        withdrawn = with_summary("*No current result: faults.*")
        self.release(75, ["format"], "--only", "format")
        self.assertEqual(self.pages(), [withdrawn, withdrawn])
        self.write({"target/faults.sh": "exit 1"})
        self.release(1, ALL[1:])
        self.assertEqual(self.pages(), [withdrawn, withdrawn])

    def test_each_result_names_its_machine(self) -> None:
        self.commit({FAKE_TEMPLATE: with_summary("{{ overview }}\n\n{{ format @ }} {{ suite @ }} {{ faults @ }}")})
        self.release(0, ALL)
        record = self.record()
        record["entries"]["suite"]["machine"] = "another"
        self.write({RECORD: json.dumps(record)})
        self.release(0, [])
        page = self.read(PAGE)
        self.assertIn(f"- Machine 1: {record['entries']['format']['machine']}\n- Machine 2: another\n", page)
        rows = re.findall(r"(\w+)`, at `\w+` on machine (\d)", page)
        self.assertEqual(rows, [("format", "1"), ("suite", "2"), ("faults", "1")])

    def test_a_sentence_has_the_figures_of_the_last_match(self) -> None:
        self.write({"target/faults.sh": "echo 7 in 0.1 s; echo 12345 in 0.50 s"})
        self.commit({FAKE_TEMPLATE: with_summary(r"{{ faults ~ ^(\d+) in (\S+) s => It took $2 s for $1 writes. }}")})
        self.release(0, ALL)
        self.assertEqual(self.read(PAGE), with_summary("It took 0.50 s for 12,345 writes."))

    def test_the_readme_needs_each_marked_part_of_the_page(self) -> None:
        def limit(text: str) -> str:
            return with_summary(text).replace("summary", "limit")

        page = with_summary("a") + limit("b")
        self.assertEqual(readme_with_summary(limit("") + with_summary(""), page), limit("b") + with_summary("a"))
        with self.assertRaisesRegex(SystemExit, "expected .'limit', 'summary'."):
            readme_with_summary(with_summary(""), page)

    def test_a_benchmark_keeps_its_tables_but_no_local_path(self) -> None:
        first, second = "| a |\n|---|\n" + "\n".join(f"| {row} |" for row in range(50)), "| b |\n| --- |\n| 1 |"
        paths = 'echo "in $HOME/file"; echo in /opt/cargo/registry/src/example.org-12ab/bytes-1.0.0/src/lib.rs'
        self.write({"target/table.sh": f"echo '{first}'; echo; echo '{second}'; {paths}"})
        template = with_summary(r"{{ table ~ ^(?:\||in ).* }}")
        self.commit({FAKE_TEMPLATE: template, **table_of('Step("table", 60, "./fake table", summary_lines=400)')})
        self.release(0, ["table"])
        self.assertIn(f"-->\n{first}\n\n{second}\n\nin $HOME/file\n\nin bytes-1.0.0/src/lib.rs\n", self.read(PAGE))

    def test_output_that_the_page_cannot_quote_is_an_error(self) -> None:
        self.commit({FAKE_TEMPLATE: with_summary("{{ faults ~ ^other output }}")})
        self.assertIn("the output of 'faults' does not match", self.release(1, ALL))
        self.assertEqual(list(self.record()["entries"]), ALL)


class Fuzzing(unittest.TestCase):
    def turns(self, budget: int, **coverage: list[int]) -> dict[str, int]:
        """A parser's coverage stays at its last value."""
        edges = {name: itertools.chain(values, itertools.repeat(values[-1])) for name, values in coverage.items()}
        campaign = runpy.run_path(str(ROOT / "fuzz/campaign.py"))["campaign"]
        progress = campaign(list(coverage), budget, lambda name: (1, next(edges[name])), 2)
        return {name: own.turns for name, own in progress.items()}

    def test_the_time_goes_to_the_parsers_that_still_gain(self) -> None:
        self.assertEqual(self.turns(20, flat=[88], rising=list(range(1, 99))), {"flat": 3, "rising": 17})

    def test_one_idle_turn_does_not_end_a_parser_and_unused_time_is_saved(self) -> None:
        self.assertEqual(self.turns(99, flat=[88], late=[5, 5, 6]), {"flat": 3, "late": 5})

    def test_every_parser_gets_a_turn(self) -> None:
        self.assertEqual(self.turns(1, a=[1], b=[1]), {"a": 1, "b": 1})


class RealTable(unittest.TestCase):
    checks = checks_of(table.steps(Level.RELEASE))

    def test_each_level_has_the_checks_of_the_one_before(self) -> None:
        gate, long = (checks_of(table.steps(level)) for level in (Level.GATE, Level.ALL))
        self.assertLess(gate.keys(), long.keys())
        self.assertLess(long.keys(), self.checks.keys())
        self.assertIn("cargo test --workspace ", (ROOT / README).read_text())
        self.assertTrue(gate["tests"].command.startswith("cargo test --workspace "))

    def test_every_script_and_area_exists(self) -> None:
        paths = {path for step in self.checks.values() for path in step.area} | set(FOUNDATIONS)
        paths |= {
            path for step in self.checks.values() for path in re.findall(r"\b(?:tests|benches)/[\w/.-]+", step.command)
        }
        self.assertEqual([path for path in paths if not any(ROOT.glob(f"{path}*"))], [])

    def test_the_template_cites_only_steps_of_the_table(self) -> None:
        template = TEMPLATE.read_text().replace("{{ candidate }}", "")
        self.assertNotIn("{{", Results(self.checks, Record()).page(template))

    def test_the_readme_has_the_figures_of_the_results_page(self) -> None:
        readme, page = ((ROOT / name).read_text() for name in (README, PAGE))
        self.assertEqual(readme, readme_with_summary(readme, page), "run .ci/release --minutes 0")
        for pause in re.findall(r"pause for (\S+) s when the leader crashes", page):
            self.assertIn(f"wait for {pause} s", (ROOT / "docs/failover.svg").read_text())


if __name__ == "__main__":
    unittest.main()
