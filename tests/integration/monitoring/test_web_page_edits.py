"""The web page keeps drafts and leases, and says what became of a change."""

import pytest

from tests.integration.monitoring.page_stage import BROWSER_MARKS
from tests.integration.waiting import eventually

pytestmark = BROWSER_MARKS

TXN = "v3/kv/txn"
BREAK = "throw new TypeError('the connection broke')"
LOSE_ANSWER = f"await send(); {BREAK}"


def editing(stage, key, draft="mine", **options):
    stage.kv.put(key, "old", **options)
    stage.open(f"keys?key={key}")
    stage.edit(draft)


# ---- leases ------------------------------------------------------------------------------------------------


def test_an_edit_keeps_the_lease_of_a_key_even_if_it_was_deleted_meanwhile(stage):
    with stage.kv.lease(600) as lease:
        editing(stage, "ttl/kept", lease=lease)
        stage.save()
        stage.shows("version 2", "#key")
        assert stage.kv.get("ttl/kept").lease == lease.id

        stage.edit("again")
        stage.kv.delete("ttl/kept")
        stage.save()
        stage.shows("Somebody else has deleted", "#key")
        stage.save()
        stage.shows("version 1", "#key")
        found = stage.kv.get("ttl/kept")
        assert (found.value, found.lease) == (b"again", lease.id)


def test_after_an_expiry_the_page_blames_nobody_and_asks_before_the_key_becomes_permanent(stage):
    with stage.kv.lease(600) as lease:
        editing(stage, "ttl/ended", lease=lease)
    stage.save()
    stage.shows("lease has expired", "#key")
    assert "Somebody" not in stage.browser.text("#key")
    stage.click("Save")
    stage.shows("permanent", "#confirm")
    assert stage.browser.text(":focus") == "Cancel"
    stage.click("Cancel", "#confirm")
    assert not stage.kv.range(prefix="ttl/ended").count
    stage.click("Save")
    stage.click("Write without a lease", "#confirm")
    stage.shows("mine", "#key pre")
    found = stage.kv.get("ttl/ended")
    assert (found.value, found.lease) == (b"mine", 0)


def test_a_restored_key_gets_its_lease_back_or_the_page_asks(stage):
    with stage.kv.lease(600) as lease:
        stage.kv.put("ttl/restored", "1", lease=lease)
        stage.open("keys?key=ttl/restored")
        stage.click("Delete")
        stage.click("Delete", "#confirm")
        stage.click("Restore")
        stage.click("Write", "#confirm")
        stage.shows("version 1", "#key")
        assert stage.kv.get("ttl/restored").lease == lease.id
    stage.click("Delete")
    stage.click("Delete", "#confirm")
    stage.shows("already gone", "#key")
    stage.click("Restore")
    stage.shows("permanent", "#confirm")


def test_a_lease_that_ends_during_the_question_leaves_no_permanent_key(stage):
    with stage.kv.lease(600) as lease:
        stage.kv.put("ttl/late", "1", lease=lease)
        stage.kv.delete("ttl/late")
        stage.open("keys?key=ttl/late")
        stage.click("Restore")
        stage.shows("gets its lease back", "#confirm")
    stage.click("Write", "#confirm")
    stage.shows("lease has just ended", "#key")
    assert not stage.kv.range(prefix="ttl/late").count


# ---- drafts ------------------------------------------------------------------------------------------------


def test_a_draft_survives_searches_and_other_tabs(stage):
    page = stage.browser
    stage.kv.put("elsewhere/a", "1")
    editing(stage, "draft/kept")
    page.type("#key-list input", "elsewhere/")
    stage.shows("elsewhere/a", "#key-list ul")
    page.click("Log")
    stage.shows("draft/kept", "#log")
    page.click("Keys")
    stage.shows("draft/", "#key-list ul")
    assert stage.draft() == "mine"
    stage.save()
    stage.shows("version 2", "#key")
    assert stage.kv.get("draft/kept").value == b"mine"


