"""``paxos-rsm log-level`` changes the log level of running servers for some time.

``shown`` runs a command and returns its JSON output. ``tap.says`` sets the response of a server to a method.
"""

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.v1.admin_pb2 import SetLogLevelRequest
from tests.unit.cli.helpers import run, shown


def test_the_level_changes_at_each_server(start):
    members = start(2)
    first, second = (member.endpoint for member in members)

    # One server refuses. The other one still changes its level.
    members[1].tap.says("SetLogLevel", (StatusCode.PERMISSION_DENIED, "etcdserver: permission denied"))
    part = run("log-level", "DEBUG", "--for", "5m", "--endpoints", f"{first},{second}")
    assert (part.exit_code, part.stdout) == (1, f"{first}: debug for 300 s\n")
    assert part.stderr == f"Error: {second}: etcdserver: permission denied\n"

    # "usual" resets the level, with an empty request.
    members[1].tap.answers.clear()
    done = run("log-level", "usual", "--cluster")
    assert done.exit_code == 0
    assert sorted(done.stdout.splitlines()) == [f"{first}: the usual level", f"{second}: the usual level"]
    for member in members:
        asked = member.tap.requests(SetLogLevelRequest)
        assert asked == [SetLogLevelRequest(level="debug", seconds=300), SetLogLevelRequest()]

    # Without --for, the level lasts ten minutes.
    assert run("log-level", "info", "--endpoints", first).stdout == f"{first}: info for 600 s\n"
    assert shown("log-level", "usual", "--endpoints", first) == [{"endpoint": first, "error": None}]
