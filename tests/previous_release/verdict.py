"""Decides from pytest's report whether the candidate behaves like the previous release."""

import re
from xml.etree import ElementTree


def fixes_since(version, changelog):
    """Returns the text under *Fixed* of all later versions."""
    later = changelog[: changelog.index(f"\n## [{version}]")]
    return "".join(re.findall(r"^### Fixed\n(.*?)(?=^#|\Z)", later, re.MULTILINE | re.DOTALL))


def problems(report, files, corrected, fixes):
    """Yields what blocks the release. ``report`` is the JUnit XML of a run of ``files``."""
    cases = list(ElementTree.fromstring(report).iter("testcase"))
    for file in files:
        module = f"tests.{file.removesuffix('.py').replace('/', '.')}."
        own = [case for case in cases if f"{case.get('classname')}.".startswith(module)]
        if all(case.find("skipped") is not None for case in own):
            yield f"{file}: no test has run"
        failed, broken = (
            {f"{file}::{case.get('name')}" for case in own if case.find(tag) is not None}
            for tag in ("failure", "error")
        )
        listed = {test for test in corrected if test.startswith(f"{file}::")}
        yield from (f"{test}: differs" for test in sorted(failed - listed))
        yield from (f"{test}: a fixture has failed" for test in sorted(broken))
        yield from (f"{test}: is listed as corrected, but has not failed" for test in sorted(listed - failed))
    for test, quotation in corrected.items():
        if not quotation or quotation not in fixes:
            yield f"{test}: the changelog lists no fix with the words {quotation!r}"
