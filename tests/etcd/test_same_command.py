"""One script of commands, run by etcdctl on a real etcd, by etcdctl on our cluster, and by our own command.

Output and exit codes must be equal. Ids and terms must differ, so they are left out, as is the text that only our
command adds to keys and values in JSON. Errors are compared if they come from the server.
"""

import json
import re
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.compatibility.transcript import parsed_line
from tests.etcd.etcdctl import Said, etcdctl_at
from tests.etcd.real_etcd import RealEtcd
from tests.integration.command_line import ask

# The order matters, because commands see the results of earlier ones. Text after ``<<<`` is standard input.
SCRIPT = r"""
get missing
put k1 v1
put k1 v2 --prev-kv
put k2 v1
put k3 v9
put k4 <<< 'from\nstdin'
put other x
put k1 --ignore-value
put none --ignore-value
put none --ignore-lease x
put none x --lease 7b
get k1
get k1 --print-value-only
get k1 -w json
get k1 -w fields
get k1 --hex
get k1 k3
get k --prefix
get k --prefix --keys-only
get k --prefix -w json --limit 2
get k --prefix --limit 2 --sort-by KEY --order DESCEND
get k --prefix --sort-by VALUE --order ASCEND
get k --prefix --sort-by VERSION --order DESCEND
get k --prefix --sort-by CREATE --order DESCEND
get k --prefix --sort-by MODIFY --order ASCEND
get k3 --from-key
get --from-key ''
get --prefix ''
get --prefix a b
get k1 --rev 2
get k1 --rev 3 -w json
get k1 --rev 100
get k --prefix --consistency s
put k1 v3 --prev-kv -w json
put k1 v3 --prev-kv -w fields
del k3
del k3
get k3 --rev 5
txn <<< 'value("k1") = "v3"\n\nput t1 "x y" --prev-kv\nget k1\n\nput t1 no\n\n'
txn <<< 'value("k1") = "nothing"\n\nput t1 yes\n\nput t1 no\nget t1\ndel k2\n\n'
txn <<< 'version("k9") = "0"\nmod("k1") > "1"\ncreate("k1") < "90"\n\nput k9 made\n\n\n'
txn <<< '\nput d 1\nput d 2\n\n\n'
txn -w json <<< '\nget k9\nput k9 again --prev-kv\n\n\n'
txn -w fields <<< '\nget k9\ndel k9 --prev-kv\n\n\n'
del k1 --prev-kv -w json
del k2 --prev-kv -w fields
del k --prefix --prev-kv
get k1 --rev 3
put z 1
put z 2
compaction 12
compaction 12
compaction 1000
get z --rev 3
get z --rev 12
compaction --physical 13
lease timetolive 7b
lease revoke 7b
lease revoke xyz
lease keep-alive --once 7b
lease list
lock
alarm list
alarm disarm
del --from-key a
get --prefix '' --count-only -w fields
user add ann:secret
user add bob --new-user-password=x
user add cid --no-password
user add dan --interactive=false <<< 'secret\n'
user add ann:x
user add :x
user list
user list -w json
user passwd ann --interactive=false <<< 'secret\n'
role add app
role grant-permission app readwrite a/ --prefix=true
role grant-permission app read b c
role grant-permission app WRITE d --from-key
role grant-permission app read e
role grant-permission app read f --prefix --from-key
role grant-permission app all f
role grant-permission app read f g --prefix
role grant-permission app read
role get app
role list
role list -w json
role list -w fields
user grant-role ann app
user get ann
user get ann --detail
user get ann -w json
user get eve
auth status
auth status -w json
role revoke-permission app b c
role revoke-permission app a/ --prefix
role revoke-permission app d --from-key
role revoke-permission app e
role revoke-permission app e
user revoke-role ann app
user revoke-role ann app
user add root:secret
auth enable
auth enable
--user root:secret auth status
--user root --password secret user list
--user root:wrong user list
--user ann:secret user list
--user ann:secret user get ann
get k
--user root:secret user delete root
--user root:secret auth disable
auth disable
--user root:secret get k
user delete ann
role delete app
role delete app
role delete root
"""

OWN = {"cluster_id", "member_id", "raft_term", "key_text", "value_text"}

NAMES_3_5 = {
    "response_range": "ResponseRange",
    "response_put": "ResponsePut",
    "response_delete_range": "ResponseDeleteRange",
    "response_txn": "ResponseTxn",
}
"""Names in the JSON of etcdctl 3.5, and those of 3.4, which our command keeps."""


def without_own(shown: Any) -> Any:
    """Returns parsed JSON without what must differ."""
    if isinstance(shown, list):
        return [without_own(each) for each in shown]
    if isinstance(shown, dict):
        return {
            NAMES_3_5.get(name, name): without_own(value) for name, value in shown.items() if name not in OWN
        }
    return shown


def comparable(said: Said) -> tuple[int, Any, str]:
    """Returns the exit code, the output, and the error if it comes from the server."""
    out: Any = re.sub(r'^"(ClusterID|MemberID|RaftTerm)" : \d+$', "", said.out, flags=re.MULTILINE)
    if out.startswith("{"):
        out = [without_own(json.loads(line)) for line in out.splitlines()]
    errors = re.findall(r"etcdserver: [\w ,:]+", said.err) if said.code else []
    # etcdctl ends with 2 after some calls that fail.
    return 1 if said.code == 2 else said.code, out, errors[-1] if errors else ""


@pytest.fixture
def ways() -> Iterator[dict[str, Callable[..., Said]]]:
    """Three ways to run a command, each with its own new store."""
    cheap = {"bcrypt-cost": 4}
    with (
        RealEtcd(1, "--bcrypt-cost", "4") as etcd,
        LocalCluster(3, options=cheap) as cluster,
        LocalCluster(1, options=cheap) as single,
    ):
        follower = next(each.endpoint for each in cluster if each.name != cluster.wait_for_leader())

        def ours(*words: str, stdin: str) -> Said:
            done = ask(single, *words, stdin=stdin.encode())
            return Said(done.returncode, done.stdout.decode(), done.stderr.decode())

        yield {
            "etcd": etcdctl_at(*etcd.endpoints).run,
            "etcdctl on ours": etcdctl_at(follower).run,
            "our command": ours,
        }


def test_each_command_has_the_same_output_in_all_three_ways(ways: dict[str, Callable[..., Said]]) -> None:
    differences = []
    for line in SCRIPT.strip().splitlines():
        words, stdin = parsed_line(line)
        expected, *found = (run(*words, stdin=stdin) for run in ways.values())
        if expected.out.startswith("NAME:"):
            continue  # the help of an etcdctl that does not know this command yet
        differences += [
            f"{line}\n  etcd: {comparable(expected)}\n  {name}: {comparable(output)}"
            for name, output in zip(list(ways)[1:], found, strict=True)
            if comparable(output) != comparable(expected)
        ]
    assert not differences, "\n".join(["", *differences])
