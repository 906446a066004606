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

# [json]
client.put_json("tour/user", {"name": "Ada", "age": 36})
item = client.get("tour/user")
assert item is not None and item.json()["name"] == "Ada"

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
_, _, item = client.batch(operations)
assert item.value == b"1"

# [txn]
a, b = "tour/{bank}/a", "tour/{bank}/b"
client.put(a, "100")
transfer = client.txn(
    when=[(a, trilith.Matches("$ >= 10"))],
    then=[trilith.Add(a, -10), trilith.Add(b, 10)],
)
assert transfer.succeeded and transfer.results[0].number == 90

# [lock]
with client.lock("tour/{report}/lock") as lock:
    # The write is refused if the lock was lost, for example during a long pause of this process.
    written = client.txn(when=[lock.guard], then=[trilith.Put("tour/{report}/result", "done")])
    assert written.succeeded

# [election]
election = client.election("tour/leader")
with election.campaign("host-1") as leadership:
    # This process leads until `leadership.lost` is set.
    assert election.leader() == trilith.Leader(b"host-1", leadership.token)

# [scan]
for item in client.scan(prefix="tour/"):
    assert item.key.startswith(b"tour/")
deleted = client.delete_prefix("tour/{bank}/")
assert deleted == 2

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
