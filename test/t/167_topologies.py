#!/usr/bin/env python3
"""Advertised addresses, seed lists, zones, and the warnings of status() about a weak topology.

The tests build one cluster step by step. Node 1 binds a wildcard address and is reachable only
through a port forward. test/unit/test_node_zones.c covers the choice of voters and leaders.
"""
import contextlib
import socket

from harness import equal, fails, long_test, main, needs, poll, setup, test
from forward import Forward

setup(nodes=3, initialize=False, conf=["nodedb.zone = 'east'"])
forwards = []


def status(c, node: int) -> str:
    return c.value(node, "SELECT nodedb.status()", consistency="local")


def says(text: str, *parts: str) -> None:
    for part in parts:
        assert part in text, "%r is not in: %s" % (part, text)


def warns(c, node: int, *texts: str, state: str = "running") -> None:
    """Wait for exactly these warnings. They must leave the state line alone."""
    def matches() -> bool:
        first, *rest = status(c, node).splitlines()
        lines = [line for line in rest if line.startswith("warning: ")]
        return (first.endswith(": " + state) and len(lines) == len(texts)
                and all(text in line for text, line in zip(texts, lines)))
    poll("the warnings %r" % (texts,), matches)


def all_led_by(c, node: int) -> None:
    poll("leadership of node %d" % node, lambda: c.value(
        node, "SELECT bool_and(leader IS NOT DISTINCT FROM $1) FROM nodedb.groups", node) == "t")


def set_and_reload(c, node: int, name: str, value: str) -> None:
    c.execute(node, "ALTER SYSTEM SET %s = '%s'" % (name, value))
    c.execute(node, "SELECT pg_reload_conf()")
    poll("the reload", lambda: c.value(node, "SHOW " + name) == value)


def forward_to(c, node: int) -> str:
    """Publish the node's port under another port, and advertise that one."""
    forwards.append(Forward(0, c.servers[node].listen))
    address = "127.0.0.1:%d" % forwards[-1].port
    set_and_reload(c, node, "nodedb.advertise", address)
    return address


def known_address(c, at: int, node: int) -> str:
    return c.value(at, "SELECT address FROM nodedb.nodes WHERE node_id = $1", node)


def join(c, node: int, seeds: str) -> None:
    c.execute(node, "SELECT nodedb.join_cluster($1, $2, name => $3)", seeds, c.token,
              "node%d" % node)


@contextlib.contextmanager
def unusable_addresses():
    """An address that refuses connections, and one that accepts them but never responds."""
    with socket.socket() as dead, socket.create_server(("127.0.0.1", 0)) as silent:
        dead.bind(("127.0.0.1", 0))
        yield ["127.0.0.1:%d" % s.getsockname()[1] for s in (dead, silent)]


@test
def wildcard_needs_an_advertised_address(c):
    set_and_reload(c, 1, "nodedb.listen", "*:%d" % c.servers[1].listen)
    error = fails("22023", c.init_cluster)
    says(str(error), "is a wildcard address")
    says(error.hint, "nodedb.advertise")
    for value, cause in (("0.0.0.0", "wildcard"), ("a:70000", "out of range"), ("a,b", "single")):
        error = fails("22023", c.execute, 1, "ALTER SYSTEM SET nodedb.advertise = '%s'" % value)
        says(error.detail, cause)
    address = forward_to(c, 1)
    c.init_cluster()
    equal(known_address(c, 1, 1), address)
    warns(c, 1, "it has only one voter")


@needs(wildcard_needs_an_advertised_address)
@test
def invalid_seeds_are_rejected(c):
    for seeds, cause in (("", "empty"), ("127.0.0.1:1, 127.0.0.1:x", '"127.0.0.1:x"')):
        says(str(fails("22023", join, c, 2, seeds)), cause)


@needs(wildcard_needs_an_advertised_address)
@test
def dead_seeds_are_named_with_their_causes(c):
    clients = "127.0.0.1:%d" % c.servers[1].port
    with unusable_addresses() as (dead, _):
        error = fails("57P03", join, c, 2, dead + "," + clients)
    says(str(error), "at any seed address")
    causes = dict(line.split(": ", 1) for line in error.detail.splitlines())
    equal(list(causes), [dead, clients])
    says(causes[dead], "Connection refused")
    says(causes[clients], "not a node port")
    says(error.hint, "not the port for PostgreSQL clients")


@needs(wildcard_needs_an_advertised_address)
@long_test
def a_silent_seed_is_given_up(c):
    with unusable_addresses() as (_, silent):
        error = fails("57P03", join, c, 2, silent)
    says(str(error), "at any seed address")
    says(error.detail, silent, "timed out")


