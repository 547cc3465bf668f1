/*
 * trust_checks.c: keeps a replayed command from making checks that its statement does not ask for
 * (trust_checks.h). The origin has made them, and they can run user code that would fail here.
 *
 * PostgreSQL checks a domain wherever it reads a literal of an array, a range or a row that contains
 * the domain, and in a partition bound. It takes all those checks from the type cache, so they are
 * hidden there. It also scans a new partition and the default partition, and evaluates the partition
 * key for each row. The table access method returns no rows to those scans.
 *
 * Invariants:
 * 1. The catalogs do not change, and the type cache is restored even after an error.
 * 2. Code that may rely on a failing check keeps its checks: extension scripts and index functions.
 *    The latter lose them if a committed command has failed, and their keys are still compared.
 * 3. A branch does scan, because it checks the rows of remote tables for the origin.
 */
#include "trust_checks.h"

#include "branches.h"
#include "folding.h"
#include "replayable.h"
#include "results.h"
#include "util/catalog_scan.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_type.h"
#include "port/pg_bitutils.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/plancache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

typedef struct HiddenChecks
{
	TypeCacheEntry *domain;
	DomainConstraintCache *checks;
} HiddenChecks;

bool trust_checks_adds_partition = false;
bool trust_checks_branch_validates = false;

static List *hidden;	/* HiddenChecks *, while a command runs */
static int loaded_flag; /* the bit of TypeCacheEntry.flags that says the checks are up to date */

/* ---- domains ---- */

static bool has_unreplayable_domain(void)
{
	SysScanDesc scan = catalog_scan_user_oids(ConstraintRelationId, ConstraintTypidIndexId,
											  Anum_pg_constraint_contypid);
	bool found = false;
	HeapTuple tuple;

	while (!found && HeapTupleIsValid(tuple = systable_getnext(scan)))
		found = !replayable_checks(((Form_pg_constraint) GETSTRUCT(tuple))->contypid);
	catalog_scan_end(scan);
	return found;
}

/* This includes the domains that only inherit such a check. */
static List *find_unreplayable_domains(void)
{
	Relation catalog = table_open(TypeRelationId, AccessShareLock);
	List *domains = NIL;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_pg_type_typtype, BTEqualStrategyNumber, F_CHAREQ,
				CharGetDatum(TYPTYPE_DOMAIN));
	scan = systable_beginscan(catalog, InvalidOid, false, NULL, 1, &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (!replayable_checks(((Form_pg_type) GETSTRUCT(tuple))->oid))
			domains = lappend_oid(domains, ((Form_pg_type) GETSTRUCT(tuple))->oid);
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return domains;
}

/* This runs after the type cache's own callbacks, which were registered earlier. */
static void keep_hidden(Datum arg, int cache, uint32 hash)
{
	ListCell *cell;

	foreach (cell, hidden)
		((HiddenChecks *) lfirst(cell))->domain->flags |= loaded_flag;
}

/*
 * PostgreSQL has no interface that turns a domain's checks off, and the flag is private. It is the
 * one bit that a change of a constraint clears. If the type cache works differently, the checks stay
 * on, so a failing one refuses the command before its commit.
 */
static bool find_loaded_flag(TypeCacheEntry *domain)
{
	int flags = domain->flags;
	int cleared;

	domain->flags = ~0;
	CallSyscacheCallbacks(CONSTROID, 0);
	cleared = ~domain->flags;
	domain->flags = flags & ~cleared;
	if (pg_popcount32((uint32) cleared) != 1)
	{
		ereport(WARNING,
				(errmsg("nodedb: cannot skip the checks of domains in a replicated command"),
				 errdetail("The type cache of this PostgreSQL version works in an unknown way."),
				 errhint("Upgrade nodedb on this node.")));
		return false;
	}
	loaded_flag = cleared;
	CacheRegisterSyscacheCallback(CONSTROID, keep_hidden, 0);
	CacheRegisterSyscacheCallback(TYPEOID, keep_hidden, 0);
	return true;
}

static void hide_domain_checks(void)
{
	ListCell *cell;

	if (!has_unreplayable_domain())
		return;
	foreach (cell, find_unreplayable_domains())
	{
		TypeCacheEntry *domain = lookup_type_cache(lfirst_oid(cell), 0);
		HiddenChecks *entry = palloc(sizeof(HiddenChecks));

		if (loaded_flag == 0 && !find_loaded_flag(domain))
			return;
		*entry = (HiddenChecks){domain, domain->domainData};
		hidden = lappend(hidden, entry);
		domain->domainData = NULL;
		domain->flags |= loaded_flag;
	}
}

static void restore_domain_checks(void)
{
	ListCell *cell;

	foreach (cell, hidden)
	{
		const HiddenChecks *entry = lfirst(cell);

		entry->domain->domainData = entry->checks;
		entry->domain->flags &= ~loaded_flag;
	}
	/* The planner removes the cast to a domain that has no checks. */
	if (hidden != NIL)
		ResetPlanCache();
	hidden = NIL;
}

/* ---- partitions ---- */

/* The grammar allows no other subcommand next to ATTACH PARTITION, so it rewrites no table. */
static bool adds_partition(const Node *stmt)
{
	return ddl_attaches_partition(stmt) || IsA(stmt, CreateSchemaStmt) ||
		   ((IsA(stmt, CreateStmt) || IsA(stmt, CreateForeignTableStmt)) &&
			((const CreateStmt *) stmt)->partbound != NULL);
}

/* A query scans with the active snapshot, and a validation takes a new one. */
bool trust_checks_is_validation(Relation rel, Snapshot snapshot, uint32 flags)
{
	return rel->rd_rel->relispartition && (flags & SO_TYPE_SEQSCAN) != 0 && snapshot != NULL &&
		   IsMVCCSnapshot(snapshot) && ActiveSnapshotSet() && snapshot != GetActiveSnapshot();
}

static void end_trusting(void)
{
	trust_checks_adds_partition = trust_checks_branch_validates = false;
	restore_domain_checks();
}

void trust_checks_run(Node *stmt, const List *results, void (*run)(void *arg), void *arg)
{
	PG_TRY();
	{
		if ((!results_contain(results, RESULT_USER_CODE) || folding_has_failed_before()) &&
			!ddl_is_extension(stmt))
			hide_domain_checks();
		trust_checks_adds_partition = !ddl_in_branch && adds_partition(stmt);
		trust_checks_branch_validates = ddl_in_branch && adds_partition(stmt);
		run(arg);
	}
	PG_CATCH();
	{
		end_trusting();
		PG_RE_THROW();
	}
	PG_END_TRY();
	end_trusting();
}
