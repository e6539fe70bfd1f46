"""Changes of the shape, and the conversion of old dumps."""

import cProfile
import enum
import itertools
import json
import pstats
from collections import defaultdict
from dataclasses import field, make_dataclass
from decimal import Decimal
from string import ascii_lowercase
from typing import Any, NamedTuple, TypedDict

import pydantic
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from paxos_rsm.errors import MachineFailed
from paxos_rsm.services.state.declared.additions import DRAWS
from paxos_rsm.services.state.declared.declaration import declaration_of
from paxos_rsm.services.state.declared.dumps import check_logged_shape
from tests.support.declared_states import Key, Versioned, dump, dump_of, load, migrated, version


def product(*fields, name="Product", **options):
    return make_dataclass(name, fields, **options)


Product = product(("price", int), ("reserved", int, 0))
PRODUCTS = dump_of(list[Product], [Product(250, 46)])


@pytest.mark.parametrize(
    ("annotation", "words"),
    [
        (list[product(("price", int), ("held", int, 0))], "removes Product.reserved, adds Product.held"),
        (list[product(("price", str), ("reserved", int))], "changes Product.price from int to str"),
        (tuple[Product, ...], "changes self.value"),
    ],
)
@pytest.mark.parametrize("code_version", [1, 2])
def test_a_state_that_does_not_fit_needs_a_new_version(annotation, words, code_version):
    with pytest.raises(MachineFailed, match=f"{words}.*migrations") as refusal:
        load(version(code_version, {"value": annotation}), PRODUCTS)
    assert ("delete oldest_compatible_version" in str(refusal.value)) == (code_version == 1)


@pytest.mark.parametrize(
    ("cls", "words"),
    [
        (product(("price", int), ("reserved", int), ("sold", int, 0)), "adds Product.sold"),
        (product(("reserved", int), ("price", int)), "reorders the fields of Product"),
    ],
)
def test_a_grown_state_loads_under_the_same_version_but_the_codes_cannot_run_together(cls, words):
    changed = version(1, {"value": list[cls]})
    assert load(changed, PRODUCTS).value == [cls(price=250, reserved=46)]

    logged = declaration_of(version(1, {"value": list[Product]}), Versioned).encoded_shape
    with pytest.raises(MachineFailed, match=words):
        check_logged_shape(declaration_of(changed, Versioned), logged, 1)


@pytest.mark.parametrize(
    ("cls", "words"),
    [
        (product(("price", float), ("reserved", int)), "changes Product.price from int to float"),
        (product(("price", int), ("reserved", int), frozen=True), "from object to frozen object"),
    ],
)
def test_a_new_type_needs_a_new_version_even_if_the_values_fit(cls, words):
    with pytest.raises(MachineFailed, match=f"{words}.*`migrations = {{2: {{}}}}`"):
        load(version(1, {"value": list[cls]}), PRODUCTS)
    assert migrated(PRODUCTS, list[cls]) == [cls(250, 46)]


def test_a_listed_class_is_no_change():
    listing = version(1, {"value": list[Product]}, state_classes=[Key])
    assert dump(load(version(1, {"value": list[Product]}), dump(load(listing, PRODUCTS)))) == PRODUCTS


def test_an_equal_shape_loads_whatever_was_saved():
    odd = Product({"a": 1})
    odd.undeclared = True
    assert vars(migrated(dump_of(Product, odd), Product)) == vars(odd)


def test_new_fields_get_their_defaults():
    newer = product(("price", int | None), ("reserved", int, 0), ("tags", list, field(default_factory=list)))
    service = load(version(2, {"value": list[newer], "sold": dict}, sold={}), PRODUCTS)
    assert (service.value, service.sold) == ([newer(250, 46, [])], {})


