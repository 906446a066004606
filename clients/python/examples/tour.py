"""A tour of the client. It needs a cluster, for example that of `make run`.

`docs/developing/clients.md` shows the same tour in all languages.
"""

# [connect]
import trilith

# The nodes in TRILITH_ENDPOINT, or 127.0.0.1:7400. The client has the keys of the table "default".
client = trilith.Client()

# [values]
client.put("tour/greeting", "hello", ttl=60)
item = client.get("tour/greeting")
assert item is not None and item.value == b"hello"
assert client.get("tour/nothing") is None

# [condition]
client.put("tour/stock", "5", condition="absent")
item = client.get("tour/stock")
if item is not None:
    put = client.put("tour/stock", "4", condition=item.version)
    assert put.applied, "another client has changed the item in the meantime"

# [counter]
visits = client.add("tour/visits").number
assert visits > 0

# [batch]
operations = [trilith.Put("tour/a", "1"), trilith.Put("tour/b", "2"), trilith.Get("tour/a")]
_, _, item = client.batch(operations).results
assert item.value == b"1"

# [scan]
for item in client.scan(prefix="tour/"):
    assert item.key.startswith(b"tour/")

# [watch]
with client.watch(prefix="tour/") as changes:
    client.put("tour/greeting", "bye")
    change = next(changes)
    assert change.key == b"tour/greeting"

# [command]
client.command("RPUSH", "tour/jobs", "resize")
job = client.command("LPOP", "tour/jobs")
assert job == b"resize"

# [unknown]
try:
    client.put("tour/order", "paid")
except trilith.OutcomeUnknown:
    # No node responded in time. The write may have been applied, or may still be.
    item = client.get("tour/order")
# [end]
client.close()
