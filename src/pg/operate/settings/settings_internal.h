/*
 * settings_internal.h: what the files of this folder share. All results are palloc'd.
 */
#ifndef NODEDB_SETTINGS_INTERNAL_H
#define NODEDB_SETTINGS_INTERNAL_H

#include "settings.h"

#include "utils/guc_tables.h"

#define SETTINGS_VERSION "nodedb.settings_version"
#define SETTINGS_HBA "pg_hba.conf"
#define SETTINGS_IDENT "pg_ident.conf"
#define SETTINGS_LOCAL_HINT                                                                        \
	"To change a setting on one node only, first add its name to nodedb.local_settings there."

/* A row of nodedb.shared_settings, or without `base` and `version` a line of a file. */
typedef struct Setting
{
	char *name;	 /* in lowercase */
	char *value; /* NULL: none, which in a list of changes removes the line */
	char *base;	 /* NULL: none. The contents of pg_hba.conf and pg_ident.conf are here. */
	int version; /* of the row's last change */
} Setting;

/* ---- config.c ---- */

/* This node's configuration files as they are now, which the server may not have loaded. */
typedef struct Config
{
	List *main;		 /* postgresql.conf and the files that it includes */
	List *automatic; /* postgresql.auto.conf */
	int version;	 /* 0 unless the node shares its settings */
} Config;

extern Setting *setting_make(const char *name, const char *value);
/* Returns NULL if the list lacks the name. */
extern Setting *setting_find(List *settings, const char *name);
/* Like strcmp() == 0, but either text can be NULL. */
extern bool setting_same_text(const char *a, const char *b);
/* PostgreSQL's record of a setting, or NULL. The name can be in any case. */
extern struct config_generic *setting_record(const char *name);
/* Whether the same statement can have another result if this setting differs. */
extern bool setting_changes_results(const char *name);
/* Whether the setting is node-local on every node. */
extern bool setting_is_always_local(const char *name);

/* Skips the lines that it cannot parse, unless is_strict is true. */
extern Config config_read(bool is_strict);
extern bool config_is_local(const Config *config, const char *name);
/* The value that this node would have without postgresql.auto.conf, even if that is the default. */
extern char *config_own_value(const Config *config, const char *name);
/* The bases that this node gives the cluster. */
extern List *config_bases(const Config *config);
/* The changes of postgresql.auto.conf that these rows need. Rows above `version` are new. */
extern List *config_plan(const Config *config, List *rows, int version);
/* The text of postgresql.auto.conf after these changes. */
extern char *config_print(const Config *config, List *changes);
/* Durably make these changes in postgresql.auto.conf. */
extern void config_change(List *changes);
/*
 * The version that both the postmaster and this process have loaded. Each reads the files by itself,
 * so a process that handles a reload late can find a newer version than the postmaster did.
 */
extern int config_loaded_version(void);

extern char *config_read_file(const char *path);
/* Create a file that only the server's user can read, or replace its contents. */
extern void config_write_file(const char *path, const char *data, Size size);

/* ---- check.c and access.c. The checks return NULL, or a sentence that names the problem. ---- */

/* Call run(arg) in a subtransaction, and return its error as a sentence. */
extern char *check_catch(void (*run)(void *arg), void *arg);
/* Could this server start and admit clients after these changes of postgresql.auto.conf? */
extern char *check_changes(const Config *config, List *changes);

/* This node's path for the row of a shared file, or NULL if the name is that of a setting. */
extern const char *access_path(const char *name);
/* The rows of files that this node must install. Rows above `version` are new. */
extern List *access_plan(const Config *config, List *rows, int version);
/* Remembers which files this node skips. Call it after installing those of access_plan(). */
extern void access_update_exemptions(const Config *config, List *rows);
extern char *access_check(const Setting *row);
extern void access_install(const Setting *row);
/* Raise an error if these rules for pg_hba.conf are invalid, or would refuse this session. */
extern void access_require_own_login(const char *rules);

/* ---- table.c ---- */

typedef struct SettingsTable
{
	List *rows;
	int stored; /* 0 unless the cluster shares its settings */
	int loaded;
} SettingsTable;

typedef enum ChangeKind
{
	CHANGE_VALUES, /* ALTER SYSTEM SET or RESET */
	CHANGE_RESET_ALL,
	CHANGE_BASES, /* share_settings() */
	CHANGE_FILES  /* share_hba() */
} ChangeKind;

/* These two need a transaction in the home database. */
extern SettingsTable table_read(void);
extern void table_raise_loaded(int version);
/* In a session of any database: check a change on all nodes, commit it, and return its version. */
extern int table_change(ChangeKind kind, List *settings);

/* ---- calls.c ---- */

extern void calls_put_rows(NdBuf *out, List *rows);
/* Sets in->failed if the bytes are malformed. */
extern List *calls_get_rows(NdReader *in);
/* Raise an error unless all connected data nodes accept these rows. */
extern void calls_check_everywhere(List *rows);
/* Wait until all data nodes have stored or loaded this version, and warn about those that do not. */
extern void calls_await_version(int version, bool is_loaded);
/* Wait until the connected nodes have loaded a version that may be old, so give no warnings. */
extern void calls_await_earlier_reload(int version);

/* ---- sync.c ---- */

/* Wake the lease worker, because the tables or the files have changed. */
extern void sync_request(void);

#endif
