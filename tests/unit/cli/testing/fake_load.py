"""Replaces a load process. It reports 100 operations, which took 1 to 100 ms."""

import json
import sys

endpoints = json.loads(sys.stdin.readline())["settings"]["endpoints"]


def say(**message):
    sys.stdout.write(json.dumps(message) + "\n")
    sys.stdout.flush()


def main():
    if endpoints == ["fails:1"]:
        say(event="failed", message="no server could be reached", exit_code=2)
        sys.exit(1)
    if endpoints == ["dies:1"]:
        sys.exit(1)
    say(event="ready")
    window = json.loads(sys.stdin.readline())
    say(event="progress", total=7, errors=0)
    if endpoints == ["hangs:1"]:
        sys.stdin.read()
        return
    refused = endpoints == ["refuses:1"]
    say(
        event="done",
        answered=0 if refused else int(100 * window["duration_s"]),
        errors=3 if refused else 0,
        first_error="Unavailable: no leader" if refused else "",
        latencies_us={} if refused else {str(ms * 1000): 1 for ms in range(1, 101)},
    )
    sys.stderr.write(f"clean {bool(sys.stdin.readline())}\n")


main()
