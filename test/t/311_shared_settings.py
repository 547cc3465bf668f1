#!/usr/bin/env python3
"""Settings and pg_hba.conf belong to the cluster, and no change can stop a node or lock out the
administrator. This also runs the examples of docs/configuration.md."""
import json
import os
import pwd
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

from harness import Cluster, equal, fails, long_test, main, needs, poll, setup, test
import cli
import manual
import pq
import untidy
from workers import paused

setup(nodes=3, fresh="the first server's settings are shared when it creates the cluster",
      conf=["nodedb.local_settings = ''", "lock_timeout = '{port}s'"])


def show(c: Cluster, node: int, name: str) -> str:
    with c.connect(node, consistency="local") as session:
        return str(session.value("SELECT current_setting($1)", name))


def everywhere(c: Cluster, name: str, value: str) -> None:
    poll("%s = %s" % (name, value), lambda: all(show(c, i, name) == value for i in c.running()))


def alter(c: Cluster, node: int, *commands: str) -> None:
    for command in commands:
        c.execute(node, "ALTER SYSTEM " + command)
    c.execute(node, "SELECT pg_reload_conf()")


def path(c: Cluster, node: int, name: str) -> str:
    return os.path.join(c.servers[node].data, name)


def read(c: Cluster, node: int, name: str = "postgresql.auto.conf") -> str:
    with open(path(c, node, name), encoding="utf-8") as file:
        return file.read()


def status(c: Cluster, node: int = 1) -> str:
    return str(cli.nodedb(c.servers[node], "status").stdout)


@test
def joining_nodes_take_the_first_servers_settings(c: Cluster) -> None:
    for i in c:
        equal(show(c, i, "TimeZone"), untidy.TIME_ZONES[0])
        equal(show(c, i, "lock_timeout"), show(c, 1, "lock_timeout"))
        equal(show(c, i, "port"), str(c.servers[i].port))
        assert c.servers[i].dir in show(c, i, "archive_command")
    # Even nodes load their libraries in another order.
    assert "restart needed on node2 for: shared_preload_libraries" in status(c), status(c)
    c.restart(2)
    c.wait_ready()
    equal(c.execute(1, "TABLE nodedb.setting_differences"), [])


@test
def alter_system_reaches_all_nodes_at_a_reload_of_any(c: Cluster) -> None:
    c.execute(2, "ALTER SYSTEM SET timezone = 'Asia/Tokyo'", database=untidy.DATABASE)
    c.execute(3, r"ALTER SYSTEM SET log_line_prefix = E'%m [%p] %e %b it''s \\ '")
    equal({show(c, i, "TimeZone") for i in c}, {untidy.TIME_ZONES[0]})
    assert "reload needed on node1, node2, node3" in status(c), status(c)
    c.execute(1, "SELECT pg_reload_conf()")
    everywhere(c, "TimeZone", "Asia/Tokyo")
    everywhere(c, "log_line_prefix", "%m [%p] %e %b it's \\ ")
    alter(c, 3, "RESET timezone")
    everywhere(c, "TimeZone", untidy.TIME_ZONES[0])
    alter(c, 2, "SET effective_cache_size = '1234MB'", "RESET ALL")
    everywhere(c, "log_line_prefix", "%m [%p] %e %b ")
    equal([show(c, i, "effective_cache_size") for i in c], ["4GB", "1234MB", "4GB"])


@test
def new_sessions_have_the_value_when_the_reload_returns(c: Cluster) -> None:
    for value in "234":
        alter(c, 1, "SET geqo_generations = " + value)
        equal(show(c, 2, "geqo_generations"), value)


@test
def a_reload_waits_for_other_nodes_if_its_own_has_just_reloaded(c: Cluster) -> None:
    c.execute(1, "ALTER SYSTEM SET geqo_generations = 5")
    with c.connect(1) as session, ThreadPoolExecutor() as pool, paused(c, 3, "leases") as resume:
        os.kill(int(read(c, 1, "postmaster.pid").split()[0]), signal.SIGHUP)
        poll("node 1's reload", lambda: session.value("SHOW geqo_generations") == "5")
        reload = pool.submit(session.execute, "SELECT pg_reload_conf()")
        poll("the wait", lambda: reload.done() or c.execute(
            1, "SELECT FROM pg_stat_activity WHERE query = 'SELECT pg_reload_conf()'"
               " AND state = 'active' AND now() > query_start + '200 ms'"))
        assert not reload.done()
        resume()
        reload.result()
    equal(show(c, 3, "geqo_generations"), "5")


