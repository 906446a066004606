"""Calls that a type checker would reject. No node listens, so a call that is sent has another error."""

import select
import socket
import unittest
from unittest import mock

import trilith
from trilith import _lists

NO_NODE = "127.0.0.1:9"


class Arguments(unittest.TestCase):
    def test_a_ttl_must_be_finite(self):
        db = trilith.Client(NO_NODE, deadline=0.05)
        for ttl in [float("inf"), float("nan")]:
            self.assertRaises(trilith.InvalidArgument, db.try_lock, "k", ttl=ttl)
            self.assertRaises(trilith.InvalidArgument, db.put, "k", "v", ttl=ttl)

    def test_invalid_values_and_options_are_rejected(self):
        db = trilith.Client(NO_NODE, deadline=0.05)
        calls = [
            lambda: db.put("k", None),
            lambda: db.put("k", {"a": 1}),
            lambda: db.put("k", "v", ttl_ms=5),
            lambda: db.put("k", "v", ttl=True),
            lambda: db.put("k", "v", condition=True),
            lambda: db.put("k", "v", condition="version"),
            lambda: db.add("k", None),
            lambda: db.patch("k", {"a": float("nan")}),
            lambda: db.txn([], [trilith.Put("k", None)]),
            lambda: db.txn([("k", trilith.Version("7"))]),
            lambda: db.command("SET", "k", None),
            lambda: db.command("SET", "k", True),
            lambda: db.command(["GET", "k"]),
            lambda: db.scan(prefix=None),
            lambda: db.query("i", equals="a", start="b"),
            lambda: db.query("i", one_of="ab"),
            lambda: db.get("k", paths="$.a"),
            lambda: db.scan(limits=5),
            lambda: db.watch(key="a", prefix="b"),
            lambda: db.watch(prefixes="a"),
            lambda: db.put_json("k", {"a": b"bytes"}),
            lambda: db.txn([("k", trilith.Matches(None))]),
            lambda: db.delete_prefix(None),
            lambda: db.try_lock("k", wait=None),
            lambda: db.table(None),
            lambda: trilith.Client(NO_NODE, ca="ca.crt"),
        ]
        for number, call in enumerate(calls):
            with self.subTest(number):
                self.assertRaises((TypeError, ValueError), call)

    def test_a_compare_with_a_number_or_text_shows_the_explicit_forms(self):
        db = trilith.Client(NO_NODE, deadline=0.05)
        for ambiguous in [5, "paid"]:
            with self.assertRaisesRegex(TypeError, r"a value as bytes.*trilith\.Version\(5\)"):
                db.txn([("k", ambiguous)])

    def test_a_compare_is_sent_with_its_meaning(self):
        for comparison, field, value in [
            (trilith.Version(7), "version_equals", 7),
            (trilith.Version(0), "version_equals", 0),
            (b"7", "value_equals", b"7"),
            ("absent", "exists", False),
            ("exists", "exists", True),
        ]:
            compare = _lists._compare(b"k", comparison)
            self.assertEqual((compare.WhichOneof("that"), getattr(compare, field)), (field, value))

    def test_an_item_has_its_value_as_text(self):
        self.assertEqual(trilith.Item(b"k", "é".encode(), 1).text, "é")

    def test_no_part_of_a_long_batch_is_sent_before_its_error(self):
        with socket.create_server(("127.0.0.1", 0)) as node:
            db = trilith.Client(f"127.0.0.1:{node.getsockname()[1]}", deadline=1)
            self.assertRaises(TypeError, db.batch, [trilith.Put("k", "v")] * 2000 + [trilith.Put("k", 1)])
            self.assertEqual(select.select([node], [], [], 0)[0], [])

    def test_writes_in_an_iterator_count_as_writes(self):
        db = trilith.Client(NO_NODE, deadline=0.05)
        for call in (lambda writes: db.txn([], writes), lambda writes: db.batch(writes, atomic=True)):
            with mock.patch.object(_lists, "Attempts", wraps=_lists.Attempts) as attempts:
                self.assertRaises(trilith.Error, call, iter([trilith.Add("n", 1)]))
            self.assertEqual(attempts.call_args.args[1], "sequenced")

    def test_a_printed_client_has_no_password(self):
        db = trilith.Client(NO_NODE, user="ann", password="marked")
        self.assertNotIn("marked", f"{db!r} {vars(db)}")


unittest.main()
