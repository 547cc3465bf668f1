/*
 * node_properties.c: what must be equal on all nodes, read from this server, and what to do where it is not.
 *
 * Rows travel as the bytes of their origin, and every node builds its own indexes from them: another
 * encoding, collation or library makes other text, another order, other keys, and in the end other
 * tables. Settings are here when nodes that differ in them disturb each other.
 */
#include "node_properties.h"

#include "shmem.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_database.h"
#include "catalog/pg_extension.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/latch.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/pg_locale.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define POLL_MS 50

#if defined(__x86_64__)
#define ARCHITECTURE "x86_64"
#elif defined(__aarch64__)
#define ARCHITECTURE "aarch64"
#else
#define ARCHITECTURE "another"
#endif

/* Where a difference can be mended. */
typedef enum Mend
{
	MEND_SERVER,   /* by installing something else */
	MEND_DATABASE, /* by making the database anew */
	MEND_SETTING,  /* in postgresql.conf */
	MEND_EXTENSION /* by another script of nodedb */
} Mend;

typedef struct Kind
{
	const char *name; /* as in wire.h */
	Mend mend;
} Kind;

static const Kind kinds[] = {
	{"PostgreSQL version", MEND_SERVER},
	{"architecture", MEND_SERVER},
	{"encoding", MEND_DATABASE},
	{"collation", MEND_DATABASE},
	{"character type", MEND_DATABASE},
	{"locale provider", MEND_DATABASE},
	{"ICU locale", MEND_DATABASE},
	{"ICU rules", MEND_DATABASE},
	{"builtin locale", MEND_DATABASE},
	{"version of the C library's collations", MEND_SERVER},
	{"version of ICU's collations", MEND_SERVER},
	{"nodedb.database", MEND_SETTING},
	{"nodedb.election_timeout", MEND_SETTING},
	{TRAIT_EXTENSION, MEND_EXTENSION},
	{"~PostgreSQL minor version", MEND_SERVER},
};

static void add(char *out, const char *name, const char *value)
{
	WireTrait t;

	strlcpy(t.name, name, sizeof(t.name));
	strlcpy(t.value, value != NULL ? value : "", sizeof(t.value));
	for (char *c = t.value; *c != '\0'; c++)
		if (*c == '\t' || *c == '\n')
			*c = ' ';
	if (!wire_trait_add(out, &t))
		elog(ERROR, "nodedb: the node properties do not fit into their buffer");
}

static char *column(HeapTuple row, AttrNumber number)
{
	bool null;
	Datum value = SysCacheGetAttr(DATABASEOID, row, number, &null);

	return null ? "" : TextDatumGetCString(value);
}

static const char *provider_name(char provider)
{
	return provider == COLLPROVIDER_ICU		  ? "icu"
		   : provider == COLLPROVIDER_BUILTIN ? "builtin"
											  : "libc";
}

static char *extension_version(void)
{
	Relation rel = table_open(ExtensionRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple row;
	char *version = "";

	ScanKeyInit(&key, Anum_pg_extension_extname, BTEqualStrategyNumber, F_NAMEEQ,
				CStringGetDatum("nodedb"));
	scan = systable_beginscan(rel, ExtensionNameIndexId, true, NULL, 1, &key);
	row = systable_getnext(scan);
	if (HeapTupleIsValid(row))
	{
		bool null;
		Datum value = heap_getattr(row, Anum_pg_extension_extversion, RelationGetDescr(rel), &null);

		version = null ? "" : TextDatumGetCString(value);
	}
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return version;
}

/* Of the library, whatever collation uses it: columns have collations of their own. */
static const char *collations_of(char provider)
{
#ifndef USE_ICU
	if (provider == COLLPROVIDER_ICU)
		return "none";
#endif
	/* Any name but C and POSIX, which no version changes. */
	return get_collation_actual_version(provider, provider == COLLPROVIDER_ICU ? "und" : "en_US");
}

void node_properties_read(char out[WIRE_TRAITS_MAX])
{
	HeapTuple row = SearchSysCache1(DATABASEOID, ObjectIdGetDatum(MyDatabaseId));
	Form_pg_database form;
	char number[32];
	char *minor;

	if (!HeapTupleIsValid(row))
		elog(ERROR, "cache lookup failed for database %u", MyDatabaseId);
	form = (Form_pg_database) GETSTRUCT(row);
	out[0] = '\0';
	snprintf(number, sizeof(number), "%d", PG_VERSION_NUM / 10000);
	add(out, "PostgreSQL version", number);
	add(out, "architecture", ARCHITECTURE);
	add(out, "encoding", pg_encoding_to_char(form->encoding));
	add(out, "collation", column(row, Anum_pg_database_datcollate));
	add(out, "character type", column(row, Anum_pg_database_datctype));
	add(out, "locale provider", provider_name(form->datlocprovider));
	if (form->datlocprovider == COLLPROVIDER_BUILTIN)
		add(out, "builtin locale", column(row, Anum_pg_database_datlocale));
	else
		add(out, "ICU locale", column(row, Anum_pg_database_datlocale));
	if (Anum_pg_database_daticurules != 0)
		add(out, "ICU rules", column(row, Anum_pg_database_daticurules));
	add(out, "version of the C library's collations", collations_of(COLLPROVIDER_LIBC));
	add(out, "version of ICU's collations", collations_of(COLLPROVIDER_ICU));
	add(out, "nodedb.database", nodedb_database);
	add(out, "nodedb.election_timeout",
		GetConfigOptionByName("nodedb.election_timeout", NULL, false));
	add(out, TRAIT_EXTENSION, extension_version());
	/* "15.6 (Debian 15.6-1)": the same source in another package is no difference */
	minor = pstrdup(GetConfigOptionByName("server_version", NULL, false));
	minor[strcspn(minor, " ")] = '\0';
	add(out, "~PostgreSQL minor version", minor);
	ReleaseSysCache(row);
}

bool node_properties_publish(void)
{
	char traits[WIRE_TRAITS_MAX];

	node_properties_read(traits);
	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	memcpy(nodedb_shared->traits, traits, sizeof(traits));
	LWLockRelease(nodedb_shared->status_lock);
	return true;
}

bool node_properties_agree(const char *name)
{
	WireTrait mine;
	WireTrait cluster;
	bool agree;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	agree = wire_trait_find(nodedb_shared->traits, name, &mine) &&
			wire_trait_find(nodedb_shared->cluster_traits, name, &cluster) &&
			strcmp(mine.value, cluster.value) == 0;
	LWLockRelease(nodedb_shared->status_lock);
	return agree;
}

bool node_properties_extension_everywhere(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), nodedb_commit_timeout);

	while (!node_properties_agree(TRAIT_EXTENSION))
	{
		if (pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_META]) < 3 ||
			GetCurrentTimestamp() > end)
			return false;
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
						 PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
	return true;
}

