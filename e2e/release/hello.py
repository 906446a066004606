"""Puts and gets the key in the argument."""

import sys

import trilith

key = sys.argv[1]
with trilith.Client() as db:
    db.put(key, f"hello {key}")
    print(db.get(key).value.decode())
