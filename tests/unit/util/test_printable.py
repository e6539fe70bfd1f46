"""Text that others wrote stays in its line."""

from paxos_rsm.util.printable import printable


def test_line_breaks_and_terminal_codes_are_escaped_and_letters_are_not():
    assert printable("Zoë \\ 東\n\r\x1b[2J\x9b\u2028\udc80") == r"Zoë \ 東\n\r\x1b[2J\x9b\u2028\udc80"
