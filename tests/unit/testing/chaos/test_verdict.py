"""Each check finds a history with the error that it looks for."""

import json

import pytest

from paxos_rsm.testing.chaos.verdict import Evidence, Final, judge

LOST = "no acknowledged write lost"
TWICE = "nothing executed twice"
PER_KEY = "linearizable, key by key"
TXNS = "linearizable, revision by revision"
SAME = "same state everywhere"
LIVED = "servers lived and recovered"
NO_BUG = "clients met no bug"


class History:
    """Sequential operations, each by its own process, and the resulting store."""

    def __init__(self):
        self.lines = []
        self.final = Final(call_ms=1e6, return_ms=1e6 + 1)
        self.once = {}
        self.at = 0.0

    def add(self, op, key, given, output, status="ok"):
        """Adds an operation that begins after the previous one."""
        line = {
            "process": len(self.lines) + 1,
            "op": op,
            "key": key,
            "input": given,
            "output": output if status == "ok" else None,
            "call": self.at,
            "return": None if status == "unknown" else self.at + 1,
            "status": status,
        }
        self.lines.append(line)
        self.at += 2
        return line

    def write(self, key, value):
        """Changes the store, with a new revision."""
        self.final.revision += 1
        made = {"version": 0, "create_revision": self.final.revision}
        held = self.final.keys.get(key, made)
        version, revision = held["version"] + 1, self.final.revision
        self.final.keys[key] = {**held, "value": value, "version": version, "mod_revision": revision}

    def put(self, key, value, status="ok"):
        """Writes a key, whatever ``status`` says."""
        self.write(key, value)
        self.add("put", key, value, {"revision": self.final.revision}, status)
        if key.startswith("once/") and status == "ok":
            self.once[key] = self.final.revision

    def get(self, key, value):
        """Reads a key with the result ``value``. If this is not the stored value, the result has no revisions."""
        held = self.final.keys.get(key, {})
        kv = held if held.get("value") == value else {"value": value}
        self.add("get", key, None, {"revision": self.final.revision, "kv": kv})

    def judged(self, directory, **other):
        """Returns the results of all checks by name."""
        path = directory / "history.jsonl"
        path.write_text("".join(json.dumps(line) + "\n" for line in self.lines), encoding="utf-8")
        evidence = {
            "states": {"n1": (9, "ab"), "n2": (9, "ab")},
            "final": self.final,
            "once_acknowledged": self.once,
        }
        return {check.name: check for check in judge(Evidence(history=path, **{**evidence, **other}))}


def valid_history():
    """Returns a correct history over several epochs."""
    history = History()
    for epoch in range(6):
        for number in range(20):
            key = f"k{epoch:04d}/{number % 4:02d}"
            history.put(key, f"v{epoch}-{number}")
            history.get(key, f"v{epoch}-{number}")
        history.put(f"once/1/{epoch:06d}", f"o{epoch}")
        history.put(f"probe/n1/{epoch:04d}", f"p{epoch}")
    return history


def outcomes(checks, names=()):
    """Returns the outcome of the named checks, by default of all."""
    return {name: check.outcome for name, check in checks.items() if not names or name in names}


def test_a_valid_history_passes_every_check(tmp_path):
    checks = valid_history().judged(tmp_path)
    assert set(outcomes(checks).values()) == {"ok"}, checks
    assert set(checks) == {LIVED, NO_BUG, SAME, LOST, TWICE, PER_KEY, TXNS}


def execute_a_swap_twice(history):
    """The second execution reports a failure, although the first has changed the value."""
    history.put("c0005", "1 a")
    history.write("c0005", "2 b")
    compare = {"key": "c0005", "target": "value", "result": "=", "value": "1 a"}
    given = {"compare": [compare], "success": [{"op": "put", "key": "c0005", "input": "2 b"}], "failure": []}
    history.add(
        "txn", "c0005", given, {"revision": history.final.revision, "succeeded": False, "responses": []}
    )
    history.get("c0005", "2 b")


