"""MediaWiki: one client edits one page repeatedly, then four clients create pages in one category.

MediaWiki updates its statistics and link tables in deferred updates, after it has reported
success. A failed deferred update therefore appears only in the logs and in the counts.
"""
import os
import re
import urllib.parse

import prerequisites
from deployment import DATABASE, HOST, PASSWORD, ROLE, error_kind, run_clients

CLIENTS = 4
EDITS, PAGES = 12, 60

# The installer creates the main page with one edit.
EXPECTED = {
    "revisions": EDITS + PAGES + 1,
    "edits in the statistics": EDITS + PAGES + 1,
    "pages": PAGES + 2,
    "pages in the statistics": PAGES + 2,
    "category links": PAGES,
    "category counter": PAGES,
    "page links": PAGES,
    "recent changes": EDITS + PAGES,
    "jobs left": 0,
}
QUERIES = {
    "revisions": "SELECT count(*) FROM mediawiki.revision",
    "edits in the statistics": "SELECT sum(ss_total_edits) FROM mediawiki.site_stats",
    "pages": "SELECT count(*) FROM mediawiki.page",
    "pages in the statistics": "SELECT sum(ss_total_pages) FROM mediawiki.site_stats",
    "category links": "SELECT count(*) FROM mediawiki.categorylinks WHERE cl_to = 'Shared'",
    "category counter": "SELECT cat_pages FROM mediawiki.category WHERE cat_title = 'Shared'",
    "page links": "SELECT count(*) FROM mediawiki.pagelinks WHERE pl_title = 'Edited'",
    "recent changes":
        "SELECT count(*) FROM mediawiki.recentchanges WHERE rc_title ~ '^(Edited|Page_)'",
    "jobs left": "SELECT count(*) FROM mediawiki.job",
}

SETTINGS = """
$wgPingback = false;
$wgUseInstantCommons = false;
$wgEnableEmail = false;
$wgRateLimits = [];
$wgCacheDirectory = '{dir}/cache';
$wgDBerrorLog = '{dir}/dberror.log';
$wgDebugLogGroups = [
    'exception' => '{dir}/exception.log',
    'error' => '{dir}/error.log',
    'fatal' => '{dir}/error.log',
];
"""
# The first line of an entry in the exception log: time, host, wiki, [request id], URL, exception.
EXCEPTION = re.compile(r"^\d{4}-\d\d-\d\d .*?\] .*?   (.*)", re.M)


def install():
    for extension in ("pgsql", "intl", "mbstring", "xml"):
        prerequisites.require("PHP extension " + extension, "php", "--ri", extension)
    return os.path.join(prerequisites.debian_packages("mediawiki", "mediawiki-classes"),
                        "usr/share/mediawiki")


def run(site, tree):
    address = "%s:%d" % (HOST, site.http_port)
    site.run("install", [
        "php", tree + "/maintenance/install.php", "--confpath", site.dir, "--dbtype", "postgres",
        "--dbserver", HOST, "--dbport", str(site.port), "--dbname", DATABASE, "--dbuser", ROLE,
        "--dbpass", PASSWORD, "--server", "http://" + address, "--scriptpath", "",
        "--pass", PASSWORD, "Wiki", "Admin"])
    settings = site.write("LocalSettings.php",
                          site.read("LocalSettings.php") + SETTINGS.format(dir=site.dir))
    environment = {"MW_CONFIG_FILE": settings}
    site.start("php", ["php", "-S", address, "-t", tree], site.http_port,
               env=dict(environment, PHP_CLI_SERVER_WORKERS=str(CLIENTS)))

    def find_error(answer):
        if answer.get("edit", {}).get("result") != "Success":
            return answer.get("error", {}).get("code", "no success reported")

    def edit(operation, title, text):
        # "+\" is the edit token of anonymous users.
        form = {"action": "edit", "format": "json", "title": title, "text": text, "token": "+\\"}
        site.request(operation, "POST", "/api.php", urllib.parse.urlencode(form),
                     {"Content-Type": "application/x-www-form-urlencoded"}, find_error)

    def create_page(n):
        edit("create page", "Page %d" % n, "Page %d links to [[Edited]]. [[Category:Shared]]" % n)

    for n in range(EDITS):
        edit("edit page", "Edited", "Version %d" % n)
    # The first page is created alone. MediaWiki adds the category's row with an UPDATE followed by
    # an INSERT, so concurrent first pages can cause a unique violation on a plain server too.
    create_page(0)
    site.wait_disconnected()
    run_clients(CLIENTS, range(1, PAGES), create_page)

    # A request keeps its database session until its deferred updates have run.
    site.wait_disconnected()
    site.run("jobs", ["php", tree + "/maintenance/runJobs.php"], env=environment)
    site.outcome.failures.update("logged exception: " + error_kind(message)
                                 for message in EXCEPTION.findall(site.read("exception.log")))
    site.measure(QUERIES)
