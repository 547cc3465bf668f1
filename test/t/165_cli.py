#!/usr/bin/env python3
"""The nodedb program turns three plain servers into a cluster with one restart and one command on
each, and then operates that cluster. The tests that need a third node are long tests, because each
join copies a server."""
import contextlib
import json
import os
import re
import shutil
import socket
import struct

from harness import (Cluster, equal, long_test, main, need_mounts, needs, poll, same_everywhere,
                     setup, test)
from cli import Running, address, closed_port, connection_options, nodedb, plain_server
from forward import Forward
from manual import ROOT
import certificates
import pq

setup(nodes=0, initialize=False)

ODD_NAME = "it's \"3\"; $(false)"
LOAD_LIBRARY = "shared_preload_libraries = 'nodedb'"


def states(c, i=1):
    return [state for state, in c.execute(i, "SELECT state FROM nodedb.health ORDER BY node_id",
                                          consistency="local")]


def await_working(c):
    for i in c.running():
        poll("all nodes working", lambda: set(states(c, i)) == {"working"})


def home_exists(c, i):
    return c.value(i, "SELECT count(*) FROM pg_database WHERE datname = 'nodedb'",
                   database="postgres") == "1"


def stored_settings(c, i):
    return c.execute(i, "SELECT name, setting FROM pg_file_settings WHERE name LIKE 'nodedb.%'"
                        " AND sourcefile LIKE '%.auto.conf' ORDER BY 1", database="postgres")


@contextlib.contextmanager
def spare_server(c, *lines):
    server = plain_server(c, *lines)
    try:
        yield server
    finally:
        c.servers.pop(server.number).discard()
        shutil.rmtree(server.dir)


def paste(server, lines):
    server.configure(lines.replace("{", "{{").replace("}", "}}"))
    server.stop()
    server.start()


@test
def usage(_):
    nodedb(None, "--version", says="nodedb 0.")
    for wrong in ([], ["start"], ["remove"], ["status", "one"], ["status", "--witness"],
                  ["drain", "--timeout", "soon"], ["rolling-restart"], ["status", "--what"],
                  ["init", "--scope", "all"], ["status", "-d", "host='x"], ["join", "127.0.0.1"],
                  ["join", "127.0.0.1", "--token", "x", "--replaces", "two"],
                  *(["init", "--local-databases", names] for names in ("a,", '"a', "a b", '""'))):
        nodedb(None, *wrong, status=2, says="nodedb: ")
    with closed_port() as dead:
        nodedb(None, "status", "-h", "127.0.0.1", "-p", str(dead), status=3)


@test
def every_option_is_documented(_):
    commands = re.findall(r"^  ([a-z-]+) .*  ", nodedb(None, "-?").stdout.split("Options")[0], re.M)
    equal(len(commands), 15)
    words = {option for command in commands
             for option in re.findall(r"--[a-z-]+", nodedb(None, command, "--help").stdout)}
    for page in ("src/tools/cli/nodedb.1", "docs/cli.md"):
        with open(os.path.join(ROOT, page), encoding="utf-8") as file:
            text = file.read().replace("\\-", "-")
        equal([word for word in words | set(commands) if word not in text], [], page)


