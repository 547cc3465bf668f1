#!/usr/bin/env python3
"""Routine administration: expiring certificates, and nodes that are drained, restarted, removed,
replaced, given new addresses or left without a quorum.

In each of these states, the first line of nodedb.status() must be accurate.
"""
import os
import re
import shutil
import subprocess
import time

from harness import equal, fails, fixture, long_test, main, needs, poll, setup, test
import certificates
from cluster import BIN, free_ports
from scenario import Session, local, metric, release, stopped

ROOT = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..")
NODEDB_NODE = os.path.join(ROOT, "src", "tools", "nodedb_node")

setup(nodes=3, conf=certificates.make(20))


def first_line(c, node):
    return local(c, node, "SELECT nodedb.status()").splitlines()[0]


def says(c, node, words):
    poll("node %d says: %s" % (node, words), lambda: words in first_line(c, node))


@test
def a_certificate_is_renewed_by_writing_the_files(c):
    says(c, 1, "running, but its certificate ends in 19 days")
    certificates.renew(400)
    poll("the new end", lambda: metric(c, 1, "nodedb_certificate_end_seconds") > time.time() + 3e7)
    equal(first_line(c, 1).endswith(": running"), True, first_line(c, 1))
    c.restart(2)            # it has the new one, the others began with the old one
    c.wait_ready()


@test
def the_disk_of_the_log_has_figures(c):
    free, size = (metric(c, 1, "nodedb_log_disk_%sbytes" % what) for what in ("free_", ""))
    equal(0 < free <= size, True, "%d of %d bytes free" % (free, size))
    equal(metric(c, 1, "nodedb_log_bytes") > 0, True)
    equal(metric(c, 1, "nodedb_log_held_by_node"), 0)


def addresses(c, node):
    """What a node says of where all are."""
    return local(c, node, "SELECT string_agg(address, ' ' ORDER BY node_id) FROM nodedb.nodes")


def move(c, node):
    """To another port, as if the machine had another address."""
    server = c.servers[node]
    server.listen = free_ports(1)[0]
    server.configure("nodedb.listen = '127.0.0.1:%d'" % server.listen)


def all_know(c):
    expected = " ".join("127.0.0.1:%d" % c.servers[i].listen for i in c)
    for node in c:
        poll("node %d knows the new addresses" % node, lambda: addresses(c, node) == expected)


@needs(a_certificate_is_renewed_by_writing_the_files)
@test
def a_node_with_a_new_address_is_found(c):
    c.execute(1, "CREATE TABLE moved (id int)")
    for node in (3, 1):                 # it is called; it calls
        c.stop(node)
        move(c, node)
        c.start(node)
        c.wait_ready()
        c.execute(node, "INSERT INTO moved VALUES (1)")
        all_know(c)
        says(c, node, ": running")
    fails("22023", c.execute, 1, "ALTER SYSTEM SET nodedb.addresses = '10.0.0.1:6543, 0.0.0.0:1'")


@needs(a_node_with_a_new_address_is_found)
@long_test
def all_nodes_move_at_once(c):
    for node in c:
        c.stop(node)
        move(c, node)
    for node in c:
        c.start(node)
    says(c, 3, "ANOTHER ADDRESS THAN THE CLUSTER KNOWS")
    equal("nodedb.addresses" in local(c, 3, "SELECT nodedb.status()"), True)
    for node in (2, 3):                 # one that is right is enough
        c.servers[node].configure("nodedb.addresses = '127.0.0.1:1, 127.0.0.1:%d'"
                                  % c.servers[1].listen)
        local(c, node, "SELECT pg_reload_conf()")
    c.wait_ready()
    all_know(c)
    equal(c.value(2, "SELECT count(*) FROM moved"), "2")


def shipped(path):
    """The arguments of nodedb_node in a file of contrib/."""
    with open(os.path.join(ROOT, "contrib", path), encoding="utf-8") as file:
        calls = re.findall(r'nodedb_node"?,? ([^]\n]*)', file.read())
    return [re.findall(r"[\w-]+", call.split(" -- ")[0]) for call in calls]


def script(c, node, *words):
    """nodedb_node, as a service manager calls it: exit status and output."""
    done = subprocess.run([NODEDB_NODE, *words, "--", "-h", "127.0.0.1", "-p",
                           str(c.servers[node].port), "-U", "postgres"], text=True, timeout=120,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False,
                          env=dict(os.environ, PATH=BIN + ":" + os.environ["PATH"]))
    return done.returncode, done.stdout.strip()


def may_stop(c, at, node):
    return local(c, at, "SELECT may_stop || ': ' || reason FROM nodedb.may_stop($1)", node)


