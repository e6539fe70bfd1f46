"""A ServiceMachine without a server. The exact texts and bytes in these tests are its permanent format."""

from hashlib import blake2b
from inspect import getmembers, isfunction
from zlib import crc32

import pytest
from grpc import StatusCode

from paxos_rsm.errors import MachineFailed
from paxos_rsm.grpcio import ServiceMachine, no_side_effects, servicer_pb2
from paxos_rsm.machines.base import CLOCK, VERSION, ClockStateMachine, NewForm, Timeout
from paxos_rsm.services.messages.calls import encode_call
from paxos_rsm.util.varint import length_delimited
from tests.support.till import (
    ADD,
    AT,
    GET,
    Till,
    add,
    call_of,
    notice_of,
    noticed,
    outcome,
    raising,
    restored,
)

RAISED = "UNKNOWN: the method raised an exception; see the server log"
REUSED = "INVALID_ARGUMENT: not executed: another request has used this idempotency key"
FULL = "RESOURCE_EXHAUSTED: not executed: recent idempotency keys fill idempotency_bytes"
RECEIPT_BYTES = 32 + 5 + 200


class SmallTill(Till):
    idempotency_ms = 1000
    idempotency_bytes = 8 * RECEIPT_BYTES


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (b"\xff", "UNIMPLEMENTED: not all members have a method ''"),
        (call_of("/é"), r"UNIMPLEMENTED: not all members have a method '/\xe9'"),
        (call_of("/till.Till/Follow"), "UNIMPLEMENTED: not all members have a method '/till.Till/Follow'"),
        (
            call_of("/till.Till/Unwritten"),
            "UNIMPLEMENTED: not all members have a method '/till.Till/Unwritten'",
        ),
        (encode_call(ADD, b"\x08\x01\x12\x01\xff"), "INVALID_ARGUMENT: the request of Add does not parse"),
    ],
)
def test_an_invalid_call_is_not_executed(command, expected):
    till = noticed(Till())
    assert (outcome(till.apply(command, AT)), till.cents) == (expected, 0)


@pytest.mark.parametrize(
    ("then", "expected"),
    [
        (lambda context: context.abort(StatusCode.NOT_FOUND, "gone"), "NOT_FOUND: gone"),
        (lambda context: context.abort(StatusCode.OK, "fine"), "UNKNOWN: fine"),
        (lambda context: context.abort(StatusCode.ABORTED, "\ud800" * 601), "ABORTED: " + "?" * 600),
        (lambda context: (context.set_code(StatusCode.DATA_LOSS), context.set_details("d")), "DATA_LOSS: d"),
        (raising(KeyError("secret")), RAISED),
        (lambda context: context.retry_on_change(), "UNKNOWN: only a query can wait; see @no_side_effects"),
        (
            lambda context: context.peer(),
            "UNKNOWN: a replicated service does not support context.peer. See paxos_rsm.grpcio.ServiceContext",
        ),
    ],
    ids=["abort", "abort with OK", "long details", "set_code", "exception", "waiting", "unsupported"],
)
def test_a_failed_call_undoes_nothing_and_its_retry_fails_alike(then, expected):
    till = noticed(Till(then))
    assert [add(till, key="k"), add(till, key="k"), till.cents] == [expected, expected, 1]


def test_a_wrong_response_is_logged_like_an_exception(caplog):
    till = noticed(Till())
    till.Add = lambda request, context: None
    assert add(till) == RAISED
    assert "Add must return Entry" in caplog.text
    assert "remain" in caplog.text


@pytest.mark.parametrize(
    "error", [MemoryError(), OSError(2, "no such file"), RecursionError(), ImportError()]
)
def test_an_error_that_may_be_local_escapes(error):
    with pytest.raises(type(error)):
        add(noticed(Till(raising(error))))


def test_an_abort_is_never_fatal():
    strict = type("Strict", (Till,), {"fatal_errors": (Exception,)})
    assert add(noticed(strict(lambda context: context.abort(StatusCode.ABORTED, "no")))) == "ABORTED: no"
    with pytest.raises(KeyError):
        add(noticed(strict(raising(KeyError))))


def test_a_query_cannot_run_a_command_and_leaves_no_receipt():
    till = noticed(Till())
    digest = till.digest()
    assert "Add is a command" in outcome(till.query(call_of(ADD, cents=1)))
    assert outcome(till.query(call_of(GET, key="k"))) == 0
    assert till.digest() == digest


def test_only_queries_run_before_the_first_terms():
    source = Till()
    source.time_out([Timeout(CLOCK, 5)], AT)
    till = restored(noticed(Till()), source)
    assert add(till) == "UNAVAILABLE: not executed: the service is starting"
    assert outcome(till.query(call_of(GET))) == 0
    assert (add(noticed(till)), till.time_ms) == (1, 5)


def test_the_log_and_the_snapshot_of_a_raw_machine_are_refused():
    with pytest.raises(MachineFailed, match="raw state machine"):
        Till().apply(b"5", AT)
    with pytest.raises(MachineFailed, match="raw state machine"):
        Till().restore([b"5"])


def test_a_later_format_is_refused():
    with pytest.raises(MachineFailed, match="format 5"):
        Till().time_out([NewForm(VERSION, 1, servicer_pb2.ServiceTerms(format=5).SerializeToString())], AT)


def test_a_key_belongs_to_one_request_of_one_method_and_survives_a_snapshot():
    source = noticed(Till())
    assert [add(source, key="a"), add(source), add(source)] == [1, 2, 3]
    till = restored(Till(), source)
    assert [add(till, key="a"), add(till, 2, key="a")] == [1, REUSED]
    assert outcome(till.apply(call_of(GET, key="a", cents=1), AT)) == 3


