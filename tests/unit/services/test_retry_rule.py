"""A failure becomes UNAVAILABLE, which libraries retry, only if a retry cannot execute the call twice."""

import asyncio

import pytest

from paxos_rsm import errors
from paxos_rsm.services.messages.calls import IDEMPOTENCY_KEY, has_key, may_retry


@pytest.mark.parametrize("is_keyed", [False, True])
def test_a_call_that_was_not_executed_in_time_may_be_retried(is_keyed):
    assert may_retry(errors.DeadlineExceeded("late"), has_key=is_keyed) is True


@pytest.mark.parametrize("error_type", [errors.UnknownOutcome, errors.SessionExpired])
def test_an_unknown_outcome_may_be_retried_only_with_a_key(error_type):
    assert may_retry(error_type("lost"), has_key=True) is True
    assert may_retry(error_type("lost"), has_key=False) is False


@pytest.mark.parametrize("is_keyed", [False, True])
@pytest.mark.parametrize(
    "error",
    [
        None,
        errors.ClientError("any"),
        errors.InvalidArgument("refused"),
        errors.ResourceExhausted("full"),
        TimeoutError("says nothing about the outcome"),
        asyncio.CancelledError(),
    ],
    ids=lambda error: type(error).__name__,
)
def test_other_failures_keep_their_status(error, is_keyed):
    assert may_retry(error, has_key=is_keyed) is False


@pytest.mark.parametrize(
    ("metadata", "expected"),
    [
        ([], False),
        ([("authorization", "k"), ("other", "k")], False),
        ([("other", ""), (IDEMPOTENCY_KEY, "k")], True),
        ([(IDEMPOTENCY_KEY, b"k")], True),
        ([(IDEMPOTENCY_KEY, "")], False),
        ([(IDEMPOTENCY_KEY, ""), (IDEMPOTENCY_KEY, "k")], False),
        ([(IDEMPOTENCY_KEY, "k"), (IDEMPOTENCY_KEY, "")], True),
    ],
)
def test_a_call_has_a_key_if_its_first_one_is_not_empty(metadata, expected):
    assert has_key(metadata) is expected
