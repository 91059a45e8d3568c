"""Two devices save bookmarks that are based on the same read, and neither write is lost."""

from __future__ import annotations

import sys
from pathlib import Path

from fastapi.testclient import TestClient

sys.path.insert(0, str(Path(__file__).parents[2]))

from examples.bookmarks.app import app

URL = "/bookmarks/ada"


def read(http: TestClient) -> str:
    """Print the bookmarks, and return their ETag."""
    answer = http.get(URL).raise_for_status()
    print(f"GET shows {answer.json()}; siblings: {answer.headers['X-Siblings']}")
    return answer.headers["ETag"]


def save(http: TestClient, device: str, bookmarks: dict[str, int], etag: str) -> None:
    """Replace the bookmarks that had this ETag."""
    http.put(URL, json=bookmarks, headers={"If-Match": etag}).raise_for_status()
    print(f"the {device} saves {bookmarks}")


def main() -> None:
    """Run the service in this process, and use it."""
    with TestClient(app) as http:
        etag = read(http)
        save(http, "phone", {"Emma": 80}, etag)
        save(http, "tablet", {"Emma": 35, "Ulysses": 12}, etag)
        etag = read(http)
        # This write has seen both siblings, so it replaces them, and may turn pages back.
        save(http, "phone", {"Emma": 80, "Ulysses": 1}, etag)
        read(http)


if __name__ == "__main__":
    main()
