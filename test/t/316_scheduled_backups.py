#!/usr/bin/env python3
"""One node takes the scheduled backups, and another takes over. "nodedb restore" gives the rows of
its target, or refuses. A standby becomes a new cluster. The commands are those of docs/backup.md.
"""
import atexit
import contextlib
import glob
import os
import re
import shlex
import shutil
import signal
import subprocess
import time

from harness import (Cluster, equal, fails, fixture, long_test, main, poll, same_everywhere, setup,
                     test)
from cli import address, nodedb
from cluster import BIN, CONF, NODEDB_CONF, Server, as_postgres, free_ports, run
import manual
import pgbackrest
import replicas
from scenario import local

pgbackrest.require()

TAKEOVER_SECONDS = 15
SECONDS = 180
FOLDER = run("mktemp", "-d", **as_postgres()).strip()
REPOSITORY = FOLDER + "/repository"
atexit.register(shutil.rmtree, FOLDER)
os.environ["PGBACKREST_CONFIG"] = FOLDER + "/pgbackrest.conf"

setup(nodes=3, init_options="data_groups => 2",
      conf=["archive_mode = on", "nodedb.local_settings = ''", "recovery_target_name = 'leftover'"],
      tidy="the nodes must have no archive command of their own")


def example(word, places=None):
    text, = [text for text in map("\n".join, manual.blocks("docs/backup.md")) if word in text]
    for place, ours in (places or {}).items():
        text = text.replace(place, ours)
    return text


def shell(text, status=0):
    done = subprocess.run(["bash", "-ec", "PATH=%s:$PATH\n%s" % (BIN, text)], cwd="/", text=True,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, **as_postgres())
    equal(done.returncode, status, "%s\nsaid:\n%s" % (text, done.stdout))
    return done.stdout


def configure(c, nodes, setting):
    for node in nodes:
        c.execute(node, "ALTER SYSTEM SET " + setting)
        c.execute(node, "SELECT pg_reload_conf()")


def metric(c, node, name):
    return int(local(c, node, "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_%s'" % name))


def backed_up(c, but=0):
    """Wait until a runner other than `but` has taken a backup in its term, and return it."""
    asked = next(node for node in c.running() if node != but)
    return int(poll("a backup", lambda: c.execute(
        asked, "SELECT node FROM nodedb.runner_terms JOIN nodedb.backups USING (term)"
        " WHERE work = 'backups' AND cluster_id = nodedb.show_cluster_id()"
        " AND node <> $1 AND finished_at < now() - interval '1s'", but),
        SECONDS)[0][0])


def archiving(c):
    return [node for node in c.running() if "pgbackrest" in local(c, node, "SHOW archive_command")]


def pay(c, node):
    """Commit a row in each data group, and return the number of rows."""
    return int(c.value(node, "WITH p AS (INSERT INTO payment SELECT count(*) + 1 FROM payment"
                             " RETURNING id) INSERT INTO receipt TABLE p RETURNING id"))


def marked_time(c, node):
    """A time at which the archiving node has all earlier commits."""
    now = local(c, node, "SELECT now()")
    poll("the mark", lambda: local(
        c, node, "SELECT complete_until > '%s' FROM nodedb.archive_mark" % now) == "t")
    return local(c, node, "SELECT now()")