def test_the_page_asks_before_another_key_or_a_reload_replaces_a_draft(stage):
    page = stage.browser
    stage.kv.put("draft/other", "other")
    stage.kv.put("draft/asked", "first")
    editing(stage, "draft/asked")
    stage.click("Show earlier values")
    stage.shows("first", "#key ol")
    assert stage.buttons() == ["Save", "Cancel"]
    for view in ("keys?key=draft/other", "keys?new"):
        stage.go(view)
        stage.shows("Discard your unsaved edit of draft/asked?", "#confirm")
        stage.click("Cancel", "#confirm")
        eventually(
            lambda: page.run("return location.hash").endswith("key=draft/asked"), "the draft's address"
        )
        assert stage.draft() == "mine"
    stage.go("keys?new")
    stage.click("Discard", "#confirm")
    stage.shows("New key", "#key")

    page.type("#key textarea", "new")
    stage.go("keys?key=draft/other")
    stage.click("Cancel", "#confirm")
    assert stage.draft() == "new"
    page.press("a")  # browsers ask only after the user has pressed a key or clicked
    page.questions.clear()
    page.run("location.reload()")
    eventually(lambda: stage.draft() == "", "the reloaded form")
    assert page.questions == ["beforeunload"]


def test_cancel_asks_only_before_it_discards_a_changed_text(stage):
    editing(stage, "draft/cancelled")
    stage.click("Cancel")
    stage.shows("Discard your unsaved edit?", "#confirm")
    second_click = (
        "document.querySelector('#confirm .danger').dispatchEvent(new MouseEvent('click', { detail: 2 }))"
    )
    stage.browser.run(second_click)
    stage.click("Cancel", "#confirm")
    assert stage.draft() == "mine"
    stage.click("Cancel")
    stage.click("Discard", "#confirm")
    stage.click("Edit")
    assert stage.draft() == "old"
    stage.click("Cancel")
    stage.shows("old", "#key pre")


@pytest.fixture
def phone(stage):
    stage.browser.use_screen(375, dark=False)
    yield stage
    stage.browser.call("Emulation.clearDeviceMetricsOverride")


@pytest.mark.parametrize("link", ["All keys", "Cluster"])
def test_a_draft_that_is_out_of_sight_has_a_link(phone, link):
    page = phone.browser
    editing(phone, "draft/hidden")
    assert not page.text("#draft")
    page.click(link)
    phone.shows("unsaved edit of draft/hidden", "#draft")
    page.click("Continue editing")
    phone.shows("Save", "#key")
    assert (phone.draft(), page.text("#draft")) == ("mine", "")

    phone.hold(TXN)
    phone.save()
    page.click(link)
    phone.shows("unsaved edit", "#draft")
    phone.release()
    eventually(lambda: not page.text("#draft"), "the end of the notice")

    phone.go("keys?new")
    phone.shows("New key", "#key")
    page.type("#key textarea", "new")
    page.click(link)
    phone.shows("unsaved edit of the new key", "#draft")
    page.click("Continue editing")
    phone.shows("New key", "#key")
    assert phone.draft() == "new"


def test_agreeing_to_discard_a_draft_does_not_answer_an_earlier_question(stage):
    editing(stage, "draft/unwritten")
    stage.click("Save")
    stage.go("keys?new")
    stage.click("Discard", "#confirm")
    stage.shows("New key", "#key")
    stage.go("keys?key=draft/unwritten")
    stage.shows("version 1", "#key")
    assert stage.kv.get("draft/unwritten").value == b"old"


# ---- pending changes and lost answers ----------------------------------------------------------------------


def test_a_pending_save_says_so_and_cannot_be_clicked_again(stage):
    editing(stage, "slow")
    stage.hold(TXN)
    stage.save()
    stage.shows("Saving…", "#key")
    assert stage.buttons() == []
    assert stage.browser.run("return document.querySelector('#key textarea').disabled")
    stage.release()
    stage.shows("version 2", "#key")


@pytest.mark.parametrize(
    "loss",
    [
        LOSE_ANSWER,
        "await send(); return send()",
        "await send(); return new Response('etcdserver: request timed out', { status: 503 })",
    ],
    ids=["broken", "resent", "timeout"],
)
def test_after_a_lost_answer_the_page_says_that_the_value_was_written(stage, loss):
    editing(stage, "lost/written")
    stage.intercept(TXN, loss)
    stage.save()
    stage.shows("your value was written", "#key")
    stage.shows("mine", "#key pre")


def test_lost_answers_to_creating_deleting_and_restoring_are_explained(stage):
    stage.open("keys?prefix=lost/new&new")
    stage.shows("New key", "#key")
    stage.browser.type("#key textarea", "1")
    stage.intercept(TXN, LOSE_ANSWER)
    stage.click("Create")
    stage.shows("your value was written", "#key")
    stage.click("Delete")
    stage.intercept(TXN, LOSE_ANSWER)
    stage.click("Delete", "#confirm")
    stage.shows("but the key was deleted", "#key")
    stage.click("Restore")
    stage.intercept(TXN, LOSE_ANSWER)
    stage.click("Write", "#confirm")
    stage.shows("your value was written", "#key")
    assert stage.kv.get("lost/new").value == b"1"


