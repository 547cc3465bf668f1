"""Gitea: four API clients create repositories, issues, comments and stars.

Each request updates a counter in a row that the other clients also update. Gitea does not retry
transactions, so a serialization failure becomes HTTP 500.
"""
import base64
import functools
import os
import shutil

import prerequisites
from deployment import DATABASE, HOST, PASSWORD, ROLE, run_clients

VERSION = "1.25.5"
CLIENTS = 4
REPOSITORIES, ISSUES, COMMENTS, STARS = 12, 60, 60, 8

# The setup adds the shared repository and its first issue. issue.num_comments is not compared,
# because concurrent comments make it inexact on a plain server too.
EXPECTED = {
    "repositories": REPOSITORIES + 1,
    "repository counter": REPOSITORIES + 1,
    "issues": ISSUES + 1,
    "issue counter": ISSUES + 1,
    "highest issue number": ISSUES + 1,
    "comments": COMMENTS,
    "stars": STARS,
    "star counter": STARS,
}
QUERIES = {
    "repositories": "SELECT count(*) FROM repository",
    "repository counter": "SELECT num_repos FROM \"user\" WHERE name = 'owner'",
    "issues": "SELECT count(*) FROM issue",
    "issue counter": "SELECT sum(num_issues) FROM repository",
    "highest issue number": "SELECT max(index) FROM issue",
    "comments": "SELECT count(*) FROM comment WHERE type = 0",
    "stars": "SELECT count(*) FROM star",
    "star counter": "SELECT sum(num_stars) FROM repository",
}

CONF = """
WORK_PATH = {dir}
[server]
HTTP_ADDR = {host}
HTTP_PORT = {http_port}
DOMAIN = {host}
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = postgres
HOST = {host}:{port}
NAME = {database}
USER = {role}
PASSWD = {password}
[security]
INSTALL_LOCK = true
; Every request sends a password, and the default algorithm would dominate the run time.
PASSWORD_HASH_ALGO = pbkdf2_v1
[cron.update_checker]
ENABLED = false
[picture]
DISABLE_GRAVATAR = true
ENABLE_FEDERATED_AVATAR = false
[mirror]
ENABLED = false
[actions]
ENABLED = false
[indexer]
ISSUE_INDEXER_TYPE = db
[log]
LEVEL = Warn
"""


def install():
    prerequisites.require("Git", "git", "--version")
    return prerequisites.conda_program("gitea", VERSION)


def command_line(site):
    return [os.path.join(site.dir, "gitea"), "--config", os.path.join(site.dir, "app.ini")]


def call_api(site, operation, method, path, body=None, user="owner"):
    login = base64.b64encode(("%s:%s" % (user, PASSWORD)).encode()).decode()
    return site.request(operation, method, "/api/v1" + path, body,
                        {"Authorization": "Basic " + login})


def start_server(site, program):
    conf = site.write("app.ini", CONF.format(
        dir=site.dir, host=HOST, http_port=site.http_port, port=site.port, database=DATABASE,
        role=ROLE, password=PASSWORD))
    # Gitea refuses to run as root, and another user may be unable to read the source tree.
    command = command_line(site)
    shutil.copy(program, command[0])
    if os.geteuid() == 0:
        for path in (site.dir, conf):
            shutil.chown(path, "postgres", "postgres")
    site.run("migrate", command + ["migrate"], unprivileged=True)
    site.run("create-user", command + [
        "admin", "user", "create", "--admin", "--username", "owner", "--password", PASSWORD,
        "--email", "owner@example.invalid"], unprivileged=True)
    site.start("gitea", command + ["web"], site.http_port, unprivileged=True)


def run(site, program):
    start_server(site, program)
    call = functools.partial(call_api, site)
    issues = "/repos/owner/shared/issues"
    users = ["user%d" % n for n in range(STARS)]
    call("setup", "POST", "/user/repos", {"name": "shared"})
    call("setup", "POST", issues, {"title": "First issue"})
    for user in users:
        call("setup", "POST", "/admin/users", {
            "username": user, "email": user + "@example.invalid", "password": PASSWORD,
            "must_change_password": False})

    run_clients(CLIENTS, range(REPOSITORIES), lambda n: call(
        "create repository", "POST", "/user/repos", {"name": "repository%d" % n}))
    run_clients(CLIENTS, range(ISSUES), lambda n: call(
        "create issue", "POST", issues, {"title": "Issue %d" % n}))
    run_clients(CLIENTS, range(COMMENTS), lambda n: call(
        "add comment", "POST", issues + "/1/comments", {"body": "Comment %d" % n}))
    run_clients(CLIENTS, users, lambda user: call(
        "add star", "PUT", "/user/starred/owner/shared", user=user))
    site.measure(QUERIES)
