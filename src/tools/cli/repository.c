/*
 * repository.c: reads the output of "pgbackrest info" (repository.h).
 *
 * That JSON has no white space and sorted keys, so a stanza's archive and backups precede its name.
 * Quotes in values are escaped, so a value cannot be mistaken for a key.
 */
#include "repository.h"

#include "core/base/backup_names.h"
#include "terminal.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define STANZA_NAME "],\"name\":\""

TimeText repository_time(int64_t time_us)
{
	time_t seconds = time_us / US_PER_SECOND;
	TimeText out;
	size_t length = strftime(out.text, sizeof(out.text), "%F %T", gmtime(&seconds));

	snprintf(out.text + length, sizeof(out.text) - length, ".%06d+00",
			 (int) (time_us % US_PER_SECOND));
	return out;
}

/* Advance *at past the next occurrence of the key. */
static bool skip_to(const char **at, const char *key)
{
	const char *found = strstr(*at, key);

	if (found != NULL)
		*at = found + strlen(key);
	return found != NULL;
}

static bool add_backups(Repository *repository, const char *at, Backup backup)
{
	char segment[sizeof(backup.last_segment)];

	/* Each repository has its own archive. */
	for (const char *archive = at; skip_to(&archive, "\"max\":\"");)
		if (sscanf(archive, "%24[0-9A-F]", segment) == 1 &&
			strcmp(segment, backup.last_segment) > 0)
			memcpy(backup.last_segment, segment, sizeof(segment));
	while (skip_to(&at, "},\"label\":\""))
	{
		Backup *more;

		if (sscanf(at, "%63[^\"]", backup.label) != 1 || !skip_to(&at, "\"timestamp\":{\"start\":"))
			return false;
		backup.start_us = strtoll(at, NULL, 10) * US_PER_SECOND;
		if (!skip_to(&at, "\"stop\":"))
			return false;
		backup.end_us = (strtoll(at, NULL, 10) + 1) * US_PER_SECOND;
		more = reallocarray(repository->backups, repository->count + 1, sizeof(Backup));
		if (more == NULL)
			return false;
		more[repository->count++] = backup;
		repository->backups = more;
	}
	return true;
}

static bool parse_info(Repository *repository, char *json, const char *cluster)
{
	if (strstr(json, "\"code\":99") != NULL)
		report_warning("\"pgbackrest info\" reports an error, so some backups may be hidden");
	for (char *end; (end = strstr(json, STANZA_NAME)) != NULL; json = end + 1)
	{
		Backup backup = {0};

		*end = '\0';
		if (sscanf(end + strlen(STANZA_NAME), "%95[0-9a-z-]", backup.stanza) == 1 &&
			sscanf(backup.stanza, BACKUP_STANZA_PREFIX "%16[0-9a-f]-node%*[0-9]-pg%3[0-9]",
				   backup.cluster, backup.major) == 2 &&
			(cluster == NULL || strcmp(cluster, backup.cluster) == 0) &&
			!add_backups(repository, json, backup))
			return false;
	}
	return true;
}

/* Stanzas are sorted by name, so the backups of one cluster are adjacent. */
static void report_clusters(const Repository *repository)
{
	int64_t end_us = 0;

	report_error("the repository has backups of several clusters");
	for (int i = 0; i < repository->count; i++)
	{
		const Backup *backup = &repository->backups[i];

		end_us = backup->end_us > end_us ? backup->end_us : end_us;
		if (i + 1 < repository->count && strcmp(backup->cluster, backup[1].cluster) == 0)
			continue;
		report_detail("Cluster %s was last backed up at %s.", backup->cluster,
					  repository_time(end_us).text);
		end_us = 0;
	}
	report_hint("Choose one with --cluster.");
}

bool repository_read(Repository *repository, const char *cluster)
{
	/* NOLINTNEXTLINE(bugprone-command-processor): the command is a constant */
	FILE *info = popen(
		"pgbackrest --output=json --log-level-console=off --log-level-stderr=warn info", "re");
	char *json = NULL;
	size_t size = 0;
	bool is_read = info != NULL && getdelim(&json, &size, '\0', info) > 0;

	is_read = info != NULL && pclose(info) == 0 && is_read && parse_info(repository, json, cluster);
	free(json);
	if (!is_read || repository->count == 0)
	{
		if (is_read)
			report_error("the repository has no scheduled backup%s",
						 cluster ? " of this cluster" : "");
		else
			report_error("could not read pgBackRest's repository");
		report_hint("Check that \"pgbackrest info\" lists backups in a stanza whose name begins "
					"with \"" BACKUP_STANZA_PREFIX "\".");
		return false;
	}
	for (int i = 1; i < repository->count; i++)
		if (strcmp(repository->backups[i].cluster, repository->backups[0].cluster) != 0)
		{
			report_clusters(repository);
			return false;
		}
	return true;
}

/* A former runner can finish its backup after its successor does, but it has started earlier. */
const Backup *repository_find_before(const Repository *repository, int64_t time_us)
{
	const Backup *best = NULL;

	for (const Backup *b = repository->backups; b < repository->backups + repository->count; b++)
		if (b->end_us <= time_us && (best == NULL || b->start_us >= best->start_us))
			best = b;
	return best;
}

const Backup *repository_find_after(const Repository *repository, int64_t time_us)
{
	const Backup *best = NULL;

	for (const Backup *b = repository->backups; b < repository->backups + repository->count; b++)
		if (b->end_us > time_us && (best == NULL || b->end_us < best->end_us))
			best = b;
	return best;
}
