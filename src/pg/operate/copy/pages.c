/*
 * pages.c: recognizes the files of relations, and adds data checksums to a copy that has none.
 *
 * pg_checksums cannot be used because it rejects the seed files in global/.
 */
#include "operate/copy/prepare.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "miscadmin.h"
#include "storage/bufpage.h"
#include "storage/checksum.h"
#include "storage/fd.h"

bool copy_file_has_pages(const char *path, uint32 *first_block)
{
	const char *name = strrchr(path, '/');
	const char *segment;

	if (strncmp(path, "base/", 5) != 0 && strncmp(path, "global/", 7) != 0 &&
		strncmp(path, "pg_tblspc/", 10) != 0)
		return false;
	if (!isdigit((unsigned char) name[1]))
		return false;
	segment = strchr(name, '.');
	*first_block = segment != NULL ? (uint32) strtoul(segment + 1, NULL, 10) * RELSEG_SIZE : 0;
	return true;
}

static void set_file_checksums(const char *path, BlockNumber block, off_t size)
{
	int fd = OpenTransientFile(path, O_RDWR | PG_BINARY);
	PGAlignedBlock page;

	if (fd < 0)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not open file \"%s\": %m", path)));
	for (off_t offset = 0; offset + BLCKSZ <= size; offset += BLCKSZ, block++)
	{
		CHECK_FOR_INTERRUPTS();
		if (copy_read(path, fd, page.data, BLCKSZ, offset) != BLCKSZ || PageIsNew(page.data))
			continue;
		((PageHeader) page.data)->pd_checksum = pg_checksum_page(page.data, block);
		errno = ENOSPC; /* a short write does not set it */
		if (pg_pwrite(fd, page.data, BLCKSZ, offset) != BLCKSZ)
			ereport(ERROR,
					(errcode_for_file_access(), errmsg("could not write file \"%s\": %m", path)));
	}
	if (CloseTransientFile(fd) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not write file \"%s\": %m", path)));
}

/* Follows the links of tablespaces, which still lead to the copy's files. */
static void set_directory_checksums(const char *directory)
{
	List *names = copy_list_directory(directory, ERROR);
	ListCell *cell;

	foreach (cell, names)
	{
		char path[MAXPGPATH];
		struct stat st;
		uint32 first_block;

		snprintf(path, sizeof(path), "%s/%s", directory, (char *) lfirst(cell));
		if (stat(path, &st) != 0)
			ereport(ERROR,
					(errcode_for_file_access(), errmsg("could not stat file \"%s\": %m", path)));
		if (S_ISDIR(st.st_mode))
			set_directory_checksums(path);
		else if (copy_file_has_pages(path + strlen(COPY_INCOMING "/"), &first_block))
			set_file_checksums(path, first_block, st.st_size);
	}
	list_free_deep(names);
}

void pages_set_checksums(void)
{
	set_directory_checksums(COPY_INCOMING);
}
