"""The proto of the museum, and the calls of a client."""

from importlib import import_module

from paxos_rsm import Client
from paxos_rsm.grpcio import ServiceChannel
from tests.integration.clients import DEADLINE_S
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package museum;
service Museum {
  rpc Open(Visitor) returns (Lines);
  rpc Visit(Visitor) returns (Lines);
  rpc Describe(Visitor) returns (Lines);
}
message Visitor { string name = 1; }
message Lines { repeated string lines = 1; }
message Plaque { string text = 1; }
message Vase {
  enum Glaze { NONE = 0; BLUE = 1; }
  int64 year = 1;
  optional bool is_cracked = 2;
  float height = 3;
  bytes seal = 4;
  Glaze glaze = 5;
  Plaque plaque = 6;
  repeated Vase shards = 7;
  repeated string finders = 8;
  map<string, Plaque> translations = 9;
  map<int32, double> prices = 10;
  oneof owner { string lender = 11; uint32 fund = 12; }
}
"""
VERSION_1 = f"{__package__}.version_1:Museum"
VERSION_2 = f"{__package__}.version_2:Museum"

stubs = compiled("museum", PROTO)
messages = import_module("museum_pb2")


def call(endpoints, method, name=""):
    """Returns the lines of the response."""
    with Client(endpoints, timeout_s=DEADLINE_S) as client:
        send = getattr(stubs.MuseumStub(ServiceChannel(client)), method)
        return list(send(messages.Visitor(name=name)).lines)
