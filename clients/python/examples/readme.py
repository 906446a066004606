"""The code in the README. It needs a cluster, for example that of `make run`."""

# [example]
import trilith

db = trilith.Client()  # The nodes in TRILITH_ENDPOINT, or 127.0.0.1:7400.
db.put_json("session/7", {"user": "ann"}, ttl=3600)
with db.lock("{invoices}/lock") as lock:
    if not db.txn(when=[lock.guard], then=[trilith.Add("{invoices}/number")]):
        print("The lock was lost, so nothing was written.")
# [end]
assert db.exists("session/7")
assert db.exists("{invoices}/number")
db.close()