@test
def a_worker_that_reloads_late_does_not_speak_for_its_server(c: Cluster) -> None:
    """A process can handle the signal of an earlier reload after the file has changed again."""
    c.execute(1, "ALTER SYSTEM SET geqo_generations = 6")
    with c.connect(3) as session:
        for pid, in session.execute("SELECT pid FROM pg_stat_activity WHERE backend_type"
                                    " IN ('nodedb leases', 'nodedb sessions')"):
            os.kill(int(pid), signal.SIGHUP)
    alter(c, 1)
    equal(show(c, 3, "geqo_generations"), "6")


@test
def concurrent_changes_wait_for_each_other(c: Cluster) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda i: alter(c, i, "SET geqo_pool_size = %d" % i), c))
    equal(len({show(c, i, "geqo_pool_size") for i in c}), 1)


@test
def a_mistyped_timeout_can_be_undone(c: Cluster) -> None:
    with c.connect(2) as session:
        session.execute("SET statement_timeout = 15")
        # The timeout can also expire before the command has begun.
        poll("a change", lambda: not session.execute("ALTER SYSTEM SET geqo_seed = 0.5"), 10)
    alter(c, 2)


@test
def settings_of_an_application_are_compared_and_shared(c: Cluster) -> None:
    c.servers[1].configure("app.upload_dir = '/srv'")
    alter(c, 1)
    poll("the difference", lambda: "app.upload_dir is '/srv' on node1; '' on node2" in status(c))
    cli.nodedb(c.servers[1], "share-settings")
    equal(show(c, 3, "app.upload_dir"), "/srv")


@test
def a_read_only_default_can_be_undone(c: Cluster) -> None:
    for value in ("on", "off"):
        alter(c, 2, "SET default_transaction_read_only = " + value)
        everywhere(c, "default_transaction_read_only", value)


@test
def privileges_and_errors_are_those_of_postgresql(c: Cluster) -> None:
    c.execute(1, "CREATE ROLE tuner; GRANT ALTER SYSTEM ON PARAMETER geqo_effort TO tuner")
    with c.connect(2) as session:
        fails("42704", session.execute, "ALTER SYSTEM SET no_such_setting = 1")
        fails("55P02", session.execute, "ALTER SYSTEM SET block_size = 1")
        fails("22023", session.execute, "ALTER SYSTEM SET work_mem = 'much'")
        fails("25001", session.execute, "SELECT 1; ALTER SYSTEM SET work_mem = '1MB'")
        session.execute("SET ROLE tuner")
        for refused in ("ALTER SYSTEM SET work_mem = '1MB'", "ALTER SYSTEM RESET ALL",
                        "SELECT nodedb.share_settings()", "SELECT nodedb.share_hba()",
                        "TABLE nodedb.shared_settings", "TABLE nodedb.setting_differences"):
            fails("42501", session.execute, refused)
        session.execute("ALTER SYSTEM SET geqo_effort = 6")
    alter(c, 2)
    everywhere(c, "geqo_effort", "6")


@test
def a_change_that_would_stop_a_node_is_refused(c: Cluster) -> None:
    before = [read(c, i) for i in c]
    for command, reason in (("shared_preload_libraries = nodedb, pg_stat_statement", "statement\""),
                            ("shared_preload_libraries = pg_stat_statements", "include nodedb"),
                            ("session_preload_libraries = auto_explane", "auto_explane"),
                            ("max_connections = 2", "less than"),
                            ("max_locks_per_transaction = 100000000", "memory"),
                            ("max_replication_slots = 0", "at least 1"),
                            ("max_files_per_process = 64", "at least 100"),
                            ("nodedb.max_groups = 1", "")):
        error = fails("22023", c.execute, 2, "ALTER SYSTEM SET " + command)
        assert reason in (error.detail or ""), error
    # Only one node objects to this value.
    alter(c, 3, "SET nodedb.local_settings = geqo, superuser_reserved_connections",
          "SET superuser_reserved_connections = 70")
    error = fails("22023", c.execute, 1, "ALTER SYSTEM SET max_connections = 60")
    assert '"node3"' in str(error), error
    alter(c, 3, "RESET superuser_reserved_connections", "RESET nodedb.local_settings")
    equal([sorted(read(c, i).splitlines()[2:]) for i in c],
          [sorted(text.splitlines()[2:]) for text in before])


@test
def new_groups_must_fit_a_pending_limit(c: Cluster) -> None:
    alter(c, 1, "SET nodedb.max_groups = 3")
    error = fails("53400", c.execute, 2, "SELECT nodedb.add_data_groups(2)")
    assert "after a restart" in str(error), error
    alter(c, 1, "RESET nodedb.max_groups")


