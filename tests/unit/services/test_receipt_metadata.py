"""A retry gets the first result only if it repeats the logged metadata."""

import pytest

from paxos_rsm.machines.upgrade import FORMAT, TermsName
from paxos_rsm.services.machine.receipts import REUSED, Receipts
from paxos_rsm.services.machine.terms import terms_of
from paxos_rsm.services.messages.calls import decode_call, encode_call
from paxos_rsm.services.messages.schema import schema_of
from tests.support.till import ADD, Till

KEY = ("idempotency-key", "order-17")
ACME, GLOBEX, REGION = ("tenant", "acme"), ("tenant", "globex"), ("region", "eu")


def attempt(receipts, metadata, result, format_number=FORMAT, request=b"request"):
    call = decode_call(encode_call(ADD, request, metadata))
    terms = terms_of(Till, schema_of(Till), TermsName(1, format=format_number))
    return receipts.once(call, request, 1, terms, lambda: result)


@pytest.mark.parametrize(
    ("first", "second", "result"),
    [
        ([KEY], [KEY], b"first"),
        ([KEY, ACME, REGION], [REGION, ACME, KEY], b"first"),
        ([KEY, ACME], [KEY, GLOBEX], REUSED),
        ([KEY, ACME], [KEY], REUSED),
        ([KEY], [KEY, ACME], REUSED),
        ([KEY, ACME, GLOBEX], [KEY, GLOBEX, ACME], REUSED),
        ([KEY, ("a", "bc")], [KEY, ("ab", "c")], REUSED),
    ],
)
def test_a_retry_needs_the_same_metadata(first, second, result):
    receipts = Receipts()
    assert attempt(receipts, first, b"first") == b"first"
    assert attempt(Receipts(receipts), second, b"second") == result


@pytest.mark.parametrize("format_of_retry", [2, FORMAT])
def test_a_receipt_of_format_2_covers_only_the_request(format_of_retry):
    receipts = Receipts()
    attempt(receipts, [KEY, ACME], b"first", 2)
    assert attempt(receipts, [KEY, ACME], b"second", format_of_retry) == b"first"
    assert attempt(receipts, [KEY, GLOBEX], b"second", format_of_retry) == b"first"
    assert attempt(receipts, [KEY, ACME], b"second", format_of_retry, request=b"other") == REUSED
