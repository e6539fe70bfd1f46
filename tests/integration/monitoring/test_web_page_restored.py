"""The web page on a restored cluster, whose history has a gap and whose revisions have 16 digits."""

import pytest

from tests.integration.command_line import printed, restore
from tests.integration.monitoring.browser import Browser
from tests.integration.monitoring.page_stage import BROWSER_MARKS, Stage

pytestmark = BROWSER_MARKS


@pytest.fixture(scope="module")
def shared_stage(new_shared_cluster, tmp_path_factory):
    """A server that was restored twice. Each of its two predecessors has written and deleted keys."""
    cluster = new_shared_cluster(1)
    for name in ("first", "second"):
        cluster.start()
        kv = cluster.client()
        kv.put("shop/hours", name)
        kv.put(f"shop/{name}", name)
        kv.delete(f"shop/{name}")
        backup = tmp_path_factory.mktemp("backup") / "backup.db"
        printed(cluster, "snapshot", "save", str(backup))
        cluster.close()
        cluster = new_shared_cluster(1)
        restore(cluster, cluster["n1"], backup)
    cluster.start()
    with Browser(tmp_path_factory.mktemp("profile")) as browser, (stage := Stage(cluster, browser)).kv:
        yield stage


def test_keys_that_were_deleted_before_a_restore_are_listed_at_once_and_restored(stage):
    stage.kv.put("shop/third", "third")
    stage.kv.delete("shop/third")
    stage.open("keys?prefix=shop/")
    stage.click("Deleted keys", "#key-list")
    stage.shows("3 keys deleted since the last compaction", "#key-list")
    assert stage.browser.text("#key-list ul").split() == ["shop/third", "shop/second", "shop/first"]
    assert "Look further back" not in stage.buttons("#key-list")
    stage.browser.click("shop/first")
    stage.click("Restore")
    stage.click("Write", "#confirm")
    stage.shows("version 1", "#key")
    assert stage.kv.get("shop/first").value == b"first"


def test_a_search_that_ends_after_the_gap_can_look_further_back(stage):
    for value in "123":
        stage.kv.put("other", value)
    stage.open("keys?prefix=shop/second&deleted=2")
    stage.shows("No key deleted in the last 2 revisions", "#key-list")
    stage.click("Look further back", "#key-list")
    stage.shows("1 key deleted", "#key-list")


def test_the_history_of_a_key_crosses_the_gaps(stage):
    second = stage.kv.get("shop/hours").mod_revision
    deleted = stage.kv.delete("shop/hours").revision
    third = stage.kv.put("shop/hours", "third").revision
    assert len(str(second)) == 16
    stage.open("keys?key=shop/hours")
    stage.shows(f"written at revision {third:,}", "#key")
    stage.click("Show earlier values")
    stage.shows("This is the first value", "#key")
    lines = [line for line in stage.browser.text("#key ol").splitlines() if line not in ("", "Restore")]
    assert lines == [
        f"Revision {deleted:,}: deleted",
        f"Revision {second:,}",
        "second",
        "Revision 2",
        "first",
    ]
    stage.browser.run("document.querySelector('#key ol li:last-child button').click()")
    stage.click("Write", "#confirm")
    stage.shows("version 2", "#key")
    assert stage.kv.get("shop/hours").value == b"first"


def test_long_revisions_are_exact_and_fit(stage):
    stage.kv.put("wide", "1")
    revision = stage.kv.put("wide", "2").revision
    overflowing = """return [document.documentElement, ...document.querySelectorAll('dd, #key, .history .version')]
        .filter((each) => each.scrollWidth > each.clientWidth).map((each) => each.innerText)"""
    for view in ("", "keys?key=wide"):
        stage.open(view)
        stage.shows(f"{revision:,}", "main")
        if view:
            stage.click("Show earlier values")
            stage.shows(f"{revision - 1:,}", "#key ol")
        for width in (360, 768, 1_280):
            stage.browser.use_screen(width, dark=False)
            assert stage.browser.run(overflowing) == [], width

    # --bump-revision can go beyond what a float holds.
    count = "const { count } = await import('/ui/words.js'); return count($0)"
    assert stage.browser.run(count, str(2**62 + 1)) == f"{2**62 + 1:,}"
