/*
 * repository.h: finds a cluster's scheduled backups in pgBackRest's repository.
 */
#ifndef NODEDB_CLI_REPOSITORY_H
#define NODEDB_CLI_REPOSITORY_H

#include <stdint.h>

#define US_PER_SECOND INT64_C(1000000)

typedef struct Backup
{
	char stanza[96];
	char cluster[17];
	char major[4]; /* of PostgreSQL */
	char label[64];
	char last_segment[25]; /* the newest WAL file in the stanza */
	int64_t start_us;
	int64_t end_us; /* rounded up */
} Backup;

typedef struct Repository
{
	Backup *backups;
	int count;
} Repository;

/* Read the backups of this cluster, or of the only one if it is NULL. Reports its failure. */
extern bool repository_read(Repository *repository, const char *cluster);

/* The backup from which to recover to this time, or NULL. */
extern const Backup *repository_find_before(const Repository *repository, int64_t time_us);
/* The first backup that ended after this time, or NULL. */
extern const Backup *repository_find_after(const Repository *repository, int64_t time_us);

typedef struct TimeText
{
	char text[48];
} TimeText;

/* A time in the form that both --time and PostgreSQL accept. */
extern TimeText repository_time(int64_t time_us);

#endif
