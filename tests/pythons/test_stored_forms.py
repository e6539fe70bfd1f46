"""A form is the fingerprint of a class's fields and commands. Stored forms stay valid under every version of
Python.

``problems`` returns what differs from a stored form, or "" if nothing does.
"""

import platform
import re
import tomllib
from pathlib import Path
from types import ModuleType

import pytest

from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.replay.forms import own_form
from paxos_rsm.objects.state.editions import Edition
from tests.compatibility.recipes import READ
from tests.project.sources import ROOT
from tests.pythons import STORED_FORMS, shop

RELEASES = sorted(file.stem for file in STORED_FORMS.glob("*.json"))
FIRST = "3.11.7"


def stored(release, name):
    """Returns the form of a class as this version of Python has stored it."""
    return READ((STORED_FORMS / f"{release}.json").read_bytes())[name]


@pytest.mark.parametrize("release", RELEASES)
def test_an_unchanged_class_matches_the_form_stored_by_any_python(release):
    assert own_form(definition_of(shop.Shop)).problems(stored(release, "Shop")) == ""


@pytest.mark.parametrize("release", sorted({FIRST, platform.python_version()}.intersection(RELEASES)))
def test_unusual_code_matches_the_form_stored_by_the_same_interpreter(release):
    assert own_form(definition_of(shop.Rarities)).problems(stored(release, "Rarities")) == ""


@pytest.mark.parametrize("cls", [shop.Shop, shop.Rarities])
def test_hashes_are_those_of_the_first_version(cls):
    own, first = own_form(definition_of(cls), Edition.FIRST).content, stored(FIRST, cls.__name__)
    assert (own.commands, own.parts, own.attributes) == (first.commands, first.parts, first.attributes)


@pytest.fixture(scope="module")
def changed(tmp_path_factory):
    """The form of a Shop in which a format string of ``Item.line`` has changed."""
    file = tmp_path_factory.mktemp("changed") / "shop.py"
    file.write_text(Path(shop.__file__).read_text().replace(":<{width}", ":>{width}"))
    module = ModuleType(shop.__name__)
    exec(compile(file.read_text(), file, "exec"), vars(module))
    return own_form(definition_of(module.Shop))


@pytest.mark.parametrize("release", RELEASES)
def test_a_real_change_is_the_only_reported_difference(release, changed):
    assert changed.problems(stored(release, "Shop")) == "Item.line changed"


def test_a_source_that_has_changed_since_the_import_hides_no_change(tmp_path):
    """Otherwise the other dialects would have hashes of bytecode, which are compared with nothing."""
    file = tmp_path / "shop.py"
    file.write_text(Path(shop.__file__).read_text().replace(">20}", ">21}"))
    module = ModuleType(shop.__name__)
    exec(compile(file.read_text(), file, "exec"), vars(module))
    own = own_form(definition_of(module.Rarities))
    file.write_text("")
    assert own.problems(stored(FIRST, "Rarities")) == "Rarities.ruled changed"


def test_the_package_names_the_versions_that_were_tested():
    named = "\n".join(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["classifiers"])
    assert set(re.findall(r"Python :: (3\.\d+)", named)) == {each.rpartition(".")[0] for each in RELEASES}
