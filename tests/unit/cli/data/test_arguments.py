"""Lease IDs and values on the command line."""

import click
from click.testing import CliRunner

from paxos_rsm.cli.data.arguments import LEASE_ID, value_bytes
from tests.unit.cli.helpers import refusal


def test_lease_ids_are_hexadecimal_and_have_63_bits():
    for text, number in (("ff", 255), ("0xFF", 255), ("7fffffffffffffff", 2**63 - 1)):
        assert LEASE_ID.convert(text, None, None) == number
    for text, words in (
        ("", "'' is not a lease ID: give a hexadecimal number"),
        ("g", "'g' is not a lease ID: give a hexadecimal number"),
        ("-1", "'-1' is not a lease ID: it has more than 63 bits"),
        ("8000000000000000", "it has more than 63 bits"),
    ):
        assert words in refusal(click.BadParameter, LEASE_ID.convert, text, None, None)


def test_a_value_comes_from_standard_input_if_there_is_no_argument():
    @click.command()
    @click.argument("value", required=False)
    def echo(value):
        click.echo(value_bytes(value), nl=False)

    assert CliRunner().invoke(echo, ["a"], input=b"b").stdout_bytes == b"a"
    assert CliRunner().invoke(echo, [], input=b"\x00\xff\n").stdout_bytes == b"\x00\xff\n"