@pytest.mark.parametrize(
    ("cls", "words"),
    [
        (product(("price", int), ("held", int, 0)), r"self.value\[0\].reserved is in the saved state"),
        (product(("price", Decimal), ("reserved", int)), "price is declared as Decimal, but has an int"),
        (product(("price", int), ("reserved", int), ("sku", str)), "sku is new"),
        (
            product(("price", int), ("reserved", int), ("sku", str, field(default_factory=len))),
            "default that raised",
        ),
        (product(("price", int), ("reserved", int), name="Article"), "'Product', which this code lacks"),
    ],
)
def test_other_changes_need_a_migration(cls, words):
    with pytest.raises(MachineFailed, match=words):
        migrated(PRODUCTS, list[cls])


@pytest.mark.parametrize(
    ("old", "value", "new"),
    [
        (dict[str, int], {"a": 1}, dict[int, int]),
        (dict[str, list[int]], {"a": [1]}, dict[str, list[str] | None]),
        (tuple[int, int], (1, 2), tuple[int, int, int]),
        (list[int], [1], set[int]),
        (dict, {"a": 1}, TypedDict("Row", {"b": int})),
        (dict, {"a": 1}, TypedDict("Row", {"a": str})),
    ],
)
def test_a_value_must_fit_its_changed_annotation(old, value, new):
    with pytest.raises(MachineFailed, match=r"self\.value is declared as"):
        migrated(dump_of(old, value), new)


@pytest.mark.parametrize("annotation", [pydantic.EmailStr, pydantic.StrictStr])
def test_a_type_of_pydantic_stands_for_another_class(annotation):
    assert migrated(dump_of(str, "ann@example.com"), annotation) == "ann@example.com"


def test_a_value_is_never_converted():
    assert repr(migrated(dump_of(list[int], [1]), list[float])) == "[1]"


def test_a_migration_runs_only_for_older_states_and_in_order():
    steps = {
        3: lambda state: {"value": state["value"] + "3"},
        2: lambda state: {"value": state["value"] + "2"},
    }
    newest = version(4, {"value": str}, migrations=steps)
    results = [load(newest, dump_of(str, ""), saved).value for saved in (1, 2, 3, 4)]
    assert results == ["23", "3", "", ""]


def test_a_shared_instance_is_migrated_once_and_can_change_its_class():
    shared = Product(250)
    article = product(("price", Decimal), name="Article", slots=True)

    def change(products):
        products[0].update({"$": "Article", "price": Decimal(products[0]["price"]) / 100})
        del products[0]["reserved"]

    first, second = migrated(dump_of(list[Product], [shared, shared]), list[article], change)
    assert first is second
    assert first == article(Decimal("2.5"))


def test_a_migration_may_call_the_new_classes():
    shelf = product(("products", list[Product]), name="Shelf")
    assert migrated(PRODUCTS, shelf, shelf) == shelf([Product(250, 46)])


Money = product(("amount", Decimal), name="Money")
Coin = product(("amount", Decimal), name="Coin", frozen=True, slots=True)
Fee = NamedTuple("Fee", [("amount", Decimal)])  # noqa: UP014
Bill = pydantic.create_model("Bill", amount=Decimal)
Purse = product(("coins", dict[str, list[Money]]), name="Purse")


def as_money(saved, amount):
    saved.clear()
    saved.update({"$": "Money", "amount": amount})
    return saved


@pytest.mark.parametrize(
    ("annotation", "build"),
    [
        (Money, lambda saved, amount: Money(amount)),
        (Money | list[Any], lambda saved, amount: [(Money(amount),)]),
        (set[Coin], lambda saved, amount: {Coin(amount)}),
        (dict[Fee, int], lambda saved, amount: {Fee(amount): 1}),
        (Bill, lambda saved, amount: Bill.model_construct(amount=amount)),
        (Purse, lambda saved, amount: Purse({"a": [Money(amount)]})),
        (Money, as_money),
        (Purse, lambda saved, amount: Purse({"a": [as_money(saved, amount)]})),
    ],
)
def test_an_instance_of_a_new_class_must_fit_at_any_depth(annotation, build):
    data = dump_of(Coin | Any, Coin(Decimal(1))).replace(b"Coin", b"Gone").replace(b"frozen ", b"")
    assert "Decimal('2.5')" in repr(migrated(data, annotation, lambda saved: build(saved, Decimal("2.5"))))
    with pytest.raises(MachineFailed, match=r"self\.value.*amount is declared as Decimal, but has a float"):
        migrated(data, annotation, lambda saved: build(saved, 2.5))


