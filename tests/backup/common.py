"""The CLI and the background workload of all parts of the suite."""

import json
import signal
import subprocess

from harness import QUORATE, Ports


def require(condition, message):
    if not condition:
        raise SystemExit(f"FAILED: {message}")


def quorate(*arguments, succeeds=True):
    """Runs the binary, and returns both of its outputs."""
    done = subprocess.run([QUORATE, *map(str, arguments)], capture_output=True, text=True, check=False, timeout=900)
    output = done.stdout + done.stderr
    require((done.returncode == 0) == succeeds, f"quorate {arguments[0]} exited with {done.returncode}:\n{output}")
    return output


class Bench:
    """`quorate bench` at a fixed rate through all nodes, until it is stopped."""

    def __init__(self, rate, *options):
        addresses = ",".join(f"127.0.0.1:{Ports.of(number).resp}" for number in (1, 2, 3))
        command = [QUORATE, "bench", addresses, "--json", "-d", "1h", "-c", "12", f"--rate={rate}", *options]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def stop(self):
        """Returns its report."""
        was_running = self.process.poll() is None
        self.process.send_signal(signal.SIGINT)
        report, errors = self.process.communicate(timeout=120)
        require(was_running and report, f"quorate bench has failed:\n{errors}")
        return json.loads(report)