@test
def check_and_init(c):
    server = plain_server(c, "restart_after_crash = off\nmax_replication_slots = 0")
    nodedb(server, "init", status=1, says="has not loaded nodedb")
    advice = nodedb(server, "check", status=1).stdout
    equal([line for line in advice.splitlines() if not line.startswith("#")],
          ["shared_preload_libraries = 'pg_stat_statements, nodedb'", "restart_after_crash = 'on'",
           "max_replication_slots = '10'"])
    paste(server, advice)
    nodedb(server, "check", says="Nothing needs to change")
    nodedb(server, "status", status=1, says="not a node of a cluster")
    nodedb(server, "init", status=1, says="--listen")
    equal(home_exists(c, 1), False)
    # This resolves to 127.0.1.1 without looking like it, as a Debian machine's own name does.
    nodedb(server, "init", "--listen", "0x7f000101", status=1, says="to a loopback address")
    c.execute(1, "DROP DATABASE nodedb", database="postgres")

    # Joining servers have another locale.
    c.execute(1, "CREATE DATABASE nodedb TEMPLATE template0 LOCALE 'C'", database="postgres")
    c.execute(1, "CREATE EXTENSION nodedb VERSION '0.5'")
    nodedb(server, "status", status=1, says="ALTER EXTENSION nodedb UPDATE")
    c.execute(1, "DROP EXTENSION nodedb")
    c.execute(1, "CREATE TABLE kept AS SELECT 1 AS id", database="postgres")

    nodedb(server, "init", "--token-file", server.log, status=1, says="already exists")
    path = os.path.join(c.dir, "token")
    done = nodedb(server, "init", "--listen", address(server) + " \n", "--name", "node1",
                  "--token-file", path, says='node 1 "node1" is ready')
    equal((done.stdout, os.stat(path).st_mode & 0o777), ("", 0o600))
    with open(path, encoding="ascii") as file:
        c.token = file.read().strip()
    nodedb(server, "init", "--listen", address(server), "--name", "node1", "--token-file", path,
           says="nothing was changed")
    with open(path, encoding="ascii") as file:
        equal(file.read().strip(), c.token)
    equal(nodedb(server, "init", says="cannot be shown again").stdout, "")
    nodedb(server, "init", "--listen", "127.0.0.1:1", status=1, says="already")
    equal(c.value(1, "SHOW nodedb.listen"), address(server))
    nodedb(server, "drain", status=1, says="Nothing was changed. The only node")


@needs(check_and_init)
@test
def join(c):
    first = c.servers[1]
    second = plain_server(c, "log_statement = all", "nodedb.election_timeout = '2s'")
    c.execute(2, "CREATE DATABASE mine", database="postgres")
    advice = nodedb(second, "check", "--against", first.dsn("postgres"), status=1,
                    says='replaces database "mine".').stdout
    assert "nodedb.election_timeout = '600ms'" in advice, advice
    c.execute(2, "DROP DATABASE mine", database="postgres")
    paste(second, advice)
    nodedb(second, "check", "--against", first.dsn("postgres"))

    arguments = ["join", address(first), "--listen", address(second), "--name", "node2"]
    nodedb(second, *arguments, "--token", "two words", status=1, says="invalid join token")
    nodedb(second, *arguments, "--token", c.token, "--zone", "it's", status=1,
           says='invalid value for parameter "nodedb.zone": "it\'s"')
    nodedb(second, *arguments, "--token-file", "-", stdin=c.token + "\n",
           says='node 2 "node2" is ready')
    equal(c.value(2, "SELECT id FROM kept", database="postgres"), "1")
    equal(c.token.split(".")[-1] in c.log(2), False, "the token is in the server log")
    path = os.path.join(c.dir, "saved")
    for text, encoding in (("%s\r\n", "utf-8-sig"), ("%s\r\n", "utf-16"), ('"%s"', "ascii")):
        with open(path, "wb") as file:
            file.write((text % c.token).encode(encoding))
        nodedb(second, *arguments, "--token-file", path, says="nothing was changed")
    nodedb(second, *arguments, "--token", c.token, says="nothing was changed")
    nodedb(second, *arguments, "--token", "ndb1.1.tls1", status=1, says="another cluster")
    nodedb(second, *arguments[:-1], "other", "--token", c.token, status=1,
           says='"nodedb ready --wait"')


@needs(join)
@test
def operate_two_nodes(c):
    await_working(c)
    equal(nodedb(c.servers[1], "status").stdout.count(" working "), 2)
    nodedb(c.servers[1], "drain", "node2", status=1, says="With --force")
    nodedb(c.servers[1], "drain", "node2", "--force")
    nodedb(c.servers[2], "ready", status=1, says="not ready: drained")
    nodedb(c.servers[2], "resume")
    nodedb(c.servers[2], "ready", "--wait")