@fixture
def table(c):
    c.execute(1, "CREATE TABLE kept (id int)")


@test
def a_node_is_drained_in_good_order(c):
    allowed = "true: 2 of 3 voters would remain available"
    poll("all may stop", lambda: all(may_stop(c, 1, i) == allowed for i in c))
    equal(script(c, 2, "ready"), (0, ""))
    with Session(c, 2) as idle, Session(c, 2) as busy, Session(c, 1) as administrator:
        busy.execute("BEGIN")
        busy.execute("INSERT INTO kept VALUES (7)")
        administrator.start("SELECT nodedb.drain_node(2)")
        poll("a session between transactions ends",
             lambda: not local(c, 2, "SELECT 1 FROM pg_stat_activity WHERE pid = $1", idle.pid))
        says(c, 2, "IS BEING DRAINED")
        equal(administrator.busy(), True)
        poll("the others see how far it is", lambda: c.value(
            1, "SELECT 1 FROM nodedb.health"
               " WHERE node_id = 2 AND state = 'draining' AND clients = 1"))
        busy.execute("COMMIT")                      # what was begun ends as it should
        equal(administrator.end(), "ok")
    says(c, 2, ": DRAINED (it leads nothing")
    equal(local(c, 1, "SELECT count(*) FROM nodedb.groups WHERE leader = 2"), "0")
    error = fails("08006", c.connect, 2)
    equal("resume_node(2)" in str(error), True, str(error))
    equal(script(c, 2, "ready")[0], 1)
    equal(c.value(1, "SELECT count(*) FROM kept WHERE id = 7"), "1")
    # of three nodes no second one
    equal(may_stop(c, 2, 3), "false: 1 of 3 voters would remain available: node 2 is drained")
    with Session(c, 1, "SET nodedb.commit_timeout = 1000") as impatient:
        error = fails("55000", impatient.execute, "SELECT nodedb.drain_node(3)")
    equal("node 2 is drained" in str(error), True, str(error))
    c.execute(3, "SELECT nodedb.resume_node(2)")
    equal(poll("it works again", lambda: c.value(2, "SELECT 1")), "1")


@long_test
def nodes_are_restarted_one_after_the_other(c):
    drain, = shipped("helm/templates/statefulset.yaml")
    equal(shipped("systemd/nodedb.conf"), [drain])
    for node in c:
        status, output = script(c, node, *drain)
        equal(status, 0, output)
        equal(script(c, node, "may-stop")[0], 0)
        c.restart(node)                             # it works again by itself
        poll("node %d is ready" % node, lambda: script(c, node, "ready")[0] == 0)
        c.execute(node, "INSERT INTO kept VALUES (8)")
    c.stop(3)
    poll("nobody else may", lambda: may_stop(c, 1, 2).endswith("node 3 is not connected"))
    equal(script(c, 1, "may-stop")[0], 1)
    equal(script(c, 3, "ready")[0], 1)
    equal(script(c, 1, "drain", "--wait", "x")[0], 2)


@test
def names_voters_and_the_token_change(c):
    c.execute(2, "SELECT nodedb.rename_node(3, 'south')")
    equal(local(c, 2, "SELECT name FROM nodedb.nodes WHERE node_id = 3"), "south")
    error = fails("22023", c.execute, 1, "SELECT nodedb.rename_node(1, 'south')")
    equal("node 3 already has this name" in str(error), True, str(error))
    c.execute(1, "SELECT nodedb.rename_node(3, 'node3')")
    for wrong in (0, 4, 65):
        fails("22023", c.execute, 1, "SELECT nodedb.set_voters(%d)" % wrong)
    c.execute(3, "SELECT nodedb.set_voters(3)")
    old, c.token = c.token, c.value(2, "SELECT nodedb.rotate_token()")
    new = c.new_server()
    fails("28000", c.join, new, old)
    c.join(new)                                     # as a learner: there are three voters
    poll("the new node", lambda: c.value(new, "SELECT ready FROM nodedb.ready()") == "t")
    roles = "SELECT string_agg(role, ' ' ORDER BY node_id) FROM nodedb.nodes"
    equal(c.value(1, roles), "voter voter voter learner")
    c.execute(new, "INSERT INTO kept VALUES (9)")
    equal(c.value(new, "SELECT count(*) FROM kept WHERE id = 9"), "1")
    poll("it may stop", lambda: may_stop(c, 1, 4) == "true: the node is not a voter")
    c.execute(1, "SELECT nodedb.set_voters(NULL)")
    equal(c.value(1, roles), "voter voter voter voter")
    c.execute(1, "SELECT nodedb.decommission_node(4)")
    equal(c.value(2, roles), "voter voter voter")
    c.stop(new)
    shutil.rmtree(c.servers.pop(new).dir)