@test
def examples_of_the_manual(c: Cluster) -> None:
    server = c.servers[2]
    environment = cli.environment(PATH=os.path.dirname(cli.PROGRAM) + ":" + os.environ["PATH"],
                                  PGHOST=server.host, PGPORT=str(server.port), PGUSER="postgres")
    for example in manual.examples("docs/configuration.md"):
        text = "\n".join(example.lines).replace("sudo -u postgres ", "")
        command = ["bash", "-e"] if text.startswith("nodedb") else [
            "psql", "-Xq", "-v", "ON_ERROR_STOP=1", "nodedb"]
        subprocess.run(command, input=text, text=True, check=True, env=environment,
                       stdout=subprocess.DEVNULL)
        if "SET statement_timeout" in text:
            everywhere(c, "statement_timeout", "5min")
    equal([show(c, i, "work_mem") for i in c], ["4MB", "256MB", "4MB"])
    assert "work_mem is '4MB' on node1, node3; '256MB' on node2 (node-local)" in status(c)
    alter(c, 1, "SET work_mem = '8MB'")
    poll("the new value", lambda: [show(c, i, "work_mem") for i in c] == ["8MB", "256MB", "8MB"])
    alter(c, 2, "RESET nodedb.local_settings")
    everywhere(c, "work_mem", "8MB")


@test
def an_edit_of_postgresql_conf_stays_local_until_it_is_shared(c: Cluster) -> None:
    c.servers[1].configure("datestyle = 'iso, dmy'")
    alter(c, 1)
    poll("the warning", lambda: "RESULTS DEPEND ON THE NODE: DateStyle" in status(c, 3))
    rows = json.loads(cli.nodedb(c.servers[3], "status", "--json").stdout)["settings"]
    equal([row["setting"] for row in rows if row["name"] == "DateStyle"],
          ["ISO, DMY", "ISO, MDY", "ISO, MDY"])
    cli.nodedb(c.servers[1], "share-settings")
    equal({show(c, i, "DateStyle") for i in c}, {"ISO, DMY"})


@test
def access_rules_are_checked_and_shared(c: Cluster) -> None:
    old = read(c, 1, "pg_hba.conf")
    for rules, reason in ((old + "host all all 10.0.0.0/8 scam-sha-256\n", "scam"),
                          (old + "hostssl all all all trust\n", "SSL is disabled"),
                          ("# nothing\n", "no rules"),
                          ("local all all trust\n", "No line matches"),
                          ("host all postgres 127.0.0.0/8 reject\n" + old, "Line 1 matches"),
                          ("host all all all scram-sha-256\n", "no valid one")):
        cli.nodedb(c.servers[2], "share-hba", "-", stdin=rules, status=1, says=reason)
    # Only two nodes have the file that this rule refers to.
    rules = "host all @banned all reject\n" + old
    for i in (1, 2, 3):
        equal({read(c, node, "pg_hba.conf") for node in c}, {old})
        if i == 3:
            cli.nodedb(c.servers[2], "share-hba", "-", stdin=rules, status=1, says='"node3"')
        with open(path(c, i, "banned"), "w", encoding="utf-8") as file:
            file.write("intruder\n")
    cli.nodedb(c.servers[2], "share-hba", "-", stdin=rules)
    for i in c:
        equal((read(c, i, "pg_hba.conf"), read(c, i, "pg_hba.conf.nodedb-old")), (rules, old))
        cli.nodedb(c.servers[i], "ready", "-U", "intruder", status=3, says="rejects connection")


@test
def a_node_takes_the_rules_when_its_exemption_ends(c: Cluster) -> None:
    for role in "after_reload", "after_restart":
        old = read(c, 1, "pg_hba.conf")
        rules = "host all %s all reject\n%s" % (role, old)
        alter(c, 3, "SET nodedb.local_settings = 'pg_hba.conf, pg_ident.conf'")
        c.execute(1, "SELECT nodedb.share_hba($1)", rules)
        equal(read(c, 3, "pg_hba.conf"), old)
        if role == "after_reload":
            alter(c, 3, "RESET nodedb.local_settings")
        else:
            c.execute(3, "ALTER SYSTEM RESET nodedb.local_settings")
            c.restart(3)
            c.wait_ready()
        poll("the rules", lambda: "rejects connection" in str(
            fails("08006", pq.Connection, "%s user=%s" % (c.dsn(3), role))), 20)
    # A later edit stays until the next version of the rules.
    with open(path(c, 3, "pg_hba.conf"), "a", encoding="utf-8") as file:
        file.write("# an edit\n")
    alter(c, 1, "SET geqo_effort = 7")
    equal(read(c, 3, "pg_hba.conf"), rules + "# an edit\n")