@needs(check_and_init)
@test
def several_hosts_without_ports(c):
    folder = os.path.join(c.dir, "sockets")
    os.mkdir(folder)
    os.symlink("%s/.s.PGSQL.%d" % (c.servers[1].dir, c.servers[1].port), folder + "/.s.PGSQL.5432")
    host = folder.replace("/", "%2F")
    nodedb(None, "ready", "--wait", "--timeout", "20", "-d",
           "postgresql://postgres@%s,%s/postgres" % (host, host))


def refuse_as_full(port, count):
    """Answer logins as a server without a free connection does."""
    fields = b"SFATAL\0C53300\0Msorry, too many clients already\0\0"
    with socket.create_server(("127.0.0.2", port)) as listener:
        listener.settimeout(20)
        for _ in range(count):
            with listener.accept()[0] as caller, contextlib.suppress(OSError):
                caller.recv(4096)
                caller.sendall(b"E" + struct.pack("!i", 4 + len(fields)) + fields)


@needs(join)
@test
def waiting_survives_a_full_server_and_a_new_ip_address(c):
    need_mounts()

    def publish(host, port):
        with open(hosts, "w", encoding="ascii") as file:
            file.write(host + " container\n")
        return contextlib.closing(Forward(port, c.servers[1].port, host))
    hosts = os.path.join(c.dir, "hosts")
    wrapper = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts]
    nodedb(c.servers[1], "drain", "node2", "--force")
    with publish("127.0.0.2", 0) as first, Running(
            None, "rolling-restart", "-c", "false", "-h", "container", "-p", str(first.port), "-U",
            "postgres", wrapper=wrapper, PGSSLMODE="disable", PGGSSENCMODE="disable") as restart:
        restart.expect("is not ready")
        first.close()
        refuse_as_full(first.port, 20)
        with publish("127.0.0.3", first.port):
            nodedb(c.servers[2], "resume")
            restart.expect("[y/N]")
            restart.type("n\n")
            restart.finish(1)


@test
def check_and_init_report_what_adoption_changes(c):
    """The server has the encoding LATIN1, and the program uses UTF-8."""
    def run(sql, database="postgres"):
        return c.execute(server.number, sql, database=database)
    with spare_server(c, "synchronous_standby_names = 'copy'",
                      "synchronous_commit = local") as server:
        run("SELECT pg_create_physical_replication_slot('copy')")
        run("CREATE DATABASE nodedb TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'")
        run("CREATE DATABASE \"büro\"")
        run("""CREATE TABLE tick (id int, seen pg_snapshot, by bigint DEFAULT txid_current());
               CREATE FUNCTION stamp() RETURNS xid8 RETURN pg_current_xact_id();
               CREATE TYPE state AS ENUM (); CREATE TABLE h (s state) PARTITION BY HASH (s)""",
            database="büro")
        effects = [name + ' in database "büro"' for name in (
            "column seen of table public.tick", "column by of table public.tick",
            "function public.stamp()")]
        advice = nodedb(server, "check", status=1, says="on the standbys of this server").stdout
        equal([text for text in effects + ["(refused): table public.h",
                                           "(refused): setting synchronous_standby_names"]
               if text not in advice], [], advice)
        paste(server, advice)
        init = ["init", "--listen", address(server), "--name", "zürich"]
        nodedb(server, *init, status=1, says="cannot adopt setting synchronous_standby_names")
        run("ALTER SYSTEM SET synchronous_standby_names = ''")
        run("SELECT pg_reload_conf()")
        poll("the reload", lambda: run("SHOW synchronous_standby_names") == [("",)])
        nodedb(server, "check", status=1, says="(refused): table public.h")
        nodedb(server, "check", "--local-databases", "büro", says="if you accept these effects")
        run("DROP TABLE h", database="büro")
        said = nodedb(server, *init, says='"zürich" is ready').stderr
        equal([text for text in effects if text.split(" in database")[0] not in said], [], said)
        equal(run("SELECT length(name) FROM nodedb.nodes", database="nodedb"), [("6",)])


