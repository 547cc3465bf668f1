#!/usr/bin/env python3
"""nodedb_clone creates a node from the command line, also after log truncation and if the new
server lacks something that the cluster has. A wrong token leaves nothing behind."""
import os
import subprocess

from harness import Cluster, equal, long_test, main, poll, same_everywhere, setup, test
from cli import address, nodedb, plain_server
from cluster import BIN, Server, as_postgres, free_ports

setup(nodes=3, conf=["nodedb.log_keep = 16MB", "nodedb.segment_size = 4MB"])


def clone(c, data, listen, token, *more):
    """Where the environment would have the server speak another language than the cluster."""
    seed = c.servers[1]
    options = as_postgres()
    options["env"] = dict(options.get("env", os.environ), LC_ALL="C")
    return subprocess.run(
        [os.path.join(BIN, "nodedb_clone"), "--seed=%s:%d" % (seed.host, seed.listen),
         "--token-file", "-", "--listen", "127.0.0.1:%d" % listen, "-D", data, *more],
        input=token, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300,
        **options)


def new_place(c):
    """A server that has no data directory yet."""
    i = max(c.servers) + 1
    port, listen = free_ports(2, {n for s in c.servers.values() for n in (s.port, s.listen)})
    server = Server(c.dir, i, "127.0.0.1", port, listen)
    os.makedirs(server.dir, exist_ok=True)
    os.chmod(server.dir, 0o777)
    return i, server


@test
def wrong_words_leave_nothing(c):
    _, server = new_place(c)
    done = clone(c, server.data, server.listen, "ndb1.0000000000000001.00")
    equal(done.returncode, 1, done.stdout)
    equal(os.listdir(server.data), [], done.stdout)
    equal(clone(c, server.data, server.listen, "").returncode, 1)
    equal(clone(c, server.data, server.listen, c.token, "--replaces", "node3").returncode, 2)
    equal(clone(c, c.servers[1].data, server.listen, c.token).returncode, 1)


@test
def a_directory_becomes_a_node(c):
    c.execute(1, "CREATE TABLE filled (id bigserial PRIMARY KEY, t text)")
    with c.connect(1) as connection:
        while any(c.value(i, "SELECT first_index FROM nodedb.groups WHERE group_id = 1") == "1"
                  for i in c):
            for _ in range(10):
                connection.execute(
                    "INSERT INTO filled (t) SELECT string_agg(md5(random()::text), '')"
                    " FROM generate_series(1, 100) a, generate_series(1, 160) b GROUP BY b")
    i, server = new_place(c)
    done = clone(c, server.data, server.listen, c.token + "\n", "--name", "it's new",
                 "-c", "log_line_prefix=%p it's ")
    equal(done.returncode, 0, done.stdout)
    server.configure("port = {port}\nunix_socket_directories = '{dir}'")
    with open(os.path.join(server.data, "pg_hba.conf"), "w", encoding="ascii") as hba:
        hba.write("host all all 127.0.0.1/32 trust\n")
    c.servers[i] = server
    c.start(i)
    poll("a vote", lambda: c.value(i, "SELECT role FROM nodedb.nodes WHERE name = 'it''s new'")
         == "voter")
    same_everywhere(c, "filled")


@long_test
def the_home_database_can_be_postgres(_):
    """initdb creates that database, here with another locale than the cluster's."""
    with Cluster(nodes=0, database="postgres", initialize=False) as c:
        first = plain_server(c, "shared_preload_libraries = 'nodedb'", "nodedb.database = postgres")
        token = nodedb(first, "init", "--listen", address(first)).stdout
        _, server = new_place(c)
        done = clone(c, server.data, server.listen, token, "--database", "postgres")
        equal(done.returncode, 0, done.stdout)
        equal(c.value(1, "SELECT count(*) FROM nodedb.nodes", consistency="local"), "2")


main()
