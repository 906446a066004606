"""The examples of the guide to data modelling. They need a cluster, for example that of `make run`.

They use the tables `modelling` and `modelling-orders`, and replace them if they exist.
"""

import base64
import contextlib
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import trilith

client = trilith.Client()
for name in {"modelling", "modelling-orders"} & set(client.list_tables()):
    client.delete_table(name)
db = client.create_table("modelling", partitions=4)


# [keys]
def order_key(user: str, number: int) -> str:
    # Keys are sorted by their bytes. Without the zeros, order 10 would come before order 9. An id that
    # begins with the time, such as a UUIDv7, is sorted too, and needs no counter.
    return f"user/{{{user}}}/order/{number:010}"


def place_order(user: str, article: str) -> None:
    number = db.add(f"user/{{{user}}}/last-order").number
    db.put_json(order_key(user, number), {"number": number, "article": article})


for _ in range(25):
    place_order("ann", "tea")
latest = db.scan(prefix="user/{ann}/order/", reverse=True, limit=20)
assert [item.json()["number"] for item in latest] == list(range(25, 5, -1))


# [paging]
def list_orders(user: str, cursor: str = "") -> dict[str, Any]:
    """Handles `GET /users/USER/orders?cursor=...`. Any process can serve the next page."""
    position = base64.urlsafe_b64decode(cursor)
    page = db.scan_page(prefix=f"user/{{{user}}}/order/", reverse=True, limit=10, cursor=position)
    orders = [item.json() for item in page.items]
    return {"orders": orders, "next": base64.urlsafe_b64encode(page.cursor).decode()}


response = list_orders("ann")
orders = response["orders"]
while response["next"]:  # Only an empty cursor marks the end, not a short page.
    response = list_orders("ann", response["next"])
    orders += response["orders"]
assert [order["number"] for order in orders] == list(range(25, 0, -1))

# [tags]
# Only the text in braces selects the slot. So all keys of a user can change together.
assert trilith.slot("user/{ann}/profile") == trilith.slot("user/{ann}/cart")
changes = [
    trilith.PutJson("user/{ann}/profile", {"name": "Ann", "plan": "pro"}),
    trilith.PutJson("user/{ann}/cart", {"articles": []}),
]
db.batch(changes, atomic=True)

# The keys of two users cannot.
with contextlib.suppress(trilith.CrossSlot):
    db.batch([trilith.Delete("user/{ann}/cart"), trilith.Delete("user/{ben}/cart")], atomic=True)
assert db.exists("user/{ann}/cart")


# [optimistic]
def update(key: str, change: Callable[[Any], Any]) -> None:
    """Changes a JSON value, and never overwrites the change of another client."""
    for _ in range(10):
        item = db.get(key)
        value = change(None if item is None else item.json())
        if db.put_json(key, value, condition="absent" if item is None else item.version):
            return
    raise RuntimeError(f"too many concurrent changes of {key}")


update("user/{ann}/cart", lambda cart: {"articles": [*cart["articles"], "tea"]})


# [conflict]
def add_cake_during_another_update(cart: Any) -> Any:
    if "milk" not in cart["articles"]:
        update("user/{ann}/cart", lambda cart: {"articles": [*cart["articles"], "milk"]})
    return {"articles": [*cart["articles"], "cake"]}


update("user/{ann}/cart", add_cake_during_another_update)
cart = db.get("user/{ann}/cart")
assert cart is not None and cart.json() == {"articles": ["tea", "milk", "cake"]}


# [transfer]
def transfer(source: str, target: str, amount: int) -> bool:
    """Moves money between keys with one tag, or any keys of a table that allows them."""
    return db.txn(
        when=[(source, trilith.Matches(f"$ >= {amount}"))],
        then=[trilith.Add(source, -amount), trilith.Add(target, amount)],
    ).succeeded


def balance(key: str) -> int:
    item = db.get(key)
    return 0 if item is None else int(item.value)


checking, savings = "user/{ann}/checking", "user/{ann}/savings"
db.put(checking, "100")
assert transfer(checking, savings, 70)
assert not transfer(checking, savings, 70)
assert (balance(checking), balance(savings)) == (30, 70)


