"""What the web page shows of keys and values: all of it, or a true notice."""

import json
import random

import pytest

from tests.integration.monitoring.page_stage import BROWSER_MARKS
from tests.integration.waiting import eventually

pytestmark = BROWSER_MARKS

CUT = "Only the first"


def sheet(stage, selector="#key pre"):
    return stage.browser.run("return document.querySelector($0).textContent", selector)


def test_long_bytes_have_a_notice_and_can_be_shown_or_downloaded(stage, tmp_path):
    value = random.Random(1).randbytes(40_000)
    stage.kv.put("long/bytes", value)
    stage.open("keys?key=long/bytes")
    stage.shows(f"{CUT} 83 % of this value (39.1 KiB)", "#key")
    stage.browser.call("Page.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
    stage.click("Download")
    file = tmp_path / "value.bin"
    eventually(lambda: file.exists() and file.read_bytes() == value, "downloaded value")
    stage.click("Show all")
    assert bytes.fromhex(sheet(stage)) == value
    assert CUT not in stage.browser.text("#key")


def test_the_notice_follows_the_form_that_is_shown(stage):
    items = [{"n": number} for number in range(7_000)]
    value = json.dumps(items, separators=(",", ":"))
    stage.kv.put("long/json", value)
    stage.open("keys?key=long/json")
    stage.shows("version 1", "#key")
    assert sheet(stage) == value
    assert CUT not in stage.browser.text("#key")
    stage.browser.click("JSON")
    assert CUT in stage.browser.text("#key")
    stage.click("Show all")
    assert json.loads(sheet(stage)) == items

    # These are more bytes than the page shows, but fewer characters.
    stage.kv.put("long/text", "ü" * 60_000)
    stage.open("keys?key=long/text")
    stage.shows("version 1", "#key")
    assert sheet(stage) == "ü" * 60_000
    assert CUT not in stage.browser.text("#key")


def test_a_long_value_has_a_notice_in_the_history_in_a_question_and_in_a_conflict(stage):
    long = "x" * 150_000 + "end"
    stage.kv.put("long/old", long)
    stage.kv.put("long/old", "short")
    stage.open("keys?key=long/old")
    stage.click("Show earlier values")
    stage.click("Show all", "#key ol")
    assert sheet(stage, "#key ol pre") == long
    stage.click("Restore")
    stage.click("Show all", "#confirm")
    assert sheet(stage, "#confirm pre") == long
    stage.click("Cancel", "#confirm")

    stage.edit("mine")
    stage.kv.put("long/old", long)
    stage.save()
    stage.click("Show all")
    assert sheet(stage, "#key .error pre") == long


@pytest.mark.parametrize("value", [b"\0\0\0\x07", b"\x08\x01a", b"\n", "\u200b".encode()])
def test_a_short_binary_value_opens_as_bytes(stage, value):
    stage.kv.put("binary", value)
    stage.kv.put("binary", value)
    stage.open("keys?key=binary")
    stage.click("Show earlier values")
    stage.shows("hexadecimal", "#key ol")
    assert sheet(stage) == sheet(stage, "#key ol pre") == value.hex(" ")
    stage.click("Edit")
    assert stage.draft() == value.hex(" ")


def test_an_open_key_can_be_refreshed(stage):
    stage.open("keys?prefix=fresh&key=fresh")
    stage.shows("This key does not exist", "#key")
    stage.kv.put("fresh", "1")
    stage.click("Refresh")
    stage.shows("1 byte · version 1", "#key")
    stage.shows("1 key", "#key-list")
    stage.kv.put("fresh", "2" * 1_001)
    stage.click("Refresh")
    stage.shows("1,001 bytes · version 2", "#key")


def test_skipping_to_the_content_keeps_the_view(stage):
    stage.open("keys?prefix=skip")
    stage.shows("No key", "#key-list")
    stage.browser.click("Skip to the content")
    assert stage.browser.run("return [location.hash, document.activeElement.id]") == [
        "#/keys?prefix=skip",
        "content",
    ]


@pytest.mark.parametrize("folder", ["👩‍💻/".encode(), "a\u200bb/".encode(), b"\xff\n/", rb"C:\x86/"])
def test_search_and_new_keys_work_in_a_folder_with_an_unusual_name(stage, folder):
    page = stage.browser
    stage.kv.put(folder + b"apple", "1")
    stage.kv.put(folder + b"pear", "1")
    stage.open("keys?prefix=" + "".join(f"%{byte:02x}" for byte in folder))
    stage.shows("2 keys", "#key-list")
    name = page.run("return document.querySelector('#key-list input').value")
    page.type("#key-list input", name + "pe")
    stage.shows("1 key", "#key-list")
    page.type("#key-list input", name + "ear")
    stage.shows("only the beginning", "#key-list")
    stage.click("New key", "#key-list")
    stage.shows("New key", "#key")
    page.type("#key textarea", "new")
    stage.click("Create")
    stage.shows("version 1", "#key")
    assert stage.kv.get(folder + b"ear").value == b"new"


def test_spaces_that_are_easy_to_miss_are_marked(stage):
    names = {
        b" a": r"\x20a",
        b"a": "a",
        b"a ": r"a\x20",
        b"a  b": r"a\x20\x20b",
        b"a /": r"a\x20/",
        b"a b": "a b",
        "a\u00a0b".encode(): r"a\xc2\xa0b",
        b"\xff ": r"\xff\x20",
    }
    for name in names:
        stage.kv.put(b"spaces/" + name, "1")
    stage.open("keys?prefix=spaces/&key=spaces/a%20")
    stage.shows("8 keys", "#key-list")
    assert stage.browser.text("#key-list ul").splitlines() == [f"spaces/{each}" for each in names.values()]
    assert stage.browser.text("#key h2") == r"spaces/a\x20"
    stage.click("Delete")
    stage.shows(r"Delete spaces/a\x20?", "#confirm")
    stage.go("keys?prefix=spaces/a%20")
    stage.shows("4 keys", "#key-list")
    assert "spaces/a b" in stage.browser.text("#key-list ul").splitlines()


@pytest.mark.parametrize("size", [1_600_000, 4_000_000])
def test_a_value_that_is_too_large_is_refused_in_plain_words(stage, size):
    stage.open("keys?prefix=huge&new")
    stage.shows("New key", "#key")
    # A hidden field spares the browser the layout of the text.
    fill = "Object.assign(document.querySelector('#key textarea'), { hidden: true, value: 'x'.repeat($0) })"
    stage.browser.run(fill, size)
    stage.click("Create")
    stage.shows("Nothing was changed. The key or its value is too large", "#key")


def test_enter_in_an_empty_form_creates_no_key(stage):
    page = stage.browser
    stage.open("keys?prefix=form/&new")
    stage.shows("New key", "#key")
    page.press("Enter")
    stage.shows("Complete the key's name", "#key")
    page.type("#key textarea", "value")
    stage.click("Create")
    stage.shows("folder", "#confirm")
    stage.click("Cancel", "#confirm")
    page.type("#key input", "form/name")
    page.press("Enter")
    stage.shows("version 1", "#key")
    assert [kv.key for kv in stage.kv.range(prefix="form/")] == [b"form/name"]
    assert page.run("return location.hash").endswith("key=form/name")


def test_released_locks_are_not_among_the_deleted_keys(stage):
    kv = stage.kv
    with kv.lease(600) as lease:
        # Neither a name like that of a lock nor a lease makes a key a lock.
        kv.put("work/694d8f0c1a2b3c04", "1", lease=lease)
    for _ in range(60):
        with kv.lock("work/lock"):
            (entry,) = kv.range(prefix="work/lock/")
    stage.open("keys?prefix=work/&deleted=100000")
    stage.shows("1 key deleted", "#key-list")
    assert stage.browser.text("#key-list ul") == "work/694d8f0c1a2b3c04"
    stage.go(f"keys?key={entry.key.decode()}")
    stage.shows("named after its lease", "#key")
    assert "Restore" not in stage.buttons()


def test_a_key_that_is_named_after_its_lease_is_not_called_a_lock(stage):
    with stage.kv.lease(600) as lease:
        key = f"svc/web/{lease.id:x}"
        stage.kv.put(key, "web.example:80", lease=lease)
    stage.open(f"keys?prefix=svc/&deleted=100000&key={key}")
    stage.shows("leaves out keys named after their lease", "#key-list")
    stage.shows("web.example:80", "#key")
    stage.shows("was named after its lease", "#key")


def test_a_deletion_at_the_compacted_revision_does_not_break_the_list(stage):
    stage.kv.put("edge/1", "1")
    stage.kv.compact(stage.kv.delete("edge/1").revision)
    stage.open("keys?prefix=edge/&deleted=100000")
    stage.shows("No key deleted", "#key-list")


@pytest.mark.parametrize(
    ("name", "listed"),
    [
        (b"a\x80", r"a\x80"),
        (b"a\n", r"a\x0a"),
        (b"a ", r"a\x20"),
        ("ü".encode() + b"\xff", r"\xc3\xbc\xff"),
        (rb"a\x80", r"a\x5cx80"),
        (b"\\\x80\\xAB", r"\\x80\x5cxAB"),
        (rb"C:\temp", r"C:\temp"),
    ],
)
def test_a_key_is_found_as_the_list_shows_it(stage, name, listed):
    stage.kv.delete(prefix="found/")
    stage.kv.put(b"found/" + name, "wanted")
    stage.kv.put("found/other", "")
    stage.open("keys?prefix=found/")
    stage.shows("2 keys", "#key-list")
    assert f"found/{listed}" in stage.browser.text("#key-list ul").splitlines()
    stage.browser.type("#key-list input", f"found/{listed}")
    stage.shows("1 key", "#key-list")
    stage.browser.click(f"found/{listed}")
    stage.shows("wanted", "#key pre")


def test_an_escape_in_the_name_of_a_new_key_is_a_byte_after_a_question(stage):
    stage.open("keys?new")
    stage.shows("New key", "#key")
    stage.browser.type("#key input", r"escaped\x80")
    stage.click("Create")
    stage.shows("one byte", "#confirm")
    stage.click("Create anyway", "#confirm")
    stage.shows("version 1", "#key")
    assert [kv.key for kv in stage.kv.range(prefix="escaped")] == [b"escaped\x80"]


def test_a_key_of_200_kb_can_be_listed_edited_deleted_and_restored(stage):
    key = "vast/" + "k" * 200_000 + "-one"
    stage.kv.put(key, "first")
    stage.kv.put(f"{key}-two", "neighbour")
    stage.kv.put("vast/short", "")
    stage.open("keys?prefix=vast/")
    stage.shows("3 keys", "#key-list")
    one, two, _ = stage.browser.text("#key-list ul").splitlines()
    assert (one[-4:], two[-4:]) == ("-one", "-two")
    assert len(one) < 400
    stage.browser.click(one)
    stage.edit("second")
    stage.save()
    stage.shows("version 2", "#key")
    assert stage.is_on_screen("#key pre")
    stage.click("Delete")
    assert stage.is_on_screen("#confirm .danger")
    stage.click("Delete", "#confirm")
    stage.shows("was deleted", "#key")
    stage.kv.delete(f"{key}-two")
    stage.click("Refresh")
    stage.click("Restore")
    stage.click("Write", "#confirm")
    stage.shows("version 1", "#key")
    assert stage.kv.get(key).value == b"second"


def test_a_name_that_no_address_can_hold_is_listed_with_advice(stage):
    stage.kv.put(b"endless/" + b"\xff" * 700_000, "")
    stage.open("keys?prefix=endless/")
    stage.shows("too long for a browser", "#key-list li")


def test_a_very_deep_folder_opens(stage):
    folder = "deep/" * 20_000
    stage.kv.put(f"{folder}key", "")
    stage.open(f"keys?prefix={folder}")
    stage.shows("1 key", "#key-list")


@pytest.mark.parametrize(
    "value",
    ["[" * 30_000 + "]" * 30_000, '{"a":' * 30_000 + "1" + "}" * 30_000, json.dumps(["\n" * 100_000])],
    ids=["lists", "objects", "escapes"],
)
def test_extreme_json_is_shown_whole(stage, value):
    stage.kv.put("nested", value)
    stage.open("keys?key=nested")
    stage.shows(value[:20], "#key pre")
    stage.browser.click("JSON")
    if "Show all" in stage.buttons():
        stage.click("Show all")
    assert "\n" in sheet(stage)
    assert "".join(sheet(stage).split()) == value