@needs(wildcard_needs_an_advertised_address)
@test
def one_live_seed_is_enough(c):
    """Node 1 connects to node 2, and can do so only through node 2's port forward."""
    address = forward_to(c, 2)
    with unusable_addresses() as unusable:
        join(c, 2, ", ".join(unusable + [known_address(c, 1, 1)]))
    warns(c, 2, "it has only two voters", state="running, but it needs a new base backup")
    equal(known_address(c, 1, 2), address)
    equal([bool(f.open) for f in forwards], [True, True], "connections through the forwards")


@needs(one_live_seed_is_enough)
@test
def a_seed_redirects_to_the_advertised_address(c):
    # The advertised port defaults to the bound one.
    set_and_reload(c, 3, "nodedb.advertise", "localhost")
    join(c, 3, "127.0.0.1:%d" % c.servers[2].listen)
    c.wait_ready()
    equal(known_address(c, 1, 3), "localhost:%d" % c.servers[3].listen)


@needs(a_seed_redirects_to_the_advertised_address)
@test
def a_new_advertised_address_takes_effect_on_reload(c):
    old = forwards[1]
    address = forward_to(c, 2)
    poll("the new address", lambda: all(known_address(c, i, 2) == address for i in c))
    old.close()
    poll("a connection through the new forward", lambda: forwards[-1].open)
    c.wait_ready()
    c.execute(2, "CREATE TABLE moved (id int)")


@needs(a_seed_redirects_to_the_advertised_address)
@test
def status_names_a_zone_with_too_many_voters(c):
    warns(c, 1, 'the loss of zone "east", which has 3 of its 3 voters')
    fails("22023", c.execute, 2, "ALTER SYSTEM SET nodedb.zone = 'a, b'")
    set_and_reload(c, 2, "nodedb.zone", "west")
    set_and_reload(c, 3, "nodedb.zone", "north")
    warns(c, 1)
    equal(c.value(1, "SELECT string_agg(zone, ' ') FROM nodedb.nodes"), "east west north")


@needs(status_names_a_zone_with_too_many_voters)
@test
def the_preferred_zone_attracts_the_leaders(c):
    fails("42704", c.execute, 1, "SELECT nodedb.set_preferred_zone('nowhere')")
    c.execute(1, "SELECT nodedb.set_preferred_zone('north')")
    poll("the preference", lambda: c.value(2, "SELECT nodedb.preferred_zone()") == "north")
    all_led_by(c, 3)


@needs(a_new_advertised_address_takes_effect_on_reload, the_preferred_zone_attracts_the_leaders)
@long_test
def leaders_leave_a_failed_zone_and_return(c):
    c.kill(3)
    warns(c, 1, "only 2 of its 3 voters are connected")
    poll("a commit", lambda: c.execute(1, "INSERT INTO moved VALUES (1)") or True)
    c.start(3)
    all_led_by(c, 3)


@needs(status_names_a_zone_with_too_many_voters)
@long_test
def a_node_in_a_new_zone_takes_over_a_vote(c):
    def voters() -> str:
        return c.value(1, "SELECT string_agg(name, ' ') FROM nodedb.nodes WHERE role = 'voter'")

    set_and_reload(c, 2, "nodedb.zone", "east")
    c.execute(1, "SELECT nodedb.set_voters(3)")
    new = c.new_server()
    set_and_reload(c, new, "nodedb.zone", "west")
    c.join(new)
    poll("the move of the vote", lambda: voters() == "node1 node3 node4")
    warns(c, 1)


@needs(status_names_a_zone_with_too_many_voters)
@test
def status_names_settings_that_are_not_in_effect(c):
    c.execute(1, "SELECT nodedb.set_preferred_zone(NULL)")
    equal(c.value(1, "SELECT nodedb.preferred_zone()"), None)
    # The last line is valid, and only needs a restart.
    c.servers[1].configure("nodedb.log_keep = '10gb'\nnodedb.zoen = 'a'\nnodedb.max_groups = 20")
    set_and_reload(c, 1, "nodedb.listen", "127.0.0.1:1")
    warns(c, 1, "still listens on 0.0.0.0:%d" % c.servers[1].listen,
          "rejects the setting nodedb.log_keep = '10gb'", "rejects the setting nodedb.zoen")
    with c.connect(1) as session:
        session.execute("SET ROLE pg_signal_backend")
        equal("log_keep" in session.value("SELECT nodedb.status()"), False)


@needs(a_seed_redirects_to_the_advertised_address)
@test
def a_node_is_found_by_its_name(c):
    equal(c.value(1, "SELECT nodedb.node_id('node3')"), "3")
    fails("42704", c.execute, 1, "SELECT nodedb.drain_node(nodedb.node_id('node9'))")
    fails("22004", c.execute, 1, "SELECT nodedb.drain_node(nodedb.node_id(NULL))")


main()
