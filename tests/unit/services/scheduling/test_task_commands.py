"""The log grants the attempts of a task, and counts one outcome."""

import pytest

from paxos_rsm.services.machine.scheduling.task_commands import COUNTED, IGNORED, MALFORMED
from paxos_rsm.services.messages.calls import FINISH_TASK, START_TASKS, encode_call
from paxos_rsm.v1.servicer_pb2 import TaskOutcome, TaskStart
from tests.support.planner import TIMEOUT_MS, PlannerLog
from tests.support.vault import RAISED, VaultLog, text_of

HOLD_MS = TIMEOUT_MS + 1000


@pytest.fixture
def log():
    return PlannerLog()


@pytest.fixture
def attempt(log):
    log.do("self.send.schedule('a', key='k')")
    (attempt,) = log.start()
    return attempt


def test_a_start_grants_the_first_due_calls_that_are_not_busy(log):
    log.do("[self.send.schedule(each, key=each) for self in [self] for each in 'abcd']")
    log.do("self.send.schedule('later', after=1)")
    assert [each.key for each in log.start(2, busy_keys=["a"])] == ["b", "c"]
    assert [each.key for each in log.start()] == ["a", "d"]
    assert log.start() == []


def test_a_success_counts_once_together_with_its_calls(log, attempt):
    outcome = attempt.run()
    assert [log.finish(outcome), log.finish(outcome)] == [COUNTED, IGNORED]
    assert (log.seen, log.pending("send")) == (["a"], {})


def test_a_failure_waits_for_the_backoff_and_stores_only_its_class(log, attempt):
    for number, delay_ms in [(2, 1000), (3, 5000), (4, 5000)]:
        outcome = attempt.failure(ConnectionError("secret"))
        assert [log.finish(outcome), log.finish(outcome)] == [COUNTED, IGNORED]
        assert b"secret" not in outcome + log.machine.dump()
        log.advance(delay_ms - 1)
        assert log.start() == []
        log.advance(1)
        (following,) = log.start()
        assert (following.call.id, following.call.attempt) == (attempt.call.id, number)
        assert following.call.error == "ConnectionError"
        attempt = following


def test_a_lost_attempt_is_repeated_after_its_hold_and_either_success_counts_once(log, attempt):
    log.advance(HOLD_MS - 1)
    assert log.start() == []
    log.advance(1)
    (second,) = log.start()
    assert (second.id, second.call.error) == (attempt.id, "Interrupted")
    outcomes = [attempt.failure(OSError()), attempt.run(), second.run()]
    assert list(map(log.finish, outcomes)) == [IGNORED, COUNTED, IGNORED]
    assert log.seen == ["a"]


def test_a_task_is_reported_from_its_fifth_failure(log, attempt):
    counts = []
    for _ in range(5):
        log.finish(attempt.failure(OSError()))
        log.advance(5000)
        (attempt,) = log.start()
        counts.append(log.queues.failing["send"])
    log.finish(attempt.run())
    assert [*counts, log.queues.failing["send"]] == [0, 0, 0, 0, 1, 0]


def test_cancel_prevents_only_a_task_that_has_not_begun(log, attempt):
    log.do("self.send.schedule('never', key='other')")
    assert log.do("self.send.cancel('other'), self.send.cancel('k')") == "(True, False)"
    log.finish(attempt.run())
    assert (log.seen, log.pending("send")) == (["a"], {})


def test_a_cancelled_task_gets_no_further_attempt(log, attempt):
    log.do("self.send.cancel('k')")
    log.finish(attempt.failure(OSError()))
    log.advance(1000)
    assert (log.start(), log.pending("send")) == ([], {})


def test_cancelled_tasks_take_no_place_of_a_start(log):
    log.do("[self.send.schedule('a', key=key) for self in [self] for key in range(4)]")
    log.start()
    log.do("[self.send.cancel(key) for self in [self] for key in range(4)]")
    log.advance(HOLD_MS)
    log.do("self.send.schedule('a', key=4)")
    assert [each.key for each in log.start(1)] == list(log.pending("send")) == [4]


def test_a_cancelled_task_is_kept_while_its_late_attempt_runs(log, attempt):
    log.finish(attempt.failure(TimeoutError()))
    log.do("self.send.cancel('k')")
    log.advance(HOLD_MS)
    assert log.start(late_ids=[attempt.id]) == []
    log.finish(attempt.run())
    assert log.seen == ["a"]


