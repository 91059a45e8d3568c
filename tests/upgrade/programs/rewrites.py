"""A rewrite of an ordinary bucket, in a process of this release."""

from dataclasses import dataclass


@dataclass
class User:
    name: str
    plan: str = "free"


def rewrite(kv):
    return kv.bucket("users", type=User, resolver="latest").rewrite()
