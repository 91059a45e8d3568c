"""A stand-in for a payment provider: it makes one charge for each idempotency key."""

from typing import Annotated

from fastapi import FastAPI, Header
from pydantic import BaseModel


class Charge(BaseModel):
    customer: str
    cents: int


class Provider(FastAPI):
    """The application. It keeps its ``charges`` in memory, and counts ``repeats`` of them."""

    def __init__(self) -> None:
        super().__init__(title="Payments")
        self.charges: dict[str, Charge] = {}
        self.repeats = 0
        self.post("/charges")(self.charge)

    async def charge(self, charge: Charge, idempotency_key: Annotated[str, Header()]) -> Charge:
        self.repeats += idempotency_key in self.charges
        return self.charges.setdefault(idempotency_key, charge)


app = Provider()