def test_scheduling_a_begun_task_for_now_changes_nothing(log, attempt):
    log.do("self.send.schedule('a', key='k')")
    assert log.do("self.send.schedule('b', key='k')") == RAISED
    assert log.start() == []
    log.finish(attempt.run())
    assert log.pending("send") == {}


def test_scheduling_a_begun_task_for_later_adds_a_successor(log, attempt):
    log.do("self.send.schedule('a', after=1, key='k')")
    log.finish(attempt.run())
    log.advance(1000)
    (successor,) = log.start()
    assert (successor.call.attempt, successor.id != attempt.id, log.seen) == (1, True, ["a"])


def test_the_ids_of_tasks_survive_a_replay_that_skips_a_command():
    def ids(is_skipped):
        log = PlannerLog()
        log.do(
            "self.send.schedule('a', 'self.send.schedule(text)'), self.run.schedule('self.send.schedule(\"b\")')"
        )
        (attempt,) = log.start()
        if is_skipped:
            log.slot += 1
        else:
            log.do("self.seen.append('skipped')")
        log.finish(attempt.run())
        return [each.id for each in log.start()]

    assert len(ids(is_skipped=True)) == 2
    assert ids(is_skipped=True) == ids(is_skipped=False)


def test_an_undo_keeps_attempts_and_outcomes():
    log = PlannerLog()
    log.do("self.send.schedule('done'), self.send.schedule('running')")
    done, running = log.start()
    log.finish(done.run())
    assert log.do("1 / 0") == RAISED
    assert log.start() == []
    log.finish(running.run())
    assert log.seen == ["done", "running"]


@pytest.mark.parametrize(
    ("expression", "word", "counts"),
    [
        ("(self.note.schedule(text), 1 / 0)", "dropped", False),
        ("self.seen", "self.seen", False),
        ("setattr(self, 'seen', [])", "self.seen", False),
        ("self.note(text)", "schedule", False),
        ("self.note.schedule(text, key=1)", "key", False),
        ("self.note.cancel(1)", "cancel", False),
        ("self.note.schedule(object())", "cannot be saved", False),
        ("self.note.schedule(text=text)", "position", False),
        ("misspelt", "NameError", False),
        ("'result'", "schedule", True),
    ],
)
def test_a_mistake_in_a_task_is_logged_and_schedules_nothing(log, caplog, expression, word, counts):
    log.do(f"self.send.schedule('a', {expression!r})")
    (attempt,) = log.start()
    log.finish(attempt.run())
    assert word in attempt.mistake
    assert attempt.mistake in caplog.text
    assert (log.seen, not log.pending("send")) == ([], counts)


def test_a_task_that_exits_only_fails(log):
    log.do("self.send.schedule('a', 'throw(SystemExit())', key='k')")
    (attempt,) = log.start()
    log.finish(attempt.run())
    assert (attempt.mistake, log.pending("send")["k"]["error"]) == (None, "SystemExit")


def test_a_task_can_schedule_tasks_and_objects(log):
    log.do("self.send.schedule('a', 'self.send.schedule(\"b\", after=1) or self.empty.schedule([Box(5)])')")
    log.finish(log.start()[0].run())
    log.advance(1000)
    log.finish(log.start()[0].run())
    assert log.seen == ["5", "b"]


def malformed_commands(call_id):
    def finish(method, args):
        outcome = TaskOutcome(task="send", id=call_id, calls=[TaskOutcome.Call(method=method, args=args)])
        return encode_call(FINISH_TASK, outcome.SerializeToString())

    def start(**fields):
        usual = {"task": "send", "count": 1, "hold_ms": [1], "busy_keys": b'{"keys":[]}'}
        return encode_call(START_TASKS, TaskStart(**usual | fields).SerializeToString())

    yield from (encode_call(path, b"\xff") for path in (START_TASKS, FINISH_TASK))
    yield from (
        start(task="note"),
        start(hold_ms=[]),
        start(busy_keys=b"1"),
        start(busy_keys=b'{"keys":[[]]}'),
    )
    yield from (finish("gone", b"{}"), finish("note", b"{}"), finish("note", b'{"text":{"$":"Gone"}}'))


def test_a_malformed_command_changes_nothing(log, attempt):
    before = log.machine.dump()
    assert set(map(log.submit, malformed_commands(attempt.id.bytes))) == {MALFORMED}
    assert log.machine.dump() == before


def test_a_service_without_marks_knows_no_such_command():
    assert VaultLog().share_slot(encode_call(START_TASKS, b"")) == ["UNIMPLEMENTED"]
    assert text_of(MALFORMED) == "INVALID_ARGUMENT"
