#!/usr/bin/env python3
"""A major upgrade from PostgreSQL 15, with the commands of docs/upgrading.md.

Clients use the old cluster until a short switchover, and no row is lost or duplicated.
"""
import os
import subprocess
import threading
import time

from harness import PACE, Cluster, Error, equal, fails, main, poll, same_everywhere, setup, test
from harness import skip
from postgres import BIN, DEFAULT, MAJOR, PLACES
import manual
import pq

OLD = PLACES[0] % DEFAULT


def has_nodedb(programs):
    try:
        library = subprocess.run([programs + "/pg_config", "--pkglibdir"], check=True,
                                 stdout=subprocess.PIPE, text=True).stdout.strip()
    except OSError:
        return False
    return os.path.exists(library + "/nodedb.so")


if MAJOR == DEFAULT or not has_nodedb(OLD):
    skip("needs nodedb on PostgreSQL %d and on a later version" % DEFAULT)

setup(nodes=2)
TABLES = ("account", "entry", "spread", "bare", "letter")
SCHEMA = """
CREATE ROLE clerk LOGIN;
CREATE TABLE account (id int PRIMARY KEY, balance int NOT NULL);
CREATE TABLE entry (id bigserial PRIMARY KEY, account int REFERENCES account, client text, n int);
CREATE TABLE spread (id int PRIMARY KEY, n int);
CREATE TABLE bare (n int);
INSERT INTO bare VALUES (1), (1), (2);
CREATE TABLE letter (id int PRIMARY KEY, body oid);
INSERT INTO letter VALUES (1, lo_from_bytea(0, 'Dear'));
GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO clerk;
GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO clerk;
INSERT INTO account SELECT g, 0 FROM generate_series(1, 20) g;
INSERT INTO spread SELECT g, 0 FROM generate_series(1, 200) g;
"""


class Client(threading.Thread):
    """Transactions over three tables at the address that it is told, one after the other."""

    def __init__(self, name, where):
        super().__init__(name=name)
        self.where, self.acknowledged, self.pause = where, [], 0
        self.ended = threading.Event()
        self.start()

    def run(self):
        n, connection, last = 0, None, time.monotonic()
        while not self.ended.wait(PACE):
            n += 1
            try:
                connection = connection or pq.Connection(self.where().replace("postgres", "clerk"))
                connection.execute(
                    "BEGIN; UPDATE account SET balance = balance + 1 WHERE id = %d;"
                    "INSERT INTO entry (account, client, n) VALUES (%d, '%s', %d);"
                    "UPDATE spread SET n = n + 1 WHERE id = %d; COMMIT"
                    % (n % 20 + 1, n % 20 + 1, self.name, n, n % 200 + 1))
                self.acknowledged.append(n)
                self.pause = max(self.pause, time.monotonic() - last)
                last = time.monotonic()
            except Error:
                if connection:
                    connection.close()
                connection = None

    def end(self):
        self.ended.set()
        self.join()


def at(c, i):
    return "postgresql://postgres@%s:%d/nodedb" % (c.servers[i].host, c.servers[i].port)


def type_in(old, new, block):
    """An example of the page, with these servers in the place of those that it names."""
    text = "\n".join(block)
    for words, here in (("host=old dbname=nodedb", old.dsn(1)), ("-h $node", "-d $node"),
                        ("in old old-2 old-3", "in " + " ".join(at(old, i) for i in old)),
                        ("-h old", "-d " + at(old, 1)), ("-h new", "-d " + at(new, 1))):
        text = text.replace(words, here)
    done = subprocess.run(["bash", "-eo", "pipefail", "-c", text], stdin=subprocess.DEVNULL,
                          env=dict(os.environ, PATH=BIN + ":" + os.environ["PATH"]),
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    if done.returncode != 0:
        raise AssertionError("%s\nsaid:\n%s" % (text, done.stdout))
    return done.stdout


@test
def clients_go_over(new):
    with Cluster(nodes=2, programs=OLD, conf=["wal_level = logical"]) as old:
        old.execute(1, SCHEMA)
        old.execute(1, "SELECT nodedb.create_distributed_table('spread', 'id', 4)")
        equal(old.value(1, "SHOW server_version_num")[:2], str(DEFAULT))
        where = [old.dsn(1), old.dsn(2)]
        clients = [Client("one", lambda: where[0]), Client("two", lambda: where[1])]
        try:
            move(old, new, where, clients)
        finally:
            for client in clients:
                client.end()
        check(new, clients)


def move(old, new, where, clients):
    without_key, copy, not_copied, switch, drop = manual.blocks(
        "docs/upgrading.md", "Major upgrade by logical replication")
    equal([tuple(row) for row in old.execute(1, "\n".join(without_key))], [("bare",)])
    old.execute(1, "ALTER TABLE bare REPLICA IDENTITY FULL")
    said = type_in(old, new, copy)
    equal([line for line in said.split("\n") if "ERROR" in line and "pg_attver" not in line],
          ['ERROR:  role "postgres" already exists'])
    poll("the copy", lambda: not new.execute(1, "\n".join(not_copied)))
    old.execute(2, "UPDATE bare SET n = n + 1")
    wanted = len(clients[0].acknowledged) + 50
    poll("more transactions", lambda: len(clients[0].acknowledged) > wanted)
    began = time.monotonic()
    type_in(old, new, switch)
    where[:] = [new.dsn(1), new.dsn(2)]
    print("switched in %.1f s" % (time.monotonic() - began))
    new.execute(1, "\n".join(drop))
    wanted = [len(client.acknowledged) + 20 for client in clients]
    poll("clients of the new cluster", lambda: all(
        len(client.acknowledged) > n for client, n in zip(clients, wanted)))


def check(new, clients):
    same_everywhere(new, *TABLES)
    equal(new.value(2, "SELECT convert_from(lo_get(body), 'UTF8') FROM letter"), "Dear")
    rows = {(client, int(n)) for client, n in new.execute(1, "SELECT client, n FROM entry")}
    count = int(new.value(1, "SELECT count(*) FROM entry"))
    equal(len(rows), count, "no transaction is there twice")
    for client in clients:
        print("%s: %d transactions, longest pause %.1f s"
              % (client.name, len(client.acknowledged), client.pause))
        equal([n for n in client.acknowledged if (client.name, n) not in rows], [], "lost")
    for table in ("account", "spread"):
        equal(new.value(1, "SELECT sum(%s) FROM %s"
                        % ("balance" if table == "account" else "n", table)), str(count), table)


@test
def another_major_does_not_join(new):
    other, seed = Cluster(nodes=0, programs=OLD), new.servers[1]
    try:
        i = other.new_server()
        error = fails("55000", other.execute, i,
                      "SELECT nodedb.join_cluster($1, $2, name => 'old')",
                      "%s:%d" % (seed.host, seed.listen), new.token)
        for major in (DEFAULT, MAJOR):
            equal('"%d"' % major in str(error), True, str(error))
    finally:
        other.down()


if __name__ == "__main__":
    main()