@long_test
def check_certificates(c):
    lines = certificates.make(days=30)
    key = os.path.join(certificates.FOLDER, "node.key")
    with spare_server(c, *lines) as server:
        for is_loaded in (False, True):
            equal("tls" in nodedb(server, "check", status=0 if is_loaded else 1).stdout, False)
            os.chmod(key, 0o644)
            nodedb(server, "check", status=1, says="has group or world access")
            os.remove(key)
            nodedb(server, "check", status=1, says='could not read "%s"' % key)
            certificates.renew(days=-1)
            nodedb(server, "check", status=1, says="certificate has expired")
            certificates.renew(days=30)
            if not is_loaded:
                paste(server, LOAD_LIBRARY)
        nodedb(server, "init", "--listen", address(server), "--scope", "database")
        with spare_server(c) as other:
            nodedb(other, "check", "--against", server.dsn("postgres"), status=1,
                   says="The cluster uses company certificates")


@long_test
def init_options(c):
    with spare_server(c, LOAD_LIBRARY) as server:
        i = server.number
        c.execute(i, "ALTER SYSTEM SET nodedb.zone = 'before'", database="postgres")
        before = stored_settings(c, i)
        nodedb(server, "init", "--listen", "127.0.0.1:99999", "--zone", "after", status=1,
               says="99999")
        equal(stored_settings(c, i), before)
        for name in ('"Logs"', '"a, ""b""\\"'):
            c.execute(i, "CREATE DATABASE " + name, database="postgres")
        done = nodedb(server, "init", "--listen", address(server), "--local-databases",
                      ' Logs , "a, ""b""\\"')
        equal(re.findall(r": $", done.stderr, re.M), [])
        equal(c.value(i, "SELECT string_agg(name, '|' ORDER BY lower(name)) FROM nodedb.databases"
                         " WHERE NOT replicated AND name <> 'template0'"), 'a, "b"\\|Logs')


@needs(join)
@long_test
def own_objects_stop_the_join(c):
    member = c.servers[1].dsn("postgres")
    with spare_server(c, LOAD_LIBRARY) as server:
        i = server.number
        arguments = ["join", address(c.servers[1]), "--listen", address(server)]
        nodedb(server, *arguments, "--token", "wrong", status=1,
               says='The command for init_cluster() is "nodedb init"')
        equal((home_exists(c, i), stored_settings(c, i)), (False, []), "after a refused join")
        c.execute(1, "CREATE ROLE on_both")
        for command in ("CREATE ROLE on_both", "CREATE ROLE only_here", "CREATE TABLE t (id int)"):
            c.execute(i, command, database="postgres")
        objects = 'role "only_here", table public.t in database "postgres".'
        nodedb(server, "check", says=objects)
        nodedb(server, "check", "--against", member, status=1, says="replaces " + objects)
        nodedb(server, *arguments, "--against", member, NODEDB_TOKEN=c.token, status=1,
               says="would replace " + objects)
        with Running(server, *arguments, NODEDB_TOKEN=c.token) as joining:
            joining.expect("Join anyway? [y/N]")
            joining.type("n\n")
            joining.finish(1)
        equal((home_exists(c, i), stored_settings(c, i), len(states(c))), (False, [], 2))


@needs(join)
@long_test
def join_with_a_seed_list(c):
    first = c.servers[1]
    third = plain_server(c, LOAD_LIBRARY)
    with closed_port() as dead:
        nodedb(third, "join", "127.0.0.1:%d,%s" % (dead, address(first)), "--listen",
               address(third), "--zone", "east", NODEDB_TOKEN=c.token,
               says='node 3 "%s" is ready' % address(third))
    equal(c.value(3, "SHOW nodedb.zone"), "east")
    c.execute(3, "INSERT INTO kept VALUES (2)", database="postgres")
    c.execute(1, "SELECT nodedb.rename_node(3, $1)", ODD_NAME)
    await_working(c)