def test_a_model_with_use_enum_values_may_hold_those_values():
    plan = enum.Enum("Plan", {"FREE": "free"})
    config = pydantic.ConfigDict(use_enum_values=True)
    model = pydantic.create_model("Account", plans=list[plan], cents=int, __config__=config)
    data = dump_of(int, 1)
    assert migrated(data, model, lambda cents: model(plans=[plan.FREE], cents=cents)).plans == ["free"]
    with pytest.raises(MachineFailed, match="cents"):
        migrated(data, model, lambda cents: model.model_construct(plans=[], cents="1"))


def test_a_plain_dict_is_refused_inside_a_built_instance():
    with pytest.raises(MachineFailed, match="plain dict"):
        migrated(PRODUCTS, Purse, lambda each: Purse({"a": [{"$": "Money", "amount": Decimal(1)}]}))


def test_a_built_instance_of_an_unchanged_class_must_fit():
    with pytest.raises(MachineFailed, match=r"\[1\].price is declared as int, but has a float"):
        migrated(PRODUCTS, list[Product], lambda each: each.append(Product(2.5)))
    either = Product | Money
    with pytest.raises(MachineFailed, match="amount is declared as Decimal"):
        migrated(dump_of(either, Product(1)), either, lambda each: as_money(each, 2.5))


def test_a_stored_misfit_survives_in_a_built_instance_and_excuses_no_other():
    data = dump_of(Product, Product(2.5))
    assert migrated(data, Product, lambda each: Product(each.pop("price"), 1)) == Product(2.5, 1)
    for wrong in (Product("2.5"), Product(2.5, 2.5)):
        with pytest.raises(MachineFailed, match="is declared as int"):
            migrated(data, Product, lambda each, wrong=wrong: wrong)


@pytest.mark.parametrize(
    ("annotation", "value"), [(list[Product], [{"price": 1}]), (Purse, Purse({"a": [{"amount": 1}, 2]}))]
)
def test_a_stored_plain_dict_survives_a_migration(annotation, value):
    assert migrated(dump_of(annotation, value), annotation, lambda each: None) == value


def test_an_immutable_instance_finds_its_equal():
    data = dump_of(tuple[Key, dict[Key, int]], (Key("a"), {Key("a"): 5}))
    assert migrated(data, int, lambda pair: pair[1][pair[0]]) == 5


@pytest.mark.parametrize("wrap", [lambda each: each, lambda each: ("a", frozenset([each]))])
def test_the_members_of_a_set_draw_their_defaults_in_a_fixed_order(wrap):
    # Like logged.uuid4, it is the same in both runs. The draws before them show that it is not constant.
    numbers = itertools.chain(range(DRAWS), itertools.cycle(range(26)))
    old = product(("name", str), frozen=True)
    new = product(("name", str), ("id", int, field(default_factory=numbers.__next__)), frozen=True)
    data = dump_of(set[Any] | old, {wrap(old(name)) for name in ascii_lowercase})

    expected = {wrap(new(name, number)) for number, name in enumerate(ascii_lowercase)}
    assert migrated(data, set[Any] | new) == expected


def lower_keys(keys):
    for key in keys:
        key["name"] = key["name"].lower()


NUMBERS = itertools.count()


