"""Redmine: after its migrations, three REST clients create projects, issues and subtasks.

Redmine stores projects and subtasks as nested sets. Each insertion locks the tree with SELECT FOR
UPDATE and then renumbers it, so a lock that fails to exclude another client causes an error or a
damaged tree.
"""
import json
import os
import shutil

import prerequisites
from deployment import DATABASE, HOST, PASSWORD, ROLE, run_clients

CLIENTS = 3
PROJECTS, ISSUES, SUBTASKS = 9, 18, 18
API_KEY = "a" * 40
ENVIRONMENT = {"RAILS_ENV": "production", "REDMINE_LANG": "en"}

# The setup adds the shared project and the parent issue. A valid nested set of n rows uses each of
# 2n bounds once.
EXPECTED = {
    "projects": PROJECTS + 1,
    "distinct bounds in the project tree": 2 * (PROJECTS + 1),
    "issues": ISSUES + SUBTASKS + 1,
    "subtasks": SUBTASKS,
    "distinct bounds in the subtask tree": 2 * (SUBTASKS + 1),
    "right bound of the parent issue": 2 * (SUBTASKS + 1),
}
QUERIES = {
    "projects": "SELECT count(*) FROM projects",
    "distinct bounds in the project tree":
        "SELECT count(DISTINCT bound) FROM projects, unnest(ARRAY[lft, rgt]) bound",
    "issues": "SELECT count(*) FROM issues",
    "subtasks": "SELECT count(parent_id) FROM issues",
    "distinct bounds in the subtask tree":
        "SELECT count(DISTINCT bound) FROM issues, unnest(ARRAY[lft, rgt]) bound"
        " WHERE root_id = (SELECT id FROM issues WHERE subject = 'Parent')",
    "right bound of the parent issue": "SELECT rgt FROM issues WHERE subject = 'Parent'",
}

ENABLE_API = """
INSERT INTO settings (name, value) VALUES ('rest_api_enabled', '1');
UPDATE users SET must_change_passwd = false WHERE login = 'admin';
INSERT INTO tokens (user_id, action, value, created_on)
    SELECT id, 'api', '%s', now() FROM users WHERE login = 'admin'
""" % API_KEY


def install():
    tree = os.path.join(prerequisites.debian_packages("redmine"), "usr/share/redmine")
    # Debian's Gemfile takes the database driver from the system-wide configuration.
    with open(os.path.join(tree, "Gemfile.local"), "w") as file:
        file.write("gem 'pg', '~> 1.2'\ngem 'webrick'\n")
    prerequisites.require("a Ruby library for Redmine", "bundle", "install", "--local", "--quiet",
                          cwd=tree)
    return tree


def start_server(site, tree):
    root = shutil.copytree(tree, os.path.join(site.dir, "redmine"), symlinks=True)
    instance = "redmine/instances/default/"
    site.write(instance + "config/secret_key.txt", "b" * 64)
    # JSON is valid YAML.
    site.write(instance + "config/database.yml", json.dumps({"production": {
        "adapter": "postgresql", "host": HOST, "port": site.port, "database": DATABASE,
        "username": ROLE, "password": PASSWORD}}))
    site.write("redmine/config/additional_environment.rb",
               "config.paths['log'] = '%s/rails.log'\n" % site.dir)
    # The tasks need separate processes, because the migrations leave stale column lists cached.
    for name, task in (("migrate", "db:migrate"), ("default-data", "redmine:load_default_data")):
        site.run(name, ["bundle", "exec", "rake", task], cwd=root, env=ENVIRONMENT)
    site.query(ENABLE_API)
    serve(site, "redmine", root)


def serve(site, name, root):
    site.start(name, ["bundle", "exec", "rackup", "--env", "production", "--server", "webrick",
                      "--host", HOST, "--port", str(site.http_port)],
               site.http_port, cwd=root, env=ENVIRONMENT)


def run(site, tree):
    start_server(site, tree)

    def create(operation, kind, **fields):
        return site.request(operation, "POST", "/%ss.json" % kind, {kind: fields},
                            {"X-Redmine-API-Key": API_KEY})

    project = create("setup", "project", name="Shared", identifier="shared")["project"]["id"]
    parent = create("setup", "issue", project_id=project, subject="Parent")["issue"]["id"]

    run_clients(CLIENTS, range(PROJECTS), lambda n: create(
        "create project", "project", name="Project %d" % n, identifier="project%d" % n))
    run_clients(CLIENTS, range(ISSUES), lambda n: create(
        "create issue", "issue", project_id=project, subject="Issue %d" % n))
    run_clients(CLIENTS, range(SUBTASKS), lambda n: create(
        "create subtask", "issue", project_id=project, subject="Subtask %d" % n,
        parent_issue_id=parent))
    site.measure(QUERIES)
