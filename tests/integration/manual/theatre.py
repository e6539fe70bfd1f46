"""The files of ``examples/theatre``."""

from tests.manual import ROOT


def theatre_file(name):
    return (ROOT / "examples/theatre" / name).read_text(encoding="utf-8")


def without_lingering(source):
    """Lets the shared server end at once after the last process, not seconds later."""
    assert '"}))' in source
    return source.replace('"}))', '"}), linger_s=0.1)')
