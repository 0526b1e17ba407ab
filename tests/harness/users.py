"""The application users that the manual recommends. Their rules are read from it, so the suites test its advice."""

import pathlib
import re
import shlex

from .client import Client
from .wait import Failed

PAGE = pathlib.Path(__file__).parents[2] / "docs/security.md"
USER, PASSWORD = "app", "password-of-the-application"
# The environment of a program under test.
LOGIN = {"APP_USER": USER, "APP_PASSWORD": PASSWORD}


def recommended_users() -> dict[str, list[str]]:
    """The rules of `app`, and those of a user for each framework in the manual's table, under its lower-case name."""
    section = PAGE.read_text().partition("\n## Users\n")[2].partition("\n## ")[0]
    command = re.search(rf"ACL SETUSER {USER} (on .*)", section)
    if not command:
        raise Failed(f'{PAGE} has no "ACL SETUSER {USER} on" under the heading Users')
    rules = shlex.split(command[1])
    rows = re.findall(r"^\| (\w+) \|[^|]*\| `(.*)` \|$", section, re.MULTILINE)
    return {USER: rules} | {name.lower(): rules + shlex.split(more) for name, more in rows}


def denials(admin: Client) -> list[str]:
    """The requests that a node has denied since its start. Libraries hide many such errors."""
    entries = [dict(zip(entry[::2], entry[1::2], strict=True)) for entry in admin("ACL", "LOG")]
    return [(b"%(username)s: %(reason)s %(object)s" % entry).decode() for entry in entries]
