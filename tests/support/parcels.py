"""A service with every kind of field and method, for the tests of HTTP calls."""

from importlib import import_module

import grpc

from paxos_rsm.grpcio import ServiceMachine, no_side_effects
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package parcels;
import "google/protobuf/any.proto";
import "google/protobuf/empty.proto";
import "google/protobuf/struct.proto";
import "google/protobuf/timestamp.proto";
import "google/protobuf/wrappers.proto";
service Parcels {
  rpc Send(Parcel) returns (Parcel);
  rpc Count(Parcel) returns (Parcel);
  rpc Follow(Parcel) returns (stream Parcel);
  rpc Upload(stream Parcel) returns (Parcel);
}
message Parcel {
  enum Colour { WHITE = 0; RED = 1; }
  int64 size = 1;
  string short_name = 2;
  bytes data = 3;
  double weight = 4;
  Colour colour = 5;
  repeated bytes blobs = 6;
  map<string, bytes> files = 7;
  map<int32, Parcel> by_number = 8;
  Parcel inner = 9;
  repeated Parcel parts = 10;
  google.protobuf.BytesValue icon = 11;
  google.protobuf.Any any = 12;
  google.protobuf.Empty nothing = 13;
  google.protobuf.Struct extra = 14;
  google.protobuf.Timestamp due = 15;
  int32 fail_code = 16;
  int32 reply_bytes = 17;
}
"""
SEND, COUNT, FOLLOW, UPLOAD = (f"/parcels.Parcels/{name}" for name in ("Send", "Count", "Follow", "Upload"))

stubs = compiled("parcels", PROTO)
Parcel = import_module("parcels_pb2").Parcel


class Parcels(ServiceMachine, stubs.ParcelsServicer):
    """A request with ``fail_code`` aborts, with its ``files`` as trailers."""

    metadata_keys = ("tenant", "trace-bin")
    unordered_maps = ("parcels.Parcel.files", "parcels.Parcel.by_number", "google.protobuf.Struct.fields")
    sent = 0

    def Send(self, request, context):
        """Returns the request, with the number of calls as its size."""
        self.sent += 1
        self.metadata = dict(context.invocation_metadata())
        self._fail(request, context)
        request.size = self.sent
        return request

    @no_side_effects
    def Count(self, request, context):
        if self.sent < request.size:
            context.retry_on_change()
        return Parcel(size=self.sent, short_name="x" * request.reply_bytes)

    @no_side_effects
    def Follow(self, request, context):
        """Counts up to ``size``. Without one, it waits."""
        for size in range((context.cursor or 0) + 1, request.size + 1):
            yield Parcel(size=size, short_name="x" * (request.reply_bytes * (size % 2)))
            context.checkpoint(size)
        self._fail(request, context)
        if not request.size:
            context.retry_on_change()

    def _fail(self, request, context):
        if request.fail_code:
            trailers = sorted(request.files.items())
            context.set_trailing_metadata([(k, v if k.endswith("-bin") else v.decode()) for k, v in trailers])
            context.abort(
                next(each for each in grpc.StatusCode if each.value[0] == request.fail_code), "é refused"
            )

    def dump(self):
        return b"%d" % self.sent

    def load(self, state):
        self.sent = int(state)


def drawn_parcel(rng, depth=2):
    def data():
        return rng.randbytes(rng.randrange(5))

    fields = {
        "size": rng.choice([-1, 2**53 + 1, -(2**63)]),
        "short_name": rng.choice(["a", 'é"\n\0', "😀"]),
        "data": data(),
        "weight": rng.choice([0.1, 1e300, float("inf")]),
        "colour": rng.choice([1, 7]),
        "blobs": [data(), data()],
        "files": {"": data(), "b": data()},
        "icon": {"value": data()},
        "nothing": {},
        "extra": {"a": [True, None, 1.5, {"b": "?"}]},
        "due": {"seconds": rng.randrange(2**32), "nanos": 1},
    }
    if depth:
        inner = drawn_parcel(rng, depth - 1)
        fields |= {"inner": inner, "parts": [inner, Parcel()], "by_number": {-1: inner}}
    parcel = Parcel(**{name: value for name, value in fields.items() if rng.random() < 0.3})
    if rng.random() < 0.3:
        parcel.any.Pack(rng.choice([Parcel(data=data()), parcel.icon, parcel.due]))
    return parcel