def test_a_write_that_arrives_late_is_not_blamed_on_somebody_else(stage):
    editing(stage, "lost/late")
    stage.intercept(TXN, f"window.sendLate = send; {BREAK}")
    stage.save()
    stage.shows("the key is unchanged so far", "#key")
    stage.browser.run("await window.sendLate()")
    stage.browser.type("#key textarea", "newer")
    stage.save()
    stage.shows("Your earlier change was made", "#key")
    stage.save()
    stage.shows("version 3", "#key")
    assert stage.kv.get("lost/late").value == b"newer"


@pytest.mark.parametrize(
    ("sending", "words"),
    [("await send()", "change was made, but the key has changed"), ("", "Somebody else")],
)
def test_a_lost_answer_and_another_write_are_told_apart(stage, sending, words):
    editing(stage, "lost/replaced")
    stage.hold(TXN, BREAK, before=sending)
    stage.save()
    stage.wait_until_held()
    stage.kv.put("lost/replaced", "theirs")
    stage.release()
    stage.shows(words, "#key")
    assert (stage.draft(), stage.kv.get("lost/replaced").value) == ("mine", b"theirs")


def test_a_created_or_restored_key_that_has_gone_since_is_not_called_unchanged(stage):
    def delete_before_the_answer_is_lost():
        stage.wait_until_held()
        stage.kv.delete("lost/job")
        stage.release()
        stage.shows("change was made, but the key has gone since", "#key")

    stage.open("keys?prefix=lost/job&new")
    stage.shows("New key", "#key")
    stage.browser.type("#key textarea", "1")
    stage.hold(TXN, BREAK, before="await send()")
    stage.click("Create")
    delete_before_the_answer_is_lost()
    stage.click("Create")
    stage.click("Delete")
    stage.click("Delete", "#confirm")
    stage.click("Restore")
    stage.hold(TXN, BREAK, before="await send()")
    stage.click("Write", "#confirm")
    delete_before_the_answer_is_lost()


def test_trying_again_does_not_repeat_a_late_creation_whose_key_has_gone(stage):
    stage.open("keys?prefix=lost/once&new")
    stage.shows("New key", "#key")
    stage.browser.type("#key textarea", "mine")
    stage.intercept(TXN, f"window.sendLate = send; {BREAK}")
    stage.click("Create")
    stage.shows("has not confirmed", "#key")
    stage.kv.put("lost/once", "theirs")
    stage.kv.delete("lost/once")
    stage.browser.run("await window.sendLate()")
    stage.kv.delete("lost/once")
    stage.click("Create")
    stage.shows("change was made, but the key has gone since", "#key")
    assert not stage.kv.range(prefix="lost/once").count


def test_the_warning_of_an_unconfirmed_save_stays_after_cancel(stage):
    editing(stage, "lost/cancelled")
    stage.intercept(TXN, f"window.sendLate = send; {BREAK}")
    stage.save()
    stage.shows("has not confirmed", "#key")
    stage.click("Cancel")
    stage.click("Discard", "#confirm")
    stage.shows("may be outdated", "#key")
    stage.click("Edit")
    stage.click("Cancel")
    stage.shows("may be outdated", "#key")
    stage.browser.run("await window.sendLate()")
    stage.click("Refresh")
    stage.shows("mine", "#key pre")
    assert "may be outdated" not in stage.browser.text("#key")


def test_if_the_server_dies_after_the_write_the_page_finds_out_later(stage):
    editing(stage, "lost/server")
    stage.hold(TXN, BREAK, before="await send()")
    stage.save()
    stage.wait_until_held()
    stage.asked.kill()
    stage.release()
    stage.shows("It is not known whether", "#key")
    stage.cluster.start()
    stage.save()
    stage.shows("your value was written", "#key")
    assert stage.kv.get("lost/server").version == 2


def test_a_full_store_is_explained(stage):
    editing(stage, "full")
    stage.intercept(TXN, "return new Response('etcdserver: mvcc: database space exceeded', { status: 429 })")
    stage.save()
    stage.shows("Nothing was changed. The store is full", "#key")
