/*
 * builtin_table.c: changes an entry of fmgr_builtins, PostgreSQL's table of built-in functions.
 *
 * The table is constant data, so its pages are normally read-only. They are private to the process,
 * and the executable file does not change.
 *
 * Invariant: a page gets back exactly the protection that the loader gave it, because it can also
 * hold other data of the server.
 */
#include "redirect.h"

#include "utils/fmgrtab.h"

#include <link.h>
#include <sys/mman.h>
#include <unistd.h>

typedef struct MemoryPage
{
	uintptr_t start;
	uintptr_t size;
	int protection;
} MemoryPage;

/* The first object that dl_iterate_phdr() reports is the executable, so this stops there. */
static int find_protection(struct dl_phdr_info *executable, size_t size, void *arg)
{
	MemoryPage *page = arg;

	for (int i = 0; i < executable->dlpi_phnum; i++)
	{
		const ElfW(Phdr) *segment = &executable->dlpi_phdr[i];
		uintptr_t start = executable->dlpi_addr + segment->p_vaddr;
		uintptr_t end = start + segment->p_memsz;

		if (page->start + page->size <= start || page->start >= end)
			continue;
		if (segment->p_type == PT_LOAD)
			page->protection = PROT_READ | ((segment->p_flags & PF_W) != 0 ? PROT_WRITE : 0) |
							   ((segment->p_flags & PF_X) != 0 ? PROT_EXEC : 0);
		/* The loader protects this segment after relocation, except for a partial last page. */
		if (segment->p_type == PT_GNU_RELRO && page->start + page->size <= end)
		{
			page->protection = PROT_READ;
			break;
		}
	}
	return 1;
}

static void protect_page(const MemoryPage *page, int protection)
{
	if (mprotect((void *) page->start, page->size, protection) != 0)
		ereport(ERROR, (errcode(ERRCODE_SYSTEM_ERROR),
						errmsg("could not change the table of built-in functions: %m"),
						errdetail("nodedb must redirect nextval() and other functions, which would "
								  "otherwise act on only one node."),
						errhint("Allow the server to call mprotect() on its own read-only data.")));
}

PGFunction builtin_table_replace(Oid function, PGFunction address)
{
	volatile PGFunction *entry =
		unconstify(PGFunction *, &fmgr_builtins[fmgr_builtin_oid_index[function]].func);
	PGFunction previous = *entry;
	MemoryPage page = {.size = (uintptr_t) sysconf(_SC_PAGESIZE), .protection = PROT_READ};

	page.start = TYPEALIGN_DOWN(page.size, entry);
	(void) dl_iterate_phdr(find_protection, &page);
	protect_page(&page, page.protection | PROT_WRITE);
	*entry = address;
	protect_page(&page, page.protection);
	return previous;
}