@needs(join_with_a_seed_list)
@long_test
def status_and_ready(c):
    table = nodedb(c.servers[1], "status", says="running").stdout.splitlines()
    equal([line.split()[0] for line in table[:4]], ["ID", "1*", "2", "3"])
    equal({line.index("working") for line in table[1:4]}, {table[0].index("STATE")})
    report = json.loads(nodedb(c.servers[1], "status", "--json").stdout)
    equal((report["node_id"], report["ready"], [node["name"] for node in report["nodes"]]),
          (1, True, ["node1", "node2", ODD_NAME]))
    equal([node["tls"] for node in report["nodes"]], [True] * 3)
    equal(nodedb(c.servers[2], "ready").stdout, "ready\n")
    nodedb(c.servers[1], "ready", ODD_NAME, "--wait")
    nodedb(c.servers[1], "ready", "4", status=1, says="there is no node")
    c.execute(1, "SELECT nodedb.rename_node(1, '2')")
    poll("the new name", lambda: c.value(1, "SELECT name FROM nodedb.nodes WHERE is_self") == "2")
    nodedb(c.servers[1], "drain", "2", status=1, says="the name of one node and the ID of another")
    c.execute(1, "SELECT nodedb.rename_node(1, 'node1')")
    with Running(c.servers[1], "status", "--watch") as watch:
        watch.expect("node2")
        watch.press_ctrl_c()
        watch.finish(130)


@needs(join_with_a_seed_list)
@long_test
def libpq_conventions(c):
    server = c.servers[2]
    services = os.path.join(c.dir, "services")
    with open(services, "w", encoding="ascii") as file:
        file.write("[two]\nhost=127.0.0.1\nport=%d\nuser=postgres\n" % server.port)
    here = 'node 2 "node2"'
    with closed_port() as dead:
        nodedb(None, "status", "-d", "postgresql://postgres@127.0.0.1:%d,127.0.0.1:%d/template1"
               % (dead, server.port), says=here)
    nodedb(None, "status", "-d", "service=two", PGSERVICEFILE=services, says=here)
    nodedb(None, "status", PGHOST=server.dir, PGPORT=str(server.port), PGUSER="postgres",
           PGOPTIONS="-c nodedb.read_consistency=strong", says=here)

    c.execute(2, "CREATE ROLE viewer LOGIN PASSWORD 'secret'")
    with open(os.path.join(server.data, "pg_hba.conf"), "w", encoding="ascii") as file:
        file.write("host all viewer 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n")
    c.execute(2, "SELECT pg_reload_conf()")

    def needs_password():
        try:
            pq.Connection(server.dsn() + " user=viewer").close()
        except pq.Error:
            return True
        return False
    poll("the new pg_hba.conf", needs_password)
    nodedb(server, "status", "-U", "viewer", "-w", status=3, says="no password supplied")
    with Running(server, "status", "-U", "viewer") as prompted:
        prompted.expect("Password: ")
        prompted.type("secret\n")
        prompted.finish(0)
        equal((here in prompted.output, "secret" in prompted.output), (True, False))
    nodedb(server, "drain", "-U", "viewer", PGPASSWORD="secret", status=1, says="permission denied")


@needs(join_with_a_seed_list)
@long_test
def drain_and_resume(c):
    nodedb(c.servers[1], "drain", "node2", says="drained and safe to stop")
    nodedb(c.servers[2], "ready", status=1, says="not ready: drained")
    nodedb(c.servers[1], "drain", "3", "--timeout", "1", status=1,
           says='--force does not help. First run "nodedb resume 2"')
    nodedb(c.servers[1], "drain", "3", "--force", status=1)
    equal(states(c), ["working", "drained", "working"])
    nodedb(c.servers[2], "resume")
    nodedb(c.servers[2], "ready", "--wait")
    await_working(c)


