"""URLs, IP addresses, paths and time zones, which are saved as their text."""

import json
from dataclasses import make_dataclass
from importlib.resources import files
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path, PurePath, PurePosixPath
from typing import Annotated, Any
from zoneinfo import ZoneInfo

import pydantic
import pytest

from paxos_rsm.errors import MachineFailed
from tests.support.declared_states import dump, dump_of, holding, load, migrated, version


@pytest.mark.parametrize(
    ("annotation", "text"),
    [
        (pydantic.HttpUrl, "https://shop.example"),
        (pydantic.RedisDsn, "redis://"),
        (pydantic.MongoDsn, "mongodb://one.example,two.example"),
        (
            Annotated[pydantic.HttpUrl, pydantic.UrlConstraints(max_length=5000)],
            "http://a.example/" + "a" * 3000,
        ),
        (Annotated[pydantic.HttpUrl, pydantic.UrlConstraints(allowed_schemes=["ftp"])], "ftp://a.example"),
        (Annotated[pydantic.AnyUrl, pydantic.UrlConstraints(preserve_empty_path=True)], "https://a.example"),
        (pydantic.IPvAnyAddress, "127.0.0.1"),
        (pydantic.IPvAnyAddress, "2001:db8::7"),
        (pydantic.IPvAnyInterface, "127.0.0.1/24"),
        (pydantic.IPvAnyNetwork, "2001:db8::/32"),
        (Path, "reports/march.csv"),
        (pydantic.DirectoryPath, "."),
        (PurePath, "reports"),
        (ZoneInfo, "Asia/Tokyo"),
    ],
    ids=lambda each: each[:30] if type(each) is str else "",
)
def test_a_field_of_a_model_comes_back_equal(annotation, text):
    model = pydantic.create_model("Branch", value=annotation)
    cls = version(1, {"value": model})
    live = model(value=text)

    restored = load(cls, dump(holding(live, cls), is_strict=True)).value

    assert restored == live
    assert repr(restored) == repr(live)


def test_the_format_is_the_same_on_every_python():
    document = json.loads(dump_of(IPv6Address, IPv6Address("::ffff:7f00:1%1")))
    assert document["shape"]["IPv6Address"] == {"$": "text"}
    assert document["state"]["value"] == {"$": "IPv6Address", "value": "::ffff:127.0.0.1%1"}


def test_only_an_annotation_reaches_such_a_class():
    own = make_dataclass("PurePosixPath", [("steps", int)])
    assert load(version(1, {"value": own}), dump_of(own, own(3))).value == own(3)
    with pytest.raises(TypeError, match="no annotation"):
        dump_of(Any, PurePosixPath("a"))


def test_a_zone_without_a_name_is_refused():
    with files("tzdata.zoneinfo").joinpath("UTC").open("rb") as file:
        zone = ZoneInfo.from_file(file)
    with pytest.raises(TypeError, match="without a name"):
        dump_of(ZoneInfo, zone)


@pytest.mark.parametrize("damage", [b'"127.0.0"', b"7", b'"127.0.0.1","more":1'])
def test_a_damaged_text_is_refused(damage):
    data = dump_of(IPv4Address, IPv4Address("127.0.0.1")).replace(b'"127.0.0.1"', damage)
    with pytest.raises(MachineFailed, match="damaged"):
        load(version(1, {"value": IPv4Address}), data)


def test_a_migration_gets_and_returns_real_values():
    data = dump_of(PurePosixPath, PurePosixPath("a"))
    assert migrated(data, PurePosixPath, lambda path: path / "b") == PurePosixPath("a/b")
    assert migrated(dump_of(str, "a"), Path, Path) == Path("a")
    with pytest.raises(MachineFailed, match="is declared as Path"):
        migrated(dump_of(str, "a"), Path)


def test_an_instance_of_the_users_class_of_that_name_needs_a_migration():
    own = make_dataclass("PurePosixPath", [("value", str)])
    with pytest.raises(MachineFailed, match="saves as text"):
        migrated(dump_of(own, own("a")), PurePosixPath)