@test
def leaders_move_at_a_word_to_any_node(c):
    for node in c:
        for at in c:
            c.execute(at, "SELECT nodedb.transfer_leadership(1, $1)", node)
            equal(local(c, at, "SELECT leader FROM nodedb.groups WHERE group_id = 1"), str(node))
    c.execute(2, "SELECT nodedb.balance_leadership()")
    leaders = "SELECT string_agg(leader::text, ' ' ORDER BY group_id) FROM nodedb.groups"
    equal(local(c, 2, leaders), "1 1 2")            # of the sequencer, metadata, data


@test
def leaders_are_balanced_right_after_a_restart(c):
    c.execute(1, "SELECT nodedb.transfer_leadership(1, 1)")
    c.stop(2)
    c.start(2)
    poll("its connection", lambda: "3 of 3 voters" in c.value(1, "SELECT nodedb.status()"))
    c.execute(1, "SELECT nodedb.balance_leadership()")


@test
def a_slow_commit_is_explained(c):
    with Session(c, 1, "SET nodedb.stop_at = 'before-turn'") as slow:
        slow.start("INSERT INTO kept VALUES (1)")
        stopped(c, 1, "before-turn", slow.pid)
        equal(local(c, 1, "SELECT step FROM nodedb.waits WHERE pid = $1", slow.pid),
              "earlier transactions are applied on this node first")
        poll("a second", lambda: local(c, 1, "SELECT 1 FROM nodedb.waits WHERE pid = $1 AND"
                                       " clock_timestamp() > since + '1 s'", slow.pid))
        release(c, 1, "before-turn")
        equal(slow.end(), "ok")
        equal(local(c, 1, "SELECT turn_ms > log_ms + local_ms AND duration_ms > turn_ms"
                    " AND role::text = 'postgres' FROM nodedb.slow_commits WHERE pid = $1",
                    slow.pid), "t")
    equal("ms waiting for earlier transactions to be applied on this node" in c.log(1), True)
    equal(local(c, 1, "SELECT count(*) FROM nodedb.waits"), "0")


@test
def processes_say_what_they_do(c):
    for process, does in (("raft worker", "%leading%"), ("guard", "%block the applier%")):
        poll("the " + process, lambda: local(
            c, 1, "SELECT 1 FROM pg_stat_activity WHERE backend_type = $1 AND query LIKE $2",
            "nodedb " + process, does))


@test
def any_node_removes_one_and_that_one_hears_of_it(c):
    new = c.new_server()
    error = fails("28000", c.join, new, None, "node3")
    equal("SELECT nodedb.remove_node(3)" in str(error), True, str(error))
    c.execute(3, "CREATE TABLE measured (id int); SELECT pg_relation_size('measured')")
    c.stop(3)
    leader = poll("a leader", lambda: c.leader(0, 1) in (1, 2) and c.leader(0, 1))
    caller = 3 - leader                 # the one that does not lead group 0
    fails("42704", c.execute, caller, "SELECT nodedb.remove_node(77)")
    c.execute(caller, "SELECT nodedb.remove_node(3)")
    names = "SELECT string_agg(name, ',' ORDER BY name) FROM nodedb.nodes"
    for node in (1, 2):
        poll("node 3 is gone", lambda: c.value(node, names) == "node1,node2")
    error = fails("55000", c.execute, 1, "SELECT FROM measured WHERE ctid < '(1,0)'")
    equal("Node 3 does not answer" in error.detail, True, error.detail)
    c.execute(1, "DROP TABLE measured")
    c.start(3)
    says(c, 3, "REMOVED from its cluster")
    equal(metric(c, 3, "nodedb_removed"), 1)
    equal("was removed from its cluster" in c.log(3), True)
    c.stop(3)
    c.join(new, name="node3")
    poll("its successor", lambda: c.value(1, names) == "node1,node2,node3")
    poll("the successor to be ready", lambda: c.value(new, "SELECT ready FROM nodedb.ready()",
                                                      consistency="local") == "t")


@test
def alone_is_not_ill(c):
    c.stop(3)
    others = [i for i in c if i not in (1, 3)]
    for node in others:
        c.stop(node)
    says(c, 1, "NO MAJORITY (this node is healthy")
    c.restart(1)
    says(c, 1, "NO MAJORITY YET since its start")
    error = fails("08006", c.connect, 1, 60)
    equal("read_consistency=local" in str(error), True, str(error))


main()