def write_once_key_twice(history):
    history.write("once/1/000002", "again")
    history.final.revision -= 1


def acknowledge_a_revision_twice(history):
    history.lines[0]["output"]["revision"] = history.lines[2]["output"]["revision"]


def move_revision(by):
    return lambda history: setattr(history.final, "revision", history.final.revision + by)


WRONG = {
    "a write-once key is gone": (lambda history: history.final.keys.pop("once/1/000003"), LOST, "000003"),
    "the last read finds an old value": (
        lambda history: history.final.keys.update({"k0002/03": {"value": "v2-15", "version": 4}}),
        PER_KEY,
        "k0002/03",
    ),
    "a probe is lost": (lambda history: history.final.keys.pop("probe/n1/0004"), PER_KEY, "probe/n1/0004"),
    "a read is stale": (lambda history: history.get("k0005/03", "v5-15"), PER_KEY, "k0005/03"),
    "a read has a value that was never written": (
        lambda history: history.add("get", "k0001/01", None, {"revision": 9, "kv": {"value": "never"}}),
        PER_KEY,
        "k0001/01",
    ),
    "a swap was executed twice": (execute_a_swap_twice, PER_KEY, "c0005"),
    "a write-once key has version 2": (write_once_key_twice, TWICE, "version 2"),
    "more revisions than writes": (move_revision(1), TWICE, "without an acknowledged write"),
    "fewer revisions than acknowledged": (move_revision(-1), TWICE, "writes were acknowledged"),
    "one revision for two writes": (acknowledge_a_revision_twice, TWICE, "acknowledged twice"),
    "a refused write is there": (
        lambda history: history.put("once/2/000007", "x", "fail"),
        TWICE,
        "the write to once/2/000007 was refused",
    ),
}


def test_each_error_is_found_and_described(tmp_path):
    for what, (corrupt, name, words) in WRONG.items():
        history = valid_history()
        corrupt(history)
        check = history.judged(tmp_path)[name]
        assert check.outcome == "violation", what
        assert words in " ".join((check.summary, *check.details)), what


def test_a_write_of_unknown_outcome_explains_one_revision_and_not_two(tmp_path):
    history = valid_history()
    history.put("once/2/000000", "x", "unknown")
    assert outcomes(history.judged(tmp_path), [TWICE, LOST]) == {LOST: "ok", TWICE: "ok"}
    history.final.revision += 1
    assert outcomes(history.judged(tmp_path), [TWICE]) == {TWICE: "violation"}


@pytest.mark.parametrize(
    ("states", "words"),
    [
        ({"n1": (9, "ab"), "n2": (9, "cd")}, "diverged"),
        ({"n1": (9, "ab"), "n2": (8, "ab")}, "same slot in time"),
        ({"n1": (9, "ab"), "n2": None}, "n2 did not answer"),
    ],
)
def test_servers_with_different_or_missing_states_are_a_violation(tmp_path, states, words):
    """A state is an applied slot and a digest."""
    check = valid_history().judged(tmp_path, states=states)[SAME]
    assert check.outcome == "violation"
    assert words in check.summary


def test_a_crashed_server_and_a_client_bug_are_violations(tmp_path):
    checks = valid_history().judged(
        tmp_path, problems=["n3 ended with exit code 1"], client_failure=KeyError("x")
    )
    assert outcomes(checks, [LIVED, NO_BUG]) == {LIVED: "violation", NO_BUG: "violation"}
    assert "n3 ended" in checks[LIVED].details[0]
    assert "KeyError" in checks[NO_BUG].summary


def test_an_empty_history_leaves_the_checks_undecided(tmp_path):
    history = History()
    checks = history.judged(tmp_path, final=None)
    assert outcomes(checks, [LOST, TWICE, PER_KEY, TXNS]) == dict.fromkeys(
        [LOST, TWICE, PER_KEY, TXNS], "unknown"
    )
