"""A JSON request runs with the numbers that it names, at every place of a message, or is refused."""

import base64
import json
from importlib import import_module

import pytest
from google.protobuf import json_format

from paxos_rsm.services.messages.json_messages import request_from_json
from tests.support.protos import compiled

compiled(
    "gauges",
    """
    syntax = "proto2";
    package gauges;
    import "google/protobuf/any.proto";
    import "google/protobuf/duration.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    service Gauges { rpc Set(Gauge) returns (Gauge); }
    message Gauge {
      enum Unit { METRE = 0; }
      optional int64 count = 1;
      optional float rate = 2;
      optional double sum = 3;
      optional google.protobuf.Duration took = 4;
      optional google.protobuf.Timestamp at = 5;
      optional bytes blob = 6;
      optional string note = 7;
      optional Unit unit = 8;
      repeated int64 counts = 9;
      map<int64, int64> by_count = 10;
      optional google.protobuf.Int64Value boxed = 11;
      optional google.protobuf.Any any = 12;
      optional uint64 id = 13;
      extensions 100;
    }
    extend Gauge { optional int64 more = 100; }
    """,
)
Gauge = import_module("gauges_pb2").Gauge


def read(text, **options):
    return json_format.MessageToDict(Gauge.FromString(request_from_json(text.encode(), Gauge, **options)))


@pytest.mark.parametrize(
    ("name", "written", "meant"),
    [
        ("count", "1e18", str(10**18)),
        ("count", '"-5.0"', "-5"),
        ("count", "9007199254740992.0", str(2**53)),
        ("count", '"1.234567890123456789e18"', "1234567890123456789"),
        ("id", '"18446744073709551615.0"', str(2**64 - 1)),
        ("rate", "3.4028235e+38", 3.4028235e38),
        ("rate", '"-Infinity"', "-Infinity"),
        ("sum", "1e39", 1e39),
        ("sum", "9007199254740993.0", 2.0**53),
        ("took", '"2.5e-05s"', "0.000025s"),
        ("took", '"-1.0E-4s"', "-0.000100s"),
        ("took", '"1.5e3s"', "1500s"),
        ("took", '" -0.5s"', "-0.500s"),
        ("took", '"0.30000000000000004s"', "0.300s"),
        ("took", '"1e-999999999s"', "0s"),
        ("unit", '"0"', "METRE"),
        ("at", '"2027-01-01T05:30:00+05:30"', "2027-01-01T00:00:00Z"),
        ("at", '"2027-01-01T00:00:02.5Z"', "2027-01-01T00:00:02.500Z"),
    ],
)
def test_a_number_is_read_as_it_was_written(name, written, meant):
    assert read(f'{{"{name}": {written}}}') == {name: meant}


@pytest.mark.parametrize(
    ("name", "written"),
    [
        *(("count", each) for each in ("9007199254740993.0", "1.00000000000000000001", "1e-400", "1e19")),
        *(("count", f'"{each}"') for each in ("1.00000000000000000001", "1e-400", "1e999999999", "NaN")),
        *(("rate", each) for each in ("1e39", '"1e39"', '"-1e39"', str(10**39))),
        *(("sum", each) for each in ('"1e400"', str(10**400))),
        *(("took", each) for each in ("1.5", '"90m"', '"1e999999999s"', '"NaNs"', '"s"')),
        *(("at", f'"2027-01-01T00:00:{each}"') for each in ("2.5e-05Z", "02", "02+0530:00")),
        ("unit", '"4294967296"'),
    ],
    ids=lambda value: value[:30],
)
def test_a_number_that_does_not_fit_is_refused(name, written):
    with pytest.raises(ValueError, match={"took": "Duration", "at": "time zone"}.get(name, name)):
        read(f'{{"{name}": {written}}}')


@pytest.mark.parametrize(
    "place",
    [
        '{"counts": ["1", "N"]}',
        '{"byCount": {"1": "N"}}',
        '{"byCount": {"N": "1"}}',
        '{"boxed": "N"}',
        '{"[gauges.more]": "N"}',
        '{"any": {"@type": "type.googleapis.com/gauges.Gauge", "count": "N"}}',
        '{"any": {"@type": "type.googleapis.com/google.protobuf.Int64Value", "value": "N"}}',
    ],
)
def test_an_integer_is_exact_at_every_place(place):
    assert read(place.replace("N", "9007199254740993.0")) == json.loads(
        place.replace("N", "9007199254740993")
    )


def test_base64_needs_no_plus_or_slash_from_the_decoder_for_urls(monkeypatch):
    decode = base64.urlsafe_b64decode
    monkeypatch.setattr(base64, "urlsafe_b64decode", lambda text: decode(text.translate(None, b"+/")))
    given = {"blob": "QUJD+/+/", "note": "QUJD+/+/"}
    assert read(json.dumps(given)) == given
