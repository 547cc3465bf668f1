"""Redmine for growth.py: clients create, edit, move and delete issues with their subtasks.

The sharded tables have the primary key (id). Moving an issue changes its distribution column.
"""
import itertools
import os

import redmine

install, start_server = redmine.install, redmine.start_server

SHARDED = {"project_id": ["issues", "time_entries"], "journalized_id": ["journals"],
           "journal_id": ["journal_details"]}
RESULTS = {
    "issue": "SELECT identifier, i.subject, i.lft, i.rgt, i.done_ratio, i.lock_version, up.subject"
             " FROM issues i LEFT JOIN projects p ON p.id = project_id"
             " LEFT JOIN issues up ON up.id = i.parent_id",
    "journal": "SELECT subject, notes, prop_key FROM journals j"
               " FULL JOIN journal_details ON journal_id = j.id"
               " LEFT JOIN issues i ON i.id = journalized_id",
    "time": "SELECT identifier, subject, hours, t.author_id FROM time_entries t"
            " LEFT JOIN projects p ON p.id = project_id LEFT JOIN issues i ON i.id = issue_id",
    "migration": "SELECT version FROM schema_migrations",
}

# These add and fill columns of the sharded tables, and change defaults, a type and an index.
MIGRATIONS = [20120930112914, 20130215111127, 20130217094251, 20150921204850, 20161220091118,
              20180501132547]
REDO = """
context = ActiveRecord::Base.connection.migration_context
%s.each { |version| [:down, :up].each { |direction| context.run(direction, version) } }
""" % MIGRATIONS


def client(site, number):
    def call(method, path, **body):
        answer = site.request(method, method, path, body or None,
                              {"X-Redmine-API-Key": redmine.API_KEY})
        if answer is None:
            raise RuntimeError("%s %s has failed" % (method, path))
        return answer

    projects = []
    for name in ("inbox%d" % number, "archive%d" % number):
        project = call("POST", "/projects.json", project={"name": name, "identifier": name})
        projects.append(project["project"]["id"])
        yield project["project"]["name"]
    inbox, archive = projects
    activity = call("GET", "/enumerations/time_entry_activities.json")["time_entry_activities"][0]
    yield activity["name"]
    for n in itertools.count(1):
        issue = call("POST", "/issues.json", issue={
            "project_id": inbox, "subject": "Issue %d.%d" % (number, n)})["issue"]
        yield issue["subject"]
        path = "/issues/%d.json" % issue["id"]
        yield call("POST", "/issues.json", issue={
            "project_id": inbox, "subject": "Subtask %d.%d" % (number, n), "done_ratio": 30,
            "parent_issue_id": issue["id"]})["issue"]["subject"]
        yield call("POST", "/time_entries.json", time_entry={
            "issue_id": issue["id"], "hours": 0.25, "activity_id": activity["id"]
        })["time_entry"]["hours"]
        yield call("PUT", path, issue={"project_id": archive, "notes": "Note %d" % n})
        seen = call("GET", path + "?include=journals,children")["issue"]
        yield (seen["project"]["name"], seen["done_ratio"], seen["total_spent_hours"],
               [row["notes"] for row in seen["journals"]],
               [row["subject"] for row in seen["children"]])
        if n % 2 == 0:
            yield call("DELETE", path)
        found = call("GET", "/issues.json?project_id=%d&limit=5" % archive)
        yield found["total_count"], [row["subject"] for row in found["issues"]]


def migrate_again(site):
    root = os.path.join(site.dir, "redmine")
    site.run("migrate-again", ["bundle", "exec", "ruby", "-r./config/environment", "-e", REDO],
             cwd=root, env=redmine.ENVIRONMENT)
    redmine.serve(site, "redmine-again", root)
