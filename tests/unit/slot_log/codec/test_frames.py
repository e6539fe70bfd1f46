"""Encoding and decoding of the frames in a log entry."""

from random import Random

import pytest

from paxos_rsm.machines.base import Timeout
from paxos_rsm.machines.frames import BadFrame, Expire, Frame, RegisterSession
from paxos_rsm.slot_log.codec.frames import (
    commands_frame,
    decode_frame,
    encode_frame,
    expire_frame,
    register_frame,
    timeouts_frame,
)
from tests.campaigns.fuzz import values


def test_what_is_encoded_decodes_to_the_same():
    rng = Random(1)
    for _ in range(300):
        frame = values.frame(rng)
        assert decode_frame(encode_frame(frame)) == frame


def test_the_frames_that_a_server_builds():
    assert decode_frame(commands_frame(9, 3, 2, (b"a", b""))) == Frame(9, 3, 2, [b"a", b""])
    assert decode_frame(register_frame(5, 60_000)) == Frame(commands=[], register=RegisterSession(5, 60_000))
    assert decode_frame(register_frame(5, 1, time_ms=2**41)).register == RegisterSession(5, 1, 2**41)
    assert decode_frame(expire_frame(9, 0)) == Frame(commands=[], expire=Expire(9, 0))
    assert decode_frame(timeouts_frame([Timeout(-4, 7)])) == Frame(commands=[], timeouts=(Timeout(-4, 7),))


def test_garbage_is_marked_and_fields_of_a_later_version_are_passed_over():
    assert decode_frame(b"\xff garbage") == BadFrame("9 bytes are no frame")
    assert decode_frame(commands_frame(9, 3, 2, (b"a",)) + b"\xf8\x07\x01") == Frame(9, 3, 2, [b"a"])


def test_numbers_that_do_not_fit_are_not_encoded():
    with pytest.raises(ValueError):
        commands_frame(-1, 1, 1, [])
    with pytest.raises(ValueError):
        register_frame(1, 2**32)