@needs(join_with_a_seed_list)
@long_test
def interrupted_drain_changes_nothing(c):
    with c.connect(2) as busy:
        busy.execute("BEGIN")
        with Running(c.servers[2], "drain") as drain:
            drain.expect("sessions still open: 1")
            drain.press_ctrl_c()
            drain.finish(130)
        busy.execute("COMMIT")
    await_working(c)


@needs(join_with_a_seed_list)
@long_test
def failed_restart_command_stops_the_rolling_restart(c):
    done = nodedb(c.servers[1], "rolling-restart", "-c",
                  'echo "$NODEDB_NODE_ID $NODEDB_NODE_NAME $NODEDB_NODE_HOST"; exit 7',
                  status=1, says="exit status 7")
    equal(done.stdout, "2 node2 127.0.0.1\n")
    await_working(c)


@needs(join_with_a_seed_list)
@long_test
def rolling_restart(c):
    nodedb(c.servers[1], "rolling-restart", "-c", "true", "--timeout", "10", status=1,
           says="stopped at node 2")
    with Running(c.servers[1], "rolling-restart", "-c",
                 'echo "restart $NODEDB_NODE_ID $NODEDB_NODE_NAME."; read done') as restart:
        restart.expect("[y/N]")
        restart.type("y\n")
        for i, name in ((2, "node2"), (3, ODD_NAME), (1, "node1")):
            restart.expect("restart %d %s." % (i, name))
            poll("one drained node", lambda: sorted(states(c, i)) == ["drained"] + ["working"] * 2)
            c.stop(i)
            restart.type("\n")
            restart.expect("waiting")
            c.start(i)
        restart.finish(0)
    await_working(c)


@needs(join_with_a_seed_list)
@long_test
def rebuild(c):
    nodedb(c.servers[1], "rebuild", "node2", status=1, says="connected to another node")
    c.execute(2, "CREATE TABLE own (id int) USING heap")
    nodedb(c.servers[2], "rebuild", status=1, says='"nodedb rebuild --discard-own"')
    nodedb(c.servers[2], "rebuild", "node2", "--discard-own", says='node 2 "node2" is ready')
    equal(c.value(2, "SELECT to_regclass('own')"), None)
    same_everywhere(c, "kept", database="postgres")


@needs(join_with_a_seed_list)
@long_test
def witness(c):
    """The first join is interrupted, and the second one uses what the first has prepared."""
    server = plain_server(c, LOAD_LIBRARY)
    c.execute(server.number, "CREATE DATABASE nodedb TEMPLATE template0 LOCALE 'C'",
              database="postgres")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        with Running(server, "join", "127.0.0.1:%d" % silent.getsockname()[1], "--listen",
                     address(server), NODEDB_TOKEN=c.token) as joining:
            joining.expect("the cluster has not admitted this server yet")
            joining.press_ctrl_c()
            joining.expect("the join continues")
            joining.finish(130)
    nodedb(server, "join", address(c.servers[1]), "--witness", "--name", "small",
           NODEDB_TOKEN=c.token, says='"small" is a working witness')
    nodedb(server, "status", says=" witness ")
    nodedb(server, "ready", status=1, says="not ready: witness")
    nodedb(server, "ready", "--wait", status=1, says="never becomes ready")
    nodedb(c.servers[1], "ready", "small", "--wait", status=1, says="never becomes ready")
    with Running(server, "rolling-restart", "--yes", "-c",
                 'echo "restart $NODEDB_NODE_ID."; read done') as restart:
        for i in c:
            restart.expect("restart %d." % i)
            c.restart(i)
            restart.type("\n")
        restart.finish(0)
    nodedb(c.servers[1], "remove", "small")
    c.servers.pop(server.number).discard()
    shutil.rmtree(server.dir)