@test
def rules_must_fit_the_callers_user_and_password(c: Cluster) -> None:
    old = read(c, 1, "pg_hba.conf")
    c.execute(1, "SET password_encryption = md5; CREATE ROLE dba SUPERUSER LOGIN PASSWORD 'x'")
    with open(path(c, 1, "pg_ident.conf"), "a", encoding="utf-8") as file:
        file.write("admins %s dba\nothers stranger dba\n" % pwd.getpwuid(os.geteuid()).pw_name)
    share = "SELECT nodedb.share_hba($1)"
    socket = show(c, 1, "unix_socket_directories")
    with pq.Connection("%s host=%s user=dba" % (c.dsn(1), socket)) as session:
        for method in "peer", "peer map=admnis", "peer map=others", "scram-sha-256":
            fails("F0000", session.execute, share, "local all dba %s\n%s" % (method, old))
        session.execute(share, "local all dba peer map=admins\n" + old)


@needs(joining_nodes_take_the_first_servers_settings)
@test
def a_node_that_was_down_takes_what_it_can_use(c: Cluster) -> None:
    c.servers[3].configure("nodedb.local_settings = 'superuser_reserved_connections'\n"
                           "superuser_reserved_connections = 70")
    c.kill(3)
    poll("the failure", lambda: c.value(
        1, "SELECT NOT connected FROM nodedb.nodes WHERE node_id = 3") == "t")
    with c.connect(1) as session:
        poll("a commit", lambda: not session.execute("ALTER SYSTEM SET max_connections = 60"))
        assert '"node3" does not have the new configuration' in session.notices[-1]
    alter(c, 1, "SET intervalstyle = iso_8601")
    everywhere(c, "IntervalStyle", "iso_8601")
    c.start(3)
    equal(poll("a login", lambda: c.value(3, "SHOW IntervalStyle")), "iso_8601")
    assert 'cannot use the cluster\'s "max_connections"' in c.log(3)
    c.restart(3)
    c.wait_ready()
    assert "restart needed on node1, node2 for: max_connections" in status(c), status(c)
    alter(c, 1, "RESET max_connections")


@long_test
def without_a_majority_only_local_settings_change(c: Cluster) -> None:
    c.stop(2)
    c.stop(3)
    with c.connect(1, consistency="local") as session:
        session.execute("SET nodedb.commit_timeout = '1s'")
        fails(("57P03", "40003"), session.execute, "ALTER SYSTEM SET temp_file_limit = '1GB'")
        session.execute("ALTER SYSTEM SET nodedb.local_settings = 'temp_file_limit'")
        session.execute("ALTER SYSTEM SET temp_file_limit = '2GB'")
        session.execute("SELECT pg_reload_conf()")
    everywhere(c, "temp_file_limit", "2GB")


@long_test
def a_server_joins_and_is_removed(_: Cluster) -> None:
    with Cluster(nodes=1, tidy="a joining server is empty", fresh="it shares its settings",
                 conf=["nodedb.local_settings = ''"]) as c:
        alter(c, 1, "SET max_connections = 77")
        token = c.value(1, "SELECT nodedb.rotate_token()")
        server = c.servers[c.new_server()]
        cli.nodedb(server, "join", cli.address(c.servers[1]), "--token-file", "-", stdin=token,
                   says="needs a restart to use the new values of: max_connections")
        cli.nodedb(c.servers[1], "remove", "2", "--yes")
        poll("the removal", lambda: c.value(2, "SELECT reason FROM nodedb.ready()",
                                            consistency="local") == "removed")
        c.execute(2, "ALTER SYSTEM SET geqo = off", consistency="local")
        equal(["geqo" in read(c, i) for i in (1, 2)], [False, True])


@long_test
def a_cluster_that_has_not_opted_in_only_warns(_: Cluster) -> None:
    with Cluster(nodes=2, scope="database", fresh="it starts with the script of release 0.6",
                 version="0.6", conf=["nodedb.local_settings = ''"]) as c:
        cli.nodedb(c.servers[1], "share-settings", status=1, says="ALTER EXTENSION")
        c.execute(1, "ALTER EXTENSION nodedb UPDATE")
        alter(c, 1, "SET work_mem = '5MB'")
        alter(c, 2, "SET geqo_effort = 7")
        poll("the reload", lambda: show(c, 2, "geqo_effort") == "7")
        equal(show(c, 2, "work_mem"), "4MB")
        assert "RESULTS DEPEND ON THE NODE: TimeZone" in status(c) and "work_mem" not in status(c)
        fails("55000", c.execute, 1, "SELECT nodedb.share_hba()")
        cli.nodedb(c.servers[1], "share-settings")
        equal([show(c, 2, name) for name in ("TimeZone", "work_mem", "geqo_effort")],
              [untidy.TIME_ZONES[0], "5MB", "5"])


main()