/* ---- what to do ---- */

static Mend mend_of(const char *name)
{
	for (int i = 0; i < (int) lengthof(kinds); i++)
		if (strcmp(kinds[i].name, name) == 0)
			return kinds[i].mend;
	return MEND_SERVER;
}

static const char *value_of(const char *traits, const char *name)
{
	WireTrait t;

	return wire_trait_find(traits, name, &t) ? pstrdup(t.value) : "";
}

/* CREATE DATABASE with all that the cluster's database has. */
static char *database_command(const char *cluster)
{
	StringInfoData sql;
	const char *icu = value_of(cluster, "ICU locale");
	const char *rules = value_of(cluster, "ICU rules");
	const char *builtin = value_of(cluster, "builtin locale");

	initStringInfo(&sql);
	appendStringInfo(
		&sql, "CREATE DATABASE %s TEMPLATE template0 ENCODING %s LC_COLLATE %s LC_CTYPE %s",
		quote_identifier(nodedb_database), quote_literal_cstr(value_of(cluster, "encoding")),
		quote_literal_cstr(value_of(cluster, "collation")),
		quote_literal_cstr(value_of(cluster, "character type")));
	if (icu[0] != '\0')
		appendStringInfo(&sql, " LOCALE_PROVIDER icu ICU_LOCALE %s", quote_literal_cstr(icu));
	if (rules[0] != '\0')
		appendStringInfo(&sql, " ICU_RULES %s", quote_literal_cstr(rules));
	if (builtin[0] != '\0')
		appendStringInfo(&sql, " LOCALE_PROVIDER builtin BUILTIN_LOCALE %s",
						 quote_literal_cstr(builtin));
	return sql.data;
}

char *node_properties_remedy(const char *name, const char *cluster, bool joining)
{
	const char *value = value_of(cluster, name);

	switch (mend_of(name))
	{
		case MEND_DATABASE:
			if (joining)
				return psprintf(
					"Recreate the database: DROP DATABASE %s; %s; then CREATE EXTENSION nodedb "
					"in it, and join again.",
					quote_identifier(nodedb_database), database_command(cluster));
			return psprintf("Direct clients to the other nodes. Run SELECT "
							"nodedb.remove_node(%u) on one of them, and join as a new node with "
							"a database created by: %s.",
							nodedb_shared->self, database_command(cluster));
		case MEND_SETTING:
			return psprintf("Set %s = %s in postgresql.conf and restart this server%s", name,
							quote_literal_cstr(value),
							joining ? "; then join again."
									: ", or change it on the other nodes too, one at a time.");
		case MEND_EXTENSION:
			if (joining)
				return psprintf(
					"Run DROP EXTENSION nodedb; CREATE EXTENSION nodedb VERSION %s; and join "
					"again. Alternatively, update the cluster first by running ALTER EXTENSION "
					"nodedb UPDATE on one of its nodes.",
					quote_literal_cstr(value));
			return "Run ALTER EXTENSION nodedb UPDATE on any node to update all nodes. This "
				   "message can take a minute to clear.";
		case MEND_SERVER:
			break;
	}
	if (joining)
		return psprintf("Install the operating system and PostgreSQL releases that the other "
						"nodes run (%s %s), and join again.",
						name, value);
	return "Update the other nodes too, one at a time; this message clears after the last one. "
		   "If the sort order of text has changed, run REINDEX DATABASE on each updated node.";
}
