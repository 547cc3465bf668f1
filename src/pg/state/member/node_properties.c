/*
 * node_properties.c: reads the properties that must match on all nodes, and describes how to fix a
 * mismatch.
 *
 * Rows are replicated as the bytes that their origin stored, and every node builds its own indexes
 * from them. A different encoding, collation or library version would change the text, its sort
 * order and its keys, and the tables would diverge. A setting is listed if nodes with different
 * values would disturb each other.
 */
#include "node_properties.h"

#include "shmem.h"
#include "util/latch_sleep.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_database.h"
#include "catalog/pg_extension.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/pg_locale.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#define POLL_MS 50

#if defined(__x86_64__)
#define ARCHITECTURE "x86_64"
#elif defined(__aarch64__)
#define ARCHITECTURE "aarch64"
#else
#define ARCHITECTURE "another"
#endif

/* How a mismatch is fixed. */
typedef enum Remedy
{
	REMEDY_SERVER,	 /* by installing different software */
	REMEDY_DATABASE, /* by recreating the database */
	REMEDY_SETTING,	 /* in postgresql.conf */
	REMEDY_EXTENSION /* by changing the extension version */
} Remedy;

typedef struct Property
{
	const char *name; /* as in wire.h */
	Remedy remedy;
} Property;

static const Property properties[] = {
	{"PostgreSQL version", REMEDY_SERVER},
	{"architecture", REMEDY_SERVER},
	{"encoding", REMEDY_DATABASE},
	{"collation", REMEDY_DATABASE},
	{"character type", REMEDY_DATABASE},
	{"locale provider", REMEDY_DATABASE},
	{"ICU locale", REMEDY_DATABASE},
	{"ICU rules", REMEDY_DATABASE},
	{"builtin locale", REMEDY_DATABASE},
	{"version of the C library's collations", REMEDY_SERVER},
	{"version of ICU's collations", REMEDY_SERVER},
	{"nodedb.database", REMEDY_SETTING},
	{"nodedb.election_timeout", REMEDY_SETTING},
	{PROPERTY_EXTENSION, REMEDY_EXTENSION},
	{"~PostgreSQL minor version", REMEDY_SERVER},
};

static void add_property(char *out, const char *name, const char *value)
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

static char *database_column(HeapTuple row, AttrNumber number)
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

/*
 * Return the version of a provider's collation library. It matters even if the database uses
 * another provider, because columns can have their own collations.
 */
static const char *collation_library_version(char provider)
{
#ifndef USE_ICU
	if (provider == COLLPROVIDER_ICU)
		return "none";
#endif
	/* Any locale will do except C and POSIX, which have no version. */
	return get_collation_actual_version(provider, provider == COLLPROVIDER_ICU ? "und" : "en_US");
}

static void add_election_timeout(char *out)
{
	add_property(out, "nodedb.election_timeout",
				 GetConfigOptionByName("nodedb.election_timeout", NULL, false));
}

void node_properties_of_witness(char out[WIRE_TRAITS_MAX])
{
	out[0] = '\0';
	add_election_timeout(out);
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
	add_property(out, "PostgreSQL version", number);
	add_property(out, "architecture", ARCHITECTURE);
	add_property(out, "encoding", pg_encoding_to_char(form->encoding));
	add_property(out, "collation", database_column(row, Anum_pg_database_datcollate));
	add_property(out, "character type", database_column(row, Anum_pg_database_datctype));
	add_property(out, "locale provider", provider_name(form->datlocprovider));
	if (form->datlocprovider == COLLPROVIDER_BUILTIN)
		add_property(out, "builtin locale", database_column(row, Anum_pg_database_datlocale));
	else
		add_property(out, "ICU locale", database_column(row, Anum_pg_database_datlocale));
	if (Anum_pg_database_daticurules != 0)
		add_property(out, "ICU rules", database_column(row, Anum_pg_database_daticurules));
	add_property(out, "version of the C library's collations",
				 collation_library_version(COLLPROVIDER_LIBC));
	add_property(out, "version of ICU's collations", collation_library_version(COLLPROVIDER_ICU));
	add_property(out, "nodedb.database", nodedb_database);
	add_election_timeout(out);
	add_property(out, PROPERTY_EXTENSION, extension_version());
	/* Drop the package suffix of "15.6 (Debian 15.6-1)", which is not a relevant difference. */
	minor = pstrdup(GetConfigOptionByName("server_version", NULL, false));
	minor[strcspn(minor, " ")] = '\0';
	add_property(out, PROPERTY_MINOR_VERSION, minor);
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

	while (!node_properties_agree(PROPERTY_EXTENSION))
	{
		if (pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_META]) < 3 ||
			GetCurrentTimestamp() > end)
			return false;
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
	return true;
}

/* ---- remedies ---- */

static Remedy remedy_for(const char *name)
{
	for (int i = 0; i < (int) lengthof(properties); i++)
		if (strcmp(properties[i].name, name) == 0)
			return properties[i].remedy;
	return REMEDY_SERVER;
}

static const char *property_value(const char *traits, const char *name)
{
	WireTrait t;

	return wire_trait_find(traits, name, &t) ? pstrdup(t.value) : "";
}

/* Build a CREATE DATABASE command with the properties of the cluster's database. */
static char *database_command(const char *cluster)
{
	StringInfoData sql;
	const char *icu = property_value(cluster, "ICU locale");
	const char *rules = property_value(cluster, "ICU rules");
	const char *builtin = property_value(cluster, "builtin locale");

	initStringInfo(&sql);
	appendStringInfo(
		&sql, "CREATE DATABASE %s TEMPLATE template0 ENCODING %s LC_COLLATE %s LC_CTYPE %s",
		quote_identifier(nodedb_database), quote_literal_cstr(property_value(cluster, "encoding")),
		quote_literal_cstr(property_value(cluster, "collation")),
		quote_literal_cstr(property_value(cluster, "character type")));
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
	const char *value = property_value(cluster, name);

	switch (remedy_for(name))
	{
		case REMEDY_DATABASE:
			if (joining)
				return psprintf(
					"Recreate the database: DROP DATABASE %s; %s; then CREATE EXTENSION nodedb "
					"in it, and join again.",
					quote_identifier(nodedb_database), database_command(cluster));
			return psprintf("Direct clients to the other nodes. Run SELECT "
							"nodedb.remove_node(%u) on one of them, and join as a new node with "
							"a database created by: %s.",
							nodedb_shared->self, database_command(cluster));
		case REMEDY_SETTING:
			return psprintf("Set %s = %s in postgresql.conf and restart this server%s", name,
							quote_literal_cstr(value),
							joining ? "; then join again."
									: ", or change it on the other nodes too, one at a time.");
		case REMEDY_EXTENSION:
			if (joining)
				return psprintf(
					"Run DROP EXTENSION nodedb; CREATE EXTENSION nodedb VERSION %s; and join "
					"again. Alternatively, update the cluster first by running ALTER EXTENSION "
					"nodedb UPDATE on one of its nodes.",
					quote_literal_cstr(value));
			return "Run ALTER EXTENSION nodedb UPDATE on any node to update all nodes. This "
				   "message can take a minute to clear.";
		case REMEDY_SERVER:
			break;
	}
	if (joining)
		return psprintf("Install the operating system and PostgreSQL releases that the other "
						"nodes run (%s %s), and join again.",
						name, value);
	return "Update the other nodes too, one at a time; this message clears after the last one. "
		   "If the sort order of text has changed, run REINDEX DATABASE on each updated node.";
}
