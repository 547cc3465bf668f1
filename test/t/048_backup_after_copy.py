#!/usr/bin/env python3
"""A node that archives its WAL with pgBackRest receives a copy. It asks for a new base backup until
there is one; the old backup recovers up to the copy, and fails loudly beyond it; the new backup
recovers everything. The administrator runs pgBackRest, without scheduled backups."""
import os
import shutil

from harness import equal, long_program, main, needs, poll, setup, test
from cluster import CONF, NODEDB_CONF, Cluster, Server, as_postgres, free_ports, run
import pgbackrest

long_program()
pgbackrest.require()

setup(nodes=3, conf=["archive_mode = on", "archive_command = 'true'", "nodedb.segment_size = 4MB"],
      tidy="a backup on the same machine would share the tablespaces")

CONFIGURATION = """[global]
repo1-path=/backup/pgbackrest
start-fast=y

[three]
exclude=nodedb/
exclude=nodedb_incoming/
exclude=nodedb_replaced/
pg1-path=/srv/node
"""
BACKUP = """pgbackrest --stanza=three stanza-create
psql -c "ALTER SYSTEM SET archive_command = 'pgbackrest --stanza=three archive-push %p'"
psql -c "SELECT pg_reload_conf()"
pgbackrest --stanza=three --type=full backup
"""
RESTORE = "pgbackrest --stanza=three --pg1-path=/srv/restored --archive-mode=off restore\n"


def home(c):
    return c.servers[3].dir + "/pgbackrest"


def shell(c, text):
    text = text.replace("pgbackrest --", "pgbackrest --config=%s/conf --" % home(c))
    text = text.replace("psql ", "psql '%s' " % c.servers[3].dsn())
    return run("bash", "-ec", text, cwd="/", **as_postgres())


def needs_backup(c, node):
    metric = c.value(node, "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_backup_needed'")
    equal("new base backup" in c.value(node, "SELECT nodedb.status()"), metric == "1")
    return metric == "1"


def rebuild(c, node):
    data = c.servers[node].data
    # The restart interrupts a running archive command. Its segment stays and is archived later.
    c.expect_log("archiver FATAL:  archive command was terminated by signal 3")
    c.execute(node, "SELECT nodedb.rebuild(discard_own => true)")
    poll("the takeover", lambda: not os.path.exists(data + "/nodedb_incoming"))
    c.wait_ready()
    poll("removal of the old files", lambda: not os.path.exists(data + "/nodedb_replaced"))


def add_row(c):
    c.execute(3, "INSERT INTO payment SELECT count(*) FROM payment")


def recover(c, options=""):
    """The number of rows after restoring the latest backup, or the log of a failed start."""
    shell(c, "pgbackrest --stanza=three check")                 # it waits for the archive
    new = Cluster(nodes=0)
    port, listen = free_ports(2, {port for s in c.servers.values() for port in (s.port, s.listen)})
    server = new.servers[1] = Server(new.dir, 1, "127.0.0.1", port, listen)
    try:
        os.makedirs(server.dir)
        if os.geteuid() == 0:
            shutil.chown(server.dir, "postgres", "postgres")
        shell(c, RESTORE.replace("/srv/restored", server.data).replace(
            " restore\n", " %s restore\n" % options))
        equal(os.path.exists(server.data + "/nodedb/identity"), False)
        server.configure(CONF + NODEDB_CONF)
        try:
            server.start()
        except RuntimeError as error:
            return str(error)
        with new.connect(1, consistency="local") as session:
            poll("recovery", lambda: session.value("SELECT pg_is_in_recovery()") == "f")
            return int(session.value("SELECT count(*) FROM payment"))
    finally:
        new.down()


@test
def a_copy_ends_the_old_backups_visibly(c):
    server = c.servers[3]
    run("mkdir", home(c), **as_postgres())
    with open(home(c) + "/conf", "w") as file:
        file.write(CONFIGURATION.replace("/srv/node", server.data).replace(
            "repo1-path=/backup/pgbackrest",
            "repo1-path={0}/repo\nlock-path={0}\nlog-level-file=off\n"
            "compress-type=none".format(home(c))))
        file.write("pg1-port=%d\npg1-socket-path=%s\n" % (server.port, server.dir))
    c.execute(1, "CREATE TABLE payment (id int PRIMARY KEY)")
    shell(c, BACKUP)
    equal(needs_backup(c, 3), False)
    add_row(c)
    rebuild(c, 3)
    add_row(c)
    equal(needs_backup(c, 3), True)
    equal("this node needs a new base backup" in c.log(3), True)
    failure = recover(c)
    equal("is not a child of this server's history" in str(failure), True, str(failure))
    equal(recover(c, "--target-timeline=current"), 1)


@needs(a_copy_ends_the_old_backups_visibly)
@test
def only_a_real_backup_ends_the_warning(c):
    c.lead(0, 2)
    c.lead(1, 2)
    rebuild(c, 1)
    equal("has sent a copy" in c.log(3), True, "the node that leads least is the sender")
    c.restart(3)
    c.wait_ready()
    equal(needs_backup(c, 3), True)
    shell(c, BACKUP.splitlines()[-1])
    equal(needs_backup(c, 3), False)
    add_row(c)
    equal(recover(c), 3)


main()
