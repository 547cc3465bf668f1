#!/usr/bin/env python3
"""Background workers do not depend on stored settings or on the relation cache file."""
import os

from harness import equal, long_test, main, needs, setup, test

setup(nodes=2)


@test
def owner_stores_a_role_for_the_database(c):
    c.execute(1, "CREATE ROLE app LOGIN")
    c.execute(1, "CREATE DATABASE shop OWNER app")
    c.execute(1, "ALTER DATABASE shop SET role = app; ALTER DATABASE shop SET exit_on_error = on")
    c.restart(2)
    c.wait_ready()
    c.execute(1, "CREATE TABLE item (id serial PRIMARY KEY)", database="shop")
    for node in c:
        c.execute(node, "INSERT INTO item DEFAULT VALUES", database="shop")
    equal(c.value(1, "SELECT array_agg(id ORDER BY id) FROM item", database="shop"), "{1,2}")
    for node in c:
        equal("row-level security" in c.log(node), False, "an error in the log of node %d" % node)


@needs(owner_stores_a_role_for_the_database)
@long_test
def copy_sender_needs_no_relation_cache_file(c):
    paths = [os.path.join(c.servers[node].data, "global", "pg_internal.init") for node in c]
    # A directory in its place keeps logins from writing the file again.
    for path in paths:
        if os.path.exists(path):
            os.unlink(path)
        os.mkdir(path)
    try:
        node = c.add()
    finally:
        for path in paths:
            os.rmdir(path)
    equal(c.value(node, "SELECT count(*) FROM item", database="shop"), "2")


main()
