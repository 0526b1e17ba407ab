"""The chart of an earlier release, from the repository's history."""

import pathlib
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[2]


def previous_chart(directory: pathlib.Path, version: str) -> pathlib.Path:
    directory /= version
    directory.mkdir()
    commit = (ROOT / "tests/released" / version / "commit").read_text().strip()
    archive = subprocess.check_output(["git", "archive", commit, "packaging/helm/quorate"], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", directory], input=archive, check=True)
    return directory / "packaging/helm/quorate"
