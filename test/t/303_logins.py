#!/usr/bin/env python3
"""A node whose roles or databases may be outdated answers a failed login with 57P03, so that libpq
tries its next host. It admits no wrong password, and does not reveal which roles exist."""
import concurrent.futures
import contextlib
import os

from harness import Cluster, Error, equal, fails, fixture, long_test, main, poll, setup, test
import pq
from scenario import local, release, stop_applier, stopped
from workers import paused

LAGGING = 3
STALE = "its roles and databases may be out of date"
setup(nodes=3, conf=["nodedb.schema_wait = 0"])


def dsn(c: Cluster, nodes: list[int], login: str) -> str:
    ports = ",".join(str(c.servers[i].port) for i in nodes)
    return "host=%s port=%s dbname=nodedb %s" % (",".join(["127.0.0.1"] * len(nodes)), ports, login)


def refusal(c: Cluster, node: int, login: str) -> str:
    return str(fails("08006", pq.Connection, dsn(c, [node], login)))


def goes_to_node_1(c: Cluster, login: str) -> None:
    with pq.Connection(dsn(c, [LAGGING, 1], login)) as session:
        equal(session.value("SHOW port"), str(c.servers[1].port), login)


@contextlib.contextmanager
def applier_paused(c: Cluster):
    stop_applier(c, LAGGING, "apply-read")
    try:
        c.execute(1, "INSERT INTO t DEFAULT VALUES")
        stopped(c, LAGGING, "apply-read")
        yield
    finally:
        resume_applier(c)


def resume_applier(c: Cluster) -> None:
    local(c, LAGGING, "ALTER SYSTEM RESET nodedb.stop_at")
    local(c, LAGGING, "SELECT pg_reload_conf()")
    poll("the applier", lambda: release(c, LAGGING, "apply-read") == 0
         and local(c, LAGGING, "SHOW nodedb.stop_at") == "")


def restart_behind(c: Cluster, *commands: str) -> None:
    c.wait_caught_up()
    local(c, LAGGING, "CHECKPOINT")
    local(c, LAGGING, "ALTER SYSTEM SET nodedb.stop_at = 'apply-read'")
    c.stop(LAGGING)
    for command in commands:
        c.execute(1, command)
    c.start(LAGGING)
    stopped(c, LAGGING, "apply-read")


def check_logins(c: Cluster, suffix: str) -> None:
    for login in ("user=new_%s password=secret", "user=app password=%s", "user=trusted_%s",
                  "user=plain dbname=shop_%s"):
        goes_to_node_1(c, login % suffix)
    known, unknown = (refusal(c, LAGGING, "user=%s password=wrong" % role).replace(role, "ROLE")
                      for role in ("app", "absent"))
    assert STALE in known, known
    equal(known, unknown)
    assert 'password authentication failed for user "absent"' in c.log(LAGGING)


def changes(suffix: str) -> list[str]:
    return [command % suffix for command in (
        "CREATE ROLE new_%s LOGIN PASSWORD 'secret'", "ALTER ROLE app PASSWORD '%s'",
        "CREATE ROLE trusted_%s LOGIN", "CREATE DATABASE shop_%s")]


@fixture
def passwords(c: Cluster) -> None:
    for i in c:
        with open(os.path.join(c.servers[i].data, "pg_hba.conf"), "r+", encoding="utf-8") as file:
            rules = file.read()
            file.seek(0)
            file.write("host all app,admin,absent,new_ready,new_starting all scram-sha-256\n")
            file.write(rules)
        c.execute(i, "SELECT pg_reload_conf()")
    c.execute(1, "CREATE ROLE app LOGIN PASSWORD 'first'; CREATE ROLE locked NOLOGIN;"
                 "CREATE ROLE plain LOGIN; CREATE ROLE admin LOGIN SUPERUSER PASSWORD 'old'")
    c.execute(1, "CREATE TABLE t (id int)")
    c.lead(1, 1)
    c.wait_caught_up()


@test
def a_current_node_reports_failures_as_postgresql_does(c: Cluster) -> None:
    for login, message in (("user=app password=wrong", "FATAL:  password authentication failed"),
                           ("user=absent password=x", "FATAL:  password authentication failed"),
                           ("user=nobody", 'FATAL:  role "nobody" does not exist'),
                           ("user=postgres dbname=none", 'FATAL:  database "none" does not exist')):
        poll(message, lambda: message in refusal(c, LAGGING, login))


@long_test
def a_ready_node_that_lags_sends_clients_on(c: Cluster) -> None:
    with applier_paused(c):
        for command in changes("ready"):
            c.execute(1, command)
        check_logins(c, "ready")


@long_test
def a_sick_node_sends_clients_on_whichever_password_they_have(c: Cluster) -> None:
    c.execute(1, "ALTER ROLE app PASSWORD 'before'")
    c.wait_caught_up()
    with paused(c, LAGGING, "applier"):
        c.execute(1, "INSERT INTO t DEFAULT VALUES")
        poll("the node to leave service", lambda: local(
            c, LAGGING, "SELECT reason FROM nodedb.ready()") == "behind")
        c.execute(1, "ALTER ROLE app PASSWORD 'after'")
        assert "does not accept new clients" in refusal(c, LAGGING, "user=app password=before")
        both = dsn(c, [LAGGING, 1], "user=app password=before")
        assert "password authentication failed" in str(fails("08006", pq.Connection, both))
        goes_to_node_1(c, "user=app password=after")
        # The manual admits these sessions to outdated data, and that includes the roles.
        pq.Connection(dsn(c, [LAGGING], "user=app password=before"
                          " options='-c nodedb.read_consistency=local'")).close()


@test
def a_starting_node_sends_clients_on(c: Cluster) -> None:
    restart_behind(c, *changes("starting"), "ALTER ROLE locked LOGIN")
    try:
        check_logins(c, "starting")
        goes_to_node_1(c, "user=locked options='-c nodedb.read_consistency=local'")
    finally:
        resume_applier(c)


@test
def an_old_password_does_not_outlast_the_wait_for_the_start(c: Cluster) -> None:
    def is_waiting() -> bool:
        for pid in c.servers[LAGGING].processes():
            with contextlib.suppress(OSError), open("/proc/%d/cmdline" % pid, "rb") as title:
                if b" admin " in title.read():
                    return True
        return False

    local(c, LAGGING, "ALTER SYSTEM SET nodedb.commit_timeout = '60s'")
    restart_behind(c, "ALTER ROLE admin PASSWORD 'new'")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        login = threads.submit(pq.Connection, dsn(c, [LAGGING], "user=admin password=old"), 60)
        poll("the login", is_waiting)
        local(c, LAGGING, "ALTER SYSTEM RESET nodedb.commit_timeout")
        resume_applier(c)
        assert isinstance(login.exception(), Error), "the old password was accepted"
    poll("the new password", lambda: pq.Connection(
        dsn(c, [LAGGING], "user=admin password=new")).close() is None)


main()
