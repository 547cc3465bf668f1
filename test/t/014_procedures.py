#!/usr/bin/env python3
"""The manual's procedures that change a cluster's members or restart them work as written.

They are in docs/operations.md and docs/recovery.md, and need more than 013_examples.py provides.
"""
import os
import re
import shlex
import shutil

from harness import equal, long_program, main, needs, poll, same_everywhere, setup, test
from cli import Running, address, nodedb
import manual

long_program()
setup(nodes=3)


def commands(section, page="docs/operations.md"):
    """Return the arguments of each nodedb command in this section."""
    return [shlex.split(line)[1:] for block in manual.blocks(page, section) for line in block]


def join(c, i, arguments):
    """Run a join command on server i."""
    token = os.path.join(c.dir, "token")
    with open(token, "w", encoding="ascii") as file:
        file.write(c.token + "\n")
    places = {"10.0.0.1": address(c.servers[1]), "token": token,
              arguments[arguments.index("--listen") + 1]: address(c.servers[i])}
    nodedb(c.servers[i], *(places.get(word, word) for word in arguments))


def destroy(c, i):
    server = c.servers.pop(i)
    server.discard()
    shutil.rmtree(server.dir)


def await_members(c, *names):
    poll("the members", lambda: c.execute(1, "SELECT name, role FROM nodedb.nodes ORDER BY node_id")
         == [(name, "voter") for name in names])


@test
def replace_a_node(c):
    c.execute(3, "CREATE TABLE kept AS SELECT 1 AS id")
    i = c.new_server()
    destroy(c, 3)
    status, replace = commands("Replace a node")
    poll("the dead node", lambda: re.search(r"^3 .* away ", nodedb(c.servers[1], *status).stdout,
                                            re.M))
    join(c, i, replace)
    await_members(c, "node1", "node2", "five")
    same_everywhere(c, "kept")


@needs(replace_a_node)
@test
def rebuild_a_node(c):
    """The harness gives each server a node-local database, which needs --discard-own."""
    rebuild, = commands("Rebuild a node", "docs/recovery.md")
    nodedb(c.servers[2], *rebuild, "--discard-own", says="is ready")
    same_everywhere(c, "kept")


@needs(replace_a_node)
@test
def rolling_restart(c):
    """A shell function stands in for ssh, and waits until the test has restarted the node."""
    (*restart, command), = commands("Rolling restart")
    ssh = 'ssh() { echo "restart $NODEDB_NODE_NAME on $1."; read done; }; '
    with Running(c.servers[1], *restart, ssh + command, "--yes") as running:
        for i, name in ((2, "node2"), (4, "five"), (1, "node1")):
            running.expect("restart %s on %s." % (name, c.servers[i].host))
            c.restart(i)
            running.type("\n")
        running.finish(0)


@needs(replace_a_node)
@test
def add_and_remove_a_node(c):
    (add,), (remove,) = commands("Add a node"), commands("Remove a node")
    i = c.new_server()
    join(c, i, add)
    await_members(c, "node1", "node2", "five", "four")
    nodedb(c.servers[1], *remove)
    destroy(c, i)
    await_members(c, "node1", "node2", "five")


@test
def add_a_witness(c):
    add, = commands("Add a witness")
    i = c.new_server()
    join(c, i, add)
    equal(c.execute(1, "SELECT name FROM nodedb.nodes WHERE witness"), [("w",)])
    nodedb(c.servers[1], "remove", "w")
    destroy(c, i)


main()
