import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from paxos_rsm.net.builtin.metadata import (
    decode_message,
    decode_metadata,
    decode_timeout,
    encode_message,
    encode_metadata,
    encode_timeout,
)


def test_metadata_comes_back_as_it_was():
    metadata = (("key", "value"), ("data-bin", b"\0\xff"), ("data-bin", b""))
    fields = encode_metadata(metadata)
    assert fields[1] == (b"data-bin", b"AP8")
    assert (
        decode_metadata([(b":path", b"/"), (b"te", b"trailers"), (b"grpc-timeout", b"1S"), *fields])
        == metadata
    )


def test_binary_values_joined_by_a_proxy_are_taken_apart():
    assert decode_metadata([(b"a-bin", b"AQ==, Ag")]) == (("a-bin", b"\1"), ("a-bin", b"\2"))


def test_a_value_that_no_header_can_carry_is_refused():
    with pytest.raises(ValueError, match="-bin"):
        encode_metadata([("key", "größer")])


@pytest.mark.slow
@given(st.text("aZ %\n\t\x7fé☺😈\ud800"))
def test_a_status_message_survives_a_round_trip_as_ascii(text):
    value = encode_message(text)
    assert value.isascii()
    assert value == value.strip()
    assert decode_message(value) == text.encode("utf-8", "replace").decode()


@given(st.floats(0, 1e8))
@example(100)  # 10**8 microseconds
@example(100_000)  # 10**8 milliseconds
def test_a_timeout_is_never_shortened(seconds):
    value = encode_timeout(seconds)
    assert len(value) <= 9
    assert seconds <= decode_timeout(value) * (1 + 1e-15) or seconds > 99_999_999


def test_units_of_a_timeout():
    values = [b"2H", b"3M", b"4S", b"5m", b"200000u", b"7n"]
    assert list(map(decode_timeout, values)) == [7200, 180, 4, 0.005, 0.2, 7e-9]


@pytest.mark.parametrize("value", [b"", b"5", b"S", b"-1S", b"1.5S", b"123456789S", b"1s"])
def test_an_invalid_timeout_is_refused(value):
    with pytest.raises(ValueError, match="timeout"):
        decode_timeout(value)
