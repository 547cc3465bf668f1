/*
 * libraries.c: keeps a running server on the libraries with which it started (libraries.h).
 */
#include "libraries.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <sys/stat.h>

#include "miscadmin.h"

typedef struct Library
{
	const char *name;
	char installed[MAXPGPATH];
	char opened[32]; /* the path of the inherited descriptor; empty if there is none */
} Library;

/* nodedb_check.so is not listed, because it uses nothing of the other libraries. */
static Library libraries[] = {{"nodedb_worker"}, {"nodedb_http"}, {"nodedb_grpc"}};

/* A missing library is reported by the process that needs it. */
void libraries_init(void)
{
	char directory[MAXPGPATH];
	Dl_info preloaded;

	if (dladdr(libraries, &preloaded) == 0)
		elog(ERROR, "could not find the file of the preloaded library");
	strlcpy(directory, preloaded.dli_fname, sizeof(directory));
	get_parent_directory(directory);
	for (int i = 0; i < lengthof(libraries); i++)
	{
		Library *library = &libraries[i];
		int fd;

		snprintf(library->installed, sizeof(library->installed), "%s/%s.so", directory,
				 library->name);
		fd = open(library->installed, O_RDONLY | O_CLOEXEC);
		if (fd >= 0)
			snprintf(library->opened, sizeof(library->opened), "/proc/self/fd/%d", fd);
	}
}

static const Library *find_library(const char *name)
{
	for (int i = 0; i < lengthof(libraries); i++)
		if (strcmp(libraries[i].name, name) == 0)
			return &libraries[i];
	elog(ERROR, "unknown library \"%s\"", name);
}

const char *libraries_lasting_path(const char *name)
{
	const Library *library = find_library(name);
	struct stat opened;

	return stat(library->opened, &opened) == 0 ? library->opened : library->installed;
}

/* The installed path is preferred because debuggers cannot follow the other one. */
const char *libraries_path(const char *name)
{
	const Library *library = find_library(name);
	struct stat installed;
	struct stat opened;

	if (stat(library->opened, &opened) != 0 ||
		(stat(library->installed, &installed) == 0 && installed.st_dev == opened.st_dev &&
		 installed.st_ino == opened.st_ino))
		return library->installed;
	ereport(LOG,
			(errmsg("nodedb: file \"%s\" has changed since the server started", library->installed),
			 errdetail("The server continues to use the version with which it started."),
			 errhint("Restart the server to use the installed version.")));
	return library->opened;
}
