"""Gitea for growth.py: clients create, discuss, search, close and delete issues.

The sharded tables have the primary key (id), and Gitea finds most rows by that key.
"""
import itertools

import gitea

install, start_server = gitea.install, gitea.start_server

SHARDED = {"repo_id": ["action", "issue", "label"],
           "issue_id": ["comment", "issue_content_history", "issue_label", "issue_user"]}
RESULTS = {
    "repository": "SELECT name, num_issues, num_closed_issues FROM repository",
    "issue": "SELECT r.name, index, i.name, content, is_closed, num_comments"
             " FROM issue i LEFT JOIN repository r ON r.id = repo_id",
    "comment": "SELECT i.name, type, c.content FROM comment c LEFT JOIN issue i ON i.id = issue_id",
    "history": "SELECT name, content_text"
               " FROM issue_content_history LEFT JOIN issue i ON i.id = issue_id",
    "action": "SELECT name, op_type, content FROM action LEFT JOIN repository r ON r.id = repo_id",
    "label": "SELECT l.name, num_issues, num_closed_issues, i.name FROM issue_label"
             " LEFT JOIN label l ON l.id = label_id LEFT JOIN issue i ON i.id = issue_id",
    "pin": "SELECT name FROM issue_pin JOIN issue i ON i.id = issue_id",
    "version": "SELECT version FROM version",
}

# Gitea has no down migrations. This takes the sharded tables back to before migration 313, and
# removes two indexes that Gitea re-creates from its models.
OLDER_SCHEMA = """
ALTER TABLE issue ADD pin_order int DEFAULT 0;
UPDATE issue SET pin_order = 1 WHERE index = 1;
ALTER TABLE comment ALTER tree_path TYPE varchar(255);
DROP INDEX "IDX_action_c_u", "UQE_issue_repo_index";
UPDATE version SET version = 313
"""


def client(site, number):
    repository = "/repos/owner/repository%d" % number

    def call(method, path, **body):
        answer = gitea.call_api(site, method, method, repository + path, body or None)
        if answer is None:
            raise RuntimeError("%s %s%s has failed" % (method, repository, path))
        return answer

    yield gitea.call_api(site, "setup", "POST", "/user/repos",
                         {"name": "repository%d" % number})["name"]
    label = call("POST", "/labels", name="label%d" % number, color="#00aabb")
    yield label["name"]
    for n in itertools.count(1):
        issue = "/issues/%d" % n
        yield call("POST", "/issues", title="Issue %d.%d" % (number, n), body="Text",
                   labels=[label["id"]])["number"]
        comment = call("POST", issue + "/comments", body="Draft %d" % n)
        yield comment["body"]
        yield call("PATCH", "/issues/comments/%d" % comment["id"], body="Comment %d" % n)["body"]
        yield [row["body"] for row in call("GET", issue + "/comments")]
        yield call("PATCH", issue, state="closed")["state"] if n % 3 else call("DELETE", issue)
        yield [(row["title"], row["state"], row["comments"], len(row["labels"]))
               for row in call("GET", "/issues?state=all&q=Comment&limit=5")]


def migrate_again(site):
    with site.connect() as connection:
        connection.execute(OLDER_SCHEMA)
    command = gitea.command_line(site)
    site.run("migrate-again", command + ["migrate"], unprivileged=True)
    site.start("gitea-again", command + ["web"], site.http_port, unprivileged=True)
