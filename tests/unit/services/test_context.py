"""What a method's context offers in each format. The exact texts and bytes in these tests are permanent."""

from types import SimpleNamespace
from uuid import UUID

import pytest
from grpc import StatusCode

from paxos_rsm.grpcio import caller_of, new_uuid
from paxos_rsm.machines.base import Position
from paxos_rsm.net.builtin.call_headers import encode_status
from paxos_rsm.net.builtin.header_blocks import encode_fields
from paxos_rsm.net.builtin.metadata import encode_metadata
from paxos_rsm.services.messages.calls import (
    decode_result,
    encode_call,
    logged_keys,
    logged_metadata,
    metadata_of,
)
from tests.support.till import ADD, AT, GET, Till, add, call_of, noticed, outcome, restored

DETAILS = "grpc-status-details-bin"
PLAIN_FAILURE = b"\xb0\x06\n\xba\x06\x02no"
FIRST_NAMES = {"abort", "set_code", "set_details", "invocation_metadata", "retry_on_change"}
FIRST_NAMES |= {"status", "message", "is_waiting"}
SECOND_NAMES = {"abort_with_status", "set_trailing_metadata", "trailers", "checkpoint", "cursor"}


def aborting(trailers, message="no"):
    status = SimpleNamespace(code=StatusCode.ABORTED, details=message, trailing_metadata=trailers)
    return lambda context: context.abort_with_status(status)


@pytest.mark.parametrize(
    ("knows_format_2", "names"), [(False, FIRST_NAMES), (True, FIRST_NAMES | SECOND_NAMES)]
)
def test_a_command_has_only_the_names_of_its_format(knows_format_2, names):
    contexts = []
    add(noticed(Till(contexts.append), knows_format_2=knows_format_2))
    assert {name for name in dir(contexts[0]) if not name.startswith("_")} == names


@pytest.mark.parametrize("name", sorted(SECOND_NAMES))
def test_a_newer_name_fails_as_it_did_in_format_1(name):
    till = noticed(Till(lambda context: getattr(context, name)), knows_format_2=False)
    assert add(restored(Till(till.then), till)) == (
        f"UNKNOWN: a replicated service does not support context.{name}. "
        "The context has abort, set_code, set_details, invocation_metadata and retry_on_change"
    )


def test_waiting_fails_as_it_did_in_format_1():
    till = noticed(Till(lambda context: context.retry_on_change()), knows_format_2=False)
    assert add(till) == "UNKNOWN: only a method with `option idempotency_level = NO_SIDE_EFFECTS` can wait"


def test_in_format_1_a_query_has_trailers_and_the_log_says_how_commands_get_them(caplog):
    till = noticed(Till(aborting([("a", "b")])), knows_format_2=False)
    assert decode_result(till.query(call_of(GET))).trailers
    assert "code_version" not in add(till)
    assert "Upgrade all members" in caplog.text


def test_the_bytes_of_a_failure_with_trailers_and_of_its_retry():
    till = noticed(Till(aborting([(DETAILS, b"\0\xff"), ("a", "b")])))
    result = b"\xb0\x06\n\xba\x06\x02no\xc2\x06\x1d\n\x17grpc-status-details-bin\x12\x02\0\xff"
    result += b"\xc2\x06\x06\n\x01a\x12\x01b"
    assert till.apply(call_of(ADD, "k"), AT) == restored(Till(), till).apply(call_of(ADD, "k"), AT) == result


def test_only_a_failure_has_trailers():
    def then(context):
        context.set_trailing_metadata([("a", "b")])
        context.set_code(code)

    for code, trailers in ((StatusCode.OK, ()), (StatusCode.ABORTED, (("a", "b"),))):  # noqa: B007
        assert metadata_of(decode_result(noticed(Till(then)).apply(call_of(ADD), AT)).trailers) == trailers