# [pending]
def debit(transfer_id: str, source: str, target: str, amount: int) -> bool:
    """Step 1: takes the money, and records that it is owed. A repetition changes nothing."""
    account, sent = f"account/{{{source}}}", f"sent/{{{source}}}/{transfer_id}"
    record = {"id": transfer_id, "target": target, "amount": amount}
    result = db.txn(
        when=[(sent, "absent"), (account, trilith.Matches(f"$ >= {amount}"))],
        then=[
            trilith.Add(account, -amount),
            trilith.Put(sent, ""),
            trilith.PutJson(f"pending/{{{source}}}/{transfer_id}", record),
        ],
        otherwise=[trilith.Exists(sent)],
    )
    return result.succeeded or bool(result.results[0])


def credit(record: dict[str, Any]) -> None:
    """Step 2: gives the money to the target, once. Transfer ids must be unique over all accounts."""
    target = record["target"]
    received = f"received/{{{target}}}/{record['id']}"
    db.txn(
        when=[(received, "absent")],
        then=[trilith.Add(f"account/{{{target}}}", record["amount"]), trilith.Put(received, "")],
    )


def deliver() -> None:
    """Finishes all transfers. Any number of workers can run it, at any time."""
    for item in db.scan(prefix="pending/"):
        credit(item.json())
        # Step 3. `sent` and `received` stay: without them, a late repetition would be applied again.
        # If repetitions have a time limit, give these keys a longer TTL.
        db.delete(item.key)


# [crashes]
def credit_without_cleanup() -> None:
    for item in db.scan(prefix="pending/"):
        credit(item.json())


assert trilith.slot("account/{ann}") != trilith.slot("account/{ben}")
db.put("account/{ann}", "100")
# A process crashes after step 1, 2 or 3. Another one repeats the whole transfer.
for number, steps_before_crash in enumerate([[], [credit_without_cleanup], [deliver]], start=1):
    assert debit(f"t{number}", "ann", "ben", 30)
    for step in steps_before_crash:
        step()
    assert debit(f"t{number}", "ann", "ben", 30)
    deliver()
    assert (balance("account/{ann}"), balance("account/{ben}")) == (100 - 30 * number, 30 * number)
    assert not list(db.scan(prefix="pending/"))
assert not debit("t4", "ann", "ben", 30)
# A worker that was paused after its scan continues.
credit({"id": "t1", "target": "ben", "amount": 30})
assert (balance("account/{ann}"), balance("account/{ben}")) == (10, 90)

# [index]
table = client.create_table("modelling-orders", json_only=True)
table.create_index("user-time", "$.user_time")


def save_order(order_id: str, user: str, at: datetime) -> None:
    # An index has one path, so one field combines both values. The time has a fixed width and is in UTC,
    # and names of users do not contain the separator.
    user_time = f"{user}/{at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    table.put_json(f"order/{order_id}", {"user": user, "user_time": user_time})


def newest_orders(prefix: str) -> list[bytes]:
    return [item.key for item in table.query("user-time", prefix=prefix, reverse=True, limit=20)]


new_year = datetime(2026, 1, 1, tzinfo=UTC)
for order_id, user, days in [("a", "ann", 40), ("b", "anna", 1), ("c", "ann", 0), ("d", "ann", 5)]:
    save_order(order_id, user, new_year + timedelta(days))

# Queries fail until a new index is built.
while True:
    with contextlib.suppress(trilith.FailedPrecondition, trilith.NotFound):
        table.count("user-time")
        break
    time.sleep(0.1)
assert newest_orders("ann/") == [b"order/a", b"order/d", b"order/c"]
assert newest_orders("ann/2026-01") == [b"order/d", b"order/c"]


# [lock]
def publish(lock: trilith.Lock, report: str) -> bool:
    """Writes only if the lock is still held. The guard needs a common tag with the key."""
    return db.txn(when=[lock.guard], then=[trilith.Put("{report}/result", report)]).succeeded


with db.lock("{report}/lock") as lock:
    assert db.try_lock("{report}/lock") is None
    assert publish(lock, "new")
assert not publish(lock, "late")


# [fencing]
def write_fenced(key: str, token: int, data: str) -> bool:
    """Writes a key in any slot, unless a later holder of the lock has written it."""
    db.put_json(key, {"token": 0}, condition="absent")
    return db.txn(
        when=[(key, trilith.Matches(f"$.token <= {token}"))],
        then=[trilith.PutJson(key, {"token": token, "data": data})],
    ).succeeded


with db.lock("export/lock") as first:
    assert write_fenced("export/state", first.token, "first")
with db.lock("export/lock") as second:
    assert write_fenced("export/state", second.token, "second")
# The first holder continues after a pause, and has not noticed its loss.
assert not write_fenced("export/state", first.token, "late")
# [end]
client.close()