@needs(join_with_a_seed_list)
@long_test
def join_replaces_the_password(c):
    """After its copy, the server rejects the password with which the command has connected."""
    server = plain_server(c, LOAD_LIBRARY)
    c.execute(4, "ALTER ROLE postgres PASSWORD 'before'", database="postgres")
    with open(os.path.join(server.data, "pg_hba.conf"), "w", encoding="ascii") as file:
        file.write("local all all scram-sha-256\nhost all all 127.0.0.1/32 trust\n")
    c.restart(4)
    with Running(None, "join", address(c.servers[1]), "--listen", address(server), "--name",
                 "node4", *connection_options(server), "-h", server.dir,
                 PGPASSWORD="before") as joining:
        joining.expect("Join token: ")
        joining.type(c.token + "\n")
        joining.expect("the cluster's roles and passwords")
        joining.finish(0)
    nodedb(server, "ready", "--wait")
    nodedb(c.servers[1], "remove", "node4", says="removed node")
    equal(len(states(c)), 3)
    c.servers.pop(4).discard()


@needs(join_with_a_seed_list)
@long_test
def without_a_majority_and_remove(c):
    c.stop(2)
    c.stop(3)
    poll("two nodes away", lambda: states(c) == ["working", "away", "away"])
    shown = nodedb(c.servers[1], "status", says="NO MAJORITY").stdout
    equal((shown.count(" away "), 'shown as "away" above' in shown), (2, True))
    c.start(2)
    nodedb(c.servers[2], "ready", "--wait")
    nodedb(c.servers[1], "ready", "--wait")
    nodedb(c.servers[1], "remove", "node1", status=1, says="while connected to it")
    for answer, status, members in (("n", 1, 3), ("y", 0, 2)):
        with Running(c.servers[1], "remove", ODD_NAME) as removal:
            removal.expect("[y/N]")
            removal.type(answer + "\n")
            removal.finish(status)
        equal(len(states(c)), members)


@needs(without_a_majority_and_remove)
@long_test
def replace_by_name_and_late_removal(c):
    def names():
        return [name for name, in c.execute(1, "SELECT name FROM nodedb.nodes ORDER BY node_id",
                                            consistency="local")]

    first = c.servers[1]
    removed = c.servers.pop(3)
    removed.discard()
    shutil.rmtree(removed.dir)
    lost = plain_server(c, LOAD_LIBRARY)
    nodedb(lost, "join", address(first), "--listen", address(lost), "--name", "small", "--witness",
           NODEDB_TOKEN=c.token)
    c.servers.pop(lost.number).discard()
    shutil.rmtree(lost.dir)
    server = plain_server(c, LOAD_LIBRARY)
    arguments = ["join", address(first), "--listen", address(server), "--name", "new", "--witness",
                 "--token", c.token]
    nodedb(server, *arguments, status=1, says='"nodedb join --replaces NODE"')
    arguments += ["--against", first.dsn("postgres"), "--replaces"]
    nodedb(server, *arguments, "absent", status=1, says="there is no node")
    nodedb(server, *arguments, "small")
    poll("the replacement", lambda: names() == ["node1", "node2", "new"])

    c.stop(2)
    c.stop(server.number)
    poll("two nodes away", lambda: states(c) == ["working", "away", "away"])
    nodedb(first, "remove", "new", "--timeout", "2", status=1, says="may still take effect")


@long_test
def a_removal_next_to_a_dead_node_warns_and_can_be_repeated(_):
    with Cluster(3) as c:
        c.stop(2)
        poll("a node away", lambda: "away" in states(c))
        remove = (c.servers[1], "remove", "node3", "--timeout", "10")
        nodedb(*remove, status=1, says='these nodes are not ready: "node2" (away)')
        equal(states(c)[2], "leaving")
        with Running(*remove[:3], "--yes") as removal:
            removal.expect("removing node 3")
            c.start(2)
            removal.finish(0)
        c.servers.pop(3).discard()


main()
