"""Finds the commands in a remedy of the doctor, so that the suites can follow it."""

import re
import subprocess

from harness import QUORATE, Failed

# Quoted words such as `maxmemory` or `XACK` name a setting or a command of the application.
COMMAND = re.compile(r"`((?:quorate|prlimit|[A-Z]+) [^`]+)`")


def commands(remedy: str, placeholders: dict[str, str]) -> list[list[str]]:
    """Returns the words of each command, in order, with the placeholders filled in."""
    return [[placeholders.get(word, word) for word in command.split()] for command in COMMAND.findall(remedy)]


def run_quorate(*arguments: object) -> None:
    done = subprocess.run([QUORATE, *map(str, arguments)], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failed(f"quorate {arguments} exits with {done.returncode}: {done.stdout}{done.stderr}")
