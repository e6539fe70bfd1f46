"""Bugs in gRPC over HTTP/2."""

from tests.campaigns.mutants.mutant import Mutant

WIRE = (
    Mutant(
        name="dropped-data-shrinks-the-window",
        at="wire.http2:Connection._on_data_frame",
        old="self._received += length",
        new="pass",
        rule="RFC 9113, 6.9: all DATA counts for the connection's window",
        why="data of cancelled calls is never credited, so an old connection stalls",
        tests=(
            "tests/unit/wire/test_http2.py::test_data_for_a_cancelled_call_is_credited_to_the_window_of_the_connection",
        ),
        fast=True,
    ),
    Mutant(
        name="new-initial-window-forgets-sent-data",
        at="wire.http2:Connection._set_initial_window",
        old="stream.send_window += more",
        new="stream.send_window = value",
        rule="RFC 9113, 6.9.2: a setting changes open windows by the difference",
        why="a stream sends more than its peer allows",
        tests=("tests/unit/wire/test_http2.py::test_each_frame_takes_effect_before_the_next",),
        fast=True,
    ),
    Mutant(
        name="goaway-repeats-the-last-call",
        at="wire.http2:Connection._on_goaway",
        old="each.id > last_id",
        new="each.id >= last_id",
        rule="RFC 9113, 6.8: the last stream of a GOAWAY may have been processed",
        why="a call that the server executes is reported as safe to repeat",
        tests=("tests/unit/wire/test_http2.py::test_draining_loses_no_call",),
        fast=True,
    ),
    Mutant(
        name="timeout-of-nine-digits",
        at="wire.metadata:encode_timeout",
        old="amount < 10**TIMEOUT_DIGITS_MAX",
        new="amount <= 10**TIMEOUT_DIGITS_MAX",
        rule="grpc-timeout has at most eight digits",
        why="a server refuses a call with a timeout of exactly 100 seconds",
        tests=("tests/unit/wire/test_metadata.py::test_a_timeout_is_never_shortened",),
        fast=True,
    ),
    Mutant(
        name="ended-calls-keep-their-headers",
        at="wire.http2_streams:SendingHalf.forget",
        old="self.open_headers_bytes -= stream.head_bytes",
        new="pass",
        rule="only open calls count for the limit of headers",
        why="a connection refuses all calls after enough of them have come and gone",
        tests=(
            "tests/unit/wire/test_hostile_peers.py::test_header_bytes_of_open_calls_are_limited_and_released",
        ),
        fast=True,
    ),
    Mutant(
        name="cached-headers-outlive-their-table",
        at="wire.header_blocks:HeaderDecoder.decode",
        old="self.known.forget()",
        new="pass",
        rule="RFC 7541, 2.3.3: an index refers to the present table",
        why="a call gets the method or the token of an earlier one",
        tests=(
            "tests/unit/wire/test_header_blocks.py::test_the_same_block_has_another_meaning_after_the_table_has_changed",
        ),
        fast=True,
    ),
)