@pytest.mark.parametrize(
    "trailer",
    [
        ("", "a"),
        ("Upper", "a"),
        (":status", "200"),
        ("grpc-status", "0"),
        ("connection", "close"),
        ("a\n", "b"),
    ]
    + [("a", value) for value in ("é", "b\r\nc: d", b"\xff")],
)
def test_an_invalid_trailer_is_dropped_with_the_others(trailer, caplog):
    assert noticed(Till(aborting([("a", "b"), trailer]))).apply(call_of(ADD), AT) == PLAIN_FAILURE
    assert "dropped the trailers" in caplog.text


@pytest.mark.parametrize("trailers", [[("a-bin", bytes(4096 - 36))], [("a", "")] * 125])
def test_too_large_trailers_are_dropped(trailers):
    assert noticed(Till(aborting(trailers))).apply(call_of(ADD), AT) == PLAIN_FAILURE


@pytest.mark.parametrize(
    ("trailer", "message", "chars"),
    [
        ((DETAILS, bytes(1800)), "x" * 1700, 1700),
        ((DETAILS, bytes(4096 - 32 - len(DETAILS))), " " * 9000, 757),
        (("grpc-retry-pushback-ms", "5"), "😀" * 9000, 638),
    ],
    ids=["whole", "largest trailers", "smallest trailers"],
)
def test_a_message_gets_the_space_that_the_trailers_leave(trailer, message, chars):
    result = decode_result(noticed(Till(aborting([trailer], message))).apply(call_of(ADD), AT))
    assert (result.details, metadata_of(result.trailers)) == (message[:chars], (trailer,))
    sent = encode_status(result.code, result.details) + encode_fields(encode_metadata([trailer]))
    assert len(sent) + 5 * 32 + len(":status200content-typeapplication/grpc") <= 8192


def test_a_unary_method_has_no_checkpoints():
    till = noticed(Till(lambda context: context.checkpoint(context.cursor)))
    assert add(till) == "UNKNOWN: only a streaming query has checkpoints"


def ids_of(command=b"", at=AT, time_ms=1, **options):
    ids = []
    till = noticed(Till(lambda context: ids.extend(new_uuid(context) for _ in "12")), time_ms, **options)
    till.apply(command or call_of(ADD), at)
    return ids


def test_the_ids_of_a_command_are_fixed():
    assert (
        ids_of()
        == ids_of(knows_format_2=False)
        == [UUID("8faa94b4-1bb1-4936-a427-6a0dc1aa7bdb"), UUID("782c598b-5580-4dee-88a0-5fe3271460e7")]
    )


def test_ids_differ_by_command_position_and_time():
    ids = [*ids_of(), *ids_of(call_of(ADD, cents=1)), *ids_of(time_ms=2)]
    ids += [*ids_of(at=Position(1, 11)), *ids_of(at=Position(11, 1))]
    assert (len(set(ids)), {each.version for each in ids}) == (10, {4})


def test_a_query_cannot_make_an_id():
    assert outcome(Till(new_uuid).query(call_of(GET))) == "UNKNOWN: only a command can call new_uuid"


def call_by(caller, key):
    sent = [("idempotency-key", key), (":caller", "eve"), ("authorization", "secret")]
    return encode_call(ADD, b"\x08\x01", logged_metadata(sent, logged_keys([":caller"]), caller))


@pytest.mark.parametrize("knows_format_2", [False, True])
def test_no_two_pairs_of_caller_and_key_share_a_result(knows_format_2):
    till = noticed(Till(), knows_format_2=knows_format_2)
    pairs = [
        ("a", "b"),
        ("b", "b"),
        ("ab", "c"),
        ("a", "bc"),
        ("a\0b", "c"),
        ("a", "b\0c"),
        (None, "a\0b"),
        ("", "b"),
    ]
    for _ in ("call", "retry"):
        assert [outcome(till.apply(call_by(*pair), AT)) for pair in pairs] == list(range(1, 9))


def test_a_method_sees_its_caller_and_the_key_as_it_was_sent():
    seen = []
    till = noticed(Till(lambda context: seen.append((caller_of(context), context.invocation_metadata()))))
    till.apply(call_by("änn", "k"), AT)
    assert seen == [("änn", ((":caller", "änn"), ("idempotency-key", "k")))]
    assert outcome(till.apply(call_by(None, "k"), AT)) == "UNAUTHENTICATED: this call names no caller"