def test_a_field_that_the_first_release_did_not_know_cannot_spoil_a_logged_call():
    till = noticed(Till())
    for number in range(104, 120):
        till.apply(call_of(ADD, cents=1) + length_delimited(number, b"\xff"), AT)
    assert till.cents == 16


def test_a_retry_may_encode_its_request_differently():
    till = noticed(Till())
    for request in (b"\x08\x01\x12\x01a", b"\x12\x01a\x08\x01"):
        assert outcome(till.apply(encode_call(ADD, request, [("idempotency-key", "k")]), AT)) == 1


def test_a_full_table_refuses_new_keys_until_old_ones_expire_and_keeps_its_newest_quarter():
    till = noticed(SmallTill())
    assert [add(till, key=key) for key in "123456789x"] == [*range(1, 10), FULL]
    till = noticed(restored(SmallTill(), till), time_ms=1001)
    assert [add(till, key="x"), add(till, key="1"), add(till)] == [FULL, 1, 10]
    noticed(till, time_ms=1002)
    assert [add(till, key=key) for key in "x987"] == [11, 9, 8, 12]


def test_a_filling_table_warns_once_and_counts_as_empty_when_all_keys_have_expired(caplog):
    till = noticed(SmallTill())
    for keys, time_ms, warnings in (("1234567", 1, 0), ("89x", 1, 1), ("abcdefgh", 2000, 2)):
        for key in keys:
            add(noticed(till, time_ms), key=key)
        assert caplog.text.count("idempotency_bytes") == warnings
    assert [till.idempotency_usage(now_ms) for now_ms in (3000, 3001)] == [1, 0]


def test_only_a_query_that_reads_the_time_asks_for_a_new_one():
    till, asked = noticed(Till()), []
    for then in (lambda context: till.time_ms, lambda context: None):
        till.then = then
        till.query(call_of(GET))
        asked.append(till.has_read_time())
    assert asked == [True, False]


def test_a_dump_that_enumerates_the_attributes_finds_those_of_the_first_release():
    till = noticed(Till(), time_ms=7)
    till.query(call_of(GET))
    public = {name: value for name, value in vars(till).items() if not name.startswith("_")}
    assert public == {"cents": 0, "then": till.then, "time_ms": 7, "cluster_version": 1}


@pytest.mark.parametrize(
    ("knows_format_2", "first_crc", "last_us"),
    [(False, 0, b""), (True, crc32(b"metadata"), b"\x30\xd8\x36")],
    ids=["format 1", "format 3"],
)
def test_the_bytes_of_a_call_a_result_and_a_snapshot(knows_format_2, first_crc, last_us):
    till = noticed(Till(), time_ms=7, knows_format_2=knows_format_2)
    request, result = b"\x08\x05\x78\x01", b"\xaa\x06\x02\x08\x05"
    call = b"\xaa\x06\x0e/till.Till/Add\xb2\x06\x04" + request + b"\xba\x06\x14\n\x0fidempotency-key\x12\x01k"
    assert till.apply(call, AT) == result
    receipt = blake2b(b"/till.Till/Add k", digest_size=16).digest() + (7).to_bytes(8)
    receipt += crc32(request, first_crc).to_bytes(4) + crc32(b"\x08\x05", first_crc).to_bytes(4) + result
    terms = notice_of(Till(), knows_format_2=knows_format_2)[1].form
    head = b"\x08\x01\x10\x07" + length_delimited(3, terms) + last_us + length_delimited(4, receipt)
    assert b"".join(till.snapshot()) == b"paxos_rsm service\n" + len(head).to_bytes(8) + head + b"5"


async def coroutine(*_arguments): ...


async def async_generator(*_arguments):
    yield


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("Add", coroutine),
        ("on_deadline", coroutine),
        ("Follow", no_side_effects(async_generator)),
        ("metadata_keys", "user"),
        ("metadata_keys", ["User"]),
        ("fatal_errors", [OSError]),
        ("idempotency_ms", 1e6),
        ("idempotency_bytes", 0),
        ("idempotency_bytes", 2 << 30),
        ("code_version", "2"),
    ],
)
def test_the_constructor_names_a_mistake(name, value):
    with pytest.raises(TypeError, match=f"{name} must"):
        type("Mistaken", (Till,), {name: value})()


HOOKS = {"dump", "load", "digest", "next_deadline_ms", "on_deadline", "has_read_time"}
METHODS = {name for name, _ in getmembers(ServiceMachine, isfunction) if not name.startswith("_")}


@pytest.mark.parametrize("name", [*sorted(METHODS - HOOKS), "forms", "versions"])
def test_a_name_that_the_server_relies_on_is_refused(name):
    mixin = type("Mixin", (), {name: lambda _self, _item: None})
    for bases, namespace in [
        ((Till,), {name: []}),
        ((mixin, Till), {}),
        ((Till, mixin), {}),
        ((Till,), {"__init__": lambda self: setattr(self, name, [])}),
    ]:
        with pytest.raises(TypeError, match=f"{name} must"):
            type("Mistaken", bases, namespace)()


def test_an_interface_may_be_inherited_unless_it_hides_the_implementation():
    assert type("Clocked", (Till, ClockStateMachine), {})().digest() == Till().digest()
    with pytest.raises(TypeError, match="before"):
        type("Hidden", (ClockStateMachine, Till), {})()


def test_hooks_may_be_overridden():
    hooks = {name: getattr(Till, name) for name in HOOKS}
    assert type("Hooked", (Till,), hooks)().digest() == Till().digest()


def test_the_generated_base_class_is_required():
    with pytest.raises(TypeError, match="generated servicer"):
        type("Bare", (ServiceMachine,), {"dump": Till.dump, "load": Till.load})()
