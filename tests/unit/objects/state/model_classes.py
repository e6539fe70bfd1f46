"""Pydantic models, and replicated classes that store them."""

from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Annotated, Literal

import pydantic
from pydantic import BaseModel, Field, field_validator

from paxos_rsm.objects import Events, Replicated, command, query


class Line(BaseModel, frozen=True):
    count: int = Field(gt=0, alias="n")
    cents: Decimal = Decimal(0)

    @field_validator("cents")
    @classmethod
    def from_euros(cls, euros):
        return euros * 100


class Order(BaseModel, frozen=True):
    lines: tuple[Line, ...] = ()
    due: datetime | None = None
    follows: "Order | None" = None


class Card(BaseModel):
    kind: Literal["card"] = "card"
    notes: dict[str, list[int]] = {}


class Cash(BaseModel):
    kind: Literal["cash"] = "cash"


@dataclass
class Receipt:
    paid: Annotated[Card | Cash, Field(discriminator="kind")]
    coins: pydantic.RootModel[list[int]] | None = None


@pydantic.dataclasses.dataclass(frozen=True)
class Tip:
    cents: int = Field(gt=0)


class Shop(Replicated):
    orders: dict[str, Order]
    lines: set[Line]
    tips: list[Tip]
    placed: Events[Order] = Events()

    @command
    def place(self, name: str, order: Order | None) -> Order | None:
        if order is not None:
            self.orders[name] = order
            self.lines |= set(order.lines)
            self.placed.send(order)
        return self.orders.get(name)

    @command
    def spoil(self) -> None:
        self.lines.add(self.orders["a"].lines[0].model_copy(update={"count": 0}))

    @query
    def all(self) -> dict[str, Order]:
        return self.orders

    @query
    def undeclared(self):
        return pydantic.create_model("Coupon")()

    @query
    def echo(self, receipts: list[Receipt]) -> list[Receipt]:
        return receipts

    @command
    def tip(self, tips: list[Tip]) -> int:
        self.tips += tips
        return len(self.tips)


def with_fields(**fields):
    """Returns a replicated class that stores a frozen model Job with these fields."""
    model = pydantic.create_model("Job", __config__={"frozen": True}, __module__=__name__, **fields)

    class Jobs(Replicated):
        jobs: list[model]

        @command
        def add(self, job: model) -> model:
            self.jobs.append(job)
            return self.jobs[-1]

    return Jobs
