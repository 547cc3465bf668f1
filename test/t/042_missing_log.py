#!/usr/bin/env python3
"""A member whose log is missing answers no strong read. A restored backup and a standby answer
reads with default settings. Neither is mistaken for the other (membership.h)."""
import contextlib
import os
import shutil
import subprocess
from typing import Iterator

from harness import Cluster, equal, fails, fixture, main, poll, setup, test
from cluster import CONF, NODEDB_CONF, Server, as_postgres, free_ports
from postgres import BIN

SETTINGS = ["nodedb.commit_timeout = 1000", "nodedb.segment_size = 1MB"]
RAFT_WORKERS = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'nodedb raft worker'"
BALANCE = "SELECT balance FROM account"

setup(nodes=1, conf=SETTINGS, tidy="a backup on the same machine would share the tablespaces")


def run(*command: str) -> str:
    return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE, cwd="/",
                          **as_postgres()).stdout


def status(c: Cluster) -> str:
    return c.value(1, "SELECT nodedb.status()", consistency="local")


@contextlib.contextmanager
def started_without(c: Cluster, *names: str) -> Iterator[None]:
    """Run node 1 while these entries of its data directory are elsewhere."""
    server = c.servers[1]
    c.stop(1)
    for name in names:
        os.rename(os.path.join(server.data, name), os.path.join(server.dir, name))
    try:
        c.start(1)
        poll("the raft worker", lambda: c.value(1, RAFT_WORKERS, consistency="local") == "1")
        yield
    finally:
        c.stop(1)
        for name in names:
            os.replace(os.path.join(server.dir, name), os.path.join(server.data, name))
        c.start(1)
        c.wait_ready()


@contextlib.contextmanager
def second_server(c: Cluster) -> Iterator[Cluster]:
    """A cluster of one server whose data directory the caller has to make."""
    new = Cluster(nodes=0)
    try:
        ports = free_ports(2, {c.servers[1].port, c.servers[1].listen})
        new.servers[1] = Server(new.dir, 1, "127.0.0.1", *ports)
        os.makedirs(new.servers[1].dir)
        shutil.chown(new.servers[1].dir, os.stat(c.servers[1].data).st_uid)
        yield new
    finally:
        new.down()


def start(new: Cluster, *settings: str) -> None:
    new.servers[1].configure(CONF + NODEDB_CONF + "\n".join(SETTINGS + list(settings)))
    new.start(1)


def base_backup(c: Cluster, new: Cluster, *options: str) -> None:
    run(BIN + "/pg_basebackup", "-d", c.dsn(1), "-D", new.servers[1].data, "-c", "fast", "-N",
        *options)


def expect_waiting_member(c: Cluster) -> None:
    poll("the cause in status()", lambda: "its disk may not be mounted" in status(c))
    text = status(c)
    equal("Mount the log disk" in text and "remove_node" in text, True, text)
    equal("adopt_cluster" in text, False, text)
    error = fails("08006", c.connect, 1)
    equal("the log of node 1 is not in" in str(error), True, str(error))
    with c.connect(1, consistency="local") as session:
        equal(session.value(BALANCE), "100")
        error = fails("55000", session.execute, "SELECT nodedb.adopt_cluster()")
        equal("nodedb.restored" in error.hint, True, error.hint)
        fails(("57P03", "55000"), session.execute, "SELECT lo_create(0)")
        session.execute("SET nodedb.staleness_wait = 100; SET nodedb.commit_timeout = 100")
        for level in ("strong", "bounded", "fenced"):
            session.execute("SET nodedb.read_consistency = " + level)
            fails(("57P03", "55000"), session.execute, BALANCE)


def expect_readable_backup(new: Cluster) -> None:
    equal(new.value(1, BALANCE), "100")
    equal("a restored backup" in new.value(1, "SELECT nodedb.status()"), True)
    equal("VALUES (1, 100)" in run(BIN + "/pg_dump", "--inserts", new.dsn(1)), True)
    fails(("55000", "25006"), new.execute, 1, "UPDATE account SET balance = 0")


@fixture
def account(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE account (id int PRIMARY KEY, balance int)")
    c.execute(1, "INSERT INTO account VALUES (1, 100)")


@test
def a_member_waits_for_its_log(c: Cluster) -> None:
    with started_without(c, "nodedb"):
        expect_waiting_member(c)
    equal(c.value(1, BALANCE), "100")


@test
def a_member_of_an_earlier_release_is_recognized(c: Cluster) -> None:
    """Those releases wrote no nodedb.member for a log in the data directory."""
    with started_without(c, "nodedb", "nodedb.member"):
        for statement in (BALANCE, "COPY account TO '/dev/null'",
                          "BEGIN ISOLATION LEVEL REPEATABLE READ; " + BALANCE):
            error = fails("55000", c.execute, 1, statement)
            equal("has no replicated log" in str(error), True, str(error))
        text = c.value(1, "SELECT nodedb.status()")
        equal("its log is missing" in text and "adopt_cluster" not in text, True, text)
    c.stop(1)
    member = os.path.join(c.servers[1].data, "nodedb.member")
    shutil.rmtree(member)
    c.start(1)
    c.wait_ready()
    equal(os.listdir(member), ["identity"], "a start with the log records the membership")


@test
def a_base_backup_is_readable_until_it_is_a_member(c: Cluster) -> None:
    with second_server(c) as new:
        base_backup(c, new)
        start(new)
        expect_readable_backup(new)
        new.restart(1)  # backup_label is gone now
        expect_readable_backup(new)
        new.token = new.value(1, "SELECT nodedb.adopt_cluster('node1')")
        new.wait_ready()
        with started_without(new, "nodedb"):
            expect_waiting_member(new)


@test
def a_standby_is_readable_before_and_after_promotion(c: Cluster) -> None:
    """The backup excludes the log, and the log directory cannot be created on this machine."""
    with second_server(c) as new:
        base_backup(c, new, "-R")
        shutil.rmtree(os.path.join(new.servers[1].data, "nodedb"))
        start(new, "nodedb.directory = '%s/no/such/disk'" % new.dir)
        expect_readable_backup(new)
        equal(new.value(1, "SELECT pg_promote()"), "t")
        poll("the raft worker", lambda: "nodedb waits to start" in new.log(1))
        expect_readable_backup(new)


@test
def a_copy_of_a_stopped_server_must_be_declared(c: Cluster) -> None:
    """It looks like a member that was moved to another disk."""
    with second_server(c) as new:
        c.stop(1)
        run("cp", "-a", c.servers[1].data, new.servers[1].data)
        start(new)
        poll("the remedy in status()", lambda: "nodedb.restored" in status(new))
        fails("55000", new.execute, 1, BALANCE)
        run("touch", os.path.join(new.servers[1].data, "nodedb.restored"))
        new.restart(1)
        expect_readable_backup(new)


main()