@pytest.mark.parametrize(
    ("annotation", "value", "change", "words"),
    [
        (Product, Product(1), lambda each: each.__delitem__("reserved"), "reserved was in the saved state"),
        (Product, Product(1), lambda each: each.update(typo=1), "typo is in the saved state"),
        (list[Product], [Product(1)], lambda each: [dict(each[0])], "plain dict"),
        (dict[Key, int], {Key("a"): 1, Key("A"): 2}, lower_keys, "keys of a dict have become equal"),
        (set[Key], {Key("a"), Key("A")}, lower_keys, "members of a set have become equal"),
        (int, 1, lambda each: next(NUMBERS), "differently each time"),
        (Any, 1, lambda each: print, "self.value is a builtin_function"),
        (int, 1, lambda each: 1 / 0, "migration to version 2 raised ZeroDivisionError"),
    ],
)
def test_a_careless_migration_is_refused(annotation, value, change, words):
    with pytest.raises(MachineFailed, match=words):
        migrated(dump_of(annotation, value), annotation, change)


@pytest.mark.parametrize(
    ("result", "words"), [(None, "must return a dict"), ({}, "self.value was in the saved")]
)
def test_a_migration_must_return_every_attribute(result, words):
    with pytest.raises(MachineFailed, match=words):
        load(version(2, {"value": int}, value=0, migrations={2: lambda state: result}), dump_of(int, 1))


def test_members_of_enums_are_real_unless_they_are_gone():
    old = enum.Enum("Status", "OPEN DONE")
    new = enum.Enum("Status", "OPEN CLOSED")
    data = dump_of(list[old], [old.OPEN, old.DONE])

    def rename(statuses):
        assert statuses == [new.OPEN, {"$": "Status", "value": "DONE"}]
        statuses[1]["value"] = "CLOSED"

    assert migrated(data, list[new], rename) == [new.OPEN, new.CLOSED]
    with pytest.raises(MachineFailed, match=r"self.value\[1\] is the Status 'DONE'"):
        migrated(data, list[new])


def test_a_flag_never_changes_its_meaning():
    old = enum.Flag("Right", "READ WRITE")
    data = dump_of(old, old.WRITE)
    longer = enum.Flag("Right", "READ WRITE ADMIN")
    assert migrated(data, longer) is longer.WRITE
    with pytest.raises(MachineFailed, match="lacks or changes"):
        migrated(data, enum.Flag("Right", "READ ADMIN WRITE"))


def test_a_flag_survives_a_change_of_a_combination_that_it_lacks():
    old = enum.Flag("Right", {"READ": 1, "WRITE": 2, "ALL": 3})
    new = enum.Flag("Right", {"READ": 1, "WRITE": 2, "ADMIN": 4, "ALL": 7})
    assert migrated(dump_of(old, old.READ), new) is new.READ
    with pytest.raises(MachineFailed, match="lacks or changes"):
        migrated(dump_of(old, old.ALL), new)


def test_a_lost_factory_must_be_replaced():
    data = dump_of(dict[str, Product], defaultdict(Product))
    with pytest.raises(MachineFailed, match="factory"):
        migrated(data, dict[str, int])
    assert migrated(data, dict[str, int], dict) == {}


@pytest.mark.parametrize(("old", "new"), [(float, Decimal), (int, Decimal), (list, set), (Product, Money)])
def test_a_factory_must_fit_its_changed_annotation(old, new):
    data = dump_of(list[defaultdict[str, old]], [defaultdict(old)])
    annotation = list[defaultdict[str, new | None]] | Product

    def set_factory(tables):
        tables[0].default_factory = new

    with pytest.raises(MachineFailed, match="default_factory"):
        migrated(data, annotation, lambda tables: None)
    assert migrated(data, annotation, set_factory)[0].default_factory is new


def test_a_factory_of_integers_fits_floats():
    data = dump_of(defaultdict[str, int], defaultdict(int))
    assert migrated(data, defaultdict[str, float]).default_factory is int


def calls_of_migration(count):
    cart = product(("prices", dict[str, int]), name="Cart")
    prices = dict.fromkeys(map(str, range(count)), 1)
    data = dump_of(list[cart], [cart(prices) for _ in range(count)])
    with cProfile.Profile() as profile:
        migrated(data, list[cart], lambda carts: None)
    return pstats.Stats(profile).total_calls