def flush_archive(c, node):
    marked_time(c, node)
    last = local(c, node, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
    pattern = "%s/archive/*-node%d-*/*/*/%s-*.lz4" % (REPOSITORY, node, last)
    return poll("the archive", lambda: glob.glob(pattern))[0]


@contextlib.contextmanager
def new_site(c):
    """A cluster with one server that has no files yet."""
    new = Cluster(nodes=0)
    taken = {port for s in c.servers.values() for port in (s.port, s.listen)}
    server = new.servers[1] = Server(new.dir, 1, "127.0.0.1", *free_ports(2, taken))
    os.makedirs(server.dir)
    if os.geteuid() == 0:
        shutil.chown(server.dir, "postgres", "postgres")
    try:
        yield new, server
    finally:
        new.down()


def restore(server, *target, status=0):
    return shell(example("nodedb restore", {
        "/srv/restored": "%s -p %d -U postgres" % (shlex.quote(server.data), server.port),
        "10.1.0.1": address(server) + " --name node1", " token": " %s/token" % server.dir,
        "--time '2026-05-04 12:30:00+02'": shlex.join(target)}), status)


def check_restore(c, rows, *target):
    with new_site(c) as (new, server):
        output = restore(server, *target)
        equal("seconds before the target may be missing" in output, "--time" in target, output)
        equal(new.value(1, "SELECT count(*) FROM receipt"), str(rows))
        equal(pay(new, 1), rows + 1)


def check_refusal(c, says, *target, status=1):
    with new_site(c) as (_, server):
        output = restore(server, *target, status=status)
        equal(says in output, True, output)
        equal(glob.glob(server.data + "/*") + glob.glob(server.dir + "/token"), [])
    return output


def take_over(c, old, fail):
    def starts():
        return sum(c.log(node).count(" backup into stanza") for node in c if node != old)

    before, began = starts(), time.monotonic()
    fail(old)
    poll("another node to start a backup", lambda: starts() > before, TAKEOVER_SECONDS)
    print("# another node started a backup after %.1f s" % (time.monotonic() - began))


@fixture
def backups_are_scheduled(c):
    with open(os.path.join(manual.ROOT, "docs/backup.md"), encoding="utf-8") as page:
        text, = re.findall(r"```ini\n(.*?)```", page.read(), re.S)
    with open(os.environ["PGBACKREST_CONFIG"], "w") as file:
        file.write(text.replace("/backup/pgbackrest", REPOSITORY))
        file.write("lock-path=%s\nlog-level-file=off\ncompress-type=lz4\nrepo1-bundle=y\n" % FOLDER)
    c.expect_log("archive command was terminated by signal")
    c.execute(1, "CREATE TABLE payment (id int PRIMARY KEY); CREATE TABLE receipt (id int)")
    c.execute(1, "SELECT nodedb.place_table('receipt', 2)")
    for node in c:
        for statement in example("backup_interval").splitlines() + ["SELECT pg_reload_conf()"]:
            c.execute(node, statement)


@test
def times_before_and_after_a_takeover_are_restored(c):
    old = backed_up(c)
    equal(archiving(c), [old])
    other = old % 3 + 1
    rows, before = pay(c, other), marked_time(c, old)
    pay(c, other)
    flush_archive(c, old)
    take_over(c, old, c.kill)
    pay(c, other)
    while_down = c.value(other, "SELECT now()")
    runner = backed_up(c, but=old)
    equal(1 <= metric(c, other, "backup_age_seconds") < 10, True)
    c.start(old)
    later_rows, after = pay(c, other), marked_time(c, runner)
    pay(c, other)
    flush_archive(c, runner)
    check_restore(c, rows, "--time", before)
    check_restore(c, later_rows, "--time", after)
    # The old node's archive now reaches beyond this time, but has the last row only after it.
    poll("the end of the old archive", lambda: archiving(c) == [runner])
    check_refusal(c, "do not cover", "--time", while_down)


@test
def a_publication_of_all_tables_does_not_stop_the_mark(c):
    c.execute(1, "CREATE PUBLICATION everything FOR ALL TABLES")
    marked_time(c, backed_up(c))
    c.execute(1, "DROP PUBLICATION everything")


@test
def impossible_requests_are_refused(c):
    backed_up(c)
    for typed in ("2020-01-01T02:00+02:00", " 2020-01-01 00:00:00 UTC", "2020-01-01T00:00:00.0Z"):
        check_refusal(c, "do not cover 2020-01-01 00:00:00.000000+00", "--time", typed)
    for typed in ("", "2020-01-01 00:00", "2020-02-30 00:00Z", "2020-01-01 00:00 UTC+2"):
        check_refusal(c, "UTC offset", "--time", typed, status=2)
    check_refusal(c, "in the future", "--time", "2999-01-01 00:00Z")
    check_refusal(c, "no scheduled backup", "--cluster", "0")
    equal("is not empty" in restore(c.servers[1], status=1), True)


@test
def a_standby_becomes_a_cluster(c):
    backed_up(c)
    with new_site(c) as (new, server):
        places = {"10.0.0.2": "127.0.0.1 -U postgres -p %d" % c.servers[2].port,
                  "/srv/standby": server.data, "/srv/restored": server.data,
                  "10.1.0.1:6543": address(server)}
        shell(example("fast -R", places))
        shell(re.sub("(?m)^re.*\n", "", example("recovery_target_name", places)))
        server.configure(CONF + NODEDB_CONF)
        server.configure("recovery_target_name = ''")  # setup() has planted one for the restores
        server.start()
        c.execute(1, "INSERT INTO nodedb.runner_terms"
                     " VALUES ('old work', 1, 1, now(), nodedb.show_cluster_id())")
        rows = pay(c, 1)
        poll("the standby", lambda: new.value(1, "SELECT count(*) FROM receipt") == str(rows))
        fails("25006", pay, new, 1)
        shell(example("standby promote", places))
        new.token = new.value(1, example("adopt_cluster", {"'one'": "'node1'"}))
        new.wait_ready()
        equal(pay(new, 1), rows + 1)
        equal(pay(c, 2), rows + 1)
        runner = "SELECT node_id FROM nodedb.runners WHERE work = 'old work'"
        equal((c.value(1, runner), new.value(1, runner)), ("1", None))


@long_test
def a_drain_leaves_no_gap_and_restore_points_are_found(c):
    old = backed_up(c)
    other = old % 3 + 1
    rows = pay(c, other)
    c.execute(other, "SELECT nodedb.restore_point('it''s -old')")
    take_over(c, old, lambda node: nodedb(c.servers[node], "drain"))
    pay(c, other)
    during = marked_time(c, old)
    runner = backed_up(c, but=old)
    nodedb(c.servers[old], "resume")
    pay(c, other)
    c.execute(other, "SELECT nodedb.restore_point('new')")
    pay(c, other)
    flush_archive(c, runner)
    poll("the end of the old archive", lambda: archiving(c) == [runner])
    check_restore(c, rows, "--restore-point", "it's -old")
    check_restore(c, rows + 1, "--time", during)
    check_restore(c, rows + 2, "--restore-point", "new")
    check_refusal(c, "no restore point", "--restore-point", "unknown")


@long_test
def a_stalled_runner_is_replaced_and_a_missing_wal_file_is_noticed(c):
    old = backed_up(c)
    take_over(c, old, c.pause)
    runner = backed_up(c, but=old)
    c.resume(old)
    flush_archive(c, runner)
    rows = pay(c, runner)
    segment = flush_archive(c, runner)
    flush_archive(c, runner)
    os.rename(segment, FOLDER + "/segment")
    output = check_refusal(c, "before the last archived WAL file")
    check_restore(c, rows - 1, "--time", re.findall(r"only until (.*)\.", output)[0])
    os.rename(FOLDER + "/segment", segment)
    check_restore(c, rows)


@long_test
def a_failing_archive_is_reported_and_moves_to_another_node(c):
    old = backed_up(c)
    archive, = glob.glob("%s/archive/*-node%d-*" % (REPOSITORY, old))
    os.chmod(archive, 0)
    c.execute(old, "SELECT pg_switch_wal()")
    poll("the report", lambda: metric(c, old, "backup_failing"), SECONDS)
    runner = backed_up(c, but=old)
    poll("the end of the old archive", lambda: archiving(c) == [runner])
    poll("the end of the report", lambda: not metric(c, old, "backup_failing"))
    os.chmod(archive, 0o750)


@long_test
def a_hanging_archive_is_reported_and_moves_to_another_node(c):
    old = backed_up(c)
    archiver = int(c.value(old, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver'"))
    os.kill(archiver, signal.SIGSTOP)
    try:
        c.execute(old, "SELECT pg_switch_wal()")
        backed_up(c, but=old)
        poll("the report", lambda: "WAL accumulates" in c.value(old, "SELECT nodedb.status()"))
    finally:
        os.kill(archiver, signal.SIGCONT)
    poll("the end of the report", lambda: not metric(c, old, "backup_failing"))


@long_test
def an_archive_without_a_mark_is_restored_with_a_warning(c):
    runner = backed_up(c)
    with c.connect(runner) as session:
        session.execute("BEGIN; LOCK nodedb.archive_mark; DELETE FROM nodedb.archive_mark")
        worker = int(poll("the worker's wait", lambda: c.execute(
            runner, "SELECT pid FROM pg_stat_activity"
            " WHERE backend_type = 'nodedb backup' AND wait_event_type = 'Lock'"))[0][0])
        os.kill(worker, signal.SIGSTOP)
        try:
            session.execute("COMMIT")
            last = c.value(runner, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
            poll("the archive",
                 lambda: c.value(runner, "SELECT last_archived_wal FROM pg_stat_archiver") >= last)
            with new_site(c) as (_, server):
                output = restore(server)
        finally:
            os.kill(worker, signal.SIGCONT)
    equal("could never confirm" in output, True, output)


@long_test
def backups_repeat_and_can_be_turned_off(c):
    runner = backed_up(c)
    full = c.log(runner).count("starting a full backup")
    configure(c, c, "nodedb.backup_interval = 1")
    poll("the next full backup", lambda: c.log(runner).count("starting a full backup") > full,
         SECONDS)
    configure(c, c, "nodedb.backup_interval = 0")
    poll("the end of archiving", lambda: archiving(c) == [])
    configure(c, c, "archive_command = 'exit 0'")
    configure(c, c, "nodedb.backup_interval = '1d'")
    poll("the report", lambda: "Set archive_command" in c.value(1, "SELECT nodedb.status()"))
    equal(c.value(1, "SHOW archive_command"), "exit 0")
    configure(c, c, "archive_command = ''")
    backed_up(c)


@long_test
def files_outside_the_data_directory_are_restored_elsewhere(c):
    """As on Debian, the configuration is in another directory and names the data directory."""
    old = backed_up(c)
    for node, member in c.servers.items():
        shell("mkdir %s/space" % member.dir)
        c.execute(node, "CREATE TABLESPACE space LOCATION '%s/space'" % member.dir)
        with open(member.dir + "/outside.conf", "w") as file:
            file.write("shop.sign = 'it''s \\\\'\ndata_directory = '%s'\n" % member.data)
        member.configure("include '{dir}/outside.conf'")
    c.execute(1, "CREATE TABLE far TABLESPACE space AS SELECT 1 AS id")
    c.stop(old)
    runner = backed_up(c, but=old)
    c.start(old)
    configure(c, [runner], "work_mem = '7MB'")
    flush_archive(c, runner)
    for member in c.servers.values():
        os.truncate(member.dir + "/outside.conf", 0)
    with new_site(c) as (new, server):
        server.data += " it's 100%p"
        restore(server)
        equal(new.value(1, "SHOW shop.sign"), "it's \\")
        poll("the later setting", lambda: new.value(1, "SHOW work_mem") == "7MB")
        equal(new.value(1, "UPDATE far SET id = id + 1 RETURNING id"), "2")
        equal(os.listdir(server.data + "-tablespaces"), ["space"])
    c.execute(1, "DROP TABLE far")
    c.wait_caught_up()
    for node in c:
        c.execute(node, "DROP TABLESPACE space")


@test
def a_restore_keeps_out_of_a_tablespace_that_is_newer_than_the_backup(c):
    runner = backed_up(c)
    location = c.servers[runner].dir + "/newer"
    shell("mkdir " + location)
    c.execute(runner, "CREATE TABLESPACE newer LOCATION '%s'" % location)
    c.execute(runner, "CREATE TABLE recent TABLESPACE newer AS SELECT 1 AS id")
    c.execute(runner, "SELECT nodedb.restore_point('newer')")
    assert not re.search("40003.*restore point", c.log(runner))
    flush_archive(c, runner)
    with new_site(c) as (new, server):
        restore(server)
        restored = new.value(1, "SELECT pg_tablespace_location(oid) FROM pg_tablespace"
                             " WHERE spcname = 'newer'")
        assert restored.startswith(server.data + "-tablespaces/"), restored
        equal(new.value(1, "UPDATE recent SET id = id + 1 RETURNING id"), "2")
    equal(c.value(runner, "TABLE recent"), "1")
    c.execute(runner, "DROP TABLE recent")
    c.execute(runner, "DROP TABLESPACE newer")


@long_test
def with_a_factor_only_a_node_with_all_data_takes_backups(c):
    old = backed_up(c)
    others = [node for node in c if node != old]
    replicas.set_factor(c, 2)
    replicas.place(c, 2, others)
    poll("the report", lambda: "only a node with nodedb.keep_all_data" in c.value(
        old, "SELECT nodedb.status()"))
    rows = pay(c, old)
    c.execute(old, "SELECT nodedb.restore_point('partial')")
    last = c.value(old, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
    poll("the archive",
         lambda: c.value(old, "SELECT last_archived_wal FROM pg_stat_archiver") >= last)
    check_refusal(c, "no longer held all data groups")
    check_refusal(c, "no longer held all data groups", "--restore-point", "partial")
    configure(c, [old], "nodedb.keep_all_data = on")
    equal(backed_up(c), old)
    pay(c, others[0])
    moment = marked_time(c, old)
    flush_archive(c, old)
    check_restore(c, rows + 1, "--time", moment)
    replicas.set_factor(c, None)


@long_test
def a_rebuilt_node_starts_a_new_stanza_and_so_does_a_restored_cluster(c):
    runner = backed_up(c)
    configure(c, [node for node in c if node != runner], "archive_command = 'exit 0'")
    stanzas = c.value(1, "SELECT count(*) FROM nodedb.backups")
    c.execute(runner, "SELECT nodedb.rebuild(discard_own => true)")
    poll("a new stanza", lambda: c.value(1, "SELECT count(*) FROM nodedb.backups") != stanzas,
         SECONDS)
    equal(metric(c, runner, "backup_needed"), 0)
    rows = pay(c, runner)
    flush_archive(c, runner)
    with new_site(c) as (new, server):
        restore(server)
        new.token = shell("cat %s/token" % server.dir).strip()
        new.add()
        equal(pay(new, 2), rows + 1)
        same_everywhere(new, "payment", "receipt")
        poll("the report", lambda: "Set archive_mode" in new.value(1, "SELECT nodedb.status()"))
        configure(new, [1], "archive_mode = on")
        new.restart(1)
        backed_up(new)
    cluster, = re.findall(r"of cluster (\w+)", c.value(1, "SELECT nodedb.status()"))
    check_refusal(c, "Cluster %s was last backed up" % cluster)
    check_restore(c, rows, "--cluster", cluster)


main()
