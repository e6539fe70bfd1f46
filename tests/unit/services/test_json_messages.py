"""JSON requests are read exactly, or refused."""

import json
from random import Random

import pytest
from google.protobuf import json_format

from paxos_rsm.services.messages.json_messages import request_from_json, response_as_json
from tests.support.parcels import Parcel, drawn_parcel

ANY = "type.googleapis.com/parcels.Parcel"
BYTES = "type.googleapis.com/google.protobuf.BytesValue"


def read(text, **options):
    return Parcel.FromString(
        request_from_json(text if isinstance(text, bytes) else text.encode(), Parcel, **options)
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_every_message_survives_both_spellings(seed):
    rng = Random(seed)
    for _ in range(40):
        parcel = drawn_parcel(rng)
        assert read(response_as_json(parcel.SerializeToString(), Parcel)) == parcel
        assert read(json_format.MessageToJson(parcel, preserving_proto_field_name=True)) == parcel


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_text_as_editors_and_shells_save_it(encoding):
    assert read(' {"short_name": "é😀"}\r\n'.encode(encoding)) == Parcel(short_name="é😀")


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-be"])
def test_utf_16_is_named(encoding):
    with pytest.raises(ValueError, match="UTF-16"):
        read("{}".encode(encoding))


@pytest.mark.parametrize("text", [b"", b"\r\n", b"\xef\xbb\xbf", b"{}", b'{"inner": null, "data": null}'])
def test_nothing_is_an_empty_message(text):
    assert read(text) == Parcel()


@pytest.mark.parametrize("text", ["+/8=", "-_8", "+/8=\n", "+/\r\n8="])
def test_both_alphabets_of_base64(text):
    assert read(json.dumps({"data": text})).data == b"\xfb\xff"


@pytest.mark.parametrize("text", ["hello world!", "YQ==YQ==", "YQ==YWJj", "YWJj.", "=YWJj", "YWJjé"])
def test_invalid_base64_is_refused_at_every_place(text):
    places = [
        {"data": text},
        {"blobs": ["", text]},
        {"files": {"a": text}},
        {"icon": text},
        {"parts": [{}, {"data": text}]},
        {"by_number": {"1": {"inner": {"data": text}}}},
        {"any": {"@type": ANY, "data": text}},
        {"any": {"@type": BYTES, "value": text}},
    ]
    for place in places:
        assert read(json.dumps(place).replace(json.dumps(text), '"YWJj"'))
        with pytest.raises(ValueError, match=r"base64|padding"):
            read(json.dumps(place))


@pytest.mark.parametrize(
    ("text", "word"),
    [
        ('{"sise": 1}', "sise"),
        ('{"inner": {"sise": 1}}', "sise"),
        ('{"colour": "MAUVE"}', "MAUVE"),
        ('{"size": 1, "size": 2}', "twice"),
        ('{"shortName": "a", "short_name": "b"}', "twice"),
        ('{"files": {"a": "", "a": ""}}', "twice"),
        ("[]", "object"),
        ("null", "object"),
        ('{"inner": "x"}', "object"),
        ('{"any": []}', "object"),
        ('{"parts": {"size": 1}}', "repeated"),
        ('{"colour": 4294967297}', "colour"),
        ('{"size": 9007199254740993.0}', "size"),
        ('{"extra": {"a": 1e999}}', "finite"),
        ('""', "object"),
        ('{"inner": []}', "object"),
        ('{"nothing": ""}', "object"),
        ('{"parts": [[]]}', "object"),
        ('{"size": 1.5}', "size"),
        ('{"size": true}', "size"),
        ('{"weight": true}', "weight"),
        ('{"colour": true}', "colour"),
        ('{"colour": 1.5}', "colour"),
        ('{"extra": {"a": NaN}}', "NaN"),
        ('{"shortName": "\\ud800"}', "surrogate"),
        ('{"size": 1', "Expecting"),
        ("{} {}", "Extra"),
        (b'{"shortName": "\xe9"}', "UTF-8"),
        pytest.param('{"inner":' * 101 + "{}" + "}" * 101, "deep", id="messages"),
        pytest.param("[" * 1_000_000, "deep", id="lists"),
    ],
)
def test_what_is_not_understood_is_refused_with_its_cause(text, word):
    with pytest.raises(ValueError, match=word):
        read(text)


def test_a_whole_number_may_be_written_as_a_float():
    assert read('{"size": 1e3, "colour": 1.0, "weight": 2}') == Parcel(size=1000, colour=1, weight=2)


@pytest.mark.parametrize(
    "request_",
    [
        {"added": None},
        {"colour": "added"},
        {"parts": [{"added": 1}]},
        {"by_number": {"1": {"added": 1}}},
        {"any": {"@type": ANY, "added": 1}},
        {"any": {"@type": BYTES, "value": "", "added": 1}},
    ],
)
def test_an_unknown_name_is_refused_at_any_place(request_):
    with pytest.raises(ValueError, match="added"):
        read(json.dumps(request_))


def test_equal_requests_have_equal_bytes_so_that_a_key_fits():
    names = [f"file{number}" for number in range(20)]
    texts = (json.dumps({"files": dict.fromkeys(order, "")}).encode() for order in (names, names[::-1]))
    assert len({request_from_json(text, Parcel) for text in texts}) == 1


def test_a_response_that_json_cannot_express():
    with pytest.raises(ValueError, match="Timestamp"):
        response_as_json(Parcel(due={"seconds": 2**60}).SerializeToString(), Parcel)
