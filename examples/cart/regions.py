"""The cart service in two regions: the link is cut, a customer shops on both sides, and the carts
merge.

The six instances are members of a simulated ring, whose links can be cut, with 80 ms between the
regions. A real instance needs ``DYNAMOKV_REGION=eu``.
"""

from __future__ import annotations

import asyncio
from typing import Any

import httpx2
from app import app  # type: ignore[import-not-found]  # beside this script

from dynamokv.testing import Ring


def visit(ring: Ring, region: str, method: str, path: str = "") -> Any:
    """The answer of an instance in this region to a request for Ada's cart."""

    async def request() -> Any:
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(app)) as http:
            answer = await http.request(method, f"http://{region}/carts/ada{path}")
            return answer.raise_for_status().json()

    app.state.carts = ring.nodes_in(region)[0].asynchronous.sets("carts")
    return asyncio.run(request())


def show(ring: Ring, moment: str) -> None:
    """Print the cart, as each region has it."""
    carts = {region: ", ".join(visit(ring, region, "GET").values()) for region in ("eu", "us")}
    print(f"{moment}: eu has {carts['eu']}; us has {carts['us']}")


def main() -> None:
    """Shop before, during and after a cut."""
    regions = ["eu"] * 3 + ["us"] * 3
    with Ring(6, regions=regions, round_trip=0.08, consistency="SLOPPY_QUORUM") as ring:
        visit(ring, "eu", "PUT", "/1?item=bread")
        visit(ring, "eu", "PUT", "/2?item=tea")
        ring.advance(1)
        show(ring, "connected")

        ring.cut_off("us")
        ring.advance(5)
        visit(ring, "eu", "PUT", "/3?item=milk")
        visit(ring, "us", "PUT", "/4?item=coffee")
        visit(ring, "us", "DELETE", "/2")
        show(ring, "cut apart")

        ring.heal()
        ring.advance(5)
        show(ring, "connected again")


if __name__ == "__main__":
    main()