@pytest.mark.slow
def test_a_shared_container_is_checked_once():
    assert calls_of_migration(400) < 6 * calls_of_migration(100)


def test_each_owner_of_a_shared_container_checks_it_by_its_own_annotation():
    numbers = list(range(20))
    data = dump_of(tuple[list[int], list[int]], (numbers, numbers))
    with pytest.raises(MachineFailed, match="has an int"):
        migrated(data, tuple[list[int], list[str]])


def test_a_dataclass_can_become_a_named_tuple_or_a_model():
    class Product(NamedTuple):
        price: int
        reserved: int
        sold: int = 0

    assert migrated(PRODUCTS, list[Product]) == [Product(250, 46, 0)]

    model = pydantic.create_model("Product", price=int, reserved=int, sold=(int, 0))
    (converted,) = migrated(PRODUCTS, list[model])
    assert converted == model(price=250, reserved=46)
    assert converted.model_fields_set == {"price", "reserved"}


def test_a_new_field_hides_no_extra_field():
    old = pydantic.create_model("Product", __config__={"extra": "allow"})
    new = pydantic.create_model("Product", __config__={"extra": "allow"}, note=(str, ""))
    data = dump_of(old, old(note="fragile"))

    with pytest.raises(MachineFailed, match=r"self\.value\.note .*extra"):
        migrated(data, new)
    assert migrated(data, new, lambda each: each.update(note=each["$extra"].pop("note"))).note == "fragile"


def test_a_dataclass_of_pydantic_has_its_own_kind_of_default():
    @pydantic.dataclasses.dataclass
    class Product:
        price: int
        reserved: int
        tags: list[str] = pydantic.Field(default_factory=list)

    assert migrated(PRODUCTS, list[Product]) == [Product(250, 46)]


def test_the_first_migration_gets_the_bytes_of_an_own_dump():
    newer = version(2, {"value": list[int]}, migrations={2: lambda data: {"value": json.loads(data)}})
    assert load(newer, b"[1]").value == [1]
    for number in (1, 2):
        with pytest.raises(MachineFailed, match="required"):
            load(version(number, {"value": list[int]}), b"[1]")


def message(*fields):
    """Returns a class Pair in a new pool. Each field is a name, a type, and whether it is in the oneof."""
    file = descriptor_pb2.FileDescriptorProto(name="pair.proto", syntax="proto3")
    pair = file.message_type.add(name="Pair")
    for number, (name, kind, is_in_oneof) in enumerate(fields, 1):
        pair.field.add(name=name, number=number, type=f"TYPE_{kind}", oneof_index=0 if is_in_oneof else None)
    if any(is_in_oneof for _, _, is_in_oneof in fields):
        pair.oneof_decl.add(name="one")
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Pair"))


Pair = message(("a", "INT32", False), ("b", "STRING", False))
PAIR = dump_of(Pair, Pair(a=1, b="x"))


@pytest.mark.parametrize(
    ("cls", "words"),
    [
        (message(("a", "INT32", True), ("b", "STRING", True)), "self.value.b would replace a"),
        (message(("a", "BOOL", False), ("b", "STRING", False)), "self.value.a takes bool"),
        (message(("a", "INT32", False)), "self.value.b is in the saved state"),
    ],
)
def test_a_changed_message_loses_nothing(cls, words):
    with pytest.raises(MachineFailed, match="changes the state"):
        load(version(1, {"value": cls}), PAIR)
    with pytest.raises(MachineFailed, match=words):
        migrated(PAIR, cls)


def test_a_migration_edits_a_message_like_any_instance():
    renamed = message(("a", "INT32", False), ("c", "STRING", False))
    assert migrated(PAIR, renamed, lambda pair: pair.update(a=None, c=pair.pop("b"))) == renamed(c="x")
    with pytest.raises(MachineFailed, match="missing now"):
        migrated(PAIR, Pair, lambda pair: pair.__delitem__("b"))
