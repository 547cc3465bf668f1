#!/usr/bin/env python3
"""A cluster grows while it works: a node that joins gets all the data and a vote; one that was away catches up."""
import re

from harness import *
import pq

setup(nodes=1)


def refused(call, what):
	try:
		call()
	except Error:
		return
	raise AssertionError("%s was accepted" % what)


@test
def one_node_alone_commits(c):
	c.execute(1, "CREATE TABLE grown (id int PRIMARY KEY, note text)")
	c.execute(1, "INSERT INTO grown SELECT g, 'alone' FROM generate_series(1, 1000) g")
	equal(c.value(1, "SELECT count(*) FROM grown"), "1000")


@test
def what_has_no_right_to_join_is_refused(c):
	second = c.new_server()
	refused(lambda: c.join(second, token="0" * len(c.token)), "a wrong token")
	refused(lambda: c.join(second, name="node1"), "a name that another node has")
	equal(c.value(1, "SELECT count(*) FROM nodedb.nodes"), "1")


def in_postgres(c, node, *commands):
	server = c.servers[node]
	with pq.Connection(server.dsn("postgres")) as connection:
		for command in commands:
			connection.execute(command)


@needs(what_has_no_right_to_join_is_refused)
@test
def another_encoding_is_refused_with_the_command_that_mends_it(c):
	in_postgres(c, 2, "DROP DATABASE nodedb", "CREATE DATABASE nodedb TEMPLATE template0 ENCODING 'SQL_ASCII' LC_COLLATE 'C' LC_CTYPE 'C'")
	c.execute(2, "CREATE EXTENSION nodedb")
	error = str(fails("55000", c.join, 2))
	for what in ('encoding is "SQL_ASCII", but the cluster\'s is "UTF8"', 'collation: "C" here, "C.UTF-8" in the cluster'):
		if what not in error:
			raise AssertionError("no word of %s in: %s" % (what, error))
	in_postgres(c, 2, *re.search("Recreate the database: (.*); (.*); then", error).groups())
	c.execute(2, "CREATE EXTENSION nodedb")


@needs(one_node_alone_commits, another_encoding_is_refused_with_the_command_that_mends_it)
@test
def second_and_third_node_join(c):
	c.join(2)
	c.wait_ready()
	equal(c.add(), 3)
	equal([i for i in (2, 3) if "applies nothing" in c.log(i)], [], "joining nodes that reported a problem")
	for i in c:
		equal(c.value(i, "SELECT count(*) FROM grown"), "1000", "node %d" % i)
	same_everywhere(c, "grown")


@needs(second_and_third_node_join)
@test
def a_member_that_differs_since_a_restart_says_so(c):
	c.servers[3].configure("nodedb.election_timeout = 700ms")
	c.restart(3)
	c.wait_ready()
	poll("the word of node 3", lambda: 'DIFFERS FROM THE CLUSTER (nodedb.election_timeout: "700ms" here, "600ms" in the cluster)' in
		 c.value(3, "SELECT nodedb.status()"))
	if "DIFFERS" in c.value(1, "SELECT nodedb.status()"):
		raise AssertionError("node 1 differs, too")


@needs(second_and_third_node_join)
@test
def member_cannot_join_again(c):
	refused(lambda: c.join(3), "a second joining")


@needs(second_and_third_node_join)
@test
def fourth_node_joins_while_another_is_down_and_both_catch_up(c):
	c.kill(2)
	for i in (1, 3):
		c.execute(i, "INSERT INTO grown SELECT g, 'without 2' FROM generate_series($1::int, $1::int + 99) g", 1000 * (i + 1))
	equal(c.add(), 4)
	c.execute(4, "INSERT INTO grown VALUES (9000, 'from 4')")
	c.start(2)
	c.wait_ready()
	for i in c:
		equal(c.value(i, "SELECT count(*) FROM grown"), "1201", "node %d" % i)
	same_everywhere(c, "grown")


@needs(fourth_node_joins_while_another_is_down_and_both_catch_up)
@test
def four_nodes_survive_the_death_of_one(c):
	c.kill(4)
	c.execute(1, "INSERT INTO grown VALUES (9001, 'three left')")
	same_everywhere(c, "grown")


main()
