"""The chart of an earlier release, from the repository's history."""

import pathlib
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[2]
LAST_RELEASE = max(
    (file.parent.name for file in ROOT.glob("tests/released/*/commit")),
    key=lambda version: [int(number) for number in version.split(".")],
)


def previous_chart(directory: pathlib.Path, version: str = LAST_RELEASE) -> pathlib.Path:
    directory /= version
    directory.mkdir()
    commit = (ROOT / "tests/released" / version / "commit").read_text().strip()
    archive = subprocess.check_output(["git", "archive", commit, "packaging/helm/quorate"], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", directory], input=archive, check=True)
    return directory / "packaging/helm/quorate"
